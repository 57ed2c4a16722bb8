//! Operations on the mirrored partitions that this broker leads: reading their tails, appending to them, and sealing them.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    ops::Range,
    sync::Arc,
};

use bytes::Bytes;
use futures_util::future::join_all;
use klamm_model::{Offset, PartitionId, ProducerId, ShardId};
use klamm_partition::{Command, MirrorError, MirrorStep, Reply};
use klamm_records::{Limits, ValidBatch, single, validate};
use klamm_shard::{Ack, PartitionView};

use super::Host;
use crate::{PartitionShard, observability::traffic::Direction};

/// The state of the end of a partition's log, from which a mirror resumes copying.
#[derive(Debug, Clone)]
pub struct LogEndState {
    /// The range from the log start offset to the end offset.
    pub offsets: Range<Offset>,
    /// The partition's last batch, or None if it was deleted.
    pub last: Option<ValidBatch>,
    /// The producers with an aborted transaction whose marker has not been written yet.
    pub aborting: Vec<ProducerId>,
}

/// An error from reading or writing a mirrored partition.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum WriteError {
    /// The partition has moved, has a different end offset, or needed more reserved offsets. The mirror must read its tail again.
    #[error("the partition has changed here")]
    Stale,
    /// The store is full or has failed.
    #[error("{0}")]
    Store(String),
    /// The partition rejects the write permanently, so a retry won't help.
    #[error("{0}")]
    Refused(&'static str),
}

const NOT_MIRRORED_ERROR: WriteError = WriteError::Refused(
    "it has offsets here that are not the source's, as after a salvage or the restart of a topic in memory",
);

impl Host {
    /// Returns the shard and the view of a partition, or `Stale` if this broker does not lead it.
    fn locate(&self, id: PartitionId) -> Result<(ShardId, PartitionShard, Arc<PartitionView>), WriteError> {
        let topic = self.image().topic(id.topic).cloned().ok_or(WriteError::Stale)?;
        let located = self.0.metadata.locate(topic, id.index).map_err(|_| WriteError::Stale)?;
        let (view, _) = located.view_for_end_offset(-1).map_err(|_| WriteError::Stale)?;
        Ok((located.shard_id, located.shard, view))
    }

    /// Returns the range from a partition's log start offset to its high watermark, if this broker leads it.
    pub fn offsets(&self, id: PartitionId) -> Option<Range<Offset>> {
        let marks = self.locate(id).ok()?.2.watermarks();
        Some(marks.log_start..marks.high_watermark)
    }

    /// Reads the tail of a partition that this broker leads.
    #[klamm_env::boxed]
    pub async fn tail(&self, id: PartitionId) -> Result<LogEndState, WriteError> {
        let (_, shard, view) = self.locate(id)?;
        if !view.is_all_mirrored() {
            return Err(NOT_MIRRORED_ERROR);
        }
        let (offsets, transactions) = view.offsets_and_transactions();
        let mut last = None;
        if !offsets.is_empty() {
            let fetched = shard.view.read(&view, offsets.end - 1, 0, true).await;
            let fetched = fetched.map_err(|error| WriteError::Store(error.to_string()))?;
            let bytes = Bytes::from(fetched.pieces.concat());
            last = single(&bytes).and_then(|batch| validate(batch, &Limits::broker())).ok();
        }
        let last = last.filter(|batch| batch.header().next_offset() == offsets.end);
        Ok(LogEndState {
            offsets,
            last,
            aborting: transactions.all_open().map(|(producer, _)| producer).collect(),
        })
    }

    /// Applies the mirror steps of several partitions, waits until they are durable, and returns the first error of each partition that
    /// failed. `frame_bytes` is the size of the frame that the batches are slices of, and which they pin in memory.
    #[klamm_env::boxed]
    pub async fn write(
        &self,
        writes: Vec<(PartitionId, Vec<MirrorStep>)>,
        frame_bytes: usize,
    ) -> BTreeMap<PartitionId, WriteError> {
        let mut errors = BTreeMap::new();
        let mut by_shard = BTreeMap::<ShardId, (PartitionShard, Vec<Command>, Vec<SubmittedStep>)>::new();
        for (partition, steps) in writes {
            let Ok((shard_id, shard, _)) = self.locate(partition) else {
                errors.insert(partition, WriteError::Stale);
                continue;
            };
            let new = || (shard, Vec::new(), Vec::new());
            let (_, commands, submitted) = by_shard.entry(shard_id).or_insert_with(new);
            for step in steps {
                submitted.push(SubmittedStep::of(partition, &step));
                commands.push(Command::Mirror { partition, step });
            }
        }
        let pinned_bytes = frame_bytes / by_shard.len().max(1);
        let submit = async |(shard, commands, submitted): (PartitionShard, _, _)| {
            (submitted, shard.shard.submit_shared(commands, Ack::Durable, pinned_bytes).await)
        };
        for (submitted, replies) in join_all(by_shard.into_values().map(submit)).await {
            let mut replies = replies.into_iter().flatten();
            for SubmittedStep { partition, bytes, records } in submitted {
                // Only a partition's first error is reported, because its later steps fail as a consequence.
                let (reply, Entry::Vacant(first)) = (replies.next(), errors.entry(partition)) else {
                    continue;
                };
                if let Err(error) = self.check_reply(partition, reply).await {
                    first.insert(error);
                } else if bytes > 0 {
                    self.0.requests.traffic.count(partition.topic, Direction::In, bytes, records);
                }
            }
        }
        errors
    }

    /// Seals a partition that this broker leads, and aborts its open transactions. Returns its end offset before the abort markers.
    #[klamm_env::boxed]
    pub async fn seal(&self, partition: PartitionId) -> Result<Offset, WriteError> {
        let (shard, mut markers) = (self.locate(partition)?.1.shard, 0);
        loop {
            match shard.submit_one(Command::Mirror { partition, step: MirrorStep::Seal }).await.ok() {
                Some(Reply::MirrorProgress(Ok(mirrored))) if mirrored.is_sealed => {
                    return Ok(mirrored.end - markers);
                }
                reply => self.check_reply(partition, reply).await?,
            }
            markers += 1;
        }
    }

    async fn check_reply(&self, partition: PartitionId, reply: Option<Reply>) -> Result<(), WriteError> {
        match reply {
            Some(Reply::MirrorProgress(Ok(_))) => Ok(()),
            Some(Reply::MirrorProgress(Err(MirrorError::Unreserved))) => {
                let reserved = self.0.local_shards.reserve_offsets(partition).await;
                Err(reserved
                    .map_or_else(|error| WriteError::Store(error.to_string()), |()| WriteError::Stale))
            }
            Some(Reply::MirrorProgress(Err(MirrorError::NotMirrored))) => Err(NOT_MIRRORED_ERROR),
            Some(Reply::TooLarge) => {
                Err(WriteError::Refused("a batch is too large for this cluster's store"))
            }
            Some(Reply::Full) => Err(WriteError::Store("the store is full; make room".to_owned())),
            _ => Err(WriteError::Stale),
        }
    }
}

/// The partition and the size of a submitted mirror step, retained until its reply arrives.
struct SubmittedStep {
    partition: PartitionId,
    bytes: usize,
    records: i64,
}

impl SubmittedStep {
    fn of(partition: PartitionId, step: &MirrorStep) -> Self {
        match step {
            MirrorStep::Append { batch, .. } => {
                Self { partition, bytes: batch.bytes().len(), records: batch.header().record_count.into() }
            }
            _ => Self { partition, bytes: 0, records: 0 },
        }
    }
}
