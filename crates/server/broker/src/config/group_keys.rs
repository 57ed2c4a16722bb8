//! The keys with which a group can override the broker's defaults, and the lookup of a group's effective values. Names, defaults and ranges
//! match Kafka 4.4, except for the keys that begin with `klamm.`.

use std::sync::Arc;

use klamm_cluster::{
    ConfigOwner,
    topic_config::{Configs, ValueType},
};

use crate::{ConfigService, ConfigType, Setting, Tunables};

/// A numeric key of the broker's configuration.
pub(crate) struct NumericBrokerKey {
    pub(crate) name: &'static str,
    /// Kafka's default, for a broker whose settings lack the key.
    fallback: i32,
}

/// A numeric group key. Keys of the broker's configuration define its default, minimum and maximum.
pub(crate) struct NumericGroupKey {
    pub(crate) name: &'static str,
    pub(crate) doc: &'static str,
    /// The absolute minimum, regardless of the broker's configuration.
    pub(crate) least: i64,
    pub(crate) default: NumericBrokerKey,
    pub(crate) min: Option<NumericBrokerKey>,
    pub(crate) max: Option<NumericBrokerKey>,
}

/// A group key whose value is not a 32-bit integer. The broker's configuration sets no bounds for it.
pub(crate) struct TextGroupKey {
    pub(crate) name: &'static str,
    pub(crate) doc: &'static str,
    pub(crate) default: &'static str,
    /// The key of the broker's configuration whose value replaces `default`.
    pub(crate) broker_key: Option<&'static str>,
    pub(crate) value_type: ValueType,
    pub(crate) kind: ConfigType,
}

macro_rules! number_key {
    ($kind:literal, $name:literal, from $least:literal, $min:literal <= $default:literal <= $max:literal, $doc:literal) => {
        NumericGroupKey {
            name: concat!($kind, ".", $name),
            doc: $doc,
            least: $least,
            default: NumericBrokerKey { name: concat!("group.", $kind, ".", $name), fallback: $default },
            min: Some(NumericBrokerKey { name: concat!("group.", $kind, ".min.", $name), fallback: $min }),
            max: Some(NumericBrokerKey { name: concat!("group.", $kind, ".max.", $name), fallback: $max }),
        }
    };
}

pub(crate) const CONSUMER_HEARTBEAT_INTERVAL: NumericGroupKey = number_key!("consumer", "heartbeat.interval.ms", from 1, 5_000 <= 5_000 <= 15_000,
    "The heartbeat interval of members that use the consumer protocol.");
pub(crate) const CONSUMER_SESSION_TIMEOUT: NumericGroupKey = number_key!("consumer", "session.timeout.ms", from 1, 45_000 <= 45_000 <= 60_000,
    "The session timeout of members that use the consumer protocol.");
pub(crate) const CONSUMER_ASSIGNMENT_INTERVAL: NumericGroupKey = number_key!("consumer", "assignment.interval.ms", from 0, 0 <= 1_000 <= 15_000,
    "The least time between two assignments of a large consumer group. A small one is assigned at once.");
pub(crate) const SHARE_HEARTBEAT_INTERVAL: NumericGroupKey = number_key!("share", "heartbeat.interval.ms", from 1, 5_000 <= 5_000 <= 15_000,
    "The heartbeat interval of a share group's members.");
pub(crate) const SHARE_SESSION_TIMEOUT: NumericGroupKey = number_key!("share", "session.timeout.ms", from 1, 45_000 <= 45_000 <= 60_000,
    "The session timeout of a share group's members.");
const SHARE_ASSIGNMENT_INTERVAL: NumericGroupKey = number_key!("share", "assignment.interval.ms", from 0, 0 <= 1_000 <= 15_000,
    "No effect: each member of a share group gets its partitions with its next heartbeat.");
pub(crate) const SHARE_LOCK_DURATION: NumericGroupKey = number_key!("share", "record.lock.duration.ms", from 1_000, 15_000 <= 30_000 <= 60_000,
    "How long a member of a share group may hold a record.");
pub(crate) const SHARE_DELIVERY_COUNT_LIMIT: NumericGroupKey = number_key!("share", "delivery.count.limit", from 2, 2 <= 5 <= 10,
    "How often a share group delivers a record at most.");
pub(crate) const SHARE_RECORD_LOCKS_MAX: NumericGroupKey = number_key!("share", "partition.max.record.locks", from 100, 100 <= 2_000 <= 4_000,
    "How many records of a partition the members of a share group may hold together.");
pub(crate) const SHARE_RETRY_BACKOFF: NumericGroupKey = NumericGroupKey {
    name: "klamm.share.retry.backoff.ms",
    doc: "How long a released record waits after its first delivery. The wait doubles with each further one. 0: no wait.",
    least: 0,
    default: NumericBrokerKey { name: "klamm.share.retry.backoff.ms", fallback: 0 },
    min: None,
    max: None,
};
pub(crate) const SHARE_RETRY_BACKOFF_MAX: NumericGroupKey = NumericGroupKey {
    name: "klamm.share.retry.backoff.max.ms",
    doc: "The wait at which that doubling ends.",
    least: 0,
    default: NumericBrokerKey { name: "klamm.share.retry.backoff.max.ms", fallback: 3_600_000 },
    min: None,
    max: None,
};
pub(crate) const STREAMS_HEARTBEAT_INTERVAL: NumericGroupKey = number_key!("streams", "heartbeat.interval.ms", from 1, 5_000 <= 5_000 <= 15_000,
    "The heartbeat interval of a streams group's members.");
pub(crate) const STREAMS_SESSION_TIMEOUT: NumericGroupKey = number_key!("streams", "session.timeout.ms", from 1, 45_000 <= 45_000 <= 60_000,
    "The session timeout of a streams group's members.");
pub(crate) const STREAMS_ASSIGNMENT_INTERVAL: NumericGroupKey = number_key!("streams", "assignment.interval.ms", from 0, 0 <= 1_000 <= 15_000,
    "The minimum time between two assignments of a streams group.");
pub(crate) const STREAMS_STANDBY_REPLICAS: NumericGroupKey = NumericGroupKey {
    name: "streams.num.standby.replicas",
    doc: "The number of standby replicas of each stateful task.",
    least: 0,
    default: NumericBrokerKey { name: "group.streams.num.standby.replicas", fallback: 0 },
    min: None,
    max: Some(NumericBrokerKey { name: "group.streams.max.standby.replicas", fallback: 2 }),
};
pub(crate) const STREAMS_INITIAL_DELAY: NumericGroupKey = NumericGroupKey {
    name: "streams.initial.rebalance.delay.ms",
    doc: "The time that the first assignment of a streams group waits for more members.",
    least: 0,
    default: NumericBrokerKey { name: "group.streams.initial.rebalance.delay.ms", fallback: 3_000 },
    min: None,
    max: None,
};
pub(crate) const STREAMS_TASK_OFFSET_INTERVAL: NumericGroupKey = NumericGroupKey {
    name: "streams.task.offset.interval.ms",
    doc: "The interval at which the members of a streams group report their tasks' offsets.",
    least: 1,
    default: NumericBrokerKey { name: "group.streams.task.offset.interval.ms", fallback: 60_000 },
    min: Some(NumericBrokerKey { name: "group.streams.min.task.offset.interval.ms", fallback: 15_000 }),
    max: None,
};
const STREAMS_WARMUP_REPLICAS: NumericGroupKey = NumericGroupKey {
    name: "streams.num.warmup.replicas",
    doc: "No effect: the sticky assignor assigns no warm-up tasks.",
    least: 0,
    default: NumericBrokerKey { name: "group.streams.num.warmup.replicas", fallback: 2 },
    min: None,
    max: Some(NumericBrokerKey { name: "group.streams.max.warmup.replicas", fallback: 20 }),
};

pub(crate) const NUMBER_KEYS: [&NumericGroupKey; 18] = [
    &CONSUMER_HEARTBEAT_INTERVAL,
    &CONSUMER_SESSION_TIMEOUT,
    &CONSUMER_ASSIGNMENT_INTERVAL,
    &SHARE_HEARTBEAT_INTERVAL,
    &SHARE_SESSION_TIMEOUT,
    &SHARE_ASSIGNMENT_INTERVAL,
    &SHARE_LOCK_DURATION,
    &SHARE_DELIVERY_COUNT_LIMIT,
    &SHARE_RECORD_LOCKS_MAX,
    &SHARE_RETRY_BACKOFF,
    &SHARE_RETRY_BACKOFF_MAX,
    &STREAMS_HEARTBEAT_INTERVAL,
    &STREAMS_SESSION_TIMEOUT,
    &STREAMS_STANDBY_REPLICAS,
    &STREAMS_INITIAL_DELAY,
    &STREAMS_ASSIGNMENT_INTERVAL,
    &STREAMS_TASK_OFFSET_INTERVAL,
    &STREAMS_WARMUP_REPLICAS,
];

pub(crate) const SHARE_MEMBERS_MAX: NumericBrokerKey =
    NumericBrokerKey { name: "group.share.max.size", fallback: 200 };
pub(crate) const SHARE_SESSIONS_MAX: NumericBrokerKey =
    NumericBrokerKey { name: "group.share.max.share.sessions", fallback: 2_000 };
pub(crate) const STREAMS_MEMBERS_MAX: NumericBrokerKey =
    NumericBrokerKey { name: "group.streams.max.size", fallback: i32::MAX };

pub(crate) const SHARE_OFFSET_RESET: TextGroupKey = TextGroupKey {
    name: "share.auto.offset.reset",
    doc: "Where a share group begins in a partition: latest, earliest, or by_duration:PnDTnHnMn.nS.",
    default: "latest",
    broker_key: None,
    value_type: ValueType::Text,
    kind: ConfigType::String,
};
pub(crate) const SHARE_ISOLATION_LEVEL: TextGroupKey = TextGroupKey {
    name: "share.isolation.level",
    doc: "Whether a share group gets the records of open and aborted transactions.",
    default: "read_uncommitted",
    broker_key: None,
    value_type: ValueType::OneOf(&["read_committed", "read_uncommitted"]),
    kind: ConfigType::String,
};
pub(crate) const SHARE_RENEW_ENABLE: TextGroupKey = TextGroupKey {
    name: "share.renew.acknowledge.enable",
    doc: "Whether the members of a share group may renew their locks.",
    default: "true",
    broker_key: None,
    value_type: ValueType::Bool,
    kind: ConfigType::Boolean,
};
/// The hidden entry that stores the owner of a group's dead letters: an IP address, a space, and a principal as text.
pub(crate) const DEAD_LETTER_OWNER_KEY: &str = "klamm.deadletterqueue.owner";
pub(crate) const DEAD_LETTER_TOPIC: TextGroupKey = TextGroupKey {
    name: "errors.deadletterqueue.topic.name",
    doc: "The topic for the records that a share group gives up. Empty: none.",
    default: "",
    broker_key: None,
    value_type: ValueType::Text,
    kind: ConfigType::String,
};
pub(crate) const DEAD_LETTER_COPY_RECORD: TextGroupKey = TextGroupKey {
    name: "errors.deadletterqueue.copy.record.enable",
    doc: "Whether a dead letter has the key and the value of its record.",
    default: "false",
    broker_key: None,
    value_type: ValueType::Bool,
    kind: ConfigType::Boolean,
};
pub(crate) const STREAMS_RACK_AWARE_TAGS: TextGroupKey = TextGroupKey {
    name: "streams.rack.aware.assignment.tags",
    doc: "The client tags that the members of a streams group should have.",
    default: "",
    broker_key: Some("group.streams.rack.aware.assignment.tags"),
    value_type: ValueType::Text,
    kind: ConfigType::List,
};
pub(crate) const STREAMS_ASSIGNOR: TextGroupKey = TextGroupKey {
    name: "streams.assignor.name",
    doc: "The task assignor of a streams group. Klamm has only the sticky assignor.",
    default: "sticky",
    broker_key: Some("group.streams.assignors"),
    value_type: ValueType::Text,
    kind: ConfigType::String,
};
pub(crate) const STREAMS_RECOVERY_LAG: TextGroupKey = TextGroupKey {
    name: "streams.acceptable.recovery.lag",
    doc: "The changelog lag, in offsets, up to which a member considers a task caught up.",
    default: "10000",
    broker_key: Some("group.streams.acceptable.recovery.lag"),
    value_type: ValueType::Long(0),
    kind: ConfigType::Long,
};
const STREAMS_ASSIGNOR_OFFLOAD: TextGroupKey = TextGroupKey {
    name: "streams.assignor.offload.enable",
    doc: "No effect: the coordinator assigns tasks itself.",
    default: "true",
    broker_key: Some("group.streams.assignor.offload.enable"),
    value_type: ValueType::Bool,
    kind: ConfigType::Boolean,
};

pub(crate) const TEXT_KEYS: [&TextGroupKey; 9] = [
    &SHARE_OFFSET_RESET,
    &SHARE_ISOLATION_LEVEL,
    &SHARE_RENEW_ENABLE,
    &DEAD_LETTER_TOPIC,
    &DEAD_LETTER_COPY_RECORD,
    &STREAMS_RACK_AWARE_TAGS,
    &STREAMS_ASSIGNOR,
    &STREAMS_RECOVERY_LAG,
    &STREAMS_ASSIGNOR_OFFLOAD,
];

/// The keys that Kafka defines as internal. DescribeConfigs omits them while they have their built-in defaults.
pub(crate) const INTERNAL_KEYS: [&str; 4] = [
    STREAMS_TASK_OFFSET_INTERVAL.name,
    STREAMS_WARMUP_REPLICAS.name,
    STREAMS_RECOVERY_LAG.name,
    STREAMS_ASSIGNOR_OFFLOAD.name,
];

/// Splits the value of a list key into its items.
pub(crate) fn list_items(value: &str) -> Vec<&str> {
    if value.is_empty() { Vec::new() } else { value.split(',').map(str::trim).collect() }
}

/// Returns the effective value of a key of the broker's configuration.
pub(crate) fn setting<'a>(settings: &'a [Setting], name: &str) -> Option<&'a str> {
    settings.iter().find(|setting| setting.name == name)?.value().as_deref()
}

impl NumericBrokerKey {
    pub(crate) fn value(&self, settings: &[Setting]) -> i32 {
        setting(settings, self.name).and_then(|value| value.parse().ok()).unwrap_or(self.fallback)
    }
}

/// A group's own configuration values, with the broker's configuration to fall back on.
pub(crate) struct GroupConfigValues {
    pub(crate) overrides: Arc<Configs>,
    pub(crate) tunables: Arc<Tunables>,
}

impl GroupConfigValues {
    pub(crate) fn overridden_number(&self, key: &NumericGroupKey) -> Option<i32> {
        self.overrides.get(key.name)?.parse().ok()
    }

    pub(crate) fn number(&self, key: &NumericGroupKey) -> i32 {
        self.overridden_number(key).unwrap_or_else(|| key.default.value(&self.tunables.settings))
    }

    pub(crate) fn text(&self, key: &TextGroupKey) -> &str {
        let own = self.overrides.get(key.name).map(String::as_str);
        own.or_else(|| setting(&self.tunables.settings, key.broker_key?)).unwrap_or(key.default)
    }
}

impl ConfigService {
    pub(crate) fn group_config_values(&self, group: &str) -> GroupConfigValues {
        let overrides = self.local_shards.image.load().configs_of(&ConfigOwner::Group(group.to_owned()));
        GroupConfigValues { overrides, tunables: self.tunables() }
    }
}
