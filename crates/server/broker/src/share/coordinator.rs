//! The calls between partition leaders and the coordinators of share groups, which may be the same broker.

use std::{collections::BTreeMap, ops::Range, time::Duration};

use futures_util::future::join_all;
use klamm_group::{Command, Delivered, Delivery, Reply, Request};
use klamm_machine::Corrupt;
use klamm_model::{BrokerId, Offset, PartitionId};
use klamm_peer::{PeerError, Refusal, Repeated};
use klamm_shard::ShardError;
use tokio::time::timeout;

use crate::{
    Broker,
    cluster::calls::{DeliverShares, GetLogRanges},
    groups::coordinators::ask_groups,
};

const CALL_MAX: Duration = Duration::from_secs(8);

/// Why a delivery has no reply. It may have taken effect all the same.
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
    Late,
    #[error("the coordinator's disk is full, or the change is too large")]
    NoRoom,
}

impl Broker {
    /// Has the group's coordinator decide.
    pub(super) async fn deliver_shares(&self, delivery: Delivery) -> Result<Vec<Delivered>, DeliveryError> {
        let shard = self.local_shards.shard_of_group(delivery.group.as_str());
        let coordinator =
            shard.and_then(|shard| self.coordinator(shard)).ok_or(DeliveryError::NoCoordinator)?;
        let Some(others) = self.local_shards.peers().filter(|_| coordinator != self.id()) else {
            return self.deliver_here(delivery).await;
        };
        let image = self.local_shards.image.load();
        let replies = others.call_or_relay(DeliverShares, &image, coordinator, &delivery, CALL_MAX).await?;
        match replies.len() == delivery.partitions.len() {
            true => Ok(replies),
            false => Err(Corrupt::Malformed("a reply about other partitions").into()),
        }
    }

    async fn deliver_here(&self, delivery: Delivery) -> Result<Vec<Delivered>, DeliveryError> {
        let groups = self.coordinator_shard(delivery.group.as_str()).map_err(|_| DeliveryError::NoCoordinator)?;
        let command = Command { epoch: None, request: Request::Deliver(Box::new(delivery)) };
        match timeout(CALL_MAX, ask_groups(&groups.shard, command))
            .await
            .map_err(|_| DeliveryError::Late)??
        {
            Reply::Delivered(replies) => Ok(replies),
            _ => Err(DeliveryError::NoRoom),
        }
    }

    /// Serves [`DeliverShares`].
    pub(crate) async fn answer_deliver(&self, delivery: Delivery) -> Result<Vec<Delivered>, Refusal> {
        Ok(self.deliver_here(delivery).await?)
    }

    /// The offsets that partitions have. Those whose leaders don't respond are left out.
    pub(crate) async fn log_ranges(&self, ids: &[PartitionId]) -> BTreeMap<PartitionId, Range<Offset>> {
        let image = self.local_shards.image.load();
        let mut by_leader = BTreeMap::<BrokerId, Vec<PartitionId>>::new();
        for id in ids {
            let shard = image.partition(*id).map(|place| place.shard);
            let leader =
                shard.filter(|shard| !self.local_shards.serves(*shard)).and_then(|shard| image.owner(shard));
            by_leader.entry(leader.map_or(self.id(), |(leader, _)| leader)).or_default().push(*id);
        }
        let image = &image;
        let calls = by_leader.into_iter().map(|(leader, ids)| async move {
            let Some(others) = self.local_shards.peers().filter(|_| leader != self.id()) else {
                return self.own_log_ranges(ids);
            };
            let response = others.call_or_relay(GetLogRanges, image, leader, &Repeated(ids), CALL_MAX).await;
            response.map(|Repeated(ranges)| ranges).unwrap_or_default()
        });
        join_all(calls).await.into_iter().flatten().map(|(id, start, end)| (id, start..end)).collect()
    }

    /// The log start and high watermark of those partitions that this broker leads.
    fn own_log_ranges(&self, ids: Vec<PartitionId>) -> Vec<(PartitionId, Offset, Offset)> {
        let ranges = ids.into_iter().filter_map(|id| {
            let marks = self.leader_partition(id).ok()?.view.watermarks();
            Some((id, marks.log_start, marks.high_watermark))
        });
        ranges.collect()
    }

    /// Serves [`GetLogRanges`].
    pub(crate) fn answer_log_ranges(
        &self,
        ids: Repeated<PartitionId>,
    ) -> Repeated<(PartitionId, Offset, Offset)> {
        Repeated(self.own_log_ranges(ids.0))
    }
}
