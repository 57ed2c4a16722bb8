//! The error type of statements. Inside the crate, errors are wrapped in `DataFusionError`.

use datafusion::{error::DataFusionError, object_store};
use deltalake_core::DeltaTableError;
use klamm_client::ErrorCode;
use klamm_registry_client::Error as RegistryError;

/// The category of an [`Error`], from which a caller can decide how to react.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    /// The text is not valid SQL.
    Syntax,
    /// The statement or its data is invalid.
    Invalid,
    /// There is no such table.
    NotFound,
    /// The caller lacks a required permission.
    Denied,
    /// The statement would write, and the session is read-only.
    ReadOnly,
    /// The name is already in use.
    Exists,
    /// Two rows would have the same primary key.
    DuplicateKey,
    /// A `NOT NULL` column would have NULL.
    NullValue,
    /// A text is longer than its `VARCHAR` column allows.
    TooLong,
    /// `ON CONFLICT DO UPDATE` would change one row twice.
    RowChangedTwice,
    /// A view reads the object that the statement would drop or rename.
    HasDependents,
    /// Another transaction has changed the same data. The transaction may succeed if it is run again.
    Conflict,
    /// The statement can't be part of the open transaction.
    NotTransactional,
    /// The statement needs a transaction, and none is open.
    NoTransaction,
    /// An earlier statement of the transaction has failed, so it can only be rolled back.
    FailedTransaction,
    /// The transaction has no savepoint of that name.
    NoSavepoint,
    /// The statement exceeded the memory limit.
    OutOfMemory,
    /// The statement exceeded its time limit.
    TimedOut,
    /// A broker or a store failed. A retry may succeed.
    Unavailable,
    /// An internal error, which indicates a bug.
    Internal,
}

/// The error of a failed statement.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    /// The category of the failure.
    pub kind: ErrorKind,
    /// A human-readable description of the failure.
    pub message: String,
}

impl ErrorKind {
    pub(crate) fn with_message(self, message: impl ToString) -> DataFusionError {
        DataFusionError::External(Box::new(Error { kind: self, message: message.to_string() }))
    }

    pub(crate) fn conflict_error(name: &str) -> DataFusionError {
        Self::Conflict.with_message(format!("another transaction has changed {name}; run this one again"))
    }

    /// Returns true if `error` was created with this kind.
    pub(crate) fn matches(self, error: &DataFusionError) -> bool {
        let mut causes = std::iter::successors(Some(error as &dyn std::error::Error), |cause| cause.source());
        causes.any(|cause| cause.downcast_ref::<Error>().is_some_and(|error| error.kind == self))
    }
}

/// Classifies a Kafka client's error, and wraps it in a `DataFusionError`.
pub(crate) fn broker_error(error: klamm_client::Error) -> DataFusionError {
    use klamm_client::Error::{NoPartition, NoTopic};
    let kind = match (&error, error.code()) {
        (NoTopic { topic, .. }, _) => {
            return ErrorKind::NotFound.with_message(format!("there is no topic {topic}"));
        }
        (NoPartition { .. }, _) => ErrorKind::Invalid,
        (
            _,
            Some(
                ErrorCode::TOPIC_AUTHORIZATION_FAILED
                | ErrorCode::GROUP_AUTHORIZATION_FAILED
                | ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
            ),
        ) => ErrorKind::Denied,
        (_, Some(code)) if !code.is_retriable() => ErrorKind::Invalid,
        _ => ErrorKind::Unavailable,
    };
    kind.with_message(error)
}

/// Classifies a schema registry client's error, and wraps it in a `DataFusionError`.
pub(crate) fn registry_error(error: RegistryError) -> DataFusionError {
    let kind = match &error {
        RegistryError::NoRegistry => return ErrorKind::Invalid.with_message(error),
        denied if is_absent_or_denied(denied) => ErrorKind::Denied,
        RegistryError::Unavailable(_) => ErrorKind::Unavailable,
        _ => ErrorKind::Invalid,
    };
    kind.with_message(format!("schema registry: {error}"))
}

/// Returns true if there is no schema registry, or if the registry denied the caller access.
pub(crate) fn is_absent_or_denied(error: &RegistryError) -> bool {
    matches!(error, RegistryError::NoRegistry | RegistryError::Refused { code: 403 | 40300..40400, .. })
}

impl From<DataFusionError> for Error {
    fn from(error: DataFusionError) -> Self {
        let causes = || std::iter::successors(Some(&error as &dyn std::error::Error), |cause| cause.source());
        if let Some(wrapped) = causes().find_map(|cause| cause.downcast_ref::<Self>()) {
            return wrapped.clone();
        }
        let root = error.find_root();
        let message = root.message().into_owned();
        let is_store_error = causes().any(|cause| {
            matches!(cause.downcast_ref(), Some(object_store::Error::Generic { .. }))
                || matches!(cause.downcast_ref(), Some(DeltaTableError::Transaction { .. }))
        });
        let (kind, message) = match root {
            DataFusionError::SQL(error, _) => {
                (ErrorKind::Syntax, error.to_string().replace("sql parser error", "syntax error"))
            }
            DataFusionError::ResourcesExhausted(_) => {
                (ErrorKind::OutOfMemory, format!("the statement needs too much memory: {message}"))
            }
            DataFusionError::Internal(_) | DataFusionError::ExecutionJoin(_) => {
                (ErrorKind::Internal, message)
            }
            _ if is_store_error => (ErrorKind::Unavailable, message),
            _ => (ErrorKind::Invalid, message),
        };
        Self { kind, message }
    }
}
