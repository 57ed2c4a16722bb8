//! Appends the batches that the broker builds itself: dead letters, audit events, and the batch that a fork splits. They are not validated,
//! and their partition's leader may be another broker.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use klamm_cluster::Topic;
use klamm_model::PartitionId;
use klamm_partition::{Command, Produce, ProduceError, Reply};
use klamm_peer::Refusal;
use klamm_protocol::ErrorCode;
use klamm_records::{Limits, ValidBatch, single, validate};
use tokio::time::timeout;

use super::{
    admission::required_replicas,
    reservation::{is_reservation_due, reserve_offsets_in_background},
};
use crate::{ProduceService, cluster::calls::AppendBatch, request::errors};

/// The timeout of a call to the partition's leader.
const CALL_TIMEOUT: Duration = Duration::from_secs(8);
/// How long the leader waits for the replicas that `min.insync.replicas` requires beyond a majority.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(5);
/// The `acks` of a write that waits for all required replicas.
const ACKS_ALL: i16 = -1;

impl ProduceService {
    /// Returns an error if the partition has fewer in-sync replicas than `min.insync.replicas`. [`Self::append_internal_batch`] appends
    /// regardless, so a writer that can wait without losing records calls this first.
    pub(crate) fn require_min_insync_replicas(&self, topic: &Topic, index: i32) -> Result<(), ErrorCode> {
        required_replicas(self, topic, index, ACKS_ALL).map(drop).map_err(|rejection| rejection.code)
    }

    /// Appends a batch as it is, calling the partition's leader if that is another broker.
    pub(crate) async fn append_internal_batch(
        self: &Arc<Self>,
        id: PartitionId,
        batch: ValidBatch,
    ) -> Result<(), ErrorCode> {
        let Some((peers, image, leader)) = self.metadata.remote_leader(id)? else {
            return self.append_locally(id, batch).await;
        };
        let request = (id, batch.bytes().clone());
        let response = peers.call(AppendBatch, &image, leader, &request, CALL_TIMEOUT).await;
        response.map_err(|_| ErrorCode::NOT_LEADER_OR_FOLLOWER)
    }

    /// Serves [`AppendBatch`].
    pub(crate) async fn handle_append_batch(
        self: &Arc<Self>,
        (id, batch): (PartitionId, Bytes),
    ) -> Result<(), Refusal> {
        let batch = single(&batch).and_then(|batch| validate(batch, &Limits::broker()))?;
        self.append_locally(id, batch).await.map_err(|code| Refusal::new(code.text()))
    }

    async fn append_locally(
        self: &Arc<Self>,
        partition: PartitionId,
        batch: ValidBatch,
    ) -> Result<(), ErrorCode> {
        let (shard, replicas_required) = {
            let image = self.local_shards.image.load();
            let location = image.partition(partition).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
            let shard = self.local_shards.shard(location.shard).ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
            let required =
                |topic: &Arc<Topic>| required_replicas(self, topic, partition.index, ACKS_ALL).ok();
            (shard, image.topic(partition.topic).and_then(required).unwrap_or(0))
        };
        let produce = Command::Produce(Produce {
            partition,
            batch,
            // The builder of the batch has set its timestamps, because a fork must keep those of its source.
            append_time: false,
            producer_expiration_ms: match self.env.clock.may_expire() {
                true => self.configs.tunables().producer_expiration_ms,
                false => i64::MAX,
            },
            foreign_producer: false,
            admits: klamm_partition::Admits::All,
            transaction: None,
        });
        let reply =
            shard.shard.submit_one(produce).await.map_err(|error| errors::shard_error_code(&error))?;
        let Reply::Produced(result) = reply else { return Err(ErrorCode::KAFKA_STORAGE_ERROR) };
        if result.as_ref().map_or_else(|error| *error == ProduceError::Unreserved, is_reservation_due) {
            reserve_offsets_in_background(self, partition);
        }
        result.map_err(|error| errors::produce_error(error).0)?;
        if let Some(replication) = &shard.replication
            && replicas_required > 0
            && timeout(REPLICATION_TIMEOUT, replication.reach(replicas_required)).await.is_err()
        {
            return Err(ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND);
        }
        Ok(())
    }
}
