//! The two ends of a move: a shard that is served here, or by another broker.

use std::{ops::RangeInclusive, time::Duration};

use bytes::Bytes;
use klamm_cluster::Cluster;
use klamm_model::{BrokerId, FormatLevel, Offset, PartitionId, ShardId, use_format_level};
use klamm_partition::{Command, Move, Reply, MoveState, MoveStep};
use klamm_peer::{PeerError, Refusal, Repeated};
use klamm_records::{Limits, ValidBatch, batches, validate};
use klamm_shard::{Ack, ReadError, ShardError};
use tokio::time::timeout;

use super::error::MoveError;
use crate::{
    PeerClient, LocalShards,
    cluster::calls::{BatchesRequest, CopyCursor, GetOffsetRange, PullBatches, ReadBatches, TakeMoveSteps},
};

/// How long a call about a partition may take.
const CALL_MAX: Duration = Duration::from_secs(8);

/// Twice this is copied at a time, in bytes. A piece below it is small.
pub(super) const PIECE_BYTES: usize = 2 << 20;

/// A shard.
pub(crate) struct Site {
    local_shards: LocalShards,
    shard: ShardId,
    /// The broker that serves it, if another one does.
    other: Option<(PeerClient, BrokerId)>,
}

/// Some batches of a partition, and where it begins and ends.
pub(crate) struct Piece {
    pub(crate) log_start: Offset,
    pub(crate) high_watermark: Offset,
    pub(crate) batches: Vec<ValidBatch>,
}

impl Piece {
    /// Of the piece at the log's start: the offsets of the whole partition.
    fn offset_range(&self) -> RangeInclusive<Offset> {
        // The first batch may reach over the log's start, or compaction may have left a gap before it.
        let first = self.batches.first().map_or(self.log_start, |batch| batch.header().base_offset);
        first.min(self.log_start)..=self.high_watermark
    }
}

impl Site {
    /// A shard, wherever it is served now.
    pub(super) fn find(parts: &LocalShards, image: &Cluster, shard: ShardId) -> Result<Self, MoveError> {
        let other = match parts.peers() {
            Some(others) if !parts.serves(shard) => {
                Some((others, image.owner(shard).ok_or(MoveError::NoOwner)?.0))
            }
            _ => None,
        };
        Ok(Self { local_shards: parts.clone(), shard, other })
    }

    /// Has the shard take steps, in order. Gives the answer to the last one.
    pub(super) async fn steps(&self, steps: Vec<Move>) -> Result<Option<MoveState>, MoveError> {
        let Some((others, owner)) = &self.other else {
            // A store that is down must not hold up the moves of others.
            let taken = timeout(CALL_MAX, self.local_shards.steps(self.shard, steps)).await;
            return taken.unwrap_or(Err(MoveError::TimedOut));
        };
        let (image, request) = (self.local_shards.image.load(), (self.shard, Repeated(steps)));
        others.call(TakeMoveSteps, &image, *owner, &request, CALL_MAX).await.map_err(call_error)
    }

    /// The shard's owner, if that is another broker and knows the calls that keep batches away from the controller.
    fn delegate(&self, image: &Cluster) -> Option<&(PeerClient, BrokerId)> {
        self.other.as_ref().filter(|_| image.format_level() >= FormatLevel::SCALE_OUT)
    }

    /// From the offset at which a copy of a partition begins to its high watermark.
    pub(super) async fn offset_range(&self, id: PartitionId) -> Result<RangeInclusive<Offset>, MoveError> {
        let image = self.local_shards.image.load();
        let Some((others, owner)) = self.delegate(&image) else {
            return Ok(self.read(id, None, 1).await?.offset_range());
        };
        use_format_level(FormatLevel::SCALE_OUT);
        let response = others.call(GetOffsetRange, &image, *owner, &(self.shard, id), CALL_MAX).await;
        response.map(|(first, end)| first..=end).map_err(call_error)
    }

    /// Copies a piece from `source` into this shard, through this broker. Returns the offset after it, and its bytes.
    pub(super) async fn import(&self, source: &Self, cursor: CopyCursor) -> Result<(Offset, usize), MoveError> {
        let CopyCursor { id, number, offset } = cursor;
        let Piece { batches, .. } = source.read(id, Some(offset), 2 * PIECE_BYTES).await?;
        let Some(last) = batches.last() else { return Ok((offset, 0)) };
        let next = last.header().next_offset();
        let bytes: usize = batches.iter().map(|batch| batch.bytes().len()).sum();
        let step = |batch| Move { partition: id, number, step: MoveStep::Import(batch) };
        let steps: Vec<_> = batches.into_iter().map(step).collect();
        self.steps(steps).await?;
        Ok((next, bytes))
    }

    /// As [`Self::import`], but this shard's owner reads from the source itself. None if it can't reach the source's owner.
    pub(super) async fn pull(
        &self,
        source: &Self,
        cursor: CopyCursor,
    ) -> Result<Option<(Offset, usize)>, MoveError> {
        let image = self.local_shards.image.load();
        let Some((others, owner)) = self.delegate(&image).filter(|_| source.other.is_some()) else {
            return self.import(source, cursor).await.map(Some);
        };
        use_format_level(FormatLevel::SCALE_OUT);
        let request = (self.shard, source.shard, cursor);
        others.call(PullBatches, &image, *owner, &request, 2 * CALL_MAX).await.map_err(call_error)
    }

    /// Reads a partition's batches from an offset on; None for the log's start.
    async fn read(
        &self,
        id: PartitionId,
        from: Option<Offset>,
        bytes_max: usize,
    ) -> Result<Piece, MoveError> {
        let Some((others, owner)) = &self.other else {
            return self.local_shards.read(self.shard, id, from, bytes_max).await;
        };
        let (image, request) =
            (self.local_shards.image.load(), BatchesRequest { shard: self.shard, id, from, bytes_max });
        let response = others.call(ReadBatches, &image, *owner, &request, CALL_MAX).await;
        let (log_start, high_watermark, bytes) = response.map_err(call_error)?;
        Ok(Piece { log_start, high_watermark, batches: valid(&bytes)? })
    }
}

/// A response that can't be decoded counts as damaged records.
fn call_error(error: PeerError) -> MoveError {
    match error {
        PeerError::BadResponse(corrupt) => MoveError::Read(ReadError::Storage(corrupt.to_string())),
        other => MoveError::Peer(other),
    }
}

fn valid(bytes: &Bytes) -> Result<Vec<ValidBatch>, MoveError> {
    let damaged = |error: klamm_records::BatchError| ReadError::Storage(error.to_string());
    let valid = |raw| validate(raw, &Limits::broker());
    let all = batches(bytes).map(|raw| raw.and_then(valid).map_err(damaged));
    Ok(all.collect::<Result<_, _>>()?)
}

impl LocalShards {
    /// Has a shard that is served here take steps of a move.
    async fn steps(&self, shard: ShardId, steps: Vec<Move>) -> Result<Option<MoveState>, MoveError> {
        let shard = self.shard(shard).ok_or(ShardError::NotServing)?;
        shard.shard.ready().await.map_err(|_| ShardError::NotServing)?;
        let bytes = steps.iter().map(Move::bytes).sum();
        let are_imports = bytes > 0;
        let commands = steps.into_iter().map(Command::Move).collect();
        let mut last = None;
        for reply in shard.shard.submit_shared(commands, Ack::Durable, bytes).await? {
            last = match reply {
                Reply::Imported => None,
                // The partition does not take this batch now.
                Reply::MoveState(_) if are_imports => return Err(MoveError::Changed),
                Reply::MoveState(standing) => standing,
                _ => return Err(MoveError::Full),
            };
        }
        Ok(last)
    }

    async fn read(
        &self,
        shard: ShardId,
        id: PartitionId,
        from: Option<Offset>,
        bytes_max: usize,
    ) -> Result<Piece, MoveError> {
        let shard = self.shard(shard).ok_or(ShardError::NotServing)?;
        let view = shard.view.get(id).ok_or(MoveError::Changed)?;
        let marks = view.watermarks();
        // The log may start within the batch that is asked for.
        let from = from.unwrap_or(marks.log_start).max(marks.log_start);
        if let Some(lost) = view.lost_offsets(from) {
            return Err(MoveError::Lost(lost));
        }
        let fetched = shard.view.read(&view, from, bytes_max, true).await?;
        let batches = valid(&Bytes::from(fetched.pieces.concat()))?;
        Ok(Piece { log_start: marks.log_start, high_watermark: view.watermarks().high_watermark, batches })
    }

    /// Serves [`TakeMoveSteps`].
    pub(crate) async fn answer_steps(
        &self,
        (shard, Repeated(steps)): (ShardId, Repeated<Move>),
    ) -> Result<Option<MoveState>, Refusal> {
        Ok(self.steps(shard, steps).await?)
    }

    /// Serves [`GetOffsetRange`].
    pub(crate) async fn answer_offset_range(
        &self,
        (shard, id): (ShardId, PartitionId),
    ) -> Result<(Offset, Offset), Refusal> {
        Ok(self.read(shard, id, None, 1).await?.offset_range().into_inner())
    }

    /// Serves [`PullBatches`]. A late call is harmless, because its imports carry the number of their attempt.
    pub(crate) async fn answer_pull(
        &self,
        (shard, source, cursor): (ShardId, ShardId, CopyCursor),
    ) -> Result<Option<(Offset, usize)>, Refusal> {
        let source = Site::find(self, &self.image.load(), source)?;
        let target = Site { local_shards: self.clone(), shard, other: None };
        match target.import(&source, cursor).await {
            Ok(copied) => Ok(Some(copied)),
            Err(MoveError::Peer(PeerError::NotSent(_) | PeerError::NoResponse(_))) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Serves [`ReadBatches`].
    pub(crate) async fn answer_read(
        &self,
        request: BatchesRequest,
    ) -> Result<(Offset, Offset, Bytes), Refusal> {
        let BatchesRequest { shard, id, from, bytes_max } = request;
        let Piece { log_start, high_watermark, batches } = self.read(shard, id, from, bytes_max).await?;
        let bytes: Vec<&[u8]> = batches.iter().map(|batch| &batch.bytes()[..]).collect();
        Ok((log_start, high_watermark, bytes.concat().into()))
    }
}
