//! The two ends of a move: a shard that is served here, or by another broker.

use std::{ops::RangeInclusive, time::Duration};

use bytes::Bytes;
use klamm_cluster::Cluster;
use klamm_machine::{Corrupt, PayloadReader, PayloadWriter};
use klamm_model::{BrokerId, FormatLevel, Offset, PartitionId, ShardId, use_format_level};
use klamm_partition::{Command, Move, Reply, Standing, Step};
use klamm_peer::PeerError;
use klamm_records::{Limits, ValidBatch, batches, validate};
use klamm_shard::{Ack, ReadError, ShardError};
use tokio::time::timeout;

use super::error::MoveError;
use crate::{
    Others, Parts,
    cluster::peer_rpc::{OFFSET_RANGE, PULL, READ, STEPS},
};

/// How long a call about a partition may take.
const CALL_MAX: Duration = Duration::from_secs(8);

/// Twice this is copied at a time, in bytes. A piece below it is small.
pub(super) const PIECE_BYTES: usize = 2 << 20;

/// The next piece of a partition that is to be copied.
#[derive(Clone, Copy)]
pub(super) struct Cursor {
    pub(super) id: PartitionId,
    /// The number of the move's try.
    pub(super) number: u64,
    pub(super) offset: Offset,
}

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

    /// The shard's owner, if that is another broker and knows the calls that keep batches away from the controller.
    fn delegate(&self, image: &Cluster) -> Option<&(Others, BrokerId)> {
        self.other.as_ref().filter(|_| image.format_level() >= FormatLevel::SCALE_OUT)
    }

    /// From the offset at which a copy of a partition begins to its high watermark.
    pub(super) async fn offset_range(&self, id: PartitionId) -> Result<RangeInclusive<Offset>, MoveError> {
        let image = self.parts.image.load();
        let Some((others, owner)) = self.delegate(&image) else {
            return Ok(self.read(id, None, 1).await?.offset_range());
        };
        use_format_level(FormatLevel::SCALE_OUT);
        let mut out = PayloadWriter::default();
        out.u32(self.shard.0);
        out.raw(&id.to_bytes());
        let response =
            others.call(&image, *owner, OFFSET_RANGE, out.finish().concat().into(), CALL_MAX).await?;
        let mut input = PayloadReader::new(response);
        Ok(input.i64().map_err(damaged)?..=input.i64().map_err(damaged)?)
    }

    /// Copies a piece from `source` into this shard, through this broker. Returns the offset after it, and its bytes.
    pub(super) async fn import(&self, source: &Self, cursor: Cursor) -> Result<(Offset, usize), MoveError> {
        let Cursor { id, number, offset } = cursor;
        let Piece { batches, .. } = source.read(id, Some(offset), 2 * PIECE_BYTES).await?;
        let Some(last) = batches.last() else { return Ok((offset, 0)) };
        let next = last.header().next_offset();
        let bytes: usize = batches.iter().map(|batch| batch.bytes().len()).sum();
        let step = |batch| Move { partition: id, number, step: Step::Import(batch) };
        let steps: Vec<_> = batches.into_iter().map(step).collect();
        self.steps(steps).await?;
        Ok((next, bytes))
    }

    /// As [`Self::import`], but this shard's owner reads from the source itself. None if it can't reach the source's owner.
    pub(super) async fn pull(
        &self,
        source: &Self,
        cursor: Cursor,
    ) -> Result<Option<(Offset, usize)>, MoveError> {
        let image = self.parts.image.load();
        let Some((others, owner)) = self.delegate(&image).filter(|_| source.other.is_some()) else {
            return self.import(source, cursor).await.map(Some);
        };
        use_format_level(FormatLevel::SCALE_OUT);
        let mut out = PayloadWriter::default();
        out.u32(self.shard.0);
        out.u32(source.shard.0);
        out.raw(&cursor.id.to_bytes());
        out.u64(cursor.number);
        out.i64(cursor.offset);
        let response = others.call(&image, *owner, PULL, out.finish().concat().into(), 2 * CALL_MAX).await?;
        if response.is_empty() {
            return Ok(None);
        }
        let mut input = PayloadReader::new(response);
        Ok(Some((input.i64().map_err(damaged)?, input.u64().map_err(damaged)? as usize)))
    }

    /// Reads a partition's batches from an offset on; None for the log's start.
    async fn read(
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
        if let Some(lost) = view.lost_offsets(from) {
            return Err(MoveError::Lost(lost));
        }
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

    /// Answers [`Site::offset_range`] of the controller.
    pub(crate) async fn answer_offset_range(&self, body: Bytes) -> Result<Bytes, String> {
        let mut input = PayloadReader::new(body);
        let read =
            |input: &mut PayloadReader| Ok((ShardId(input.u32()?), PartitionId::from_bytes(input.array()?)));
        let (shard, id) = read(&mut input).map_err(|corrupt: Corrupt| corrupt.to_string())?;
        let range = self.read(shard, id, None, 1).await.map_err(|error| error.to_string())?.offset_range();
        let mut out = PayloadWriter::default();
        out.i64(*range.start());
        out.i64(*range.end());
        Ok(out.finish().concat().into())
    }

    /// Answers [`Site::pull`] of the controller. A late one is harmless: its imports carry the number of their try.
    pub(crate) async fn answer_pull(&self, body: Bytes) -> Result<Bytes, String> {
        let mut input = PayloadReader::new(body);
        let read = |input: &mut PayloadReader| {
            let (shard, source) = (ShardId(input.u32()?), ShardId(input.u32()?));
            let id = PartitionId::from_bytes(input.array()?);
            Ok((shard, source, Cursor { id, number: input.u64()?, offset: input.i64()? }))
        };
        let (shard, source, cursor) = read(&mut input).map_err(|corrupt: Corrupt| corrupt.to_string())?;
        let source = Site::find(self, &self.image.load(), source).map_err(|error| error.to_string())?;
        let target = Site { parts: self.clone(), shard, other: None };
        let (next, bytes) = match target.import(&source, cursor).await {
            Ok(copied) => copied,
            Err(MoveError::Peer(PeerError::NotSent(_) | PeerError::Unanswered(_))) => return Ok(Bytes::new()),
            Err(error) => return Err(error.to_string()),
        };
        let mut out = PayloadWriter::default();
        out.i64(next);
        out.u64(bytes as u64);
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
