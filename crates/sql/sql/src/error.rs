//! Why a statement failed. Inside the crate, errors travel in DataFusion's type.

use datafusion::{error::DataFusionError, object_store};
use deltalake_core::DeltaTableError;
use klamm_client::ErrorCode;
use klamm_registry_client::Error as RegistryError;

/// What a caller can do about an [`Error`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    /// The text is no SQL.
    Syntax,
    /// The statement or its data are wrong.
    Invalid,
    /// There is no such table.
    NotFound,
    /// The caller may not do this.
    Denied,
    /// The name is taken.
    Exists,
    /// Two rows would have one primary key.
    DuplicateKey,
    /// The statement needs more memory than it may have.
    OutOfMemory,
    /// The statement took longer than it may.
    TimedOut,
    /// A broker or a store failed. Another try may succeed.
    Unavailable,
    /// A bug.
    Internal,
}

/// Why a statement failed.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    /// What kind of failure it is.
    pub kind: ErrorKind,
    /// What happened, for people.
    pub message: String,
}

impl ErrorKind {
    pub(crate) fn because(self, message: impl ToString) -> DataFusionError {
        DataFusionError::External(Box::new(Error { kind: self, message: message.to_string() }))
    }
}

/// A Kafka client's error, as DataFusion carries it.
pub(crate) fn of_broker(error: klamm_client::Error) -> DataFusionError {
    use klamm_client::Error::{NoPartition, NoTopic};
    let kind = match (&error, error.code()) {
        (NoTopic { topic, .. }, _) => {
            return ErrorKind::NotFound.because(format!("there is no topic {topic}"));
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
    kind.because(error)
}

/// The same of a schema registry's client.
pub(crate) fn of_registry(error: RegistryError) -> DataFusionError {
    let kind = match &error {
        RegistryError::NoRegistry => return ErrorKind::Invalid.because(error),
        denied if is_out_of_reach(denied) => ErrorKind::Denied,
        RegistryError::Unavailable(_) => ErrorKind::Unavailable,
        _ => ErrorKind::Invalid,
    };
    kind.because(format!("schema registry: {error}"))
}

/// Whether there is no registry, or the caller lacks a right in it.
pub(crate) fn is_out_of_reach(error: &RegistryError) -> bool {
    matches!(error, RegistryError::NoRegistry | RegistryError::Refused { code: 403 | 40300..40400, .. })
}

impl From<DataFusionError> for Error {
    fn from(error: DataFusionError) -> Self {
        let causes = || std::iter::successors(Some(&error as &dyn std::error::Error), |cause| cause.source());
        if let Some(own) = causes().find_map(|cause| cause.downcast_ref::<Self>()) {
            return own.clone();
        }
        let root = error.find_root();
        let message = root.message().into_owned();
        let is_of_store = causes().any(|cause| {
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
            _ if is_of_store => (ErrorKind::Unavailable, message),
            _ => (ErrorKind::Invalid, message),
        };
        Self { kind, message }
    }
}
