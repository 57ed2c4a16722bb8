//! Handles a fetch that specifies its consumer's rack (KIP-392). A leader in another rack redirects the consumer. A broker in the
//! consumer's rack also serves partitions that it does not lead, from read replicas.
//!
//! Invariant: a read replica never reports an offset as out of range, because clients would reset their position. If it can't serve a
//! partition, it returns NOT_LEADER_OR_FOLLOWER with the leader as the preferred replica.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use klamm_cluster::Topic;
use klamm_model::{BrokerId, PartitionId, ShardId};
use klamm_partition::MovePhase;
use klamm_protocol::ErrorCode;
use klamm_shard::{PartitionView, Waiter};
use tokio::time::timeout;

use crate::{
    FetchService, MetadataService,
    auth::authorizer::Operation,
    cluster::metadata::LocatedPartition,
    fetch::{
        local,
        lookup_context::RackState,
        proxied,
        read_replicas::IDLE_TIMEOUT,
        requested::{FetchParams, PartitionKey, RequestedPartition, RequestedPartitions},
        result::PartitionResult,
    },
    request::context::Routed,
};

/// How long a fetch waits for a read replica to catch up with an offset that the consumer already reached at the leader.
const REPLICA_CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

/// How often a consumer's idle partitions are looked up, which marks their read replicas as used.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(IDLE_TIMEOUT.as_secs() / 4);

/// Errors that a read replica never returns to a client. It redirects the client to the leader, which has to confirm them.
const LEADER_ONLY_ERRORS: [ErrorCode; 2] = [ErrorCode::OFFSET_OUT_OF_RANGE, ErrorCode::KAFKA_STORAGE_ERROR];

/// The broker that the consumer should fetch each partition from next, keyed by the partition's position in the request.
pub(crate) type PreferredReplicas = BTreeMap<usize, BrokerId>;

/// Where a consumer is, relative to this broker.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ConsumerRack<'a> {
    /// The consumer has no rack, or this broker has no read replicas.
    None,
    /// The consumer may be redirected to a read replica in this rack.
    Other(&'a str),
    /// This broker's read replicas may serve the consumer.
    Same,
}

impl<'a> ConsumerRack<'a> {
    /// `rack` is empty if the request has no rack id.
    pub(super) fn of(incoming: &Routed<'_, FetchService>, rack: &'a str) -> Self {
        if incoming.may_proxy() {
            Self::Same
        } else if rack.is_empty() || !incoming.service.replicas.read_replicas.is_enabled() {
            Self::None
        } else if incoming.service.config.rack.as_deref() == Some(rack) {
            Self::Same
        } else {
            Self::Other(rack)
        }
    }

    /// Returns the state, besides the metadata and the broker's shards, on which [`Self::locate_view`] depends.
    pub(super) fn state(self, service: &FetchService) -> RackState {
        match self {
            Self::None => RackState::None,
            Self::Other(rack) => RackState::Other(rack.to_owned()),
            Self::Same => {
                let now = service.env.clock.monotonic();
                let is_cut_off = service.local_shards.is_cut_off();
                let replicas =
                    if is_cut_off { Vec::new() } else { service.replicas.read_replicas.all_serving(now) };
                RackState::Same { replicas, period: now.as_secs() / KEEP_ALIVE_INTERVAL.as_secs() }
            }
        }
    }

    /// Locates a partition that this broker serves to the consumer, as its leader or from a read replica. Fails if the partition may need a
    /// redirect.
    pub(super) fn locate_view(
        self,
        service: &FetchService,
        topic: &Topic,
        index: i32,
        client_epoch: i32,
    ) -> Result<Arc<PartitionView>, ErrorCode> {
        match (self, shard_of(topic, index)) {
            (Self::Same, Some(shard)) if !service.local_shards.serves(shard) => {
                service.replicas.read_replicas.touch(shard, service.env.clock.monotonic());
                Ok(service.metadata.locate_in_read_replica(topic, index)?.view(client_epoch)?.0)
            }
            (Self::Other(rack), Some(shard))
                if !service
                    .possible_followers(&service.local_shards.image.load(), shard, rack)
                    .is_empty() =>
            {
                Err(ErrorCode::NOT_LEADER_OR_FOLLOWER)
            }
            _ => service.metadata.locate_view(topic, index, client_epoch),
        }
    }
}

/// Reads each partition from the leader or a read replica, or redirects the consumer. `rack` is empty if the request has no rack id.
pub(crate) async fn fetch(
    incoming: &Routed<'_, FetchService>,
    rack: &str,
    requested: &RequestedPartitions,
    params: &FetchParams,
) -> (Vec<PartitionResult>, PreferredReplicas) {
    match ConsumerRack::of(incoming, rack) {
        ConsumerRack::None => (local::fetch(incoming, requested, params).await, PreferredReplicas::new()),
        ConsumerRack::Same if incoming.may_proxy() => {
            let owners = proxied::start_replicas(incoming, requested).await;
            let (mut results, mut preferred) = fetch_in_rack(incoming, requested, params).await;
            proxied::complete_from_owners(incoming, &owners, (requested, params), &mut results).await;
            preferred.retain(|position, _| !rack.is_empty() && !owners.contains_key(position));
            (results, preferred)
        }
        ConsumerRack::Same => fetch_in_rack(incoming, requested, params).await,
        ConsumerRack::Other(rack) => fetch_across_racks(incoming, rack, requested, params).await,
    }
}

/// Redirects the partitions that a broker in the consumer's rack serves, and reads the remaining partitions locally.
async fn fetch_across_racks(
    incoming: &Routed<'_, FetchService>,
    rack: &str,
    requested: &RequestedPartitions,
    params: &FetchParams,
) -> (Vec<PartitionResult>, PreferredReplicas) {
    let (mut results, mut preferred, mut by_shard) = (Vec::new(), PreferredReplicas::new(), BTreeMap::new());
    for (position, (key, requested)) in requested.iter().enumerate() {
        let Some((shard, result)) = redirect_candidate(incoming, position, key, requested) else { continue };
        let follower =
            *by_shard.entry(shard).or_insert_with(|| incoming.service.preferred_replica(shard, rack));
        if let Some(follower) = follower {
            preferred.insert(position, follower);
            results.push(result);
        }
    }
    if preferred.is_empty() {
        return (local::fetch(incoming, requested, params).await, preferred);
    }
    let (mut positions, mut remaining) = (Vec::new(), RequestedPartitions::new());
    for (position, (key, requested)) in requested.iter().enumerate() {
        if !preferred.contains_key(&position) {
            positions.push(position);
            remaining.push((key.clone(), *requested));
        }
    }
    let no_wait = FetchParams { wait: Duration::ZERO, ..*params };
    for result in local::fetch(incoming, &remaining, &no_wait).await {
        results.push(PartitionResult { position: positions[result.position], ..result });
    }
    results.sort_unstable_by_key(|result| result.position);
    (results, preferred)
}

/// Returns the partition's shard and a result without records, if this broker leads the partition and a follower could serve the fetch.
fn redirect_candidate(
    incoming: &Routed<'_, FetchService>,
    position: usize,
    key: &PartitionKey,
    requested: &RequestedPartition,
) -> Option<(ShardId, PartitionResult)> {
    let topic = incoming.topic(Operation::Read, &key.name, key.id).ok()?;
    let located = incoming.service.metadata.locate(topic, key.index).ok()?;
    let (view, _) = located.view(requested.leader_epoch).ok()?;
    let marks = view.watermarks();
    let result = PartitionResult {
        position,
        error: ErrorCode::NONE,
        high_watermark: marks.high_watermark,
        last_stable_offset: marks.last_stable_offset,
        log_start: marks.log_start,
        aborted: Box::default(),
        pieces: Vec::new(),
    };
    let is_in_range = (marks.log_start..=marks.high_watermark).contains(&requested.offset);
    (is_in_range && view.phase() == MovePhase::Serving).then_some((located.shard_id, result))
}

/// Serves a consumer in this broker's rack. Partitions that this broker does not lead are read from its read replicas.
async fn fetch_in_rack(
    incoming: &Routed<'_, FetchService>,
    requested: &RequestedPartitions,
    params: &FetchParams,
) -> (Vec<PartitionResult>, PreferredReplicas) {
    let service = &incoming.service;
    let (mut requested, mut followed, mut behind) = (requested.clone(), BTreeMap::new(), Vec::new());
    for (position, (key, requested)) in requested.iter_mut().enumerate() {
        let Ok(topic) = incoming.topic(Operation::Read, &key.name, key.id) else { continue };
        let Some(shard) = shard_of(&topic, key.index).filter(|shard| !service.local_shards.serves(*shard))
        else {
            continue;
        };
        requested.from_replica = true;
        followed.insert(position, (PartitionId { topic: topic.id, index: key.index }, shard));
        if let Ok(located) = service.metadata.locate_in_read_replica(&topic, key.index)
            && let Some(view) = located.shard.view.get(located.id)
            && view.watermarks().high_watermark < requested.offset
        {
            behind.push((view, requested.offset));
        }
    }
    let now = service.env.clock.monotonic();
    let shards: BTreeSet<ShardId> = followed.values().map(|(_, shard)| *shard).collect();
    for shard in shards {
        service.replicas.read_replicas.touch(shard, now);
    }
    if !behind.is_empty() {
        let caught_up = async move {
            for (view, offset) in behind {
                let mut waiter = Waiter::default();
                waiter.watch(Arc::clone(&view));
                while view.watermarks().high_watermark < offset {
                    waiter.changed().await;
                }
            }
        };
        let _ = incoming.wait_for(timeout(REPLICA_CATCH_UP_TIMEOUT, caught_up)).await;
    }
    let (mut results, mut preferred) =
        (local::fetch(incoming, &requested, params).await, PreferredReplicas::new());
    for result in &mut results {
        let Some(&(partition, shard)) = followed.get(&result.position) else { continue };
        if result.error == ErrorCode::KAFKA_STORAGE_ERROR {
            service.replicas.read_replicas.fail(shard);
        }
        if LEADER_ONLY_ERRORS.contains(&result.error) {
            result.error = ErrorCode::NOT_LEADER_OR_FOLLOWER;
        }
        if result.error == ErrorCode::NOT_LEADER_OR_FOLLOWER
            && let Some(leader) = remote_leader_id(service, partition)
        {
            preferred.insert(result.position, leader);
        }
    }
    (results, preferred)
}

fn shard_of(topic: &Topic, index: i32) -> Option<ShardId> {
    Some(topic.partitions.get(usize::try_from(index).ok()?)?.shard)
}

/// Returns the leader of a partition, unless it has none or this broker is the leader.
fn remote_leader_id(service: &FetchService, partition: PartitionId) -> Option<BrokerId> {
    let metadata = service.local_shards.image.load().partition(partition)?;
    let (leader, _) = service.metadata.leadership(partition, &metadata).leader?;
    (leader != service.config.id).then_some(leader)
}

impl MetadataService {
    /// Locates a partition in one of this broker's read replicas. Fails while the broker is cut off from the cluster, because its ACLs may
    /// be stale.
    pub(crate) fn locate_in_read_replica(
        &self,
        topic: &Topic,
        index: i32,
    ) -> Result<LocatedPartition, ErrorCode> {
        let shard_id = self.shard_of_partition(topic, index)?;
        let shard = self.replicas.read_replicas.serving(shard_id, self.env.clock.monotonic());
        let shard =
            shard.filter(|_| !self.local_shards.is_cut_off()).ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
        Ok(LocatedPartition { id: PartitionId { topic: topic.id, index }, shard_id, shard })
    }
}
