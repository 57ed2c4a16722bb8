//! Encodes this broker's share of the cost estimate, its zone traffic and its put interval for Prometheus.

use std::fmt;

use klamm_broker::{ZoneTraffic, snapshot::BrokerUsage};
use prometheus_client::encoding::DescriptorEncoder;

use super::estimate::{CostItem, broker_items};
use crate::metric_families::{counters, float_gauges, one};

pub(crate) fn encode(
    out: &mut DescriptorEncoder<'_>,
    usage: &BrokerUsage,
    traffic: ZoneTraffic,
) -> fmt::Result {
    for (name, help, bytes) in [
        (
            "klamm_cross_zone_bytes",
            "Bytes to and from clients and brokers in other zones",
            traffic.cross_zone_bytes,
        ),
        (
            "klamm_unknown_zone_bytes",
            "Bytes to and from clients that name no zone",
            traffic.unknown_zone_bytes,
        ),
        ("klamm_staged_bytes", "Bytes sent to other brokers through the object store", traffic.staged_bytes),
    ] {
        counters(out, name, help, one(bytes))?;
    }
    for (name, help, ms) in [
        ("klamm_put_interval_seconds", "The put budget's interval; 0 if it is off", usage.put_interval_ms),
        ("klamm_cost_window_seconds", "The period that the cost estimate's rates cover", usage.window_ms),
    ] {
        float_gauges(out, name, help, one(ms as f64 / 1000.0))?;
    }
    let help = "The share of the cost window in which the put budget limited a client";
    float_gauges(out, "klamm_put_limited_ratio", help, one(usage.limited_share))?;
    // Unknown rates are a gap in the series, not a cost of zero.
    let items = if usage.window_ms == 0 { Vec::new() } else { broker_items(usage) };
    let labels = |item: &CostItem| [("item", item.item.to_owned()), ("basis", item.basis.to_owned())];
    let dollars = items.iter().map(|item| (labels(item), item.monthly_dollars));
    float_gauges(out, "klamm_cost_monthly_dollars", "This broker's estimated cost in 30 days", dollars)?;
    let stored = one(usage.stored_bytes as f64);
    float_gauges(out, "klamm_cost_stored_bytes", "Size of this broker's partitions in object stores", stored)
}
