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

use self::scan::ScanBudget;
pub(crate) use self::scan::SerialLane;

/// How many bad records of a request are reported one by one. Kafka reports all.
const RECORDS_REPORTED_MAX: usize = 5000;

/// Bytes that the requests in progress of a connection hold in memory outside their frames.
#[derive(Debug, Clone, Default)]
pub(crate) struct ExtraMemory(Arc<AtomicUsize>);

impl ExtraMemory {
    pub(crate) fn bytes(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    /// The budget of a request that may inflate this many bytes.
    pub(crate) fn budget(&self, bytes_max: usize) -> InflateBudget {
        InflateBudget {
            streaming: ScanBudget::default(),
            left_bytes: bytes_max,
            left_records: RECORDS_REPORTED_MAX,
            held_bytes: 0,
            extra_memory: self.clone(),
        }
    }
}

/// What a request may still inflate and report, and what it holds until it is answered.
#[derive(Debug)]
pub(crate) struct InflateBudget {
    /// For validation, which keeps nothing in memory.
    pub(crate) streaming: ScanBudget,
    left_bytes: usize,
    left_records: usize,
    held_bytes: usize,
    extra_memory: ExtraMemory,
}

impl InflateBudget {
    /// Inflates a payload within the budget.
    pub(crate) fn decompress(&mut self, codec: Codec, payload: &Bytes) -> Result<Bytes, BatchError> {
        if codec == Codec::None {
            return Ok(payload.clone());
        }
        let default = DecompressCap::default();
        let cap = DecompressCap { bytes_max: default.bytes_max.min(self.left_bytes), ..default };
        let plain = decompress(codec, payload, cap);
        // A refused payload was work, too.
        self.left_bytes -= plain.as_ref().map_or(cap.limit_bytes(payload.len()), Bytes::len);
        plain
    }

    /// Inflates a payload if that is little enough work for the runtime's worker. Otherwise, and for the error, use [`Self::decompress`].
    pub(crate) fn decompress_inline(&mut self, codec: Codec, payload: &Bytes) -> Option<Bytes> {
        if codec == Codec::None {
            return Some(payload.clone());
        }
        let bytes_max = self.streaming.take_inline(payload.len())?.min(self.left_bytes);
        let plain = decompress(codec, payload, DecompressCap::of_bytes(bytes_max)).ok()?;
        self.left_bytes -= plain.len();
        Some(plain)
    }

    /// Whether one more bad record may be reported.
    pub(crate) fn reports(&mut self) -> bool {
        let reports = self.left_records > 0;
        self.left_records -= usize::from(reports);
        reports
    }

    /// Counts bytes that are held until the request is answered.
    pub(crate) fn hold(&mut self, bytes: usize) {
        self.held_bytes += bytes;
        self.extra_memory.0.fetch_add(bytes, Ordering::Relaxed);
    }
}

impl Drop for InflateBudget {
    fn drop(&mut self) {
        self.extra_memory.0.fetch_sub(self.held_bytes, Ordering::Relaxed);
    }
}
