//! Why a batch is not appended, as the Produce response reports it.

use klamm_protocol::ErrorCode;
use klamm_records::BatchError;

use crate::request::errors;

/// Why a batch is refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Refused {
    pub(crate) code: ErrorCode,
    pub(crate) why: String,
    /// The bad records: index in the batch and what is wrong.
    pub(crate) records: Vec<(i32, String)>,
}

impl Refused {
    /// A record names a schema that this broker may not have heard of yet. Producers retry.
    pub(crate) fn lagging() -> Self {
        let why = "a record names a schema that this broker does not know, and the controller does not respond; retry";
        Self { code: ErrorCode::REQUEST_TIMED_OUT, why: why.to_owned(), records: Vec::new() }
    }
}

impl From<BatchError> for Refused {
    fn from(error: BatchError) -> Self {
        Self { code: errors::of_batch(&error), why: error.to_string(), records: Vec::new() }
    }
}
