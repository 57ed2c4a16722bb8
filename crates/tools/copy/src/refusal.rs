//! The results that would be wrong, or that only the user can judge. Each interface adds its name for the [`Decision`].

use klamm_schema::{SchemaId, Side};

use crate::Risk;

const COMPACTED: &str = "is compacted, or you lack DescribeConfigs to tell";

/// The reason why records are not written.
#[derive(Debug, Clone, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants and their fields")]
pub enum Refusal {
    #[error(
        "topic {topic} would delete the records at once, because they are older than its retention.ms of {retention_ms}; \
         raise that, or give them new timestamps"
    )]
    Expired { topic: String, retention_ms: i64 },
    #[error("the {}s of topic {topic} have a schema, and its consumers would fail on a plain one", side.name())]
    Plain { topic: String, side: Side },
    #[error("the {}s of topic {topic} are plain, and its consumers would fail on one with a schema", side.name())]
    Framed { topic: String, side: Side },
    #[error("the records' schema is incompatible with the subject {subject}: {reason}")]
    Incompatible { subject: String, reason: String },
    #[error(
        "the record names schema {id}, which is not one of topic {origin} in this registry; \
         `klamm topic copy` takes the schemas of another cluster along"
    )]
    ForeignId { id: SchemaId, origin: String },
    #[error(
        "the keys of topic {topic} follow no known partitioner, so a record could miss the partition of its key"
    )]
    UnknownPartitioner { topic: String },
    #[error("the records do not show how the producers of topic {topic} will place keys")]
    UnclearPartitioner { topic: String },
    #[error(
        "the last run is older than the delete.retention.ms of {topic}, so the target may keep keys that were deleted since; \
         copy to a new topic"
    )]
    Gaps { topic: String },
    #[error("topic {topic} {COMPACTED}, so an older record would replace any newer one with its key")]
    Overwrite { topic: String },
    #[error(
        "the source has got more partitions and topic {topic} {COMPACTED}, so a key could end with its older record"
    )]
    Reordered { topic: String },
    #[error(
        "topic {topic} {COMPACTED}, so it would keep keys whose later records and tombstones the condition leaves out"
    )]
    Stale { topic: String },
    #[error(
        "the letters of {topic} are older than the offsets that Apache Kafka keeps, so they may have been returned before"
    )]
    Forgotten { topic: String },
    #[error("topic {topic} was restored since the last run, so it is unclear which records were written")]
    Restored { topic: String },
    #[error("the records name schema {id}, which the source's registry lacks, so it can't travel with them")]
    NoSourceSchema { id: SchemaId },
    #[error("the records have schemas, and the target has no registry for them")]
    NoTargetRegistry,
}

/// The way in which a user overrules a [`Refusal`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Decision {
    /// Accept the outcome.
    Allow(Risk),
    /// Name the partitioner.
    Partitioner,
    /// Ask for a repetition.
    Again,
    /// Name the registries, or leave the schemas alone.
    Registries,
}

impl Refusal {
    /// Returns what the user can decide.
    pub fn decision(&self) -> Decision {
        match self {
            Self::Expired { .. } => Decision::Allow(Risk::Expired),
            Self::Plain { .. } | Self::Framed { .. } => Decision::Allow(Risk::Plain),
            Self::Incompatible { .. } | Self::ForeignId { .. } => Decision::Allow(Risk::Foreign),
            Self::Gaps { .. } | Self::Stale { .. } => Decision::Allow(Risk::Gaps),
            Self::Overwrite { .. } | Self::Reordered { .. } => Decision::Allow(Risk::Overwrite),
            Self::UnknownPartitioner { .. } | Self::UnclearPartitioner { .. } => Decision::Partitioner,
            Self::Forgotten { .. } | Self::Restored { .. } => Decision::Again,
            Self::NoSourceSchema { .. } | Self::NoTargetRegistry => Decision::Registries,
        }
    }
}
