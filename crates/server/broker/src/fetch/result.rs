//! The outcome of a fetch for one partition.

use bytes::Bytes;
use klamm_partition::AbortedTransaction;
use klamm_protocol::ErrorCode;

/// The result of reading one partition. A fetch may have very many, so this type is kept small.
pub(crate) struct PartitionResult {
    /// The partition's index among the partitions that were passed to the fetch.
    pub(crate) position: usize,
    pub(crate) error: ErrorCode,
    pub(crate) high_watermark: i64,
    pub(crate) last_stable_offset: i64,
    pub(crate) log_start: i64,
    /// The transactions whose records the client must discard.
    pub(crate) aborted: Box<[AbortedTransaction]>,
    pub(crate) pieces: Vec<Bytes>,
}

impl PartitionResult {
    pub(crate) fn bytes(&self) -> usize {
        self.pieces.iter().map(Bytes::len).sum()
    }

    pub(crate) fn drop_records(&mut self) {
        (self.pieces, self.aborted) = Default::default();
    }

    pub(crate) fn error(position: usize, error: ErrorCode) -> Self {
        Self {
            position,
            error,
            high_watermark: -1,
            last_stable_offset: -1,
            log_start: -1,
            aborted: Box::default(),
            pieces: Vec::new(),
        }
    }
}
