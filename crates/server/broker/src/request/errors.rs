//! Maps the state machines' errors to Kafka's error codes. No other module does this.

use klamm_model::{InvalidTopicName, TOPIC_NAME_BYTES_MAX};
use klamm_partition::{ProduceError, SequenceError};
use klamm_protocol::ErrorCode;
use klamm_records::{BatchError, ErrorClass};
use klamm_shard::{ReadError, ShardError};

/// Kafka's default message for INVALID_REQUEST.
pub(crate) const INVALID_REQUEST_MESSAGE: &str = "This most likely occurs because of a request being malformed by the client \
                                    library or the message was sent to an incompatible broker. See the broker logs \
                                    for more details.";

/// Returns Kafka's error message for an invalid topic name.
pub(crate) fn invalid_name_message(name: &str, error: &InvalidTopicName) -> String {
    let reason = match error {
        InvalidTopicName::Empty => "the empty string is not allowed".to_owned(),
        InvalidTopicName::Dots => format!("'{name}' is not allowed"),
        InvalidTopicName::TooLong => {
            format!("the length of '{name}' is longer than the max allowed length {TOPIC_NAME_BYTES_MAX}")
        }
        InvalidTopicName::Character(_) => format!(
            "'{name}' contains one or more characters other than ASCII alphanumerics, '.', '_' and '-'"
        ),
    };
    format!("Topic name is invalid: {reason}")
}

/// Kafka's error message for an unknown topic or partition.
pub(crate) const UNKNOWN_PARTITION_MESSAGE: &str = "This server does not host this topic-partition.";

/// Kafka's error message for an unknown topic id.
pub(crate) const UNKNOWN_TOPIC_ID_MESSAGE: &str = "This server does not host this topic ID.";

/// Returns the error for a topic that a request names more than once.
pub(crate) fn duplicate_topic() -> (ErrorCode, String) {
    (ErrorCode::INVALID_REQUEST, "Duplicate topic name.".to_owned())
}

/// The error for a change whose request timeout allows no time at all. As in Kafka, the change is not started, and there is no message.
pub(crate) const TIMEOUT_ALREADY_EXPIRED: ErrorCode = ErrorCode::REQUEST_TIMED_OUT;

/// Returns the error for a topic change that did not complete in time, or that not all shards have applied. As in Kafka, the change may
/// still take effect.
pub(crate) fn timed_out(message: &str) -> (ErrorCode, String) {
    (ErrorCode::REQUEST_TIMED_OUT, format!("{message}; try again"))
}

/// Returns the error code for a batch that failed validation.
pub(crate) fn batch_error_code(error: &BatchError) -> ErrorCode {
    match error.class() {
        // Kafka treats a truncated batch, like one in an old format, as an invalid record and not as corruption, so clients don't retry it.
        _ if matches!(error, BatchError::Truncated { .. }) => ErrorCode::INVALID_RECORD,
        ErrorClass::Corrupt => ErrorCode::CORRUPT_MESSAGE,
        ErrorClass::InvalidTimestamp => ErrorCode::INVALID_TIMESTAMP,
        ErrorClass::InvalidProducerEpoch => ErrorCode::INVALID_PRODUCER_EPOCH,
        ErrorClass::TooLarge => ErrorCode::MESSAGE_TOO_LARGE,
        ErrorClass::UnsupportedCodec => ErrorCode::UNSUPPORTED_COMPRESSION_TYPE,
        _ => ErrorCode::INVALID_RECORD,
    }
}

/// Returns the error code and message for a batch that its shard did not append.
pub(crate) fn produce_error(error: ProduceError) -> (ErrorCode, String) {
    match error {
        // The metadata has the partition, but its shard doesn't have it yet, or no longer does. As in Kafka, make the client refresh its
        // metadata.
        ProduceError::UnknownPartition => {
            (ErrorCode::NOT_LEADER_OR_FOLLOWER, "the partition does not exist".to_owned())
        }
        ProduceError::Moving => (
            ErrorCode::NOT_LEADER_OR_FOLLOWER,
            "the partition is moving to another store; try again".to_owned(),
        ),
        ProduceError::Sequence(SequenceError::StaleEpoch { current }) => (
            ErrorCode::INVALID_PRODUCER_EPOCH,
            format!("a newer instance of this producer is at epoch {current}"),
        ),
        ProduceError::Sequence(SequenceError::OutOfOrder { expected, got }) => (
            ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER,
            format!("the producer's sequence {got} is out of order; expected {expected}"),
        ),
        ProduceError::OverCap => {
            (ErrorCode::POLICY_VIOLATION, "the records exceed a cap of their team".to_owned())
        }
        ProduceError::TooManyProducers => {
            (ErrorCode::POLICY_VIOLATION, "the broker or the topic's team has too many producers".to_owned())
        }
        ProduceError::TransactionOver => {
            (ErrorCode::INVALID_TXN_STATE, "the transaction of this batch has ended".to_owned())
        }
        ProduceError::InTransaction => (
            ErrorCode::INVALID_TXN_STATE,
            "the producer has an open transaction, and this batch is not part of it".to_owned(),
        ),
        ProduceError::Unreserved => {
            (ErrorCode::NOT_ENOUGH_REPLICAS, "more offsets are being reserved; try again".to_owned())
        }
        ProduceError::TooLarge => {
            (ErrorCode::MESSAGE_TOO_LARGE, "the batch is too large for the journal".to_owned())
        }
        ProduceError::Full => (
            ErrorCode::KAFKA_STORAGE_ERROR,
            "the disk or database is full, or the journal waits for its object store".to_owned(),
        ),
    }
}

/// Returns Kafka's error message for a transactional batch that belongs to no open transaction.
pub(crate) fn unverified_batch_message(code: ErrorCode) -> Option<&'static str> {
    (code == ErrorCode::INVALID_TXN_STATE).then_some("Partition was not added to the transaction")
}

/// Returns the error code for a command that a shard did not process.
pub(crate) fn shard_error_code(error: &ShardError) -> ErrorCode {
    match error {
        ShardError::NotServing => ErrorCode::NOT_LEADER_OR_FOLLOWER,
        ShardError::Busy => ErrorCode::REQUEST_TIMED_OUT,
    }
}

/// Returns the error code for a failed read of a partition.
pub(crate) fn read_error_code(error: &ReadError) -> ErrorCode {
    match error {
        ReadError::OutOfRange => ErrorCode::OFFSET_OUT_OF_RANGE,
        // The partition was deleted or moved to another shard. The client finds out which when it refreshes its metadata.
        ReadError::Dropped => ErrorCode::NOT_LEADER_OR_FOLLOWER,
        ReadError::Storage(_) => ErrorCode::KAFKA_STORAGE_ERROR,
    }
}
