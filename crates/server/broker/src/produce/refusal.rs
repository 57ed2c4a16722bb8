//! Why a batch is not appended, as the Produce response reports it.

use klamm_protocol::ErrorCode;
use klamm_records::BatchError;

use crate::request::errors;

/// Why a batch is refused.
#[derive(Debug, Clone)]
pub(crate) struct Refused {
    pub(crate) code: ErrorCode,
    /// The response's error message; empty if it has none.
    pub(crate) why: String,
    /// The index in the batch and the error message of each bad record.
    pub(crate) records: Vec<(i32, String)>,
    /// Whether the batch may pass once this broker has caught up with the schema registry.
    pub(crate) registry_may_lag: bool,
}

impl Refused {
    /// A refusal that blames no particular record.
    pub(crate) fn new(code: ErrorCode, why: impl Into<String>) -> Self {
        Self { code, why: why.into(), records: Vec::new(), registry_may_lag: false }
    }

    /// A record names a schema that this broker may not have heard of yet. Producers retry.
    pub(crate) fn lagging() -> Self {
        let why = "a record names a schema that this broker does not know, and the controller does not respond; retry";
        Self { registry_may_lag: true, ..Self::new(ErrorCode::REQUEST_TIMED_OUT, why) }
    }
}

impl From<BatchError> for Refused {
    fn from(error: BatchError) -> Self {
        Self::new(errors::of_batch(&error), error.to_string())
    }
}
