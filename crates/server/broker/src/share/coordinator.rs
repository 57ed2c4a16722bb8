//! The calls between partition leaders and the coordinators of share groups, which may be the same broker.

use std::{collections::BTreeMap, ops::Range, time::Duration};

use futures_util::future::join_all;
use klamm_group::{Command, Delivered, DeliveryRequest, Reply, Request};
use klamm_machine::Corrupt;
use klamm_model::{BrokerId, Offset, PartitionId};
use klamm_peer::{PeerError, Refusal, Repeated};
use klamm_shard::ShardError;
use tokio::time::timeout;

use crate::{
    ShareService,
    cluster::calls::{DeliverShares, DeliverSharesWithBackoff, GetLogRanges},
    groups::coordinators::submit_group_command,
};

const CALL_TIMEOUT: Duration = Duration::from_secs(8);
/// A member whose delivery has this many records is limited by the latency of writes. It is the default of `max.poll.records`.
const BACKLOG_RECORDS_MIN: i64 = 500;

/// The reason why a delivery command got no reply. The command may still have taken effect.
#[derive(Debug, thiserror::Error)]
pub(super) enum DeliveryError {
    #[error(transparent)]
    Shard(#[from] ShardError),
    #[error(transparent)]
    Peer(#[from] PeerError),
    #[error(transparent)]
    Damaged(#[from] Corrupt),
    #[error("the group has no coordinator")]
    NoCoordinator,
    #[error("the coordinator does not respond")]
    TimedOut,
    #[error("the coordinator's disk is full, or the change is too large")]
    NoSpace,
}

impl ShareService {
    /// Sends a delivery to the group's coordinator, which may be this broker, and returns its reply for each partition.
    pub(super) async fn send_share_delivery(
        &self,
        delivery: DeliveryRequest,
    ) -> Result<Vec<Delivered>, DeliveryError> {
        let shard = self.local_shards.shard_of_group(delivery.group.as_str());
        let coordinator =
            shard.and_then(|shard| self.metadata.coordinator(shard)).ok_or(DeliveryError::NoCoordinator)?;
        let Some(peers) = self.local_shards.peers().filter(|_| coordinator != self.config.id) else {
            return self.apply_share_delivery_locally(delivery).await;
        };
        let image = self.local_shards.image.load();
        let (partitions, backoff) = (delivery.partitions.len(), delivery.rules.backoff);
        let replies = if backoff.is_on() {
            let request = (delivery, backoff);
            peers.call_or_relay(DeliverSharesWithBackoff, &image, coordinator, &request, CALL_TIMEOUT).await?
        } else {
            peers.call_or_relay(DeliverShares, &image, coordinator, &delivery, CALL_TIMEOUT).await?
        };
        match replies.len() == partitions {
            true => Ok(replies),
            false => Err(Corrupt::Malformed("a reply about other partitions").into()),
        }
    }

    async fn apply_share_delivery_locally(
        &self,
        delivery: DeliveryRequest,
    ) -> Result<Vec<Delivered>, DeliveryError> {
        let groups = self
            .coordinators
            .coordinator_shard(delivery.group.as_str())
            .map_err(|_| DeliveryError::NoCoordinator)?;
        let records = |each: &klamm_group::PartitionDelivery| -> i64 {
            let ranges = each.offered.iter().chain(each.acknowledged.iter().map(|(offsets, _)| offsets));
            ranges.map(|offsets| offsets.end.saturating_sub(offsets.start)).fold(0, i64::saturating_add)
        };
        let has_backlog =
            delivery.partitions.iter().map(records).fold(0, i64::saturating_add) >= BACKLOG_RECORDS_MIN;
        let _held = has_backlog.then(|| self.local_shards.held_clients().hold(delivery.group.as_str()));
        let command = Command { epoch: None, request: Request::Deliver(Box::new(delivery)) };
        match timeout(CALL_TIMEOUT, submit_group_command(&groups.shard, command))
            .await
            .map_err(|_| DeliveryError::TimedOut)??
        {
            Reply::Delivered(replies) => Ok(replies),
            _ => Err(DeliveryError::NoSpace),
        }
    }

    /// Serves [`DeliverShares`] and [`DeliverSharesWithBackoff`].
    pub(crate) async fn handle_deliver_shares(
        &self,
        delivery: DeliveryRequest,
    ) -> Result<Vec<Delivered>, Refusal> {
        Ok(self.apply_share_delivery_locally(delivery).await?)
    }

    /// Gets the log start offset and high watermark of each partition from its leader. Partitions whose leader doesn't respond are omitted.
    pub(crate) async fn log_ranges(&self, ids: &[PartitionId]) -> BTreeMap<PartitionId, Range<Offset>> {
        let image = self.local_shards.image.load();
        let mut by_leader = BTreeMap::<BrokerId, Vec<PartitionId>>::new();
        for id in ids {
            let shard = image.partition(*id).map(|partition| partition.shard);
            let leader =
                shard.filter(|shard| !self.local_shards.serves(*shard)).and_then(|shard| image.owner(shard));
            by_leader.entry(leader.map_or(self.config.id, |(leader, _)| leader)).or_default().push(*id);
        }
        let image = &image;
        let calls = by_leader.into_iter().map(|(leader, ids)| async move {
            let Some(peers) = self.local_shards.peers().filter(|_| leader != self.config.id) else {
                return self.local_log_ranges(ids);
            };
            let response =
                peers.call_or_relay(GetLogRanges, image, leader, &Repeated(ids), CALL_TIMEOUT).await;
            response.map(|Repeated(ranges)| ranges).unwrap_or_default()
        });
        join_all(calls).await.into_iter().flatten().map(|(id, start, end)| (id, start..end)).collect()
    }

    /// Returns the log start offset and high watermark of each given partition that this broker leads.
    fn local_log_ranges(&self, ids: Vec<PartitionId>) -> Vec<(PartitionId, Offset, Offset)> {
        let ranges = ids.into_iter().filter_map(|id| {
            let marks = self.leader_partition(id, false).ok()?.view.watermarks();
            Some((id, marks.log_start, marks.high_watermark))
        });
        ranges.collect()
    }

    /// Serves [`GetLogRanges`].
    pub(crate) fn handle_log_ranges(
        &self,
        ids: Repeated<PartitionId>,
    ) -> Repeated<(PartitionId, Offset, Offset)> {
        Repeated(self.local_log_ranges(ids.0))
    }
}
