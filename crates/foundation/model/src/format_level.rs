//! The format level of a cluster: which records, files and calls its brokers may write and send (`docs/adr/0025`).

use std::fmt;

/// The phrase in every message about data that only a later release can read. Such data is intact, so nothing may repair or delete it.
pub const NEWER_RELEASE_PHRASE: &str = "written by a newer Klamm";

/// A format level. A cluster's level only rises.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct FormatLevel(pub i16);

impl FormatLevel {
    /// The name of the format level as a Kafka feature (KIP-584).
    pub const FEATURE: &'static str = "klamm.format.level";

    /// The level of metadata that has recorded none.
    pub const FIRST: Self = Self(1);
    /// The level of the previous release, and the lowest at which a cluster runs. Older clusters are migrated to it when they start.
    pub const OLDEST_SERVED: Self = Self(4);
    /// The highest level that this release supports. Lower levels are released and closed: a new record, file or call needs this one.
    pub const NEWEST: Self = Self(5);

    /// The records that commit several SQL objects at once (`docs/adr/0106`).
    pub const SQL_COMMIT_RECORDS: Self = Self(5);
    /// Stored queries in PostgreSQL's grammar (`docs/adr/0107`).
    pub const POSTGRES_QUERIES: Self = Self(5);
    /// The `metadata-log` of an Iceberg table, which earlier releases take for another engine's commit (`docs/adr/0075`).
    pub const ICEBERG_METADATA_LOG: Self = Self(5);

    /// Checks that this level, the cluster's, is at least the level that `feature` needs.
    ///
    /// # Errors
    /// If the cluster's level is lower. The error names the feature, and the command that raises the level.
    pub fn require(self, needed: Self, feature: &'static str) -> Result<(), LevelTooLow> {
        if self >= needed { Ok(()) } else { Err(LevelTooLow { feature, needed, current: self }) }
    }
}

impl Default for FormatLevel {
    fn default() -> Self {
        Self::FIRST
    }
}

impl fmt::Display for FormatLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// A feature needs a higher format level than the cluster has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LevelTooLow {
    /// The feature, as users know it.
    pub feature: &'static str,
    /// The level that the feature needs.
    pub needed: FormatLevel,
    /// The cluster's level.
    pub current: FormatLevel,
}

impl fmt::Display for LevelTooLow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { feature, needed, current } = self;
        write!(
            f,
            "{feature} needs format level {needed}, and the cluster is at {current}; upgrade all brokers, then run `klamm cluster upgrade`"
        )
    }
}

impl std::error::Error for LevelTooLow {}
