//! Which brokers clients are told of, and which of them leads what.

use std::{collections::BTreeSet, time::Duration};

use klamm_cluster::{Cluster, NewTopic, TopicPartition};
use klamm_model::{BrokerId, Epoch, Offset, PartitionId, ShardId, StorageClass};
use klamm_protocol::{ErrorCode, Uuid};
use klamm_shard::ShardState;
use tokio::time::timeout;

use crate::{
    Broker,
    request::{context::Incoming, listener::Endpoint},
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
        let known = &broker.registration;
        let (host, port) = known.address(&endpoint.listener.name);
        Self { id: known.id, host: host.to_owned(), port: port.into(), rack: known.rack.clone() }
    }
}

/// A partition as clients see it.
pub(crate) struct Led {
    /// The leader and its epoch; None while there is none.
    pub(crate) leader: Option<(BrokerId, Epoch)>,
    /// All brokers that have a copy or can lead it; its leader first, if that is one of them.
    pub(crate) replicas: Vec<BrokerId>,
    /// Of them, those that have all that was acknowledged.
    pub(crate) in_sync: Vec<BrokerId>,
    /// And those that are not there.
    pub(crate) offline: Vec<BrokerId>,
}

impl Led {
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

/// How long an answer waits for the next leader of a partition that has none.
const LEADERLESS_MAX: Duration = Duration::from_secs(1);

/// From so many live brokers on, a partition in a shared store names only some of them as its replicas.
const LARGE_CLUSTER: usize = 10;
const LARGE_CLUSTER_REPLICAS: usize = 3;

/// Errors after which a client looks for the leader.
const LOST: [ErrorCode; 2] = [ErrorCode::NOT_LEADER_OR_FOLLOWER, ErrorCode::FENCED_LEADER_EPOCH];

/// Where clients find the leaders of partitions that this broker does not lead (KIP-951): they need not ask for metadata.
pub(crate) struct Hints<'a> {
    incoming: &'a Incoming,
    leaders: BTreeSet<BrokerId>,
}

impl<'a> Hints<'a> {
    pub(crate) fn new(incoming: &'a Incoming) -> Self {
        Self { incoming, leaders: BTreeSet::new() }
    }

    /// Waits a moment if an answer's error says that a partition is led elsewhere, and its shard is on its way from one broker to
    /// another. A client that is told the new leader goes there at once; else it would ask, and wait longer each time.
    pub(crate) async fn settle(&self, errors: impl Iterator<Item = (ErrorCode, &str, Uuid, i32)>) {
        let broker = &self.incoming.broker;
        if broker.local_shards.peers().is_none() {
            return;
        }
        let shard = |(_, name, id, index): (_, &str, _, i32)| {
            Some(broker.topic(name, id).ok()?.partitions.get(usize::try_from(index).ok()?)?.shard)
        };
        let lost = errors.filter(|(error, ..)| *error == ErrorCode::NOT_LEADER_OR_FOLLOWER);
        let shards: BTreeSet<ShardId> = lost.filter_map(shard).collect();
        if shards.is_empty() {
            return;
        }
        let is_led = |shard: &ShardId| {
            let owner = broker.local_shards.image.load().owner(*shard);
            broker.local_shards.serves(*shard) || owner.is_some_and(|(owner, _)| owner != broker.config.id)
        };
        let mut changes = broker.local_shards.image.changes();
        let settled = async { while !shards.iter().all(is_led) && changes.changed().await.is_ok() {} };
        let _ = self.incoming.wait_for(timeout(LEADERLESS_MAX, settled)).await;
    }

    /// The leader of a partition and its epoch, if the answer's error asks for them and another broker leads it.
    pub(crate) fn leader(
        &mut self,
        error: ErrorCode,
        name: &str,
        topic: Uuid,
        index: i32,
    ) -> Option<(i32, i32)> {
        let broker = &self.incoming.broker;
        if !LOST.contains(&error) || broker.local_shards.peers().is_none() {
            return None;
        }
        let topic = broker.topic(name, topic).ok()?;
        let place = topic.partitions.get(usize::try_from(index).ok()?)?;
        let (leader, epoch) = broker.led(PartitionId { topic: topic.id, index }, place).leader?;
        (leader != broker.config.id).then(|| {
            self.leaders.insert(leader);
            (leader, epoch.leader_epoch())
        })
    }

    /// Where the leaders are that were told.
    pub(crate) fn nodes(self) -> impl Iterator<Item = Node> {
        let nodes = if self.leaders.is_empty() {
            Vec::new()
        } else {
            self.incoming.broker.nodes(&self.incoming.endpoint)
        };
        nodes.into_iter().filter(move |node| self.leaders.contains(&node.id))
    }
}

impl Broker {
    /// All live brokers. The only one is told by the address that the client reached.
    pub(crate) fn nodes(&self, endpoint: &Endpoint) -> Vec<Node> {
        let image = self.local_shards.image.load();
        let live: Vec<_> = image.brokers().filter(|broker| broker.is_live()).collect();
        if live.iter().all(|broker| broker.registration.id == self.config.id) {
            let (host, port) = endpoint.address();
            return vec![Node { id: self.config.id, host, port, rack: self.config.rack.clone() }];
        }
        live.into_iter().map(|broker| Node::registered(broker, endpoint)).collect()
    }

    /// The brokers that are known, but not live.
    pub(crate) fn fenced(&self, endpoint: &Endpoint) -> Vec<Node> {
        let image = self.local_shards.image.load();
        image
            .brokers()
            .filter(|broker| !broker.is_live())
            .map(|broker| Node::registered(broker, endpoint))
            .collect()
    }

    /// The controller, as this broker knows it.
    pub(crate) fn controller_id(&self) -> BrokerId {
        self.local_shards.image.load().controller().unwrap_or(self.config.id)
    }

    /// The broker that serves a shard of groups.
    pub(crate) fn coordinator(&self, shard: ShardId) -> Option<BrokerId> {
        if self.local_shards.groups().contains_key(&shard) {
            return Some(self.config.id);
        }
        let (owner, _) = self.local_shards.image.load().owner(shard)?;
        (owner != self.config.id).then_some(owner)
    }

    /// The brokers that are named as the replicas of a partition in a shared store. Any broker can take it over, but in a large cluster
    /// Metadata would grow with brokers times partitions. Java's consumer fetches only from followers that are named.
    fn shared_replicas(&self, image: &Cluster, leader: Option<BrokerId>) -> Vec<BrokerId> {
        let limit = if self.read_replicas.is_enabled() { usize::MAX } else { LARGE_CLUSTER };
        let mut live: Vec<BrokerId> = image.live_brokers_from(leader.unwrap_or(0)).take(limit).collect();
        if live.len() == limit {
            return live[..LARGE_CLUSTER_REPLICAS].to_vec();
        }
        live.sort_unstable();
        live
    }

    /// How many replicas Metadata lists for a topic that was created, or would list for one that was only validated.
    pub(crate) fn replica_count(&self, new: &NewTopic) -> i16 {
        let (image, id) = (self.local_shards.image.load(), PartitionId { topic: new.id, index: 0 });
        let pool = new.pool();
        // A fork may still be in its source's pool.
        let own = image.partition(id).map(|place| place.shard);
        let own = own.filter(|shard| image.pool_of(*shard) == Some(pool));
        let count = match own.or_else(|| image.shards_in(pool).next()) {
            Some(shard) => self.led(id, &TopicPartition { shard, reserved_end: Offset::MAX }).replicas.len(),
            None => image.brokers().count().clamp(1, pool.replicas),
        };
        i16::try_from(count).unwrap_or(i16::MAX)
    }

    /// Who leads a partition.
    pub(crate) fn led(&self, id: PartitionId, place: &TopicPartition) -> Led {
        let image = self.local_shards.image.load();
        let here = self.local_shards.shard(place.shard).and_then(|shard| match shard.shard.state() {
            ShardState::Serving(epoch) => {
                shard.view.get(id).map(|view| (self.config.id, view.leader_epoch(epoch)))
            }
            _ => None,
        });
        let coordinated = || match self.local_shards.groups().get(&place.shard)?.shard.state() {
            ShardState::Serving(epoch) => Some((self.config.id, epoch)),
            _ => None,
        };
        let elsewhere = || {
            let (owner, epoch) = image.owner(place.shard)?;
            let is_there = owner != self.config.id && !self.local_shards.is_lost(owner);
            is_there.then(|| (owner, Epoch(epoch.0 + image.epoch_lead(id))))
        };
        let leader = here.or_else(coordinated).or_else(elsewhere);
        let is_live = |id: &BrokerId| image.broker(*id).is_some_and(|broker| broker.is_live());
        let copies = image.replicas(place.shard);
        let [mut replicas, mut in_sync] = if !copies.is_empty() {
            [copies.iter().map(|replica| replica.broker).collect(), image.in_sync(copies).collect()]
        } else if image.class_of(place.shard) == Some(StorageClass::Memory) {
            [Vec::new(), Vec::new()]
        } else {
            let live = self.shared_replicas(&image, leader.map(|(leader, _)| leader));
            [live.clone(), live]
        };
        let offline = replicas.iter().copied().filter(|id| !is_live(id)).collect();
        let first = leader.map(|(leader, _)| leader).or(replicas.is_empty().then_some(self.config.id));
        // A leader without a replica counts for neither list.
        let first = first.filter(|first| copies.is_empty() || replicas.contains(first));
        for all in [&mut replicas, &mut in_sync] {
            image.order_replicas(id, all);
            if let Some(first) = first {
                all.retain(|id| *id != first);
                all.insert(0, first);
            }
        }
        Led { leader, replicas, in_sync, offline }
    }
}
