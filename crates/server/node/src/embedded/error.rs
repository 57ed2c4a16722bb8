//! The errors of an embedded broker.

use klamm_client::ErrorCode;

use crate::StartError;

/// The error of a call to an embedded broker.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The broker was not started, or has stopped.
    #[error("the broker is not running; call start()")]
    NotRunning,
    /// The settings are invalid.
    #[error("{0}")]
    Config(String),
    /// The broker could not start.
    #[error(transparent)]
    Start(#[from] StartError),
    /// There is no such topic.
    #[error("there is no topic {0}")]
    TopicNotFound(String),
    /// A topic with this name already exists.
    #[error("topic {0} already exists")]
    TopicExists(String),
    /// The topic has no partition with this index.
    #[error("there is no partition {partition}; the last one is {max}")]
    InvalidPartition {
        /// The requested partition.
        partition: i32,
        /// The topic's last partition.
        max: i32,
    },
    /// The offset was deleted, or does not exist yet.
    #[error("the partition does not have this offset; it has {begin} to {end}")]
    OffsetOutOfRange {
        /// The first available offset.
        begin: i64,
        /// The offset after the last one.
        end: i64,
    },
    /// The store failed a write or a read, for example because the disk is full or the store does not respond.
    #[error("storage: {0}")]
    Storage(String),
    /// The broker refused the request for another reason. [`klamm_client::Error::code`] returns Kafka's error code.
    #[error(transparent)]
    Refused(klamm_client::Error),
}

impl From<klamm_client::Error> for Error {
    fn from(error: klamm_client::Error) -> Self {
        match &error {
            klamm_client::Error::NoTopic { topic, .. } => Self::TopicNotFound(topic.clone()),
            klamm_client::Error::NoPartition { partition, count, .. } => {
                Self::InvalidPartition { partition: *partition, max: *count as i32 - 1 }
            }
            _ if error.code() == Some(ErrorCode::KAFKA_STORAGE_ERROR) => Self::Storage(error.to_string()),
            _ => Self::Refused(error),
        }
    }
}
