//! Replays a journal from which records were lost (`docs/adr/0027`). If nothing was lost, the result is the same as that of `replay`.

use klamm_machine::{Machine as _, ReplayContext};
use klamm_model::{Epoch, Offset, PartitionId, ProducerId};

use crate::{Partition, PartitionRecord, Partitions, StoredBatch};

impl Partitions {
    /// Replays a record after repairing the state that it depends on, such as a missing partition. Returns false if the record contradicts
    /// the state and was skipped.
    pub fn replay_after_loss(&mut self, record: &PartitionRecord, at: ReplayContext) -> bool {
        match record {
            PartitionRecord::Batch(batch) => {
                let next_offset = self.get(batch.partition).map_or(0, |known| known.next_offset);
                if batch.header().base_offset < next_offset {
                    return false;
                }
                self.repair_state_for(batch);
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
                self.ensure_partition_reaches(fork.source, fork.end);
            }
            PartitionRecord::Arriving { partition, .. } => {
                self.replay(&PartitionRecord::Forgotten(*partition), at)
            }
            PartitionRecord::LogStartMoved { partition, to } => {
                let log_start = self.ensure_partition_reaches(*partition, *to).log_start_offset;
                if *to <= log_start {
                    return false;
                }
            }
            PartitionRecord::Skipped { partition, to }
                if self.ensure_partition_reaches(*partition, 0).next_offset >= *to =>
            {
                return false;
            }
            PartitionRecord::Compacted { partition, until } => {
                self.ensure_partition_reaches(*partition, *until);
            }
            _ => {}
        }
        self.replay(record, at);
        true
    }

    /// Aborts an open transaction whose marker was lost. The caller stores an abort marker at `offset`.
    pub fn abort_without_marker(&mut self, id: PartitionId, producer: ProducerId, offset: Offset) {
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

    /// Returns the partition, after creating it if it is missing and advancing its log end offset to at least `end`.
    fn ensure_partition_reaches(&mut self, id: PartitionId, end: Offset) -> &mut Partition {
        if self.get(id).is_none() {
            self.insert(id, Partition::new(0, Offset::MAX, ProducerId::MAX));
        }
        let partition = self.get_mut(id).expect("it was inserted");
        partition.next_offset = partition.next_offset.max(end);
        partition
    }

    fn repair_state_for(&mut self, batch: &StoredBatch) {
        let header = batch.header();
        let partition = self.ensure_partition_reaches(batch.partition, header.base_offset);
        partition.reserved_end = partition.reserved_end.max(header.next_offset());
        let epoch = Epoch(header.partition_leader_epoch as u32);
        while partition.epochs.last().is_some_and(|last| last.epoch > epoch) {
            partition.epochs.pop();
        }
        // If the stored producer epoch is higher than the batch's, the record that expired the producer was lost.
        let producer = partition.producers.get(header.producer_id);
        let is_stale = producer.is_some_and(|producer| producer.epoch > header.producer_epoch);
        if is_stale && batch.marker().zip(batch.transaction).is_none() {
            partition.producers.remove(header.producer_id);
            self.producer_counts.update(batch.partition.topic, 1, 0);
        }
    }
}

impl Partition {
    /// Returns the ids of the producers that the partition has state for, except those that another cluster issued.
    pub fn locally_issued_producer_ids(&self) -> impl Iterator<Item = ProducerId> {
        self.producers.values().filter(|producer| !producer.foreign).map(|producer| producer.id)
    }
}
