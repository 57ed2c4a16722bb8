//! Turns the brokers' usage into a monthly cost. It does no I/O.
//!
//! Contract: a cluster's estimate is the sum of its brokers' shares, each at that broker's prices. Whatever is missing from the sum has a
//! warning.

use std::collections::BTreeMap;

use klamm_broker::snapshot::BrokerUsage;
use klamm_client::ErrorCode;
use klamm_store::Request;
use serde::Serialize;
use utoipa::ToSchema;

const MONTH_S: f64 = 30.0 * 86_400.0;
/// The gigabyte of the clouds' price lists.
const GB: f64 = (1_u64 << 30) as f64;
const MILLION: f64 = 1e6;
const ADVISED_PUT_INTERVAL_MS: u32 = 250;
/// A put budget counts as a limit if it has delayed a client for this long within the window.
const LIMITED_MS_MIN: f64 = 3000.0;

/// The reason why a live broker's usage is unknown.
#[derive(Debug, thiserror::Error)]
pub(crate) enum UsageError {
    #[error("it did not respond in time")]
    Timeout,
    #[error("it reports no usage")]
    Unsupported,
    #[error("it responded with {}", .0.name())]
    Rejected(ErrorCode),
    #[error(transparent)]
    Client(#[from] klamm_client::Error),
}

/// The cost of 30 days at the cluster's recent rates and its current size.
#[derive(Debug, Serialize, ToSchema)]
pub struct CostEstimate {
    /// The period over which the rates were measured: the shortest of any broker, and about five minutes at most.
    pub window_ms: u64,
    /// The sum of all items.
    pub monthly_dollars: f64,
    /// The billed items. Empty if the cluster has neither an object store nor several zones.
    pub items: Vec<CostItem>,
    /// The reasons why the estimate is incomplete. Empty if it is complete.
    pub warnings: Vec<String>,
    /// Null unless a broker has no put budget, and would save money with one.
    pub put_budget: Option<PutBudgetAdvice>,
    /// One message for each broker whose put budget has limited a client, with the remedies.
    pub limited_clients: Vec<String>,
}

/// One line of a cost estimate.
#[derive(Debug, Serialize, ToSchema)]
pub struct CostItem {
    /// `put`, `get`, `list`, `delete`, `copy`, `storage`, `cross_zone`, `unknown_zone` or `replication`.
    pub item: &'static str,
    /// `measured`, `computed` or `assumed`.
    pub basis: &'static str,
    /// The number of units in 30 days.
    pub quantity: f64,
    /// `million requests`, `GB-months` or `GB`. A GB is 2^30 bytes.
    pub unit: &'static str,
    /// The dollars for one unit. Null if the brokers have different prices.
    pub price: Option<f64>,
    /// The cost of the quantity.
    pub monthly_dollars: f64,
}

/// The saving from a put budget.
#[derive(Debug, Serialize, ToSchema)]
pub struct PutBudgetAdvice {
    /// The advised value of `klamm.put.interval.ms`.
    pub interval_ms: u32,
    /// The cost of the small writes that exceed that budget.
    pub monthly_dollars_saved: f64,
}

impl CostEstimate {
    /// Adds up the usage of all live brokers, given by id.
    pub(crate) fn of(brokers: &BTreeMap<i32, Result<BrokerUsage, UsageError>>) -> Self {
        let usages = || brokers.values().flatten();
        let mut items: Vec<CostItem> = Vec::new();
        for share in usages().flat_map(broker_items) {
            match items.iter_mut().find(|sum| sum.item == share.item) {
                Some(sum) => {
                    sum.quantity += share.quantity;
                    sum.monthly_dollars += share.monthly_dollars;
                    sum.price = sum.price.filter(|price| Some(*price) == share.price);
                }
                None => items.push(share),
            }
        }
        let saved: f64 = usages().map(put_budget_saving).sum();
        Self {
            window_ms: usages().map(|usage| usage.window_ms).min().unwrap_or(0),
            // The sum of no floats is a negative zero.
            monthly_dollars: items.iter().map(|item| item.monthly_dollars).sum::<f64>().abs(),
            items,
            warnings: warnings(brokers),
            limited_clients: brokers
                .iter()
                .filter_map(|(id, usage)| describe_limit(*id, usage.as_ref().ok()?))
                .collect(),
            put_budget: (saved > 0.0).then_some(PutBudgetAdvice {
                interval_ms: ADVISED_PUT_INTERVAL_MS,
                monthly_dollars_saved: saved,
            }),
        }
    }
}

/// Returns one broker's share of each item that applies to it.
pub(super) fn broker_items(usage: &BrokerUsage) -> Vec<CostItem> {
    let (mut items, prices) = (Vec::new(), usage.prices);
    let mut add = |item: &'static str, basis: &'static str, quantity: f64, unit: &'static str, price: f64| {
        items.push(CostItem {
            item,
            basis,
            quantity,
            unit,
            price: Some(price),
            monthly_dollars: quantity * price,
        });
    };
    for (request, rate) in Request::ALL.into_iter().zip(&usage.requests) {
        let price = match request {
            Request::Put | Request::List | Request::Copy => prices.million_writes,
            Request::Get => prices.million_reads,
            Request::Delete => 0.0,
        };
        add(request.name(), "measured", rate * MONTH_S / MILLION, "million requests", price);
    }
    if !usage.requests.is_empty() {
        add("storage", "computed", usage.stored_bytes as f64 / GB, "GB-months", prices.gb_month);
    }
    if usage.zones > 1 || usage.cross_zone_bytes > 0.0 {
        let zones = f64::from(usage.zones.max(1));
        for (item, basis, rate) in [
            ("cross_zone", "measured", usage.cross_zone_bytes),
            ("unknown_zone", "assumed", usage.unknown_zone_bytes * (zones - 1.0) / zones),
            ("replication", "computed", usage.replicated_bytes),
        ] {
            add(item, basis, rate * MONTH_S / GB, "GB", prices.gb_cross_zone);
        }
    }
    items
}

/// Returns the monthly cost of a broker's small writes beyond the advised budget, or zero if it already has a budget.
fn put_budget_saving(usage: &BrokerUsage) -> f64 {
    if usage.put_interval_ms > 0 || !usage.has_object_journals {
        return 0.0;
    }
    let excess = (usage.small_writes - 1000.0 / f64::from(ADVISED_PUT_INTERVAL_MS)).max(0.0);
    excess * MONTH_S / MILLION * usage.prices.million_writes
}

fn describe_limit(broker: i32, usage: &BrokerUsage) -> Option<String> {
    let limited_ms = usage.limited_share * usage.window_ms as f64;
    let client = if usage.held_client.is_empty() {
        "a client".to_owned()
    } else {
        format!("the client {:?}", usage.held_client)
    };
    (limited_ms >= LIMITED_MS_MIN).then(|| {
        format!(
            "the put budget of broker {broker}, {} puts a second, has limited {client} for {:.0} of the last {} s; {}",
            usage.puts_per_second_max,
            limited_ms / 1000.0,
            usage.window_ms / 1000,
            BrokerUsage::PUT_LIMIT_REMEDY
        )
    })
}

fn warnings(brokers: &BTreeMap<i32, Result<BrokerUsage, UsageError>>) -> Vec<String> {
    let mut warnings = Vec::new();
    for (id, usage) in brokers {
        match usage {
            Err(error) => warnings.push(format!("broker {id} is left out: {error}")),
            Ok(usage) if usage.window_ms == 0 => {
                warnings.push(format!("broker {id} has measured no rates yet; they take up to 10 s"));
            }
            Ok(_) => {}
        }
    }
    let usages = || brokers.values().flatten();
    let counted: u64 = usages().map(|usage| usage.led_partitions).sum();
    let expected = usages().map(|usage| usage.cluster_partitions).max().unwrap_or(0);
    if counted != expected {
        warnings.push(format!("storage counts {counted} of {expected} partitions"));
    }
    if usages().any(|usage| usage.is_restricted) {
        warnings.push("storage counts only the topics that you may describe".to_owned());
    }
    warnings
}

#[cfg(test)]
mod tests {
    use klamm_broker::snapshot::Prices;

    use super::*;

    fn broker(puts: f64) -> BrokerUsage {
        BrokerUsage {
            window_ms: 300_000,
            requests: vec![puts, 0.0, 0.0, 0.0, 0.0],
            small_writes: puts,
            has_object_journals: true,
            prices: Prices { million_writes: 5.0, million_reads: 0.4, gb_month: 0.023, gb_cross_zone: 0.02 },
            ..BrokerUsage::default()
        }
    }

    fn estimate<const N: usize>(brokers: [BrokerUsage; N]) -> CostEstimate {
        CostEstimate::of(&(1..).zip(brokers.map(Ok)).collect())
    }

    #[test]
    fn prices_each_item() {
        let cost = estimate([BrokerUsage {
            requests: vec![51.0, 100.0, 1.0, 9.0, 2.0],
            stored_bytes: 1000 << 30,
            zones: 3,
            cross_zone_bytes: GB / 1000.0,
            unknown_zone_bytes: GB / 1000.0,
            replicated_bytes: GB / 500.0,
            ..broker(0.0)
        }]);
        let lines: Vec<_> =
            cost.items.iter().map(|line| format!("{} {:.2}", line.item, line.monthly_dollars)).collect();
        let expected = "put 660.96, get 103.68, list 12.96, delete 0.00, copy 25.92, storage 23.00, \
            cross_zone 51.84, unknown_zone 34.56, replication 103.68";
        assert_eq!(lines.join(", "), expected);
        assert_eq!(format!("{:.2}", cost.monthly_dollars), "1016.60");
    }

    #[test]
    fn one_zone_without_an_object_store_costs_nothing() {
        let cost = estimate([BrokerUsage { requests: Vec::new(), unknown_zone_bytes: GB, ..broker(0.0) }]);
        assert!(cost.items.is_empty());
        assert_eq!(format!("{:.2}", cost.monthly_dollars), "0.00");
    }

    #[test]
    fn each_broker_has_its_own_prices() {
        let cost = estimate([broker(1.0), BrokerUsage { prices: Prices::default(), ..broker(1.0) }]);
        assert_eq!(format!("{:.3} {:.2}", cost.items[0].quantity, cost.monthly_dollars), "5.184 12.96");
        assert_eq!(cost.items[0].price, None);
    }

    #[test]
    fn put_budget_applies_to_each_broker() {
        let advice = estimate([broker(14.0), broker(1.0)]).put_budget.unwrap();
        assert_eq!(format!("{:.2}", advice.monthly_dollars_saved), "129.60");
        let limited = BrokerUsage { put_interval_ms: 100, ..broker(10.0) };
        let tiered = BrokerUsage { has_object_journals: false, ..broker(10.0) };
        assert!(estimate([broker(4.0), limited, tiered]).put_budget.is_none());
    }

    #[test]
    fn names_a_limited_client_and_the_remedy() {
        let limited = |limited_share| BrokerUsage {
            limited_share,
            held_client: "a\nb".into(),
            puts_per_second_max: 4.0,
            ..broker(4.0)
        };
        let messages = estimate([limited(0.001), limited(0.5)]).limited_clients;
        let expected = r#"the put budget of broker 2, 4 puts a second, has limited the client "a\nb" for 150 of the last 300 s; raise"#;
        assert!(messages.len() == 1 && messages[0].starts_with(expected), "{messages:?}");
    }

    #[test]
    fn warns_of_missing_usage() {
        let restarted = BrokerUsage { window_ms: 0, led_partitions: 2, cluster_partitions: 6, ..broker(0.0) };
        let cost = CostEstimate::of(&BTreeMap::from([(1, Ok(restarted)), (2, Err(UsageError::Timeout))]));
        let expected = [
            "broker 1 has measured no rates yet; they take up to 10 s",
            "broker 2 is left out: it did not respond in time",
            "storage counts 2 of 6 partitions",
        ];
        assert_eq!(cost.warnings, expected);
    }
}
