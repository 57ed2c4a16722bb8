//! Forks. A fork is a partition that shares a source partition's batches up to an offset, without copying them, and is independent from
//! that offset on.

use klamm_machine::Decision;
use klamm_model::{Offset, PartitionId, ProducerId};

use crate::{Partition, PartitionRecord, Partitions, Reply, layers};

/// The parameters for creating a fork of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fork {
    /// The partition whose batches the fork inherits.
    pub source: PartitionId,
    /// The new partition.
    pub partition: PartitionId,
    /// The fork point: the first offset that the fork does not inherit. It is the base offset of a batch of the source, or the source's log
    /// end offset.
    pub end: Offset,
    /// The exclusive end of the offsets that the new partition may assign before it must reserve more.
    pub reserved_end: Offset,
    /// The new partition's [`Partition::forgotten_below`]: producers with lower ids may start at any sequence number.
    pub forgotten_below: ProducerId,
}

impl Partitions {
    pub(crate) fn fork(&self, fork: Fork) -> Decision<PartitionRecord, Reply> {
        match self.get(fork.partition) {
            Some(_) => Decision::reply(Reply::Done),
            None => Decision::record(PartitionRecord::Forked(fork), Reply::Done),
        }
    }

    pub(crate) fn replay_fork(&mut self, fork: &Fork) {
        let mut new = Partition::new(fork.end, fork.reserved_end, fork.forgotten_below);
        // If the source is gone (its topic was deleted before any of its partitions was forked), the fork starts empty.
        if let Some(source) = self.get(fork.source) {
            let start = source.log_start_offset.min(fork.end);
            new.log_start_offset = start;
            new.compacted = start;
            new.epoch_lead = source.epoch_lead;
            new.transactions = source.transactions.before(fork.end);
            new.epochs =
                source.epochs.iter().copied().filter(|epoch| epoch.start_offset < fork.end).collect();
            new.layers =
                layers::fork(&layers::all(&source.layers, fork.source), fork.partition, start, fork.end);
        }
        self.insert(fork.partition, new);
    }
}
