//! Maps the Kafka client's errors to gRPC statuses.

use klamm_client::{Error, ErrorCode};
use tonic::{Code, Status};

pub(crate) fn status(error: Error) -> Status {
    Status::new(code(&error), error.to_string())
}

fn code(error: &Error) -> Code {
    match error {
        Error::NoTopic { .. } => Code::NotFound,
        Error::NoPartition { .. } | Error::OutOfRange { .. } => Code::OutOfRange,
        Error::Other(_) => Code::InvalidArgument,
        Error::TimedOut { .. } => Code::DeadlineExceeded,
        Error::Connect { .. } | Error::Closed { .. } => Code::Unavailable,
        Error::NotServed { .. } | Error::NoCommonVersion { .. } | Error::Malformed { .. } => Code::Internal,
        Error::Refused { code, .. } => match *code {
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION | ErrorCode::GROUP_ID_NOT_FOUND => Code::NotFound,
            ErrorCode::TOPIC_ALREADY_EXISTS => Code::AlreadyExists,
            ErrorCode::NON_EMPTY_GROUP | ErrorCode::UNKNOWN_MEMBER_ID => Code::FailedPrecondition,
            ErrorCode::TOPIC_AUTHORIZATION_FAILED
            | ErrorCode::GROUP_AUTHORIZATION_FAILED
            | ErrorCode::CLUSTER_AUTHORIZATION_FAILED => Code::PermissionDenied,
            ErrorCode::KAFKA_STORAGE_ERROR | ErrorCode::THROTTLING_QUOTA_EXCEEDED => Code::ResourceExhausted,
            ErrorCode::UNKNOWN_SERVER_ERROR => Code::Internal,
            code if code.is_retriable() => Code::Unavailable,
            _ => Code::InvalidArgument,
        },
    }
}
