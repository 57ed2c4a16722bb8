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

    /// The formats of commit d0f5763, and the level of every cluster that has recorded none.
    pub const FIRST: Self = Self(1);
    /// The highest level that this release supports. Levels 1 to 4 are released and closed: a new record, file or call needs level 5.
    pub const NEWEST: Self = Self(5);

    /// Calls between brokers may end with Protocol Buffers fields.
    pub const CALL_FIELDS: Self = Self(2);
    /// The record that deletes the pending transactional offsets of a deleted topic.
    pub const FORGET_PENDING_OFFSETS: Self = Self(2);
    /// Piece tables in the snapshots and value files of Raft's replicas.
    pub const PIECE_TABLES: Self = Self(2);
    /// Spare shards, pinned shards, and copies that bypass the controller (`docs/adr/0030`).
    pub const SCALE_OUT: Self = Self(2);
    /// The order in which a reassignment named a partition's replicas.
    pub const REPLICA_ORDER: Self = Self(2);
    /// The topic configuration `klamm.validate.compressed`.
    pub const VALIDATE_COMPRESSED: Self = Self(2);
    /// The topic configurations that Kafka 4.3 and 4.4 added.
    pub const KAFKA_4_4_TOPIC_CONFIGS: Self = Self(2);
    /// The calls between a shard's owner and its read replicas.
    pub const FOLLOWER_FETCH: Self = Self(2);
    /// Segments that consist of several blobs with one index (`docs/adr/0036`).
    pub const MULTIPART_SEGMENTS: Self = Self(2);
    /// Consumer groups (KIP-848), and the configurations of groups.
    pub const CONSUMER_GROUPS: Self = Self(2);
    /// Share groups (KIP-932), and the calls between partition leaders and their coordinators.
    pub const SHARE_GROUPS: Self = Self(2);
    /// Homed shards, their removal, and the topic configuration `klamm.replication.factor` (`docs/adr/0040`).
    pub const REPLICATION_FACTORS: Self = Self(2);
    /// The schema registry's records and calls, and the topic configurations that validate against it (`docs/adr/0043`).
    pub const SCHEMA_REGISTRY: Self = Self(2);
    /// Mirrors of other clusters, and the batches that they append (`docs/adr/0045`).
    pub const MIRRORS: Self = Self(2);
    /// The members of roles, and the groups of a forwarded request (`docs/adr/0055`).
    pub const ROLES: Self = Self(3);
    /// The source's throttle time in a broker's report about a mirror.
    pub const MIRROR_THROTTLE_TIME: Self = Self(3);
    /// The record and the call that end a console session on all brokers (`docs/adr/0055`).
    pub const SHARED_SESSIONS: Self = Self(3);
    /// The settings of a mirror whose tokens are renewed: a token endpoint, AWS IAM, Kerberos, and SASL extensions (`docs/adr/0064`).
    pub const MIRROR_TOKENS: Self = Self(3);
    /// The entry of a group's configuration that names the owner of its dead letters.
    pub const DEAD_LETTER_OWNERS: Self = Self(3);
    /// The marks of the committed offsets that a mirror wrote (`docs/adr/0057`).
    pub const MIRRORED_OFFSET_MARKS: Self = Self(3);
    /// The calls that keep a cluster's history of metrics (`docs/adr/0060`), and the sizes of partitions in a broker's snapshot.
    pub const METRICS_HISTORY: Self = Self(3);
    /// The order in which transactions and commits wrote a group's offsets.
    pub const OFFSET_ORDER: Self = Self(3);
    /// The schema registry's setting `validateNewSchemas`.
    pub const SCHEMA_STRICTNESS: Self = Self(3);
    /// Bundle logs, and the links to them in journals (`docs/adr/0073`).
    pub const BUNDLES: Self = Self(3);
    /// The calls with which a broker serves the clients of its zone for partitions that it does not own (`docs/adr/0074`).
    pub const ZONES: Self = Self(3);
    /// Journal entries that are retained as parts of segments (`docs/adr/0080`).
    pub const RETAINED_ENTRIES: Self = Self(3);
    /// The topic configurations `klamm.iceberg.*`.
    pub const ICEBERG: Self = Self(3);
    /// Streams groups (KIP-1071), and the group configurations `streams.*` (`docs/adr/0076`).
    pub const STREAMS_GROUPS: Self = Self(3);
    /// The table that says which disks hold each shard's replicas (`docs/adr/0086`).
    pub const STORED_PLACEMENT: Self = Self(4);
    /// Console sessions that list only the groups which the cluster uses (`docs/adr/0055`).
    pub const REDUCED_SESSIONS: Self = Self(4);
    /// The caps of teams, and the call that measures their use (`docs/adr/0088`).
    pub const TEAM_CAPS: Self = Self(4);
    /// The owners of exports, forks and mirrors, and the last revocation of a view's owner (`docs/adr/0089`).
    pub const OWNERS: Self = Self(4);
    /// The names, generations and partition columns of Iceberg tables, and their files outside their folders (`docs/adr/0075`).
    pub const ICEBERG_CHOICES: Self = Self(4);
    /// Segments with a part for each lifetime of their topics (`docs/adr/0092`).
    pub const LIFETIME_PARTS: Self = Self(4);
    /// Snapshots with the producers of a partition in pages (`docs/adr/0093`).
    pub const PRODUCER_PAGES: Self = Self(4);
    /// The table of a broker's data directories for replicas (`docs/adr/0094`).
    pub const REPLICA_DIRECTORIES: Self = Self(4);
    /// Journals that continue from an object store in a database (`docs/adr/0095`).
    pub const JOURNAL_STORE: Self = Self(4);
    /// The call with which a proxy asks an owner's put budget to yield (`docs/adr/0096`).
    pub const HELD_STAGED_CALLS: Self = Self(4);
    /// Records of a share group that wait for their next delivery (`docs/adr/0097`).
    pub const RETRY_BACKOFF: Self = Self(4);
    /// The records that commit several SQL objects at once (`docs/adr/0106`).
    pub const SQL_COMMIT_RECORDS: Self = Self(5);
    /// Stored queries in PostgreSQL's grammar (`docs/adr/0107`).
    pub const POSTGRES_QUERIES: Self = Self(5);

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
