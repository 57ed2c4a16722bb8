//! What the leader of a partition does for a fork: it says where the fork begins to be on its own, and appends what is left of a batch
//! that was cut. The leader may be another broker than the controller, which creates the fork.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use klamm_cluster::Cluster;
use klamm_model::{BrokerId, Offset, PartitionId};
use klamm_partition::{Command, Produce, Reply, Transactions};
use klamm_peer::{PeerError, Refusal};
use klamm_protocol::ErrorCode;
use klamm_records::{BatchError, DecompressCap, Limits, ValidBatch, before, single, validate};
use klamm_shard::TimestampQuery;

use crate::{
    Broker, PeerClient,
    cluster::calls::{AppendBatch, FindForkCut, ForkPoint},
    request::errors,
};

/// How long another broker may take.
const CALL_MAX: Duration = Duration::from_secs(8);

/// Where a partition's fork begins to be on its own.
pub(super) struct Cut {
    pub(super) end: Offset,
    /// The first part of the batch that begins there.
    pub(super) rest: Option<ValidBatch>,
}

fn valid(batch: &Bytes) -> Result<ValidBatch, BatchError> {
    validate(single(batch)?, &Limits::broker())
}

/// The last end up to an offset that lies in no aborted transaction: a fork has no marker that would hide the part of one.
fn before_aborted(transactions: &Transactions, mut end: Offset) -> Offset {
    while let Some(first) = transactions.aborted(end, end).first() {
        end = first.first_offset;
    }
    end
}

impl Broker {
    /// The broker that leads a partition, if it is another one.
    fn led_elsewhere(&self, id: PartitionId) -> Result<Option<(PeerClient, Arc<Cluster>, BrokerId)>, ErrorCode> {
        let image = self.local_shards.image.load();
        let place = image.partition(id).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
        match self.local_shards.peers() {
            Some(others) if !self.local_shards.serves(place.shard) => {
                let (owner, _) = image.owner(place.shard).ok_or(ErrorCode::LEADER_NOT_AVAILABLE)?;
                Ok(Some((others, image, owner)))
            }
            _ => Ok(None),
        }
    }

    /// Where a fork of a partition begins to be on its own.
    pub(super) async fn cut(&self, id: PartitionId, until: ForkPoint) -> Result<Cut, ErrorCode> {
        let Some((others, image, leader)) = self.led_elsewhere(id)? else {
            return self.cut_here(id, until).await;
        };
        let (end, rest) = match others.call(FindForkCut, &image, leader, &(id, until), CALL_MAX).await {
            Ok(response) => response,
            Err(PeerError::BadResponse(_)) => return Err(ErrorCode::KAFKA_STORAGE_ERROR),
            Err(_) => return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER),
        };
        let rest = (!rest.is_empty()).then(|| valid(&rest)).transpose();
        Ok(Cut { end, rest: rest.map_err(|_| ErrorCode::KAFKA_STORAGE_ERROR)? })
    }

    async fn cut_here(&self, id: PartitionId, until: ForkPoint) -> Result<Cut, ErrorCode> {
        let topic = self.local_shards.image.load().topic(id.topic).cloned();
        let located = self.locate(topic.ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?, id.index)?;
        // What was acknowledged before belongs to it.
        located.shard.shard.settled().await.map_err(|error| errors::of_shard(&error))?;
        let (view, _) = located.leading_view(-1)?;
        let (reader, marks) = (&located.shard.view, view.watermarks());
        let offset = match until {
            ForkPoint::Now => marks.last_stable_offset,
            ForkPoint::Offset(offset) => offset.clamp(marks.log_start, marks.last_stable_offset),
            ForkPoint::Time(time) => {
                let query = TimestampQuery::AtOrAfter(time);
                let found = reader.find_by_time(&view, query, DecompressCap::default()).await;
                let found = found.map_err(|error| errors::of_read(&error))?;
                let end = marks.last_stable_offset;
                found.map_or(end, |(found, _)| found.offset.min(end))
            }
        };
        let offset = before_aborted(&view.transactions(), offset).max(marks.log_start);
        let fetched = reader.read(&view, offset, 1, true).await.map_err(|error| errors::of_read(&error))?;
        if fetched.bytes == 0 {
            return Ok(Cut { end: offset, rest: None });
        }
        let damaged = |_| ErrorCode::KAFKA_STORAGE_ERROR;
        let batch = valid(&Bytes::from(fetched.pieces.concat())).map_err(damaged)?;
        let end = batch.header().base_offset;
        let rest = (end < offset && offset > marks.log_start)
            .then(|| before(&batch, offset, DecompressCap::default()));
        Ok(Cut { end, rest: rest.transpose().map_err(damaged)? })
    }

    /// Appends a batch that no producer sent.
    pub(crate) async fn append_own(&self, id: PartitionId, batch: ValidBatch) -> Result<(), ErrorCode> {
        let Some((others, image, leader)) = self.led_elsewhere(id)? else {
            return self.append_here(id, batch).await;
        };
        let request = (id, batch.bytes().clone());
        let response = others.call(AppendBatch, &image, leader, &request, CALL_MAX).await;
        response.map_err(|_| ErrorCode::NOT_LEADER_OR_FOLLOWER)
    }

    async fn append_here(&self, partition: PartitionId, batch: ValidBatch) -> Result<(), ErrorCode> {
        let place = self.local_shards.image.load().partition(partition);
        let place = place.ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
        let shard = self.local_shards.shard(place.shard).ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
        let produce = Command::Produce(Produce {
            partition,
            batch,
            append_time: false,
            producer_expiration_ms: match self.env.clock.may_expire() {
                true => self.tunables().producer_expiration_ms,
                false => i64::MAX,
            },
            foreign_producer: false,
            transaction: None,
        });
        match shard.shard.ask(produce).await.map_err(|error| errors::of_shard(&error))? {
            Reply::Produced(Ok(_)) => Ok(()),
            Reply::Produced(Err(error)) => Err(errors::of_produce(error).0),
            _ => Err(ErrorCode::KAFKA_STORAGE_ERROR),
        }
    }

    /// Serves [`FindForkCut`].
    pub(crate) async fn answer_cut(
        &self,
        (id, until): (PartitionId, ForkPoint),
    ) -> Result<(Offset, Bytes), Refusal> {
        let Cut { end, rest } = self.cut_here(id, until).await.map_err(|code| Refusal::new(code.text()))?;
        Ok((end, rest.map(|batch| batch.bytes().clone()).unwrap_or_default()))
    }

    /// Serves [`AppendBatch`].
    pub(crate) async fn answer_append(&self, (id, batch): (PartitionId, Bytes)) -> Result<(), Refusal> {
        let batch = valid(&batch)?;
        self.append_here(id, batch).await.map_err(|code| Refusal::new(code.text()))
    }
}
