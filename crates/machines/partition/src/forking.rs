//! Forks: a partition that has the batches of another one up to an offset, without a copy, and then goes on by itself.

use klamm_machine::{Corrupt, Decision, PayloadReader, PayloadWriter};
use klamm_model::{Offset, PartitionId, ProducerId};

use crate::{Partition, PartitionRecord, Partitions, Reply, layers};

/// A partition to fork.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fork {
    /// The partition that has the batches.
    pub source: PartitionId,
    /// The new partition.
    pub partition: PartitionId,
    /// The new partition's first offset of its own; a batch of the source begins there, or its log ends.
    pub end: Offset,
    /// Offsets of the new partition from here on may not be given out yet.
    pub reserved_end: Offset,
    /// See [`Partition::forgotten_below`].
    pub forgotten_below: ProducerId,
}

impl Fork {
    pub(crate) fn encode(&self, out: &mut PayloadWriter) {
        out.raw(&self.source.to_bytes());
        out.raw(&self.partition.to_bytes());
        out.i64(self.end);
        out.i64(self.reserved_end);
        out.i64(self.forgotten_below);
    }

    pub(crate) fn decode(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        Ok(Self {
            source: PartitionId::from_bytes(input.array()?),
            partition: PartitionId::from_bytes(input.array()?),
            end: input.i64()?,
            reserved_end: input.i64()?,
            forgotten_below: input.i64()?,
        })
    }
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
        // Without its source (a topic that was deleted before anything of it was forked) it begins empty.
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
