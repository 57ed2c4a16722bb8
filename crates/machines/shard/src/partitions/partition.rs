//! One partition as readers see it.

use std::ops::Range;

use klamm_model::{Epoch, Offset, PartitionId, ProducerId};
use klamm_partition::{OpenTransaction, MovePhase, Transactions, epochs};
use parking_lot::Mutex;

use super::{state::State, waiters::Waiters};

/// A partition's published state.
pub struct PartitionView {
    /// The partition.
    pub id: PartitionId,
    pub(super) state: Mutex<State>,
    pub(super) waiters: Waiters,
    /// From which offset a read failed last: a client that tries again and again is logged once.
    unreadable: Mutex<Option<Offset>>,
}

/// Where a partition begins and ends for readers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Watermarks {
    /// The first offset that is there.
    pub log_start: Offset,
    /// The offset after the last durable record.
    pub high_watermark: Offset,
    /// The first record of an open transaction, or the high watermark. What comes before it is decided.
    pub last_stable_offset: Offset,
    /// The leader epoch of the last record; None in an empty partition.
    pub last_epoch: Option<Epoch>,
}

impl PartitionView {
    pub(super) fn new(id: PartitionId, state: State) -> Self {
        Self { id, state: Mutex::new(state), waiters: Waiters::default(), unreadable: Mutex::default() }
    }

    /// Notes that a read from this offset failed. Whether the one before it failed elsewhere.
    pub(super) fn is_news(&self, offset: Offset) -> bool {
        self.unreadable.lock().replace(offset) != Some(offset)
    }

    /// Where the partition begins and ends.
    pub fn watermarks(&self) -> Watermarks {
        let state = self.state.lock();
        Watermarks {
            log_start: state.log_start,
            high_watermark: state.high_watermark,
            last_stable_offset: state.last_stable_offset(),
            last_epoch: state.epochs.last().map(|last| last.epoch),
        }
    }

    /// The transaction of a producer that is open here, if its first record is durable.
    pub fn open_transaction(&self, producer: ProducerId) -> Option<OpenTransaction> {
        self.state.lock().transactions.open(producer)
    }

    /// The partition's transactions. Readers ask for them before they read: compaction forgets what it has removed.
    pub fn transactions(&self) -> Transactions {
        self.state.lock().transactions.clone()
    }

    /// The offsets from the log start to the high watermark, and the transactions at the same moment.
    pub fn offsets_and_transactions(&self) -> (Range<Offset>, Transactions) {
        let state = self.state.lock();
        (state.log_start..state.high_watermark, state.transactions.clone())
    }

    /// The first offsets at or after `from` whose records went with a missing segment. Readers skip them.
    pub fn lost_offsets(&self, from: Offset) -> Option<Range<Offset>> {
        let state = self.state.lock();
        if state.has_lost_records { state.first_gap(from) } else { None }
    }

    /// Whether all its offsets came from a mirror, or it has none yet.
    pub fn is_all_mirrored(&self) -> bool {
        let state = self.state.lock();
        state.mirrored_end == state.high_watermark
    }

    /// Whether the partition is on its way to another shard, or from one. Then this is not the place to ask where it ends.
    pub fn phase(&self) -> MovePhase {
        self.state.lock().phase
    }

    /// The partition's leader epoch while its shard has this one.
    pub fn leader_epoch(&self, shard: Epoch) -> Epoch {
        Epoch(shard.0 + self.state.lock().epoch_lead)
    }

    /// The leader epoch in which a record was written.
    pub fn epoch_of(&self, offset: Offset) -> Option<Epoch> {
        let state = self.state.lock();
        let after = state.epochs.partition_point(|epoch| epoch.start_offset <= offset);
        Some(state.epochs[after.checked_sub(1)?].epoch)
    }

    /// Where the leader epoch `wanted` ended, for a leader of epoch `current` ([`epochs::end_offset_for`]).
    pub fn end_of_epoch(&self, wanted: Epoch, current: Epoch) -> Option<(Epoch, Offset)> {
        let state = self.state.lock();
        epochs::end_offset_for(&state.epochs, wanted, current, state.high_watermark)
    }

    /// Bytes of all batches that are kept. Of a segment that reaches over the log's start all count, until its index was read
    /// for retention.
    pub fn bytes(&self) -> u64 {
        let state = self.state.lock();
        let open = state.open.iter().rev().take_while(|batch| batch.last_offset >= state.log_start);
        let sealed = state.extents.bytes();
        open.map(|batch| u64::from(batch.bytes)).sum::<u64>() + sealed.saturating_sub(state.below_bytes())
    }

    /// Bytes of the batches from an offset on and before `end`, counted until `enough`; what the fetch's minimum is compared with.
    pub fn available_bytes(&self, from: Offset, end: Offset, enough: u64) -> u64 {
        // A segment counts whole, also one in which an open transaction holds readers back.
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
