//! A partition leader's part in a fork: it finds the offset at which the fork diverges from its source, and the first part of a batch
//! that is split there. The leader may be a different broker from the controller, which creates the fork.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use klamm_cluster::Cluster;
use klamm_model::{BrokerId, Offset, PartitionId};
use klamm_partition::Transactions;
use klamm_peer::{PeerError, Refusal};
use klamm_protocol::ErrorCode;
use klamm_records::{BatchError, DecompressCap, Limits, ValidBatch, records_before, single, validate};
use klamm_shard::TimestampQuery;

use crate::{
    MetadataService, PeerClient,
    cluster::calls::{FindForkCut, ForkPoint},
    request::errors,
};

/// The timeout of a call to another broker.
const CALL_TIMEOUT: Duration = Duration::from_secs(8);

/// The offset at which a forked partition stops sharing batches with its source.
pub(super) struct ForkBoundary {
    pub(super) end: Offset,
    /// If the fork point is inside the batch that starts at `end`: that batch's records before the fork point.
    pub(super) partial_batch: Option<ValidBatch>,
}

fn validate_batch(batch: &Bytes) -> Result<ValidBatch, BatchError> {
    validate(single(batch)?, &Limits::broker())
}

/// Returns the highest offset up to `end` that is not inside an aborted transaction. The fork would inherit that transaction's records
/// without the abort marker that hides them.
fn last_offset_outside_aborted(transactions: &Transactions, mut end: Offset) -> Offset {
    while let Some(first) = transactions.aborted(end, end).first() {
        end = first.first_offset;
    }
    end
}

impl MetadataService {
    /// Returns the peer client, the image and the partition's leader, or None if no other broker leads the partition.
    pub(crate) fn remote_leader(
        &self,
        id: PartitionId,
    ) -> Result<Option<(PeerClient, Arc<Cluster>, BrokerId)>, ErrorCode> {
        let image = self.local_shards.image.load();
        let location = image.partition(id).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
        match self.local_shards.peers() {
            Some(peers) if !self.local_shards.serves(location.shard) => {
                let (owner, _) = image.owner(location.shard).ok_or(ErrorCode::LEADER_NOT_AVAILABLE)?;
                Ok(Some((peers, image, owner)))
            }
            _ => Ok(None),
        }
    }

    /// Finds the offset at which a fork of this partition diverges, calling the partition's leader if that is another broker.
    pub(super) async fn find_fork_boundary(
        &self,
        id: PartitionId,
        until: ForkPoint,
    ) -> Result<ForkBoundary, ErrorCode> {
        let Some((peers, image, leader)) = self.remote_leader(id)? else {
            return self.find_fork_boundary_locally(id, until).await;
        };
        let (end, rest) = match peers.call(FindForkCut, &image, leader, &(id, until), CALL_TIMEOUT).await {
            Ok(response) => response,
            Err(PeerError::BadResponse(_)) => return Err(ErrorCode::KAFKA_STORAGE_ERROR),
            Err(_) => return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER),
        };
        let rest = (!rest.is_empty()).then(|| validate_batch(&rest)).transpose();
        Ok(ForkBoundary { end, partial_batch: rest.map_err(|_| ErrorCode::KAFKA_STORAGE_ERROR)? })
    }

    async fn find_fork_boundary_locally(
        &self,
        id: PartitionId,
        until: ForkPoint,
    ) -> Result<ForkBoundary, ErrorCode> {
        let topic = self.local_shards.image.load().topic(id.topic).cloned();
        let located = self.locate(topic.ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?, id.index)?;
        // The fork must include all records that were acknowledged before this call.
        located.shard.shard.wait_until_durable().await.map_err(|error| errors::shard_error_code(&error))?;
        let (view, _) = located.view_for_end_offset(-1)?;
        let (reader, watermarks) = (&located.shard.view, view.watermarks());
        let offset = match until {
            ForkPoint::Now => watermarks.last_stable_offset,
            ForkPoint::Offset(offset) => offset.clamp(watermarks.log_start, watermarks.last_stable_offset),
            ForkPoint::Time(time) => {
                let query = TimestampQuery::AtOrAfter(time);
                let found = reader.find_by_time(&view, query, DecompressCap::default()).await;
                let found = found.map_err(|error| errors::read_error_code(&error))?;
                let end = watermarks.last_stable_offset;
                found.map_or(end, |(found, _)| found.offset.min(end))
            }
        };
        let offset = last_offset_outside_aborted(&view.transactions(), offset).max(watermarks.log_start);
        let fetched =
            reader.read(&view, offset, 1, true).await.map_err(|error| errors::read_error_code(&error))?;
        if fetched.bytes == 0 {
            return Ok(ForkBoundary { end: offset, partial_batch: None });
        }
        let damaged = |_| ErrorCode::KAFKA_STORAGE_ERROR;
        let batch = validate_batch(&Bytes::from(fetched.pieces.concat())).map_err(damaged)?;
        let end = batch.header().base_offset;
        let rest = (end < offset && offset > watermarks.log_start)
            .then(|| records_before(&batch, offset, DecompressCap::default()));
        Ok(ForkBoundary { end, partial_batch: rest.transpose().map_err(damaged)? })
    }

    /// Serves [`FindForkCut`].
    pub(crate) async fn handle_find_fork_boundary(
        &self,
        (id, until): (PartitionId, ForkPoint),
    ) -> Result<(Offset, Bytes), Refusal> {
        let ForkBoundary { end, partial_batch } =
            self.find_fork_boundary_locally(id, until).await.map_err(|code| Refusal::new(code.text()))?;
        Ok((end, partial_batch.map(|batch| batch.bytes().clone()).unwrap_or_default()))
    }
}
