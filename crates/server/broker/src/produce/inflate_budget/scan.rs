//! Limits the work of validating a request's compressed batches, and keeps it from delaying other connections.
//!
//! Validation never yields, so the batches of a connection keep their order. A batch does not declare its decompressed
//! size, so it starts in the cheapest of three lanes that may fit, and starts again in the next when it outgrows one:
//!
//! 1. on the runtime's worker, for small batches;
//! 2. on a thread that the runtime replaces meanwhile;
//! 3. the same, but one batch at a time in each broker. Decompression bombs thus share one core and one zstd window.

use klamm_env::busy;
use klamm_protocol::ErrorCode;
use klamm_records::{BatchError, RecordsInfo, ValidBatch, scan};
use parking_lot::FairMutex;
use tokio::sync::Semaphore;

use crate::produce::refusal::Refused;

/// Every batch may expand by this factor. LZ4 and snappy can't exceed it.
const RATIO_MAX: usize = 256;
/// By how much the batches of a request may exceed [`RATIO_MAX`], together.
const EXCESS_BYTES_MAX: usize = 256 << 20;
/// The expansion that the first two lanes allow for.
const RATIO_USUAL: usize = 32;
/// The compressed bytes of a request that the first lane takes.
const INLINE_BYTES_MAX: usize = 32 << 10;
/// The decompressed size that the second lane takes at any ratio.
const PARALLEL_BYTES_MAX: usize = 8 << 20;
/// The batches that may run in the third lane or wait for it. Each holds one of the threads that disk I/O needs, too.
const SERIAL_BATCHES_MAX: usize = 64;

/// A broker's third lane, which validates one batch at a time.
pub(crate) struct SerialLane {
    running: FairMutex<()>,
    queue: Semaphore,
}

impl Default for SerialLane {
    fn default() -> Self {
        Self { running: FairMutex::new(()), queue: Semaphore::new(SERIAL_BATCHES_MAX) }
    }
}

/// What the validation of a request may still decompress.
#[derive(Debug)]
pub(crate) struct ScanBudget {
    inline_bytes: usize,
    excess_bytes: usize,
}

impl Default for ScanBudget {
    fn default() -> Self {
        Self { inline_bytes: INLINE_BYTES_MAX, excess_bytes: EXCESS_BYTES_MAX }
    }
}

impl ScanBudget {
    /// Takes so many compressed bytes into the first lane, if it has room. Returns what they may expand to there.
    pub(super) fn take_inline(&mut self, bytes: usize) -> Option<usize> {
        self.inline_bytes = self.inline_bytes.checked_sub(bytes)?;
        Some(bytes * RATIO_USUAL)
    }

    /// Validates the records of a compressed batch.
    pub(crate) fn scan(
        &mut self,
        batch: &ValidBatch,
        serial_lane: &SerialLane,
    ) -> Result<RecordsInfo, Refused> {
        let bytes = batch.bytes().len();
        let (usual_bytes, own_bytes) = (bytes.saturating_mul(RATIO_USUAL), bytes.saturating_mul(RATIO_MAX));
        let limit_bytes = own_bytes.saturating_add(self.excess_bytes);
        // None if the batch outgrew the lane.
        let mut attempt = |lane_bytes: usize| {
            let lane_bytes = lane_bytes.min(limit_bytes);
            let mut left_bytes = lane_bytes;
            let scanned = scan(batch, &mut left_bytes);
            self.excess_bytes = self.excess_bytes.min(limit_bytes - (lane_bytes - left_bytes));
            match scanned {
                Err(BatchError::Inflated { .. }) if lane_bytes < limit_bytes => None,
                scanned => Some(scanned.map_err(Refused::from)),
            }
        };
        if bytes <= self.inline_bytes {
            self.inline_bytes -= bytes;
            if let Some(scanned) = attempt(usual_bytes) {
                return scanned;
            }
        }
        let scanned = busy(|| {
            attempt(usual_bytes.max(PARALLEL_BYTES_MAX)).or_else(|| {
                let _queued = serial_lane.queue.try_acquire().ok()?;
                let _running = serial_lane.running.lock();
                attempt(limit_bytes)
            })
        });
        scanned.unwrap_or_else(|| {
            let why =
                "too many highly compressed batches wait for validation; retry, or send smaller batches";
            Err(Refused::new(ErrorCode::REQUEST_TIMED_OUT, why))
        })
    }
}

#[cfg(test)]
#[test]
fn batches_of_a_request_share_the_excess() {
    use klamm_records::{BatchBuilder, Codec, Compression, Limits, single, validate};
    let mut budget = ScanBudget { excess_bytes: 25 << 20, ..ScanBudget::default() };
    let codes = [10 << 20, 10 << 20, 10 << 20, 1000].map(|bytes| {
        let mut builder = BatchBuilder::new(Compression::of(Codec::Zstd));
        builder.push(1, None, Some(&vec![0; bytes]), &[]);
        let batch = validate(single(&builder.build().unwrap()).unwrap(), &Limits::broker()).unwrap();
        budget.scan(&batch, &SerialLane::default()).err().map(|refused| refused.code)
    });
    assert_eq!(codes, [None, None, Some(ErrorCode::MESSAGE_TOO_LARGE), None]);
}
