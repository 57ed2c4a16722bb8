//! The truth that the simulation knows and no broker knows: the latest epoch that took over each shard, and
//! the state after each slot.
//!
//! [`Witness`] lies between a shard and its readers and compares. All owners that publish or replay a slot
//! must reach the same state, because the same prefix of a journal must give the same state everywhere.

use std::{collections::BTreeMap, ops::Range, sync::Arc};

use klamm_machine::Machine as _;
use klamm_model::{Epoch, FormatLevel, PartitionId, Slot};
use klamm_partition::{PartitionRecord, Partitions as Machine};
use klamm_shard::{PartitionsView, PublishedEntry, View};
use klamm_store::{BatchAt, CompressedSegment, Merge, SegmentId, SegmentInfo};
use parking_lot::Mutex;
use twox_hash::XxHash3_64;

use super::DONE;
use crate::Log;

#[derive(Default)]
struct Known {
    acquired: Epoch,
    states: BTreeMap<Slot, u64>,
}

/// The truth about all shards.
#[derive(Clone)]
pub(super) struct Truth {
    pub(super) log: Log,
    shards: Arc<Mutex<Vec<Known>>>,
}

impl Truth {
    pub(super) fn new(log: Log, shards: usize) -> Self {
        Self { log, shards: Arc::new(Mutex::new((0..shards).map(|_| Known::default()).collect())) }
    }

    /// A takeover is in a free slot. Reported before its owner knows. An earlier epoch's came late, into a slot that was
    /// trimmed meanwhile; its owner must find out.
    pub(super) fn acquired(&self, shard: usize, epoch: Epoch) {
        let known = &mut self.shards.lock()[shard];
        self.log.count(
            &format!("{DONE}takeovers that landed in a trimmed slot"),
            u64::from(epoch <= known.acquired),
        );
        known.acquired = known.acquired.max(epoch);
    }

    /// Whether the owner of this epoch is the last that took the shard over.
    pub(super) fn is_newest(&self, shard: usize, epoch: Epoch) -> bool {
        self.shards.lock()[shard].acquired == epoch
    }

    fn came_to(&self, shard: usize, slot: Slot, state: u64) {
        let first = *self.shards.lock()[shard].states.entry(slot).or_insert(state);
        if first != state {
            self.log.fault(format!("shard {shard}: two owners came to different states at slot {slot}"));
        }
    }
}

/// A view that compares its updates with the truth.
pub(super) struct Witness {
    truth: Truth,
    shard: usize,
    machine: Machine,
    inner: PartitionsView,
}

impl Witness {
    pub(super) fn new(truth: Truth, shard: usize, inner: PartitionsView) -> Self {
        Self { truth, shard, machine: Machine::default(), inner }
    }
}

impl View<Machine> for Witness {
    fn restore(&mut self, machine: &Machine, segments: &[CompressedSegment]) {
        self.machine = machine.clone();
        self.inner.restore(machine, segments);
    }

    fn format_level(&self) -> FormatLevel {
        self.inner.format_level()
    }

    fn publish(&mut self, entry: PublishedEntry<'_, PartitionRecord>) {
        let mut hash = u64::from(entry.at.epoch.0);
        for placed in entry.records {
            self.machine.replay(&placed.record, entry.at);
            // Which pieces they come in differs between an owner and those that replay.
            let served = [&placed.served.first[..], &placed.served.second[..]].concat();
            hash = XxHash3_64::oneshot_with_seed(hash, &served);
        }
        for (key, value) in self.machine.snapshot() {
            hash = XxHash3_64::oneshot_with_seed(hash, &key);
            hash = XxHash3_64::oneshot_with_seed(hash, &value);
        }
        self.truth.came_to(self.shard, entry.key.slot, hash);
        self.inner.publish(entry);
    }

    fn batches(&self, slots: &Range<Slot>) -> Vec<(PartitionId, BatchAt)> {
        self.inner.batches(slots)
    }

    fn sealed(&mut self, segment: &SegmentInfo) {
        self.inner.sealed(segment);
    }

    fn take_dead(&mut self, below: Slot) -> Vec<SegmentId> {
        let dead = self.inner.take_dead(below);
        self.truth.log.count(&format!("{DONE}segments that died"), dead.len() as u64);
        dead
    }

    fn plan_combination(&mut self, below: Slot, file_bytes: u64) -> Option<Merge> {
        self.inner.plan_combination(below, file_bytes)
    }

    fn plan_merge(&mut self, below: Slot, file_bytes: u64) -> Option<Merge> {
        self.inner.plan_merge(below, file_bytes)
    }

    fn merged(&mut self, merge: &Merge, segment: Option<&SegmentInfo>) {
        self.truth.log.count(&format!("{DONE}merges"), 1);
        self.inner.merged(merge, segment);
    }

    fn combined(&mut self, merge: &Merge, segment: Option<&SegmentInfo>) {
        self.truth.log.count(&format!("{DONE}combinations of segments"), 1);
        self.inner.combined(merge, segment);
    }

    fn merge_failed(&mut self, damaged: Option<SegmentId>) {
        if let Some(id) = damaged {
            self.truth.log.fault(format!("shard {}: segment {id} is damaged", self.shard));
        }
        self.inner.merge_failed(damaged);
    }
}
