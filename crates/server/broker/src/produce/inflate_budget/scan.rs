//! Limits the work of validating a request's compressed batches, and keeps it from delaying other connections.
//!
//! Validation never yields, so the batches of a connection keep their order. A batch does not declare its decompressed size, so it starts
//! in the cheapest of three lanes that may fit, and restarts in the next lane when it outgrows one:
//!
//! 1. inline: on the Tokio worker, for small batches;
//! 2. parallel: on the same thread, while the runtime moves the worker's other tasks to a new one;
//! 3. serial: like the parallel lane, but one batch at a time per broker. Decompression bombs thus share one core and one zstd window.

use klamm_env::busy;
use klamm_protocol::ErrorCode;
use klamm_records::{BatchError, RecordsInfo, ValidBatch, scan};
use parking_lot::FairMutex;
use tokio::sync::Semaphore;

use crate::produce::refusal::BatchRejection;

/// The compression ratio that every batch is allowed. LZ4 and snappy can't exceed it.
const COMPRESSION_RATIO_MAX: usize = 256;
/// The total decompressed bytes by which a request's batches may exceed [`COMPRESSION_RATIO_MAX`].
const BYTES_OVER_RATIO_MAX: usize = 256 << 20;
/// The compression ratio that the inline and parallel lanes allow.
const FAST_PATH_RATIO_MAX: usize = 32;
/// The total compressed bytes of one request that may be validated in the inline lane.
const INLINE_COMPRESSED_BYTES_MAX: usize = 32 << 10;
/// The decompressed size that the parallel lane allows regardless of the compression ratio.
const PARALLEL_DECOMPRESSED_BYTES_MAX: usize = 8 << 20;
/// The maximum number of batches running in or waiting for the serial lane. Each holds a blocking thread, which disk I/O also needs.
const SERIAL_QUEUE_BATCHES_MAX: usize = 64;

/// A broker's lane for highly compressed batches, which validates one batch at a time.
pub(crate) struct SerialValidationQueue {
    running: FairMutex<()>,
    queue: Semaphore,
}

impl Default for SerialValidationQueue {
    fn default() -> Self {
        Self { running: FairMutex::new(()), queue: Semaphore::new(SERIAL_QUEUE_BATCHES_MAX) }
    }
}

/// The bytes that the streaming validation of one request may still decompress.
#[derive(Debug)]
pub(crate) struct StreamingValidationBudget {
    inline_bytes: usize,
    excess_bytes: usize,
}

impl Default for StreamingValidationBudget {
    fn default() -> Self {
        Self { inline_bytes: INLINE_COMPRESSED_BYTES_MAX, excess_bytes: BYTES_OVER_RATIO_MAX }
    }
}

impl StreamingValidationBudget {
    /// Charges `bytes` compressed bytes to the inline lane. Returns the decompressed size allowed for them, or None if they don't fit.
    pub(super) fn charge_inline_validation(&mut self, bytes: usize) -> Option<usize> {
        self.inline_bytes = self.inline_bytes.checked_sub(bytes)?;
        Some(bytes * FAST_PATH_RATIO_MAX)
    }

    /// Validates the records of a compressed batch.
    pub(crate) fn scan(
        &mut self,
        batch: &ValidBatch,
        serial_lane: &SerialValidationQueue,
    ) -> Result<RecordsInfo, BatchRejection> {
        let bytes = batch.bytes().len();
        let (usual_bytes, own_bytes) =
            (bytes.saturating_mul(FAST_PATH_RATIO_MAX), bytes.saturating_mul(COMPRESSION_RATIO_MAX));
        let limit_bytes = own_bytes.saturating_add(self.excess_bytes);
        // Scans the batch with a limit on its decompressed size. Returns None if the batch outgrew this lane but may fit a later one.
        let mut attempt = |lane_bytes: usize| {
            let lane_bytes = lane_bytes.min(limit_bytes);
            let mut left_bytes = lane_bytes;
            let scanned = scan(batch, &mut left_bytes);
            self.excess_bytes = self.excess_bytes.min(limit_bytes - (lane_bytes - left_bytes));
            match scanned {
                Err(BatchError::Inflated { .. }) if lane_bytes < limit_bytes => None,
                scanned => Some(scanned.map_err(BatchRejection::from)),
            }
        };
        if bytes <= self.inline_bytes {
            self.inline_bytes -= bytes;
            if let Some(scanned) = attempt(usual_bytes) {
                return scanned;
            }
        }
        let scanned = busy(|| {
            attempt(usual_bytes.max(PARALLEL_DECOMPRESSED_BYTES_MAX)).or_else(|| {
                let _queued = serial_lane.queue.try_acquire().ok()?;
                let _running = serial_lane.running.lock();
                attempt(limit_bytes)
            })
        });
        scanned.unwrap_or_else(|| {
            let message =
                "too many highly compressed batches wait for validation; retry, or send smaller batches";
            Err(BatchRejection::new(ErrorCode::REQUEST_TIMED_OUT, message))
        })
    }
}

#[cfg(test)]
#[test]
fn batches_of_a_request_share_the_excess() {
    use klamm_records::{BatchBuilder, Codec, Compression, Limits, single, validate};
    let mut budget =
        StreamingValidationBudget { excess_bytes: 25 << 20, ..StreamingValidationBudget::default() };
    let codes = [10 << 20, 10 << 20, 10 << 20, 1000].map(|bytes| {
        let mut builder = BatchBuilder::new(Compression::of(Codec::Zstd));
        builder.push(1, None, Some(&vec![0; bytes]), &[]);
        let batch = validate(single(&builder.build().unwrap()).unwrap(), &Limits::broker()).unwrap();
        budget.scan(&batch, &SerialValidationQueue::default()).err().map(|refused| refused.code)
    });
    assert_eq!(codes, [None, None, Some(ErrorCode::MESSAGE_TOO_LARGE), None]);
}
