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

impl From<BatchError> for Refused {
    fn from(error: BatchError) -> Self {
        Self { code: errors::of_batch(&error), why: error.to_string(), records: Vec::new() }
    }
}
