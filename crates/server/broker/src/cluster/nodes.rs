//! The brokers, partition leaders and replicas that responses report to clients.

use std::{collections::BTreeSet, time::Duration};

use klamm_cluster::{Cluster, NewTopic, TopicPartition};
use klamm_model::{BrokerId, Epoch, Offset, PartitionId, ShardId, StorageClass};
use klamm_protocol::{ErrorCode, Uuid};
use klamm_shard::ShardState;
use tokio::time::timeout;

use crate::{
    MetadataService,
    request::{
        client_id::{ClientId, is_klamm_client},
        context::Incoming,
        listener::Endpoint,
    },
};

/// A broker as clients see it.
#[derive(Debug, Clone)]
pub(crate) struct Node {
    pub(crate) id: BrokerId,
    pub(crate) host: String,
    pub(crate) port: i32,
    pub(crate) rack: Option<String>,
}

impl Node {
    fn registered(broker: &klamm_cluster::Broker, endpoint: &Endpoint) -> Self {
        let registration = &broker.registration;
        let (host, port) = registration.address(&endpoint.listener.name);
        Self {
            id: registration.id,
            host: host.to_owned(),
            port: port.into(),
            rack: registration.rack.clone(),
        }
    }
}

/// A partition's leader and replicas, as reported to clients.
pub(crate) struct PartitionLeadership {
    /// The leader and its epoch. None while the partition has no leader.
    pub(crate) leader: Option<(BrokerId, Epoch)>,
    /// All brokers that have a replica of the partition or can lead it. The leader is first, if it is one of them.
    pub(crate) replicas: Vec<BrokerId>,
    /// The replicas that have all acknowledged records.
    pub(crate) in_sync: Vec<BrokerId>,
    /// The replicas whose brokers are not live.
    pub(crate) offline: Vec<BrokerId>,
}

impl PartitionLeadership {
    pub(crate) fn error(&self) -> ErrorCode {
        if self.leader.is_some() { ErrorCode::NONE } else { ErrorCode::LEADER_NOT_AVAILABLE }
    }

    pub(crate) fn leader_id(&self) -> i32 {
        self.leader.map_or(-1, |(leader, _)| leader)
    }

    pub(crate) fn leader_epoch(&self) -> i32 {
        self.leader.map_or(-1, |(_, epoch)| epoch.leader_epoch())
    }
}

/// The maximum time that a response waits for a leaderless partition to get its next leader.
const LEADER_WAIT_MAX: Duration = Duration::from_secs(1);

/// With at least this many live brokers, a partition in a shared store lists only some of them as its replicas.
const LARGE_CLUSTER_BROKERS_MIN: usize = 10;
const LARGE_CLUSTER_LISTED_REPLICAS: usize = 3;

/// The errors that make a client look up the partition's leader again.
const LEADER_CHANGED_ERRORS: [ErrorCode; 2] =
    [ErrorCode::NOT_LEADER_OR_FOLLOWER, ErrorCode::FENCED_LEADER_EPOCH];

/// Collects the current leaders of partitions that this broker does not lead, so that clients need no Metadata request to find them
/// (KIP-951).
pub(crate) struct LeaderHints<'a> {
    incoming: &'a Incoming,
    leaders: BTreeSet<BrokerId>,
}

impl<'a> LeaderHints<'a> {
    pub(crate) fn new(incoming: &'a Incoming) -> Self {
        Self { incoming, leaders: BTreeSet::new() }
    }

    /// Waits briefly if a partition failed with `NOT_LEADER_OR_FOLLOWER` and its shard is being transferred between brokers. A client that
    /// gets the new leader in the response switches at once. Otherwise it would poll for metadata, with a growing backoff.
    pub(crate) async fn await_leaders(&self, errors: impl Iterator<Item = (ErrorCode, &str, Uuid, i32)>) {
        let service = &self.incoming.requests.metadata;
        if service.local_shards.peers().is_none() {
            return;
        }
        let shard = |(_, name, id, index): (_, &str, _, i32)| {
            Some(service.topic(name, id).ok()?.partitions.get(usize::try_from(index).ok()?)?.shard)
        };
        let not_leader = errors.filter(|(error, ..)| *error == ErrorCode::NOT_LEADER_OR_FOLLOWER);
        let shards: BTreeSet<ShardId> = not_leader.filter_map(shard).collect();
        if shards.is_empty() {
            return;
        }
        let has_leader = |shard: &ShardId| {
            let owner = service.local_shards.image.load().owner(*shard);
            service.local_shards.serves(*shard) || owner.is_some_and(|(owner, _)| owner != service.config.id)
        };
        let mut changes = service.local_shards.image.changes();
        let settled = async { while !shards.iter().all(has_leader) && changes.changed().await.is_ok() {} };
        let _ = self.incoming.wait_for(timeout(LEADER_WAIT_MAX, settled)).await;
    }

    /// Returns the leader and epoch to report for a partition, if its error calls for a hint and another broker leads it.
    pub(crate) fn leader(
        &mut self,
        error: ErrorCode,
        name: &str,
        topic: Uuid,
        index: i32,
    ) -> Option<(i32, i32)> {
        let service = &self.incoming.requests.metadata;
        if !LEADER_CHANGED_ERRORS.contains(&error) || service.local_shards.peers().is_none() {
            return None;
        }
        let topic = service.topic(name, topic).ok()?;
        let location = topic.partitions.get(usize::try_from(index).ok()?)?;
        let (leader, epoch) =
            self.incoming.leadership(PartitionId { topic: topic.id, index }, location).leader?;
        (leader != service.config.id).then(|| {
            self.leaders.insert(leader);
            (leader, epoch.leader_epoch())
        })
    }

    /// Returns the addresses of the leaders that `Self::leader` has reported.
    pub(crate) fn nodes(self) -> impl Iterator<Item = Node> {
        let nodes = if self.leaders.is_empty() {
            Vec::new()
        } else {
            self.incoming.requests.metadata.nodes(&self.incoming.endpoint)
        };
        nodes.into_iter().filter(move |node| self.leaders.contains(&node.id))
    }
}

impl MetadataService {
    /// Returns all live brokers. If this broker is the only one, it is listed with the address that the client connected to.
    pub(crate) fn nodes(&self, endpoint: &Endpoint) -> Vec<Node> {
        let image = self.local_shards.image.load();
        let live: Vec<_> = image.brokers().filter(|broker| broker.is_live()).collect();
        if live.iter().all(|broker| broker.registration.id == self.config.id) {
            let (host, port) = endpoint.address();
            return vec![Node { id: self.config.id, host, port, rack: self.config.rack.clone() }];
        }
        live.into_iter().map(|broker| Node::registered(broker, endpoint)).collect()
    }

    /// Returns the live brokers, and those that have just stopped.
    pub(crate) fn recent_nodes(&self, endpoint: &Endpoint) -> Vec<Node> {
        let mut nodes = self.nodes(endpoint);
        let departed = self.departed.update(&self.local_shards.image.load(), self.env.clock.monotonic());
        nodes.extend(departed.iter().map(|broker| Node::registered(broker, endpoint)));
        nodes.sort_by_key(|node| node.id);
        nodes.dedup_by_key(|node| node.id);
        nodes
    }

    /// Returns the brokers that are registered, but not live.
    pub(crate) fn fenced_nodes(&self, endpoint: &Endpoint) -> Vec<Node> {
        let image = self.local_shards.image.load();
        image
            .brokers()
            .filter(|broker| !broker.is_live())
            .map(|broker| Node::registered(broker, endpoint))
            .collect()
    }

    /// Returns the controller's id according to this broker's metadata, or this broker's id if there is no controller.
    pub(crate) fn controller_id(&self) -> BrokerId {
        self.local_shards.image.load().controller().unwrap_or(self.config.id)
    }

    /// Returns the broker to which a client should send its requests for the controller. During a failover that is this broker, which
    /// forwards them: librdkafka would wait for a failed controller until its request times out, without refreshing its metadata. Klamm's
    /// own clients do refresh it, and have calls that are not forwarded.
    pub(crate) fn advertised_controller(&self, client: &ClientId) -> BrokerId {
        if is_klamm_client(client) {
            return self.controller_id();
        }
        self.local_shards.responsive_controller().unwrap_or(self.config.id)
    }

    /// Returns the broker that serves a group shard, if any does.
    pub(crate) fn coordinator(&self, shard: ShardId) -> Option<BrokerId> {
        if self.local_shards.groups().contains_key(&shard) {
            return Some(self.config.id);
        }
        let (owner, _) = self.local_shards.image.load().owner(shard)?;
        (owner != self.config.id).then_some(owner)
    }

    /// Returns the brokers to list as the replicas of a partition in a shared store. Any broker can take it over, but in a large cluster,
    /// listing them all would make Metadata grow with brokers times partitions. With read replicas, all are listed, because Java's consumer
    /// fetches only from listed followers.
    fn shared_store_replicas(&self, image: &Cluster, leader: Option<BrokerId>) -> Vec<BrokerId> {
        let limit =
            if self.replicas.read_replicas.is_enabled() { usize::MAX } else { LARGE_CLUSTER_BROKERS_MIN };
        let mut live: Vec<BrokerId> = image.live_brokers_from(leader.unwrap_or(0)).take(limit).collect();
        if live.len() == limit {
            return live[..LARGE_CLUSTER_LISTED_REPLICAS].to_vec();
        }
        live.sort_unstable();
        live
    }

    /// Returns the number of replicas that Metadata lists for a created topic, or would list for one that was only validated.
    pub(crate) fn replica_count(&self, new: &NewTopic) -> i16 {
        let (image, id) = (self.local_shards.image.load(), PartitionId { topic: new.id, index: 0 });
        let pool = new.pool();
        // A fork may still be in its source's pool.
        let current_shard = image.partition(id).map(|location| location.shard);
        let current_shard = current_shard.filter(|shard| image.pool_of(*shard) == Some(pool));
        let count = match current_shard.or_else(|| image.shards_in(pool).next()) {
            Some(shard) => {
                self.leadership(id, &TopicPartition { shard, reserved_end: Offset::MAX }).replicas.len()
            }
            None => image.brokers().count().clamp(1, pool.replicas),
        };
        i16::try_from(count).unwrap_or(i16::MAX)
    }

    /// Returns a partition's leader and replicas.
    pub(crate) fn leadership(&self, id: PartitionId, location: &TopicPartition) -> PartitionLeadership {
        let image = self.local_shards.image.load();
        let local = self.local_shards.shard(location.shard).and_then(|shard| match shard.shard.state() {
            ShardState::Serving(epoch) => {
                shard.view.get(id).map(|view| (self.config.id, view.leader_epoch(epoch)))
            }
            _ => None,
        });
        let coordinated = || match self.local_shards.groups().get(&location.shard)?.shard.state() {
            ShardState::Serving(epoch) => Some((self.config.id, epoch)),
            _ => None,
        };
        let remote = || {
            let (owner, epoch) = image.owner(location.shard)?;
            let is_available = owner != self.config.id && !self.local_shards.is_broker_down(owner);
            is_available.then(|| (owner, Epoch(epoch.0 + image.epoch_lead(id))))
        };
        let leader = local.or_else(coordinated).or_else(remote);
        let is_live = |id: &BrokerId| image.broker(*id).is_some_and(|broker| broker.is_live());
        let disk_replicas = image.replicas(location.shard);
        let [mut replicas, mut in_sync] = if !disk_replicas.is_empty() {
            [
                disk_replicas.iter().map(|replica| replica.broker).collect(),
                image.in_sync(disk_replicas).collect(),
            ]
        } else if image.class_of(location.shard) == Some(StorageClass::Memory) {
            [Vec::new(), Vec::new()]
        } else {
            let live = self.shared_store_replicas(&image, leader.map(|(leader, _)| leader));
            [live.clone(), live]
        };
        let offline = replicas.iter().copied().filter(|id| !is_live(id)).collect();
        let first = leader.map(|(leader, _)| leader).or(replicas.is_empty().then_some(self.config.id));
        // A leader that holds no replica is not added to either list.
        let first = first.filter(|first| disk_replicas.is_empty() || replicas.contains(first));
        for list in [&mut replicas, &mut in_sync] {
            image.order_replicas(id, list);
            if let Some(first) = first {
                list.retain(|id| *id != first);
                list.insert(0, first);
            }
        }
        PartitionLeadership { leader, replicas, in_sync, offline }
    }
}
