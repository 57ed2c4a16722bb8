//! Metrics about share groups.

use std::fmt;

use klamm_broker::{ShareGroupMetrics, ShareMetrics, SharePartitionMetrics};
use prometheus_client::encoding::DescriptorEncoder;

use crate::metric_families::{counters, gauges, saturating_i64};

/// Extracts one metric's value for a partition. `None` omits the series.
type PartitionMetricGetter = fn(&SharePartitionMetrics) -> Option<i64>;

/// Encodes the metrics of the share groups that this broker coordinates.
pub(crate) fn groups(out: &mut DescriptorEncoder<'_>, groups: &[ShareGroupMetrics]) -> fmt::Result {
    let members = groups.iter().map(|group| ([("group", group.name.clone())], saturating_i64(group.members)));
    gauges(out, "klamm_share_group_members", "Members of a share group", members)?;
    let each: [(&str, &str, PartitionMetricGetter); 4] = [
        (
            "klamm_share_group_start_offset",
            "Start offset of a share group: all records below it are done",
            |one| Some(one.start),
        ),
        ("klamm_share_group_done_records", "Offsets after the start offset that are done", |one| {
            Some(one.done)
        }),
        ("klamm_share_group_acquired_records", "Records that members of a share group hold", |one| {
            i64::try_from(one.acquired).ok()
        }),
        ("klamm_share_group_lag", "Lag of a share group: offsets that are not done", |one| {
            i64::try_from(one.lag?).ok()
        }),
    ];
    for (name, help, getter) in each {
        let values = groups.iter().flat_map(|group| {
            group.partitions.iter().filter_map(move |one| {
                let value = getter(one)?;
                let labels = [
                    ("group", group.name.clone()),
                    ("topic", one.topic.clone()),
                    ("partition", one.index.to_string()),
                ];
                Some((labels, value))
            })
        });
        gauges(out, name, help, values)?;
    }
    Ok(())
}

/// Encodes the delivery and acknowledgement counters of the partitions that this broker leads.
pub(crate) fn records(out: &mut DescriptorEncoder<'_>, counts: &ShareMetrics) -> fmt::Result {
    let delivered = [("first", counts.first_deliveries), ("repeated", counts.redeliveries)];
    let delivered = delivered.into_iter().map(|(kind, count)| ([("delivery", kind.to_owned())], count));
    counters(
        out,
        "klamm_share_delivered_records",
        "Records that members of share groups acquired",
        delivered,
    )?;
    let acknowledged =
        counts.acknowledged.into_iter().map(|(kind, count)| ([("type", kind.to_owned())], count));
    counters(
        out,
        "klamm_share_acknowledged_records",
        "Records that members of share groups acknowledged",
        acknowledged,
    )
}
