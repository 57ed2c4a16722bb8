//! The two ends of a move: a shard that is served here, or by another broker.

use std::time::Duration;

use bytes::Bytes;
use klamm_cluster::Cluster;
use klamm_machine::{Corrupt, PayloadReader, PayloadWriter};
use klamm_model::{BrokerId, Offset, PartitionId, ShardId};
use klamm_partition::{Command, Move, Reply, Standing};
use klamm_records::{Limits, ValidBatch, batches, validate};
use klamm_shard::{Ack, ReadError, ShardError};
use tokio::time::timeout;

use super::error::MoveError;
use crate::{
    Others, Parts,
    cluster::peer_rpc::{READ, STEPS},
};

/// How long a call about a partition may take.
const CALL_MAX: Duration = Duration::from_secs(8);

/// A shard.
pub(crate) struct Site {
    parts: Parts,
    shard: ShardId,
    /// The broker that serves it, if another one does.
    other: Option<(Others, BrokerId)>,
}

/// Some batches of a partition, and where it begins and ends.
pub(crate) struct Piece {
    pub(crate) log_start: Offset,
    pub(crate) high_watermark: Offset,
    pub(crate) batches: Vec<ValidBatch>,
}

impl Site {
    /// A shard, wherever it is served now.
    pub(super) fn find(parts: &Parts, image: &Cluster, shard: ShardId) -> Result<Self, MoveError> {
        let other = match parts.others() {
            Some(others) if !parts.serves(shard) => {
                Some((others, image.owner(shard).ok_or(MoveError::NoOwner)?.0))
            }
            _ => None,
        };
        Ok(Self { parts: parts.clone(), shard, other })
    }

    /// Has the shard take steps, in order. Gives the answer to the last one.
    pub(super) async fn steps(&self, steps: Vec<Move>) -> Result<Option<Standing>, MoveError> {
        let Some((others, owner)) = &self.other else {
            // A store that is down must not hold up the moves of others.
            let taken = timeout(CALL_MAX, self.parts.steps(self.shard, steps)).await;
            return taken.unwrap_or(Err(MoveError::Late));
        };
        let mut out = PayloadWriter::default();
        out.u32(self.shard.0);
        steps.iter().for_each(|step| step.encode(&mut out));
        let image = self.parts.image.load();
        let told = others.call(&image, *owner, STEPS, out.finish().concat().into(), CALL_MAX).await?;
        let mut input = PayloadReader::new(told);
        let read = |input: &mut PayloadReader| match input.u8()? {
            0 => Ok(None),
            _ => Standing::decode(input).map(Some),
        };
        read(&mut input).map_err(damaged)
    }

    /// Reads a partition's batches from an offset on; None for the log's start.
    pub(super) async fn read(
        &self,
        id: PartitionId,
        from: Option<Offset>,
        bytes_max: usize,
    ) -> Result<Piece, MoveError> {
        let Some((others, owner)) = &self.other else {
            return self.parts.read(self.shard, id, from, bytes_max).await;
        };
        let mut out = PayloadWriter::default();
        out.u32(self.shard.0);
        out.raw(&id.to_bytes());
        out.i64(from.unwrap_or(-1));
        out.u64(bytes_max as u64);
        let image = self.parts.image.load();
        let told = others.call(&image, *owner, READ, out.finish().concat().into(), CALL_MAX).await?;
        let mut input = PayloadReader::new(told);
        let read = |input: &mut PayloadReader| Ok((input.i64()?, input.i64()?, input.bytes()?));
        let (log_start, high_watermark, bytes) = read(&mut input).map_err(damaged)?;
        Ok(Piece { log_start, high_watermark, batches: valid(&bytes)? })
    }
}

fn damaged(corrupt: Corrupt) -> MoveError {
    MoveError::Read(ReadError::Storage(corrupt.to_string()))
}

fn valid(bytes: &Bytes) -> Result<Vec<ValidBatch>, MoveError> {
    let damaged = |error: klamm_records::BatchError| ReadError::Storage(error.to_string());
    let valid = |raw| validate(raw, &Limits::broker());
    let all = batches(bytes).map(|raw| raw.and_then(valid).map_err(damaged));
    Ok(all.collect::<Result<_, _>>()?)
}

impl Parts {
    /// Has a shard that is served here take steps of a move.
    async fn steps(&self, shard: ShardId, steps: Vec<Move>) -> Result<Option<Standing>, MoveError> {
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
                Reply::Standing(_) if are_imports => return Err(MoveError::Changed),
                Reply::Standing(standing) => standing,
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
        let fetched = shard.view.read(&view, from, bytes_max, true).await?;
        let batches = valid(&Bytes::from(fetched.pieces.concat()))?;
        Ok(Piece { log_start: marks.log_start, high_watermark: view.watermarks().high_watermark, batches })
    }

    /// Answers [`Site::steps`] of another broker.
    pub(crate) async fn answer_steps(&self, body: Bytes) -> Result<Bytes, String> {
        let mut input = PayloadReader::new(body);
        let read = |input: &mut PayloadReader| {
            let (shard, mut steps) = (ShardId(input.u32()?), Vec::new());
            while input.remaining() > 0 {
                steps.push(Move::decode(input)?);
            }
            Ok((shard, steps))
        };
        let (shard, steps) = read(&mut input).map_err(|corrupt: Corrupt| corrupt.to_string())?;
        let standing = self.steps(shard, steps).await.map_err(|error| error.to_string())?;
        let mut out = PayloadWriter::default();
        out.u8(standing.is_some().into());
        standing.iter().for_each(|standing| standing.encode(&mut out));
        Ok(out.finish().concat().into())
    }

    /// Answers [`Site::read`] of another broker.
    pub(crate) async fn answer_read(&self, body: Bytes) -> Result<Bytes, String> {
        let mut input = PayloadReader::new(body);
        let read = |input: &mut PayloadReader| {
            let (shard, id) = (ShardId(input.u32()?), PartitionId::from_bytes(input.array()?));
            Ok((shard, id, input.i64()?, input.u64()?))
        };
        let (shard, id, from, bytes_max) =
            read(&mut input).map_err(|corrupt: Corrupt| corrupt.to_string())?;
        let from = (from >= 0).then_some(from);
        let piece = self.read(shard, id, from, usize::try_from(bytes_max).unwrap_or(usize::MAX)).await;
        let Piece { log_start, high_watermark, batches } = piece.map_err(|error| error.to_string())?;
        let mut out = PayloadWriter::default();
        out.i64(log_start);
        out.i64(high_watermark);
        let bytes: Vec<&[u8]> = batches.iter().map(|batch| &batch.bytes()[..]).collect();
        out.bytes(&bytes.concat());
        Ok(out.finish().concat().into())
    }
}
