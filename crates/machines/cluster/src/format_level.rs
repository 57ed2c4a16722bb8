//! The cluster's format level, and the levels that its brokers support (`docs/adr/0025`).
//!
//! Invariant: every registered broker supports the cluster's level. The same machine decides raises and registrations, so if a raise and a
//! registration conflict, the later one is rejected.

use std::{fmt, ops::RangeInclusive};

use klamm_machine::Decision;
use klamm_model::{BrokerId, FormatLevel, LevelTooLow, NEWER_RELEASE_PHRASE, ShardId};

use crate::{
    Cluster, ClusterRecord, Registration, Reply,
    topic_config::{self, Configs},
};

/// Separates a broker's version from its format levels, as in `0.1.0+levels.1-2`. Controllers of level 1 store that text without parsing
/// it.
const LEVELS_SEPARATOR: &str = "+levels.";
/// The most brokers that an error message lists.
const BLOCKERS_LISTED_MAX: usize = 20;
/// Topic configurations with the format level that each needs. A controller of a lower level would reject such a configuration, and every
/// later change of a topic that has it.
const TOPIC_CONFIG_LEVELS: [(&str, FormatLevel); 22] = [
    (topic_config::EXPORT_OWNER, FormatLevel::OWNERS),
    ("klamm.iceberg.commit.interval.ms", FormatLevel::ICEBERG),
    ("klamm.iceberg.incompatible.schema", FormatLevel::ICEBERG),
    ("klamm.iceberg.mode", FormatLevel::ICEBERG),
    ("klamm.iceberg.partitioning", FormatLevel::ICEBERG),
    ("klamm.iceberg.purge.interval.ms", FormatLevel::ICEBERG),
    ("klamm.iceberg.retention.wait.ms", FormatLevel::ICEBERG),
    ("klamm.iceberg.snapshot.retention.ms", FormatLevel::ICEBERG),
    ("klamm.iceberg.generation", FormatLevel::ICEBERG_CHOICES),
    ("klamm.iceberg.namespace", FormatLevel::ICEBERG_CHOICES),
    ("klamm.iceberg.partition.column", FormatLevel::ICEBERG_CHOICES),
    ("klamm.iceberg.table", FormatLevel::ICEBERG_CHOICES),
    ("klamm.replication.factor", FormatLevel::REPLICATION_FACTORS),
    ("klamm.validate.compressed", FormatLevel::VALIDATE_COMPRESSED),
    ("klamm.key.schema.validation", FormatLevel::SCHEMA_REGISTRY),
    ("klamm.key.subject.strategy", FormatLevel::SCHEMA_REGISTRY),
    ("klamm.value.schema.validation", FormatLevel::SCHEMA_REGISTRY),
    ("klamm.value.subject.strategy", FormatLevel::SCHEMA_REGISTRY),
    ("errors.deadletterqueue.group.enable", FormatLevel::KAFKA_4_4_TOPIC_CONFIGS),
    ("max.decompressed.message.bytes", FormatLevel::KAFKA_4_4_TOPIC_CONFIGS),
    ("remote.copy.lag.bytes", FormatLevel::KAFKA_4_4_TOPIC_CONFIGS),
    ("remote.copy.lag.ms", FormatLevel::KAFKA_4_4_TOPIC_CONFIGS),
];

/// Returns the [`Registration::version`] of a broker that supports these levels.
pub fn version_with_levels(version: &str, levels: RangeInclusive<FormatLevel>) -> String {
    match levels.into_inner() {
        (FormatLevel::FIRST, FormatLevel::FIRST) => version.to_owned(),
        (min, max) => format!("{version}{LEVELS_SEPARATOR}{min}-{max}"),
    }
}

impl Registration {
    /// Returns the format levels that this broker supports. A broker whose version lists none supports only the first level.
    pub fn format_levels(&self) -> RangeInclusive<FormatLevel> {
        let parsed = self.version.rsplit_once(LEVELS_SEPARATOR).and_then(|(_, levels)| {
            let (min, max) = levels.split_once('-')?;
            Some(FormatLevel(min.parse().ok()?)..=FormatLevel(max.parse().ok()?))
        });
        parsed.unwrap_or(FormatLevel::FIRST..=FormatLevel::FIRST)
    }
}

/// The error of a broker that does not support its cluster's format level.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnsupportedLevel {
    /// The cluster's level.
    pub level: FormatLevel,
    /// The levels that the broker supports.
    pub supported: RangeInclusive<FormatLevel>,
}

impl fmt::Display for UnsupportedLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (level, min, max) = (self.level, *self.supported.start(), *self.supported.end());
        match level > max {
            true => write!(
                f,
                "{NEWER_RELEASE_PHRASE}: the cluster is at format level {level}, and this broker supports up to {max}; use a newer release, and \
                 no lower klamm.format.level.max"
            ),
            false => write!(
                f,
                "the cluster is at format level {level}, and this broker needs at least {min}; run `klamm cluster upgrade` with an \
                 earlier release first"
            ),
        }
    }
}

/// A broker that prevents the format level from being raised.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BlockingBroker {
    /// The broker's id.
    pub broker: BrokerId,
    /// Whether the broker is live.
    pub is_live: bool,
    /// The highest level that the broker supports. None if it holds a replica of the metadata but is not registered.
    pub level_max: Option<FormatLevel>,
}

impl fmt::Display for BlockingBroker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let broker = self.broker;
        match self.level_max {
            Some(max) if self.is_live => write!(f, "broker {broker} supports up to level {max}"),
            Some(max) => write!(f, "broker {broker} is fenced and supports up to level {max}"),
            None => write!(f, "broker {broker} has a replica of the metadata and is not registered"),
        }
    }
}

/// The reason that the format level was not raised.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RaiseError {
    /// The requested level is lower than the cluster's current level, which is given here.
    Lower(FormatLevel),
    /// This release does not know the requested level.
    Unknown,
    /// These brokers do not support the requested level, or are not known to.
    Blocked(Vec<BlockingBroker>),
}

impl fmt::Display for RaiseError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Lower(level) => {
                write!(f, "The cluster is at format level {level}, which can't be lowered.")
            }
            Self::Unknown => {
                write!(f, "The controller supports format levels up to {}.", FormatLevel::NEWEST)
            }
            Self::Blocked(blockers) => {
                let mut listed: Vec<_> =
                    blockers.iter().take(BLOCKERS_LISTED_MAX).map(BlockingBroker::to_string).collect();
                if blockers.len() > BLOCKERS_LISTED_MAX {
                    listed.push(format!("and {} more", blockers.len() - BLOCKERS_LISTED_MAX));
                }
                write!(
                    f,
                    "Not all brokers support it: {}. Start them with a newer release, or remove those that will not return \
                     (docs/operate/upgrading.md).",
                    listed.join("; ")
                )
            }
        }
    }
}

impl Cluster {
    /// Returns the cluster's format level. A feature checks for the level that it needs with [`FormatLevel::require`].
    pub fn format_level(&self) -> FormatLevel {
        self.format_level
    }

    /// Checks that a broker supports the cluster's format level.
    ///
    /// # Errors
    /// If the level is outside the broker's range.
    pub fn check_level_support(&self, broker: &Registration) -> Result<(), UnsupportedLevel> {
        let (level, supported) = (self.format_level, broker.format_levels());
        if supported.contains(&level) { Ok(()) } else { Err(UnsupportedLevel { level, supported }) }
    }

    /// Checks that the cluster's format level can be raised to `level`.
    ///
    /// # Errors
    /// If the level is unknown or lower than the cluster's, or a broker is not known to support it.
    pub fn check_level_raise(&self, level: FormatLevel) -> Result<(), RaiseError> {
        if level <= self.format_level {
            return if level == self.format_level {
                Ok(())
            } else {
                Err(RaiseError::Lower(self.format_level))
            };
        }
        if level > FormatLevel::NEWEST {
            return Err(RaiseError::Unknown);
        }
        let outdated =
            self.brokers().filter(|existing| !existing.registration.format_levels().contains(&level));
        let outdated = outdated.map(|existing| BlockingBroker {
            broker: existing.registration.id,
            is_live: existing.is_live(),
            level_max: Some(*existing.registration.format_levels().end()),
        });
        // Unregistered voters block the raise too: a controller of level 1 unregisters a broker that stops, although the cluster still
        // depends on its disk.
        let voters = self.replicas(ShardId::CLUSTER).iter().map(|replica| replica.broker);
        let unregistered = voters.filter(|broker| self.broker(*broker).is_none());
        let unregistered =
            unregistered.map(|broker| BlockingBroker { broker, is_live: false, level_max: None });
        let blockers: Vec<_> = outdated.chain(unregistered).collect();
        if blockers.is_empty() { Ok(()) } else { Err(RaiseError::Blocked(blockers)) }
    }

    /// Checks that the cluster's format level allows the configurations that are new in `after`.
    ///
    /// # Errors
    /// If one of them needs a higher level.
    pub fn check_config_levels(&self, before: &Configs, after: &Configs) -> Result<(), LevelTooLow> {
        let mut gained = TOPIC_CONFIG_LEVELS
            .into_iter()
            .filter(|(name, _)| after.contains_key(*name) && !before.contains_key(*name));
        gained.try_for_each(|(name, needed)| self.format_level.require(needed, name))
    }

    pub(crate) fn decide_raise_format_level(&self, level: FormatLevel) -> Decision<ClusterRecord, Reply> {
        match self.check_level_raise(level) {
            Ok(()) if level > self.format_level => {
                Decision::record(ClusterRecord::FormatLevelRaised(level), Reply::FormatLevelRaised(Ok(())))
            }
            result => Decision::reply(Reply::FormatLevelRaised(result)),
        }
    }
}
