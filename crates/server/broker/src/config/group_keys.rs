//! The keys with which a group can override the broker's defaults, and the lookup of a group's effective values. Names, defaults and ranges
//! match Kafka 4.4.

use std::sync::Arc;

use klamm_cluster::{
    ConfigOwner,
    topic_config::{Configs, ValueType},
};

use crate::{Broker, ConfigType, Setting, Tunables};

/// A numeric key of the broker's configuration.
pub(crate) struct BrokerKey {
    pub(crate) name: &'static str,
    /// Kafka's default, for a broker whose settings lack the key.
    fallback: i32,
}

/// A numeric group key. Keys of the broker's configuration define its default, minimum and maximum.
pub(crate) struct NumberKey {
    pub(crate) name: &'static str,
    pub(crate) doc: &'static str,
    /// The absolute minimum, regardless of the broker's configuration.
    pub(crate) least: i64,
    pub(crate) default: BrokerKey,
    pub(crate) min: BrokerKey,
    pub(crate) max: BrokerKey,
}

/// A non-numeric group key, whose default does not depend on the broker's configuration.
pub(crate) struct TextKey {
    pub(crate) name: &'static str,
    pub(crate) doc: &'static str,
    pub(crate) default: &'static str,
    pub(crate) value_type: ValueType,
    pub(crate) kind: ConfigType,
}

macro_rules! number_key {
    ($kind:literal, $name:literal, from $least:literal, $min:literal <= $default:literal <= $max:literal, $doc:literal) => {
        NumberKey {
            name: concat!($kind, ".", $name),
            doc: $doc,
            least: $least,
            default: BrokerKey { name: concat!("group.", $kind, ".", $name), fallback: $default },
            min: BrokerKey { name: concat!("group.", $kind, ".min.", $name), fallback: $min },
            max: BrokerKey { name: concat!("group.", $kind, ".max.", $name), fallback: $max },
        }
    };
}

pub(crate) const CONSUMER_HEARTBEAT: NumberKey = number_key!("consumer", "heartbeat.interval.ms", from 1, 5_000 <= 5_000 <= 15_000,
    "The heartbeat interval of members that use the consumer protocol.");
pub(crate) const CONSUMER_SESSION: NumberKey = number_key!("consumer", "session.timeout.ms", from 1, 45_000 <= 45_000 <= 60_000,
    "The session timeout of members that use the consumer protocol.");
pub(crate) const CONSUMER_ASSIGNMENT: NumberKey = number_key!("consumer", "assignment.interval.ms", from 0, 0 <= 1_000 <= 15_000,
    "The least time between two assignments of a large consumer group. A small one is assigned at once.");
pub(crate) const SHARE_HEARTBEAT: NumberKey = number_key!("share", "heartbeat.interval.ms", from 1, 5_000 <= 5_000 <= 15_000,
    "The heartbeat interval of a share group's members.");
pub(crate) const SHARE_SESSION: NumberKey = number_key!("share", "session.timeout.ms", from 1, 45_000 <= 45_000 <= 60_000,
    "The session timeout of a share group's members.");
const SHARE_ASSIGNMENT: NumberKey = number_key!("share", "assignment.interval.ms", from 0, 0 <= 1_000 <= 15_000,
    "No effect: each member of a share group gets its partitions with its next heartbeat.");
pub(crate) const LOCK_DURATION: NumberKey = number_key!("share", "record.lock.duration.ms", from 1_000, 15_000 <= 30_000 <= 60_000,
    "How long a member of a share group may hold a record.");
pub(crate) const DELIVERY_LIMIT: NumberKey = number_key!("share", "delivery.count.limit", from 2, 2 <= 5 <= 10,
    "How often a share group delivers a record at most.");
pub(crate) const RECORD_LOCKS: NumberKey = number_key!("share", "partition.max.record.locks", from 100, 100 <= 2_000 <= 4_000,
    "How many records of a partition the members of a share group may hold together.");

pub(crate) const NUMBER_KEYS: [&NumberKey; 9] = [
    &CONSUMER_HEARTBEAT,
    &CONSUMER_SESSION,
    &CONSUMER_ASSIGNMENT,
    &SHARE_HEARTBEAT,
    &SHARE_SESSION,
    &SHARE_ASSIGNMENT,
    &LOCK_DURATION,
    &DELIVERY_LIMIT,
    &RECORD_LOCKS,
];

pub(crate) const SHARE_MEMBERS_MAX: BrokerKey = BrokerKey { name: "group.share.max.size", fallback: 200 };
pub(crate) const SHARE_SESSIONS_MAX: BrokerKey =
    BrokerKey { name: "group.share.max.share.sessions", fallback: 2_000 };

pub(crate) const OFFSET_RESET: TextKey = TextKey {
    name: "share.auto.offset.reset",
    doc: "Where a share group begins in a partition: latest, earliest, or by_duration:PnDTnHnMn.nS.",
    default: "latest",
    value_type: ValueType::Text,
    kind: ConfigType::String,
};
pub(crate) const ISOLATION: TextKey = TextKey {
    name: "share.isolation.level",
    doc: "Whether a share group gets the records of open and aborted transactions.",
    default: "read_uncommitted",
    value_type: ValueType::OneOf(&["read_committed", "read_uncommitted"]),
    kind: ConfigType::String,
};
pub(crate) const RENEWAL: TextKey = TextKey {
    name: "share.renew.acknowledge.enable",
    doc: "Whether the members of a share group may renew their locks.",
    default: "true",
    value_type: ValueType::Bool,
    kind: ConfigType::Boolean,
};
/// The hidden entry that stores the owner of a group's dead letters: an IP address, a space, and a principal as text.
pub(crate) const OWNER_KEY: &str = "klamm.deadletterqueue.owner";
pub(crate) const DEAD_LETTER_TOPIC: TextKey = TextKey {
    name: "errors.deadletterqueue.topic.name",
    doc: "The topic for the records that a share group gives up. Empty: none.",
    default: "",
    value_type: ValueType::Text,
    kind: ConfigType::String,
};
pub(crate) const DEAD_LETTER_COPIES: TextKey = TextKey {
    name: "errors.deadletterqueue.copy.record.enable",
    doc: "Whether a dead letter has the key and the value of its record.",
    default: "false",
    value_type: ValueType::Bool,
    kind: ConfigType::Boolean,
};

pub(crate) const TEXT_KEYS: [&TextKey; 5] =
    [&OFFSET_RESET, &ISOLATION, &RENEWAL, &DEAD_LETTER_TOPIC, &DEAD_LETTER_COPIES];

/// Returns the effective value of a key of the broker's configuration.
pub(crate) fn setting<'a>(settings: &'a [Setting], name: &str) -> Option<&'a str> {
    settings.iter().find(|setting| setting.name == name)?.value().as_deref()
}

impl BrokerKey {
    pub(crate) fn value(&self, settings: &[Setting]) -> i32 {
        setting(settings, self.name).and_then(|value| value.parse().ok()).unwrap_or(self.fallback)
    }
}

/// A group's own configuration values, with the broker's configuration to fall back on.
pub(crate) struct GroupValues {
    pub(crate) overrides: Arc<Configs>,
    pub(crate) tunables: Arc<Tunables>,
}

impl GroupValues {
    pub(crate) fn overridden_number(&self, key: &NumberKey) -> Option<i32> {
        self.overrides.get(key.name)?.parse().ok()
    }

    pub(crate) fn number(&self, key: &NumberKey) -> i32 {
        self.overridden_number(key).unwrap_or_else(|| key.default.value(&self.tunables.settings))
    }

    pub(crate) fn text(&self, key: &TextKey) -> &str {
        self.overrides.get(key.name).map_or(key.default, String::as_str)
    }
}

impl Broker {
    pub(crate) fn group_values(&self, group: &str) -> GroupValues {
        let overrides = self.local_shards.image.load().configs_of(&ConfigOwner::Group(group.to_owned()));
        GroupValues { overrides, tunables: self.tunables() }
    }
}
