//! Which clients are asked for which figures.

use klamm_cluster::{Cluster, ConfigOwner, topic_config::Configs};
use klamm_protocol::{ErrorCode, Uuid};
use regex::{Regex, RegexBuilder};

use crate::config::entries::{ConfigType, Refusal, Row, SOURCE_DEFAULT};

/// The largest push, in bytes (Kafka's `telemetry.max.bytes`).
pub(crate) const BYTES_MAX: i32 = 1 << 20;
/// Kafka's number of the source of what was set for a subscription.
const SOURCE_METRICS: i8 = 7;
const INTERVAL_MS: i32 = 300_000;
/// What a compiled pattern may take: each request of a client compiles them.
const PATTERN_BYTES_MAX: usize = 64 << 10;
const METRICS: &str = "metrics";
const INTERVAL: &str = "interval.ms";
const MATCH: &str = "match";

/// The configurations of a subscription: name, default, kind, and what it is.
const CONFIGS: [(&str, &str, ConfigType, &str); 3] = [
    (INTERVAL, "300000", ConfigType::Int, "The push interval of clients, in milliseconds."),
    (MATCH, "", ConfigType::List, "Client selectors, such as client_id=PATTERN; all must match."),
    (METRICS, "", ConfigType::List, "Metric name prefixes; * for all."),
];

/// What clients are told apart by.
const SELECTORS: [&str; 6] = [
    "client_instance_id",
    "client_id",
    "client_software_name",
    "client_software_version",
    "client_source_address",
    "client_source_port",
];

/// A client.
pub(crate) struct Client<'a> {
    /// The id that it has for telemetry.
    pub(crate) instance: Uuid,
    /// What it calls itself.
    pub(crate) id: &'a str,
    /// Its library's name and version.
    pub(crate) software: (String, String),
    /// Where it is.
    pub(crate) address: std::net::SocketAddr,
}

/// What a client is asked for.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Subscription {
    /// Changes with the rest.
    pub(crate) id: i32,
    pub(crate) interval_ms: i32,
    pub(crate) metrics: Vec<String>,
}

fn list(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|item| !item.is_empty())
}

fn selector(text: &str) -> Option<(&str, Regex)> {
    let (name, pattern) = text.split_once('=')?;
    let pattern =
        RegexBuilder::new(&format!("^(?:{})$", pattern.trim())).size_limit(PATTERN_BYTES_MAX).build().ok()?;
    SELECTORS.contains(&name.trim()).then_some((name.trim(), pattern))
}

/// Why a configuration of a subscription is refused, in Kafka's words.
pub(crate) fn check(name: &str, value: &str) -> Result<(), Refusal> {
    let refused = |code, why| Err((code, why));
    match name {
        INTERVAL => match value.trim().parse::<i32>() {
            Ok(100..=3_600_000) => Ok(()),
            _ => refused(
                ErrorCode::INVALID_REQUEST,
                format!(
                    "Invalid value {value} for {INTERVAL}, interval must be between 100 and 3600000 (1 hour)"
                ),
            ),
        },
        MATCH => match list(value).find(|item| selector(item).is_none()) {
            Some(bad) => {
                refused(ErrorCode::INVALID_CONFIG, format!("Illegal client matching pattern: {bad}"))
            }
            None => Ok(()),
        },
        METRICS => Ok(()),
        other => {
            refused(ErrorCode::INVALID_REQUEST, format!("Unknown client metrics configuration: {other}"))
        }
    }
}

impl Client<'_> {
    fn fits(&self, configs: &Configs) -> bool {
        let value = |name: &str| match name {
            "client_instance_id" => self.instance.to_string(),
            "client_id" => self.id.to_owned(),
            "client_software_name" => self.software.0.clone(),
            "client_software_version" => self.software.1.clone(),
            "client_source_address" => self.address.ip().to_canonical().to_string(),
            _ => self.address.port().to_string(),
        };
        let wanted = configs.get(MATCH).map_or("", String::as_str);
        list(wanted).all(|item| selector(item).is_some_and(|(name, pattern)| pattern.is_match(&value(name))))
    }
}

impl Subscription {
    /// What a client is asked for now.
    pub(crate) fn of(image: &Cluster, client: &Client<'_>) -> Self {
        let (mut metrics, mut interval_ms) = (Vec::new(), None::<i32>);
        for (owner, configs) in image.config_owners() {
            if !matches!(owner, ConfigOwner::ClientMetrics(_)) || !client.fits(configs) {
                continue;
            }
            let asked = list(configs.get(METRICS).map_or("", String::as_str)).map(str::to_owned);
            metrics.extend(asked);
            let own =
                configs.get(INTERVAL).and_then(|value| value.trim().parse().ok()).unwrap_or(INTERVAL_MS);
            interval_ms = Some(interval_ms.map_or(own, |known| known.min(own)));
        }
        if metrics.iter().any(|name| name == "*") {
            // Every name begins so.
            metrics = vec![String::new()];
        }
        metrics.sort_unstable();
        metrics.dedup();
        let interval_ms = interval_ms.unwrap_or(INTERVAL_MS);
        // FNV-1a: the id only has to change.
        let text = format!("{interval_ms} {}", metrics.join(","));
        let id =
            text.bytes().fold(0x811c_9dc5_u32, |id, byte| (id ^ u32::from(byte)).wrapping_mul(0x0100_0193));
        Self { id: id as i32, interval_ms, metrics }
    }
}

/// The configurations of a subscription, as DescribeConfigs tells them.
pub(crate) fn rows(own: &Configs) -> Vec<Row> {
    let row = |(name, default, kind, doc): (&'static str, &str, ConfigType, &'static str)| {
        let set = own.get(name).cloned();
        let source = if set.is_some() { SOURCE_METRICS } else { SOURCE_DEFAULT };
        let value = Some(set.unwrap_or_else(|| default.to_owned()));
        Row { name, value, source, read_only: false, sensitive: false, synonyms: Vec::new(), kind, doc }
    };
    CONFIGS.map(row).into()
}

#[cfg(test)]
#[test]
fn clients_are_told_apart() {
    let client = Client {
        instance: Uuid([1; 16]),
        id: "billing-1",
        software: ("apache-kafka-java".to_owned(), "4.2.0".to_owned()),
        address: "10.0.0.1:5".parse().unwrap(),
    };
    for (wanted, fits) in [
        ("", true),
        ("client_id=billing-.*", true),
        ("client_id=billing", false),
        ("client_software_name=apache.*, client_source_address=10\\.0\\.0\\.1", true),
        ("client_id=.*,client_source_port=6", false),
    ] {
        assert_eq!(client.fits(&[(MATCH.to_owned(), wanted.to_owned())].into()), fits, "{wanted}");
    }
    assert!(
        check(MATCH, "client_id=[").is_err()
            && check(MATCH, "color=red").is_err()
            && check(INTERVAL, "5").is_err()
    );
}
