//! Replays a journal from which records were lost (`docs/adr/0027`). Without a loss, the result is that of `replay`.

use klamm_machine::{Machine as _, ReplayContext};
use klamm_model::{Epoch, Offset, PartitionId, ProducerId};

use crate::{Partition, PartitionRecord, Partitions, StoredBatch};

impl Partitions {
    /// Replays a record, after making up for what it presupposes. False if it contradicts the state and was skipped.
    pub fn replay_after_loss(&mut self, record: &PartitionRecord, at: ReplayContext) -> bool {
        match record {
            PartitionRecord::Batch(batch) => {
                let next_offset = self.get(batch.partition).map_or(0, |known| known.next_offset);
                if batch.header().base_offset < next_offset {
                    return false;
                }
                self.make_room_for(batch);
            }
            PartitionRecord::Created { topic, partitions, forgotten_below } => {
                let (topic, mut partitions) = (*topic, partitions.clone());
                partitions.retain(|(index, ..)| self.get(PartitionId { topic, index: *index }).is_none());
                self.replay(
                    &PartitionRecord::Created { topic, partitions, forgotten_below: *forgotten_below },
                    at,
                );
                return true;
            }
            PartitionRecord::Forked(fork) if self.get(fork.partition).is_some() => return false,
            PartitionRecord::Forked(fork) if self.get(fork.source).is_some() => {
                self.extend_to(fork.source, fork.end);
            }
            PartitionRecord::Arriving { partition, .. } => {
                self.replay(&PartitionRecord::Forgotten(*partition), at)
            }
            PartitionRecord::LogStartMoved { partition, to } => {
                let log_start = self.extend_to(*partition, *to).log_start_offset;
                if *to <= log_start {
                    return false;
                }
            }
            PartitionRecord::Skipped { partition, to }
                if self.extend_to(*partition, 0).next_offset >= *to =>
            {
                return false;
            }
            PartitionRecord::Compacted { partition, until } => {
                self.extend_to(*partition, *until);
            }
            _ => {}
        }
        self.replay(record, at);
        true
    }

    /// Aborts an open transaction whose marker was lost. The caller stores an abort marker at `offset`.
    pub fn abort_at(&mut self, id: PartitionId, producer: ProducerId, offset: Offset) {
        if let Some(partition) = self.get_mut(id) {
            partition.transactions.abort_at(producer, offset);
        }
    }

    /// Commits an open transaction whose marker was lost. Readers need no commit marker.
    pub fn commit_without_marker(&mut self, id: PartitionId, producer: ProducerId) {
        if let Some(partition) = self.get_mut(id) {
            partition.transactions.forget(producer);
        }
    }

    /// The partition, which exists and has all offsets below `end` afterwards.
    fn extend_to(&mut self, id: PartitionId, end: Offset) -> &mut Partition {
        if self.get(id).is_none() {
            self.insert(id, Partition::new(0, Offset::MAX, ProducerId::MAX));
        }
        let partition = self.get_mut(id).expect("it was inserted");
        partition.next_offset = partition.next_offset.max(end);
        partition
    }

    fn make_room_for(&mut self, batch: &StoredBatch) {
        let header = batch.header();
        let partition = self.extend_to(batch.partition, header.base_offset);
        partition.reserved_end = partition.reserved_end.max(header.next_offset());
        let epoch = Epoch(header.partition_leader_epoch as u32);
        while partition.epochs.last().is_some_and(|last| last.epoch > epoch) {
            partition.epochs.pop();
        }
        // Its expiry was lost.
        let known = partition.producers.get(&header.producer_id);
        let is_stale = known.is_some_and(|known| known.epoch > header.producer_epoch);
        if is_stale && batch.marker().zip(batch.transaction).is_none() {
            partition.producers.remove(&header.producer_id);
        }
    }
}

impl Partition {
    /// The ids of the remembered producers that got their id from this cluster.
    pub fn own_producer_ids(&self) -> impl Iterator<Item = ProducerId> {
        self.producers.values().filter(|producer| !producer.foreign).map(|producer| producer.id)
    }
}
