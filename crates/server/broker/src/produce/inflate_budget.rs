//! Limits the memory that a request's batches may take beyond the request itself. A few compressed bytes may inflate
//! to a mebibyte, and a small batch may have thousands of bad records.
//!
//! The batches of one request may inflate to as many bytes as the largest request may have. Memory that a
//! connection's requests hold outside their frames counts towards the connection's limit, as the frames do.

mod scan;

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use bytes::Bytes;
use klamm_records::{BatchError, Codec, DecompressCap, decompress};

pub(crate) use self::scan::SerialValidationQueue;
use self::scan::StreamingValidationBudget;

/// The maximum number of invalid records that one Produce response reports individually. Kafka reports all of them.
const RECORD_ERRORS_MAX: usize = 5000;

/// Counts the bytes that a connection's in-flight requests hold in memory outside their frames.
#[derive(Debug, Clone, Default)]
pub(crate) struct OutOfFrameMemory(Arc<AtomicUsize>);

impl OutOfFrameMemory {
    pub(crate) fn bytes(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    /// Creates the budget for one request, which may decompress up to `bytes_max` bytes.
    pub(crate) fn budget(&self, bytes_max: usize) -> DecompressionBudget {
        DecompressionBudget {
            streaming: StreamingValidationBudget::default(),
            left_bytes: bytes_max,
            record_errors_left: RECORD_ERRORS_MAX,
            held_bytes: 0,
            extra_memory: self.clone(),
        }
    }
}

/// One request's remaining allowance for decompression and for record errors, and the memory that it holds until it completes.
#[derive(Debug)]
pub(crate) struct DecompressionBudget {
    /// The budget for streaming validation, which does not retain the decompressed data.
    pub(crate) streaming: StreamingValidationBudget,
    left_bytes: usize,
    record_errors_left: usize,
    held_bytes: usize,
    extra_memory: OutOfFrameMemory,
}

impl DecompressionBudget {
    /// Decompresses a payload and charges its size to the budget. Fails if it would exceed the budget.
    pub(crate) fn decompress(&mut self, codec: Codec, payload: &Bytes) -> Result<Bytes, BatchError> {
        if codec == Codec::None {
            return Ok(payload.clone());
        }
        let default = DecompressCap::default();
        let cap = DecompressCap { bytes_max: default.bytes_max.min(self.left_bytes), ..default };
        let plain = decompress(codec, payload, cap);
        // A payload that fails to decompress has cost work too, so charge the whole limit for it.
        self.left_bytes -= plain.as_ref().map_or(cap.limit_bytes(payload.len()), Bytes::len);
        plain
    }

    /// Decompresses a payload only if it is small enough to run on the Tokio worker. Returns None if it is too large or invalid; the caller
    /// then falls back to [`Self::decompress`], which also reports the error.
    pub(crate) fn decompress_inline(&mut self, codec: Codec, payload: &Bytes) -> Option<Bytes> {
        if codec == Codec::None {
            return Some(payload.clone());
        }
        let bytes_max = self.streaming.charge_inline_validation(payload.len())?.min(self.left_bytes);
        let plain = decompress(codec, payload, DecompressCap::of_bytes(bytes_max)).ok()?;
        self.left_bytes -= plain.len();
        Some(plain)
    }

    /// Takes one record error from the allowance. Returns false if no more invalid records may be reported.
    pub(crate) fn take_record_error(&mut self) -> bool {
        let is_allowed = self.record_errors_left > 0;
        self.record_errors_left -= usize::from(is_allowed);
        is_allowed
    }

    /// Charges `bytes` to the connection's memory until the request completes and drops this budget.
    pub(crate) fn charge_memory(&mut self, bytes: usize) {
        self.held_bytes += bytes;
        self.extra_memory.0.fetch_add(bytes, Ordering::Relaxed);
    }
}

impl Drop for DecompressionBudget {
    fn drop(&mut self) {
        self.extra_memory.0.fetch_sub(self.held_bytes, Ordering::Relaxed);
    }
}
