//! Access to the source or target shard of a move, whether this broker or another one serves it.

use std::{ops::RangeInclusive, time::Duration};

use bytes::Bytes;
use klamm_cluster::Cluster;
use klamm_model::{BrokerId, Offset, PartitionId, ShardId};
use klamm_partition::{Command, Move, MoveState, MoveStep, Reply};
use klamm_peer::{PeerError, Refusal, Repeated};
use klamm_records::{Limits, ValidBatch, batches, validate};
use klamm_shard::{Ack, ReadError, ShardError};
use tokio::time::timeout;

use super::error::MoveError;
use crate::{
    LocalShards, PeerClient,
    cluster::calls::{
        GetOffsetRange, MoveBatchesRequest, MoveCopyCursor, PullBatches, ReadBatches, TakeMoveSteps,
    },
};

/// The timeout of one call to a shard.
const CALL_TIMEOUT: Duration = Duration::from_secs(8);

/// The size in bytes below which a copied chunk counts as small. Each read requests twice this size.
pub(super) const SMALL_CHUNK_BYTES: usize = 2 << 20;

/// The source or target shard of a move, which may be local or remote.
pub(crate) struct MoveShard {
    local_shards: LocalShards,
    shard: ShardId,
    /// The peer client and the shard's owner, if another broker serves the shard.
    remote: Option<(PeerClient, BrokerId)>,
}

/// Consecutive batches of a partition, with the partition's log start and high watermark.
pub(crate) struct PartitionChunk {
    pub(crate) log_start: Offset,
    pub(crate) high_watermark: Offset,
    pub(crate) batches: Vec<ValidBatch>,
}

impl PartitionChunk {
    /// Returns the offset range of the whole partition. Valid only for a chunk that was read from the log start.
    fn offset_range(&self) -> RangeInclusive<Offset> {
        // The first batch may start below the log start, or compaction may have left a gap before it.
        let first = self.batches.first().map_or(self.log_start, |batch| batch.header().base_offset);
        first.min(self.log_start)..=self.high_watermark
    }
}

impl MoveShard {
    /// Locates a shard at its current owner.
    pub(super) fn find(
        local_shards: &LocalShards,
        image: &Cluster,
        shard: ShardId,
    ) -> Result<Self, MoveError> {
        let remote = match local_shards.peers() {
            Some(peers) if !local_shards.serves(shard) => {
                Some((peers, image.owner(shard).ok_or(MoveError::NoOwner)?.0))
            }
            _ => None,
        };
        Ok(Self { local_shards: local_shards.clone(), shard, remote })
    }

    /// Applies move steps to the shard, in order. Returns the reply to the last one.
    pub(super) async fn apply_steps(&self, steps: Vec<Move>) -> Result<Option<MoveState>, MoveError> {
        let Some((peers, owner)) = &self.remote else {
            // The timeout keeps an unavailable store from blocking the moves of other partitions.
            let result = timeout(CALL_TIMEOUT, self.local_shards.apply_steps(self.shard, steps)).await;
            return result.unwrap_or(Err(MoveError::TimedOut));
        };
        let (image, request) = (self.local_shards.image.load(), (self.shard, Repeated(steps)));
        peers.call(TakeMoveSteps, &image, *owner, &request, CALL_TIMEOUT).await.map_err(call_error)
    }

    /// Returns the range from the first offset to copy to the partition's high watermark.
    pub(super) async fn offset_range(&self, id: PartitionId) -> Result<RangeInclusive<Offset>, MoveError> {
        let image = self.local_shards.image.load();
        let Some((peers, owner)) = &self.remote else {
            return Ok(self.read(id, None, 1).await?.offset_range());
        };
        let response = peers.call(GetOffsetRange, &image, *owner, &(self.shard, id), CALL_TIMEOUT).await;
        response.map(|(first, end)| first..=end).map_err(call_error)
    }

    /// Copies one chunk from `source` into this shard, through this broker. Returns the offset after the chunk, and its size in bytes.
    pub(super) async fn import(
        &self,
        source: &Self,
        cursor: MoveCopyCursor,
    ) -> Result<(Offset, usize), MoveError> {
        let MoveCopyCursor { id, number, offset } = cursor;
        // A full shard refuses the chunk, and all waiting moves retry often. One batch is enough to learn that.
        let is_full = self.local_shards.shard(self.shard).is_some_and(|shard| shard.view.is_disk_full());
        let bytes_max = if is_full { 1 } else { 2 * SMALL_CHUNK_BYTES };
        let PartitionChunk { batches, .. } = source.read(id, Some(offset), bytes_max).await?;
        let Some(last) = batches.last() else { return Ok((offset, 0)) };
        let next = last.header().next_offset();
        let bytes: usize = batches.iter().map(|batch| batch.bytes().len()).sum();
        let step = |batch| Move { partition: id, number, step: MoveStep::Import(batch) };
        let steps: Vec<_> = batches.into_iter().map(step).collect();
        self.apply_steps(steps).await?;
        Ok((next, bytes))
    }

    /// Like [`Self::import`], but this shard's owner reads directly from the source. Returns None if it can't reach the source's owner.
    pub(super) async fn pull(
        &self,
        source: &Self,
        cursor: MoveCopyCursor,
    ) -> Result<Option<(Offset, usize)>, MoveError> {
        let image = self.local_shards.image.load();
        let Some((peers, owner)) = self.remote.as_ref().filter(|_| source.remote.is_some()) else {
            return self.import(source, cursor).await.map(Some);
        };
        let request = (self.shard, source.shard, cursor);
        peers.call(PullBatches, &image, *owner, &request, 2 * CALL_TIMEOUT).await.map_err(call_error)
    }

    /// Reads a partition's batches starting at `from`, or at the log start if `from` is None.
    async fn read(
        &self,
        id: PartitionId,
        from: Option<Offset>,
        bytes_max: usize,
    ) -> Result<PartitionChunk, MoveError> {
        let Some((peers, owner)) = &self.remote else {
            return self.local_shards.read(self.shard, id, from, bytes_max).await;
        };
        let (image, request) =
            (self.local_shards.image.load(), MoveBatchesRequest { shard: self.shard, id, from, bytes_max });
        let response = peers.call(ReadBatches, &image, *owner, &request, CALL_TIMEOUT).await;
        let (log_start, high_watermark, bytes) = response.map_err(call_error)?;
        Ok(PartitionChunk { log_start, high_watermark, batches: validate_batches(&bytes)? })
    }
}

/// Converts the error of a peer call. A response that can't be decoded counts as corrupt records.
fn call_error(error: PeerError) -> MoveError {
    match error {
        PeerError::BadResponse(corrupt) => MoveError::Read(ReadError::Storage(corrupt.to_string())),
        other => MoveError::Peer(other),
    }
}

fn validate_batches(bytes: &Bytes) -> Result<Vec<ValidBatch>, MoveError> {
    let damaged = |error: klamm_records::BatchError| ReadError::Storage(error.to_string());
    let valid = |raw| validate(raw, &Limits::broker());
    let all = batches(bytes).map(|raw| raw.and_then(valid).map_err(damaged));
    Ok(all.collect::<Result<_, _>>()?)
}

impl LocalShards {
    /// Applies move steps to a local shard, and returns the reply to the last one.
    async fn apply_steps(&self, shard: ShardId, steps: Vec<Move>) -> Result<Option<MoveState>, MoveError> {
        let shard = self.shard(shard).ok_or(ShardError::NotServing)?;
        shard.shard.ready().await.map_err(|_| ShardError::NotServing)?;
        let bytes = steps.iter().map(Move::bytes).sum();
        let are_imports = bytes > 0;
        let commands = steps.into_iter().map(Command::Move).collect();
        let mut last = None;
        for reply in shard.shard.submit_shared(commands, Ack::Durable, bytes).await? {
            last = match reply {
                Reply::Imported => None,
                // The partition's current state does not accept this batch.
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
    ) -> Result<PartitionChunk, MoveError> {
        let shard = self.shard(shard).ok_or(ShardError::NotServing)?;
        let view = shard.view.get(id).ok_or(MoveError::Changed)?;
        let watermarks = view.watermarks();
        // The log start may be inside the requested batch.
        let from = from.unwrap_or(watermarks.log_start).max(watermarks.log_start);
        if let Some(lost) = view.lost_offsets(from) {
            return Err(MoveError::Lost(lost));
        }
        let fetched = shard.view.read(&view, from, bytes_max, true).await?;
        let batches = validate_batches(&Bytes::from(fetched.pieces.concat()))?;
        Ok(PartitionChunk {
            log_start: watermarks.log_start,
            high_watermark: view.watermarks().high_watermark,
            batches,
        })
    }

    /// Serves [`TakeMoveSteps`].
    pub(crate) async fn handle_move_steps(
        &self,
        (shard, Repeated(steps)): (ShardId, Repeated<Move>),
    ) -> Result<Option<MoveState>, Refusal> {
        Ok(self.apply_steps(shard, steps).await?)
    }

    /// Serves [`GetOffsetRange`].
    pub(crate) async fn handle_offset_range(
        &self,
        (shard, id): (ShardId, PartitionId),
    ) -> Result<(Offset, Offset), Refusal> {
        Ok(self.read(shard, id, None, 1).await?.offset_range().into_inner())
    }

    /// Serves [`PullBatches`]. A late call is harmless, because its imports carry the number of their attempt.
    pub(crate) async fn handle_pull_batches(
        &self,
        (shard, source, cursor): (ShardId, ShardId, MoveCopyCursor),
    ) -> Result<Option<(Offset, usize)>, Refusal> {
        let source = MoveShard::find(self, &self.image.load(), source)?;
        let target = MoveShard { local_shards: self.clone(), shard, remote: None };
        match target.import(&source, cursor).await {
            Ok(copied) => Ok(Some(copied)),
            Err(MoveError::Peer(PeerError::NotSent(_) | PeerError::NoResponse(_))) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Serves [`ReadBatches`].
    pub(crate) async fn handle_read_batches(
        &self,
        request: MoveBatchesRequest,
    ) -> Result<(Offset, Offset, Bytes), Refusal> {
        let MoveBatchesRequest { shard, id, from, bytes_max } = request;
        let PartitionChunk { log_start, high_watermark, batches } =
            self.read(shard, id, from, bytes_max).await?;
        let bytes: Vec<&[u8]> = batches.iter().map(|batch| &batch.bytes()[..]).collect();
        Ok((log_start, high_watermark, bytes.concat().into()))
    }
}
