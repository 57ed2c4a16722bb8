//! The configurations of groups (KIP-848): a session timeout and a heartbeat interval in place of the broker's defaults. Errors and
//! synonyms are Kafka 4.2's. Left out: the keys of share groups and streams groups.
//!
//! A change is checked against the controller's keys `group.consumer.*`, and against what the group has at that moment. So stored
//! values may not fit later keys, and two concurrent changes may leave a heartbeat interval that is not below the session timeout.

use klamm_cluster::{
    ConfigChange, ConfigOwner, ConfigsChange,
    topic_config::{Configs, Form},
};
use klamm_protocol::ErrorCode;

use crate::{
    Broker,
    config::entries::{ConfigType, Refusal, Row, SOURCE_DEFAULT, SOURCE_GROUP, Setting},
};

/// The longest group id that Kafka's protocol carries.
const ID_BYTES_MAX: usize = i16::MAX as usize;

/// A key of the broker, in milliseconds.
struct BrokerKey {
    name: &'static str,
    /// Kafka's default, for a broker whose settings lack the key.
    fallback_ms: i32,
}

/// A key of a group, in milliseconds.
struct GroupKey {
    name: &'static str,
    doc: &'static str,
    default: BrokerKey,
    min: BrokerKey,
    max: BrokerKey,
}

const HEARTBEAT: GroupKey = GroupKey {
    name: "consumer.heartbeat.interval.ms",
    doc: "The heartbeat interval of members that use the consumer protocol.",
    default: BrokerKey { name: "group.consumer.heartbeat.interval.ms", fallback_ms: 5_000 },
    min: BrokerKey { name: "group.consumer.min.heartbeat.interval.ms", fallback_ms: 5_000 },
    max: BrokerKey { name: "group.consumer.max.heartbeat.interval.ms", fallback_ms: 15_000 },
};
const SESSION: GroupKey = GroupKey {
    name: "consumer.session.timeout.ms",
    doc: "The session timeout of members that use the consumer protocol.",
    default: BrokerKey { name: "group.consumer.session.timeout.ms", fallback_ms: 45_000 },
    min: BrokerKey { name: "group.consumer.min.session.timeout.ms", fallback_ms: 45_000 },
    max: BrokerKey { name: "group.consumer.max.session.timeout.ms", fallback_ms: 60_000 },
};

impl BrokerKey {
    fn value_ms(&self, settings: &[Setting]) -> i32 {
        let setting = settings.iter().find(|setting| setting.name == self.name);
        setting.and_then(|setting| setting.value().as_deref()?.parse().ok()).unwrap_or(self.fallback_ms)
    }
}

impl GroupKey {
    fn own_ms(&self, configs: &Configs) -> Option<i32> {
        configs.get(self.name)?.parse().ok()
    }

    fn value_ms(&self, configs: &Configs, settings: &[Setting]) -> i32 {
        self.own_ms(configs).unwrap_or_else(|| self.default.value_ms(settings))
    }

    /// The value, if it is within the broker's limits.
    fn checked_ms(&self, configs: &Configs, settings: &[Setting]) -> Result<i32, String> {
        let value_ms = self.value_ms(configs, settings);
        if value_ms < self.min.value_ms(settings) {
            return Err(format!("{} must be greater than or equal to {}", self.name, self.min.name));
        }
        if value_ms > self.max.value_ms(settings) {
            return Err(format!("{} must be less than or equal to {}", self.name, self.max.name));
        }
        Ok(value_ms)
    }

    /// Kafka names one synonym, the key itself, and reports the broker's value as a default even if it was configured.
    fn row(&self, configs: &Configs, settings: &[Setting]) -> Row {
        let value = Some(self.value_ms(configs, settings).to_string());
        let source = if configs.contains_key(self.name) { SOURCE_GROUP } else { SOURCE_DEFAULT };
        Row {
            name: self.name,
            synonyms: vec![(self.name, value.clone(), source)],
            value,
            source,
            read_only: false,
            sensitive: false,
            kind: ConfigType::Int,
            doc: self.doc,
        }
    }
}

impl Broker {
    /// A group's own session timeout and heartbeat interval, in milliseconds; None where the broker's default holds.
    pub(crate) fn group_timing(&self, group: &str) -> (Option<i32>, Option<i32>) {
        let configs = self.parts.image.load().configs_of(&ConfigOwner::Group(group.to_owned()));
        (SESSION.own_ms(&configs), HEARTBEAT.own_ms(&configs))
    }

    /// A group's configuration, as DescribeConfigs reports it.
    pub(crate) fn group_rows(&self, group: &str) -> Vec<Row> {
        let configs = self.parts.image.load().configs_of(&ConfigOwner::Group(group.to_owned()));
        let tunables = self.tunables();
        [HEARTBEAT, SESSION].iter().map(|key| key.row(&configs, &tunables.settings)).collect()
    }

    /// Checks a change of a group's configuration and its result. Returns the change with its values as Kafka writes them.
    pub(crate) fn check_group_change(
        &self,
        group: &str,
        mut change: ConfigsChange,
    ) -> Result<ConfigsChange, Refusal> {
        if group.is_empty() {
            return Err((ErrorCode::INVALID_REQUEST, "Default group resources are not allowed.".to_owned()));
        }
        if group.len() > ID_BYTES_MAX {
            return Err((
                ErrorCode::INVALID_REQUEST,
                format!("A group id has {ID_BYTES_MAX} bytes at most."),
            ));
        }
        let invalid = |why: String| (ErrorCode::INVALID_CONFIG, why);
        canonicalize(&mut change).map_err(invalid)?;
        let owner = ConfigOwner::Group(group.to_owned());
        let after = self.parts.image.load().configs_after(&owner, &change).map_err(invalid)?;
        check_limits(&after, &self.tunables().settings).map_err(invalid)?;
        Ok(change)
    }
}

/// Refuses unknown keys and values that are no numbers. As in Kafka, any key may be deleted.
fn canonicalize(change: &mut ConfigsChange) -> Result<(), String> {
    match change {
        ConfigsChange::Replace(configs) => {
            for (name, value) in configs {
                *value = canonical(name, value)?;
            }
        }
        ConfigsChange::Each(changes) => {
            for (name, change) in changes {
                if let ConfigChange::Set(value) = change {
                    *value = canonical(name, value)?;
                }
            }
        }
    }
    Ok(())
}

fn canonical(name: &str, value: &str) -> Result<String, String> {
    if name == SESSION.name || name == HEARTBEAT.name {
        return Form::Int(1).canonical(name, value);
    }
    let unknown = format!("Unknown group config name: {}", name.escape_debug());
    match name.split_once('.') {
        Some((kind @ ("share" | "streams"), _)) => Err(format!("{unknown}; {kind} groups are not supported")),
        _ => Err(unknown),
    }
}

fn check_limits(configs: &Configs, settings: &[Setting]) -> Result<(), String> {
    let heartbeat_ms = HEARTBEAT.checked_ms(configs, settings)?;
    let session_ms = SESSION.checked_ms(configs, settings)?;
    if session_ms <= heartbeat_ms {
        return Err(format!("{} must be greater than {}", SESSION.name, HEARTBEAT.name));
    }
    Ok(())
}
