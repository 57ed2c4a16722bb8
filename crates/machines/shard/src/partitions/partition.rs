//! One partition as readers see it.

use std::ops::Range;

use klamm_model::{Epoch, Offset, PartitionId, ProducerId};
use klamm_partition::{MovePhase, OpenTransaction, Transactions, epochs};
use parking_lot::Mutex;

use super::{state::PartitionState, waiters::Waiters};

/// A partition's published state, which contains only durable records.
pub struct PartitionView {
    /// The partition's id.
    pub id: PartitionId,
    pub(super) state: Mutex<PartitionState>,
    pub(super) waiters: Waiters,
    /// The offset of the last failed read, so that a client's retries are logged only once.
    last_failed_offset: Mutex<Option<Offset>>,
}

/// The start and end offsets of a partition, as readers see them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Watermarks {
    /// The log start offset: the first offset that has not been deleted.
    pub log_start: Offset,
    /// The offset after the last durable record.
    pub high_watermark: Offset,
    /// The first offset of the oldest open transaction, or the high watermark if none is open.
    pub last_stable_offset: Offset,
    /// The leader epoch of the last record; None in an empty partition.
    pub last_epoch: Option<Epoch>,
}

impl PartitionView {
    pub(super) fn new(id: PartitionId, state: PartitionState) -> Self {
        Self {
            id,
            state: Mutex::new(state),
            waiters: Waiters::default(),
            last_failed_offset: Mutex::default(),
        }
    }

    /// Records that a read at `offset` failed. Returns true if the previous failure, if any, was at a different offset.
    pub(super) fn record_read_failure(&self, offset: Offset) -> bool {
        self.last_failed_offset.lock().replace(offset) != Some(offset)
    }

    /// Returns the partition's start and end offsets.
    pub fn watermarks(&self) -> Watermarks {
        let state = self.state.lock();
        Watermarks {
            log_start: state.log_start,
            high_watermark: state.high_watermark,
            last_stable_offset: state.last_stable_offset(),
            last_epoch: state.epochs.last().map(|last| last.epoch),
        }
    }

    /// Returns a producer's open transaction in this partition, if its first record is durable.
    pub fn open_transaction(&self, producer: ProducerId) -> Option<OpenTransaction> {
        self.state.lock().transactions.open(producer)
    }

    /// Returns the partition's transactions. Call this before reading batches, because compaction drops the aborted transactions whose
    /// records it has removed.
    pub fn transactions(&self) -> Transactions {
        self.state.lock().transactions.clone()
    }

    /// Returns the offsets from the log start to the high watermark, and the transactions at the same moment.
    pub fn offsets_and_transactions(&self) -> (Range<Offset>, Transactions) {
        let state = self.state.lock();
        (state.log_start..state.high_watermark, state.transactions.clone())
    }

    /// Returns the first range of offsets at or after `from` whose records were lost with a missing segment. Readers skip them.
    pub fn lost_offsets(&self, from: Offset) -> Option<Range<Offset>> {
        let state = self.state.lock();
        if state.has_lost_records { state.first_lost_range(from) } else { None }
    }

    /// Returns true if a mirror wrote all of the partition's offsets, or it has none yet.
    pub fn is_all_mirrored(&self) -> bool {
        let state = self.state.lock();
        state.mirrored_end == state.high_watermark
    }

    /// Returns the partition's phase in a move between shards. Unless it is `Serving`, this shard's end offsets are not authoritative.
    pub fn phase(&self) -> MovePhase {
        self.state.lock().phase
    }

    /// Returns the partition's leader epoch, given the epoch of its shard.
    pub fn leader_epoch(&self, shard: Epoch) -> Epoch {
        Epoch(shard.0 + self.state.lock().epoch_lead)
    }

    /// Returns the leader epoch in which the record at `offset` was written.
    pub fn epoch_of(&self, offset: Offset) -> Option<Epoch> {
        let state = self.state.lock();
        let after = state.epochs.partition_point(|epoch| epoch.start_offset <= offset);
        Some(state.epochs[after.checked_sub(1)?].epoch)
    }

    /// Returns the end offset of leader epoch `requested`, for a leader in epoch `current` ([`epochs::end_offset_for`]).
    pub fn end_of_epoch(&self, requested: Epoch, current: Epoch) -> Option<(Epoch, Offset)> {
        let state = self.state.lock();
        epochs::end_offset_for(&state.epochs, requested, current, state.high_watermark)
    }

    /// Returns the size of all retained batches. An extent that spans the log start offset counts in full until retention has read its
    /// index.
    pub fn bytes(&self) -> u64 {
        let state = self.state.lock();
        let open = state.open.iter().rev().take_while(|batch| batch.last_offset >= state.log_start);
        let sealed = state.extents.bytes();
        open.map(|batch| u64::from(batch.bytes)).sum::<u64>() + sealed.saturating_sub(state.below_bytes())
    }

    /// Returns the size of the batches in `from..end`, for comparison with a fetch's `min_bytes`. Counting stops at `enough`.
    pub fn available_bytes(&self, from: Offset, end: Offset, enough: u64) -> u64 {
        // Extents count in full below, so an empty range needs its own check: an open transaction may hold readers back inside an extent.
        if from >= end {
            return 0;
        }
        let state = self.state.lock();
        let mut bytes = 0;
        let open = state.open.iter().rev().skip_while(|batch| batch.base_offset >= end);
        for batch in open.take_while(|batch| batch.last_offset >= from) {
            bytes += u64::from(batch.bytes);
            if bytes >= enough {
                return bytes;
            }
        }
        for (_, extent) in state.extents.iter_from_offset(from) {
            if extent.base_offset >= end {
                break;
            }
            bytes += extent.bytes;
            if bytes >= enough {
                break;
            }
        }
        bytes
    }
}
