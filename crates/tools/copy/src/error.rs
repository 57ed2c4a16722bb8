//! The errors of a copy.

use klamm_client::{ErrorCode, TopicPartition};

use crate::Refusal;

/// The reason why a copy can't start or continue.
#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    /// A call to a cluster failed.
    #[error(transparent)]
    Client(#[from] klamm_client::Error),
    /// A call to a schema registry failed.
    #[error("the records' schemas can't be copied: {0}")]
    Registry(#[from] klamm_registry_client::Error),
    /// The result would be wrong, or only the user can judge it.
    #[error(transparent)]
    Unsafe(#[from] Refusal),
    /// The client may not read the configuration that a new target needs.
    #[error(
        "the target can't be created like {0} without the right DescribeConfigs on that; create it first"
    )]
    HiddenConfiguration(String),
    /// The first offset does not exist.
    #[error("offset {offset} is outside {of}, which goes from {start} to {end}")]
    OutsideLog {
        /// The partition.
        of: TopicPartition,
        /// The requested offset.
        offset: i64,
        /// The partition's start offset.
        start: i64,
        /// Its end offset.
        end: i64,
    },
    /// The bounds of the range are swapped.
    #[error("the range ends before it begins")]
    EmptyRange,
    /// A copy without bounds has its source as its target.
    #[error(
        "this would write all records of {0} to it once more; choose a range or another target, or ask for a repetition"
    )]
    OntoItself(String),
    /// The target can't keep the partitions of the source.
    #[error("topic {topic} has no partition {partition}; add partitions to it, or place the records by key")]
    TooFewPartitions {
        /// The target.
        topic: String,
        /// A partition of the source.
        partition: i32,
    },
    /// The progress under the job's name is that of another job.
    #[error("the group {0} has the progress of another copy; choose another name")]
    OtherJob(String),
    /// The progress does not fit into its groups.
    #[error(
        "too many separate dead letters were returned to remember more; return a whole range of them, or delete the old ones"
    )]
    ProgressTooLarge,
    /// The caller may not store the progress.
    #[error(
        "{error}; a copy needs Write on the transactional id {name} and Read on the group {name}, or another name"
    )]
    ProgressDenied {
        /// The job's name.
        name: String,
        /// The broker's refusal.
        error: Box<klamm_client::Error>,
    },
    /// Another producer has the job's transactional id.
    #[error("the same copy was started elsewhere, or a step took more than a minute")]
    Fenced,
    /// The target has refused a record.
    #[error("the record at offset {offset} of {of} was not written: {error}{}", remedy(error))]
    Refused {
        /// The record's partition in the source.
        of: TopicPartition,
        /// Its offset there.
        offset: i64,
        /// The refusal.
        error: Box<klamm_client::Error>,
    },
    /// A topic was replaced.
    #[error("topic {0} was deleted during the copy")]
    Recreated(String),
    /// The source returns nothing.
    #[error(
        "{0} has returned no records for two minutes; it may be offline, or a transaction may be open in it"
    )]
    Stalled(TopicPartition),
}

fn remedy(error: &klamm_client::Error) -> &'static str {
    match error.code() {
        Some(ErrorCode::MESSAGE_TOO_LARGE) => "; raise the target's max.message.bytes, or compress with zstd",
        _ => "",
    }
}
