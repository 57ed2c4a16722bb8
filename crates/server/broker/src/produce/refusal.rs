//! The error for a batch that is not appended, as the Produce response reports it.

use klamm_protocol::ErrorCode;
use klamm_records::BatchError;

use crate::request::errors;

/// The error code and messages of a refused batch.
#[derive(Debug, Clone)]
pub(crate) struct BatchRejection {
    pub(crate) code: ErrorCode,
    /// The response's error message; empty if it has none.
    pub(crate) message: String,
    /// The index in the batch and the error message of each bad record.
    pub(crate) records: Vec<(i32, String)>,
    /// Whether the batch may pass once this broker has caught up with the schema registry.
    pub(crate) registry_may_lag: bool,
}

impl BatchRejection {
    /// Creates a refusal of the whole batch, without per-record errors.
    pub(crate) fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self { code, message: message.into(), records: Vec::new(), registry_may_lag: false }
    }

    /// Creates the retriable refusal for a record whose schema this broker may not have received from the registry yet.
    pub(crate) fn registry_lagging() -> Self {
        let message = "a record names a schema that this broker does not know, and the controller does not respond; retry";
        Self { registry_may_lag: true, ..Self::new(ErrorCode::REQUEST_TIMED_OUT, message) }
    }
}

impl From<BatchError> for BatchRejection {
    fn from(error: BatchError) -> Self {
        Self::new(errors::batch_error_code(&error), error.to_string())
    }
}
