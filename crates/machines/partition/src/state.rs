//! The state of one partition: offsets, leader epochs, producers and transactions. It contains no batches, so it does not grow with the
//! data.

use klamm_model::{Epoch, Offset, PartitionId, ProducerId};

use crate::{
    EpochStart, Layer, MirrorProgress, MovePhase, ProducerSummary, Transactions, epochs, layers,
    producer::Producer, producer_map::ProducerMap,
};

/// The interval between checks for idle producers, in milliseconds. It is measured by the times of the partition's journal records.
const PRODUCER_EXPIRY_CHECK_INTERVAL_MS: i64 = 60_000;

/// The state of one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Partition {
    /// The first offset that has not been deleted.
    pub log_start_offset: Offset,
    /// The offset that the next record gets (the log end offset).
    pub next_offset: Offset,
    /// The exclusive end of the offsets that the partition may assign before it must reserve more.
    pub reserved_end: Offset,
    /// The first offset of each leader epoch.
    pub epochs: Vec<EpochStart>,
    /// The state of a producer with an id below this one may have been dropped, so such a producer may start at any sequence number if it
    /// is unknown. An unknown producer with this or a higher id has never written here, and must start at sequence 0.
    pub forgotten_below: ProducerId,
    /// The partition's phase in a move between shards. Only `Serving` accepts records from producers.
    pub phase: MovePhase,
    /// The highest number that the partition has seen in a [`crate::Move`] command. Steps with a lower number are stale.
    pub move_number: u64,
    /// The partition's leader epoch minus its shard's epoch. It is above zero after a move from a shard with a higher epoch.
    pub epoch_lead: u32,
    /// The partition ids under which segments store the batches; empty if all are stored under the partition's own id.
    pub layers: Vec<Layer>,
    /// The exclusive end of the compacted offsets. The last compaction took all keys up to this offset into account.
    pub compacted: Offset,
    /// The partition's open and aborted transactions.
    pub transactions: Transactions,
    /// The progress of mirroring into this partition from another cluster.
    pub mirrored: MirrorProgress,
    pub(crate) producers: ProducerMap,
    pub(crate) last_expiry_check_ms: i64,
}

impl Partition {
    pub(crate) fn new(start_offset: Offset, reserved_end: Offset, forgotten_below: ProducerId) -> Self {
        Self {
            log_start_offset: start_offset,
            next_offset: start_offset,
            reserved_end,
            epochs: Vec::new(),
            forgotten_below,
            phase: MovePhase::Serving,
            move_number: 0,
            epoch_lead: 0,
            layers: Vec::new(),
            compacted: start_offset,
            transactions: Transactions::default(),
            mirrored: MirrorProgress::default(),
            producers: ProducerMap::default(),
            last_expiry_check_ms: 0,
        }
    }

    /// Returns the partition's leader epoch, given the epoch of its shard.
    pub fn leader_epoch(&self, shard: Epoch) -> Epoch {
        Epoch(shard.0 + self.epoch_lead)
    }

    /// Advances the log start offset, and drops the epochs, layers and aborted transactions that end before it.
    pub(crate) fn advance_log_start(&mut self, id: PartitionId, to: Offset) {
        assert!(to > self.log_start_offset && to <= self.next_offset, "log start never goes back");
        self.log_start_offset = to;
        epochs::trim(&mut self.epochs, to);
        layers::trim(&mut self.layers, id, to);
        self.transactions.trim(to);
        self.compacted = self.compacted.max(to);
    }

    /// Returns the number of producers that the partition has state for.
    pub fn producer_count(&self) -> usize {
        self.producers.len()
    }

    pub(crate) fn producer_summaries(&self) -> Vec<ProducerSummary> {
        let summary = |producer: &Producer| ProducerSummary {
            id: producer.id,
            epoch: producer.epoch,
            last_sequence: producer.window.back().map_or(-1, |metadata| metadata.last_sequence),
            last_time_ms: producer.last_time_ms,
            coordinator_epoch: producer.coordinator_epoch,
            transaction_start: self.transactions.open(producer.id).map_or(-1, |open| open.first_offset),
            transaction_number: self.transactions.open(producer.id).map(|open| open.number),
        };
        self.producers.values().map(summary).collect()
    }

    /// Calls [`Partition::expire_producers`] if the check interval, or a shorter `expiration_ms`, has elapsed since the last check.
    pub(crate) fn expire_producers_if_due(&mut self, now_ms: i64, expiration_ms: i64) {
        if now_ms.saturating_sub(self.last_expiry_check_ms)
            >= PRODUCER_EXPIRY_CHECK_INTERVAL_MS.min(expiration_ms)
        {
            self.last_expiry_check_ms = now_ms;
            self.expire_producers(now_ms, expiration_ms);
        }
    }

    fn is_producer_idle(&self, producer: &Producer, now_ms: i64, expiration_ms: i64) -> bool {
        let idle_ms = now_ms.saturating_sub(producer.last_time_ms);
        idle_ms >= expiration_ms && self.transactions.open(producer.id).is_none()
    }

    /// Returns true if a producer without an open transaction has been idle for `expiration_ms`.
    pub(crate) fn has_idle_producers(&self, now_ms: i64, expiration_ms: i64) -> bool {
        self.producers.values().any(|producer| self.is_producer_idle(producer, now_ms, expiration_ms))
    }

    /// Drops the state of the producers that have been idle for `expiration_ms` and have no open transaction.
    pub(crate) fn expire_producers(&mut self, now_ms: i64, expiration_ms: i64) {
        let idle =
            self.producers.values().filter(|producer| self.is_producer_idle(producer, now_ms, expiration_ms));
        for (id, is_foreign) in idle.map(|producer| (producer.id, producer.foreign)).collect::<Vec<_>>() {
            // An id from another cluster says nothing about which of this cluster's producers have written here.
            if !is_foreign {
                self.forgotten_below = self.forgotten_below.max(id.saturating_add(1));
            }
            self.producers.remove(id);
        }
    }
}
