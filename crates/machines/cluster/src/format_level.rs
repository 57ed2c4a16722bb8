//! The cluster's format level, and the levels that its brokers support (`docs/adr/0025`).
//!
//! Invariant: every registered broker supports the cluster's level. One machine decides both a raise and a registration, so whichever
//! comes second is refused.

use std::{fmt, ops::RangeInclusive};

use klamm_machine::{Corrupt, Decision, PayloadReader, PayloadWriter};
use klamm_model::{BrokerId, FormatLevel, LevelTooLow, NEWER, ShardId};

use crate::{Cluster, ClusterRecord, Registration, Reply, topic_config::Configs};

/// A broker's levels follow its version, as in `0.1.0+levels.1-2`. Controllers of level 1 store that text without reading it.
const LEVELS: &str = "+levels.";
/// An error names so many brokers at most.
const NAMED_MAX: usize = 20;
/// Topic configurations that a controller of a lower level refuses, along with every later change of their topic.
const TOPIC_CONFIGS: [(&str, FormatLevel); 10] = [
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

/// The [`Registration::version`] of a broker that supports these levels.
pub fn version_with_levels(version: &str, levels: RangeInclusive<FormatLevel>) -> String {
    match levels.into_inner() {
        (FormatLevel::FIRST, FormatLevel::FIRST) => version.to_owned(),
        (min, max) => format!("{version}{LEVELS}{min}-{max}"),
    }
}

impl Registration {
    /// The format levels that this broker supports. One that names none supports only the first.
    pub fn format_levels(&self) -> RangeInclusive<FormatLevel> {
        let named = self.version.rsplit_once(LEVELS).and_then(|(_, levels)| {
            let (min, max) = levels.split_once('-')?;
            Some(FormatLevel(min.parse().ok()?)..=FormatLevel(max.parse().ok()?))
        });
        named.unwrap_or(FormatLevel::FIRST..=FormatLevel::FIRST)
    }
}

/// A broker does not support its cluster's format level.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnsupportedLevel {
    /// The cluster's level.
    pub level: FormatLevel,
    /// The broker's levels.
    pub supported: RangeInclusive<FormatLevel>,
}

impl fmt::Display for UnsupportedLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (level, min, max) = (self.level, *self.supported.start(), *self.supported.end());
        match level > max {
            true => write!(
                f,
                "{NEWER}: the cluster is at format level {level}, and this broker supports up to {max}; use a newer release, and \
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

/// A broker that keeps the level from being raised.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Blocker {
    /// Its id.
    pub broker: BrokerId,
    /// Whether it is live.
    pub is_live: bool,
    /// The highest level that it supports; None if it has a replica of the metadata, and is not registered.
    pub level_max: Option<FormatLevel>,
}

impl fmt::Display for Blocker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let broker = self.broker;
        match self.level_max {
            Some(max) if self.is_live => write!(f, "broker {broker} supports up to level {max}"),
            Some(max) => write!(f, "broker {broker} is fenced and supports up to level {max}"),
            None => write!(f, "broker {broker} has a replica of the metadata and is not registered"),
        }
    }
}

/// Why the level is not raised.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RaiseError {
    /// The cluster is at this higher level.
    Lower(FormatLevel),
    /// This release does not know the level.
    Unknown,
    /// These brokers may not support it.
    Blocked(Vec<Blocker>),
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
                let mut named: Vec<_> = blockers.iter().take(NAMED_MAX).map(Blocker::to_string).collect();
                if blockers.len() > NAMED_MAX {
                    named.push(format!("and {} more", blockers.len() - NAMED_MAX));
                }
                write!(
                    f,
                    "Not all brokers support it: {}. Start them with a newer release, or remove those that will not return \
                     (docs/operate/upgrading.md).",
                    named.join("; ")
                )
            }
        }
    }
}

pub(crate) fn encode(out: &mut PayloadWriter, level: FormatLevel) {
    out.i32(level.0.into());
}

/// Every reader of shard 0 stops here if the level is a later release's.
pub(crate) fn decode(input: &mut PayloadReader) -> Result<FormatLevel, Corrupt> {
    match i16::try_from(input.i32()?).map(FormatLevel) {
        Ok(level) if level > FormatLevel::NEWEST => Err(Corrupt::Unknown("the cluster has an unknown format level")),
        Ok(level) if level > FormatLevel::FIRST => Ok(level),
        _ => Err(Corrupt::Malformed("a format level")),
    }
}

impl Cluster {
    /// The format level. A feature demands one with [`FormatLevel::require`].
    pub fn format_level(&self) -> FormatLevel {
        self.format_level
    }

    /// Checks that a broker may be in this cluster.
    ///
    /// # Errors
    /// If it does not support the cluster's level.
    pub fn check_support(&self, broker: &Registration) -> Result<(), UnsupportedLevel> {
        let (level, supported) = (self.format_level, broker.format_levels());
        if supported.contains(&level) { Ok(()) } else { Err(UnsupportedLevel { level, supported }) }
    }

    /// Checks that the cluster may be at this level from now on.
    ///
    /// # Errors
    /// If the level is lower than the cluster's, or a broker may not support it.
    pub fn check_raise(&self, level: FormatLevel) -> Result<(), RaiseError> {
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
        let behind = self.brokers().filter(|known| !known.registration.format_levels().contains(&level));
        let behind = behind.map(|known| Blocker {
            broker: known.registration.id,
            is_live: known.is_live(),
            level_max: Some(*known.registration.format_levels().end()),
        });
        // A controller of level 1 unregisters a broker that stops, although the cluster still counts on its disk.
        let voters = self.replicas(ShardId::CLUSTER).iter().map(|replica| replica.broker);
        let absent = voters.filter(|broker| self.broker(*broker).is_none());
        let absent = absent.map(|broker| Blocker { broker, is_live: false, level_max: None });
        let blockers: Vec<_> = behind.chain(absent).collect();
        if blockers.is_empty() { Ok(()) } else { Err(RaiseError::Blocked(blockers)) }
    }

    /// Checks that the level allows the configurations that a topic gains.
    ///
    /// # Errors
    /// If one of them needs a higher level.
    pub fn check_config_levels(&self, before: &Configs, after: &Configs) -> Result<(), LevelTooLow> {
        let mut gained = TOPIC_CONFIGS
            .into_iter()
            .filter(|(name, _)| after.contains_key(*name) && !before.contains_key(*name));
        gained.try_for_each(|(name, needed)| self.format_level.require(needed, name))
    }

    pub(crate) fn raise(&self, level: FormatLevel) -> Decision<ClusterRecord, Reply> {
        match self.check_raise(level) {
            Ok(()) if level > self.format_level => {
                Decision::record(ClusterRecord::FormatLevelRaised(level), Reply::Raised(Ok(())))
            }
            result => Decision::reply(Reply::Raised(result)),
        }
    }
}
