//! The state of one partition. Its size does not depend on the data: epochs, producers and aborted transactions.

use std::collections::BTreeMap;

use klamm_model::{Epoch, Offset, PartitionId, ProducerId};

use crate::{
    EpochStart, Layer, Mirrored, Phase, ProducerSummary, Transactions, epochs, layers, producer::Producer,
};

/// How often silent producers are looked for, in milliseconds of the partition's own time.
const EXPIRY_EVERY_MS: i64 = 60_000;

/// One partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Partition {
    /// The first offset that is still there.
    pub log_start_offset: Offset,
    /// The offset that the next record gets (the log end offset).
    pub next_offset: Offset,
    /// Offsets from here on may not be given out yet.
    pub reserved_end: Offset,
    /// Where each leader epoch began.
    pub epochs: Vec<EpochStart>,
    /// A producer with an id below this one that is not remembered may have been forgotten, and may go on anywhere. One
    /// from here on never wrote here: it begins with sequence 0.
    pub forgotten_below: ProducerId,
    /// Whether it takes records.
    pub phase: Phase,
    /// The highest number of a move, or of an effect on its place, that it heard of ([`crate::Move`]).
    pub number: u64,
    /// By how much its leader epoch is above the epoch of its shard: it came from a shard with higher epochs.
    pub epoch_lead: u32,
    /// Under which ids segments have its batches; empty if under its own.
    pub layers: Vec<Layer>,
    /// Batches before this offset were compacted, with all keys up to there.
    pub compacted: Offset,
    /// Its transactions.
    pub transactions: Transactions,
    /// What a mirror has done to it.
    pub mirrored: Mirrored,
    pub(crate) producers: BTreeMap<ProducerId, Producer>,
    pub(crate) expired_at_ms: i64,
}

impl Partition {
    pub(crate) fn new(start_offset: Offset, reserved_end: Offset, forgotten_below: ProducerId) -> Self {
        Self {
            log_start_offset: start_offset,
            next_offset: start_offset,
            reserved_end,
            epochs: Vec::new(),
            forgotten_below,
            phase: Phase::Serving,
            number: 0,
            epoch_lead: 0,
            layers: Vec::new(),
            compacted: start_offset,
            transactions: Transactions::default(),
            mirrored: Mirrored::default(),
            producers: BTreeMap::new(),
            expired_at_ms: 0,
        }
    }

    /// Its leader epoch while its shard has this one.
    pub fn leader_epoch(&self, shard: Epoch) -> Epoch {
        Epoch(shard.0 + self.epoch_lead)
    }

    /// Forgets what lies before an offset.
    pub(crate) fn start_at(&mut self, id: PartitionId, to: Offset) {
        assert!(to > self.log_start_offset && to <= self.next_offset, "log start never goes back");
        self.log_start_offset = to;
        epochs::trim(&mut self.epochs, to);
        layers::trim(&mut self.layers, id, to);
        self.transactions.trim(to);
        self.compacted = self.compacted.max(to);
    }

    /// How many producers are remembered.
    pub fn producers(&self) -> usize {
        self.producers.len()
    }

    pub(crate) fn summaries(&self) -> Vec<ProducerSummary> {
        let summary = |producer: &Producer| ProducerSummary {
            id: producer.id,
            epoch: producer.epoch,
            last_sequence: producer.window.back().map_or(-1, |written| written.last_sequence),
            last_time_ms: producer.last_time_ms,
            coordinator_epoch: producer.coordinator_epoch,
            transaction_start: self.transactions.open(producer.id).map_or(-1, |open| open.first_offset),
        };
        self.producers.values().map(summary).collect()
    }

    /// [`Partition::expire`], now and then.
    pub(crate) fn expire_sometimes(&mut self, now_ms: i64, expiration_ms: i64) {
        if now_ms.saturating_sub(self.expired_at_ms) >= EXPIRY_EVERY_MS.min(expiration_ms) {
            self.expired_at_ms = now_ms;
            self.expire(now_ms, expiration_ms);
        }
    }

    fn is_silent(&self, producer: &Producer, now_ms: i64, expiration_ms: i64) -> bool {
        let silent_ms = now_ms.saturating_sub(producer.last_time_ms);
        silent_ms >= expiration_ms && self.transactions.open(producer.id).is_none()
    }

    /// Whether producers were silent for `expiration_ms`.
    pub(crate) fn has_silent(&self, now_ms: i64, expiration_ms: i64) -> bool {
        self.producers.values().any(|producer| self.is_silent(producer, now_ms, expiration_ms))
    }

    /// Forgets producers that were silent for `expiration_ms`.
    pub(crate) fn expire(&mut self, now_ms: i64, expiration_ms: i64) {
        let mut producers = std::mem::take(&mut self.producers);
        producers.retain(|id, producer| {
            let stays = !self.is_silent(producer, now_ms, expiration_ms);
            // Another cluster's ids say nothing of who was here of this one's.
            if !stays && !producer.foreign {
                self.forgotten_below = self.forgotten_below.max(id.saturating_add(1));
            }
            stays
        });
        self.producers = producers;
    }
}
