//! The cluster's format level, and the levels that its brokers support (`docs/adr/0025`).
//!
//! Invariant: every running broker supports the cluster's level. The same machine decides raises and registrations, so if a raise and a
//! registration conflict, the later one is rejected.

use std::{fmt, ops::RangeInclusive};

use klamm_machine::Decision;
use klamm_model::{BrokerId, FormatLevel, NEWER_RELEASE_PHRASE, ShardId};

use crate::{Cluster, ClusterRecord, Registration, Reply};

/// Separates a broker's version from its format levels, as in `0.2.0+levels.4-5`.
const LEVELS_SEPARATOR: &str = "+levels.";
/// The most brokers that an error message lists.
const BLOCKERS_LISTED_MAX: usize = 20;

/// Returns the [`Registration::version`] of a broker that supports these levels.
pub fn version_with_levels(version: &str, levels: RangeInclusive<FormatLevel>) -> String {
    format!("{version}{LEVELS_SEPARATOR}{}-{}", levels.start(), levels.end())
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
                "the cluster is at format level {level}, and this broker needs at least {min}; stop all brokers, and start them with this \
                 release"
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
        // This is the migration of an old cluster. Its brokers have stopped, and their registrations are replaced when they return.
        if level <= FormatLevel::OLDEST_SERVED {
            return Ok(());
        }
        let outdated =
            self.brokers().filter(|existing| !existing.registration.format_levels().contains(&level));
        let outdated = outdated.map(|existing| BlockingBroker {
            broker: existing.registration.id,
            is_live: existing.is_live(),
            level_max: Some(*existing.registration.format_levels().end()),
        });
        // An unregistered voter blocks the raise too, because the cluster still depends on its disk.
        let voters = self.replicas(ShardId::CLUSTER).iter().map(|replica| replica.broker);
        let unregistered = voters.filter(|broker| self.broker(*broker).is_none());
        let unregistered =
            unregistered.map(|broker| BlockingBroker { broker, is_live: false, level_max: None });
        let blockers: Vec<_> = outdated.chain(unregistered).collect();
        if blockers.is_empty() { Ok(()) } else { Err(RaiseError::Blocked(blockers)) }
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
