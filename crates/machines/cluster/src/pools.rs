//! Pools of shards. A topic's partitions belong in the shards that have its storage class and its number of replicas (`docs/adr/0040`).
//!
//! A pool whose number of replicas is not three consists of homed shards, one for each broker, which are added when a topic first needs
//! them. The pool with three replicas gets a homed shard only for a broker that must lead a partition and can't own any of its other
//! shards.

use std::collections::BTreeSet;

use klamm_machine::Decision;
use klamm_model::{BrokerId, ShardId, StorageClass};

use crate::{
    Cluster, ClusterRecord, Command, NewTopic, Reply, ShardRole, Topic,
    topic_config::{Configs, REPLICATION_FACTOR},
};

/// The shards of one storage class and one number of replicas.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Pool {
    /// The storage class of the shards.
    pub class: StorageClass,
    /// The number of replicas of each shard ([`ShardId::replicas`]).
    pub replicas: usize,
}

impl From<StorageClass> for Pool {
    fn from(class: StorageClass) -> Self {
        Self { class, replicas: ShardId::REPLICAS_DEFAULT }
    }
}

impl Pool {
    /// Returns the number of replicas for a replication factor. A factor of 2 gets three replicas, because two would be unavailable
    /// whenever either broker is down, and could not replace a lost disk.
    pub fn replicas_for(factor: usize) -> usize {
        match factor {
            0 | 2 => ShardId::REPLICAS_DEFAULT,
            factor => factor.min(ShardId::REPLICAS_MAX),
        }
    }

    fn of(class: StorageClass, configs: &Configs) -> Self {
        let factor = configs.get(REPLICATION_FACTOR).and_then(|factor| factor.parse::<usize>().ok());
        match factor {
            Some(factor) if class.has_replicas() => Self { class, replicas: Self::replicas_for(factor) },
            _ => class.into(),
        }
    }
}

impl Topic {
    /// Returns the pool that the topic's partitions belong in. They may still be moving there.
    pub fn pool(&self) -> Pool {
        Pool::of(self.class, &self.configs)
    }
}

impl NewTopic {
    /// Returns the pool that the topic's partitions belong in.
    pub fn pool(&self) -> Pool {
        Pool::of(self.class, &self.configs)
    }
}

impl Cluster {
    /// Returns the pool of a shard. None if the shard is unknown or holds groups.
    pub fn pool_of(&self, shard: ShardId) -> Option<Pool> {
        self.class_of(shard).map(|class| Pool { class, replicas: shard.replicas() })
    }

    /// Returns the shards of a pool.
    pub fn shards_in(&self, pool: Pool) -> impl Iterator<Item = ShardId> {
        let role = ShardRole::Partitions(pool.class);
        let all =
            self.shards().filter(move |(id, shard)| shard.role == role && id.replicas() == pool.replicas);
        all.map(|(id, _)| id)
    }

    /// Returns the brokers that should get a homed shard of this pool.
    pub fn brokers_without_shard(&self, pool: Pool) -> Vec<BrokerId> {
        if pool.replicas == ShardId::REPLICAS_DEFAULT || self.first_unhomed_shard(pool.class).is_none() {
            return Vec::new();
        }
        let shards: Vec<ShardId> = self.shards_in(pool).collect();
        let lacks_shard = |broker: &BrokerId| {
            self.accepts_shards(*broker) && !shards.iter().any(|shard| self.is_homed_on(*shard, *broker))
        };
        let mut brokers: Vec<BrokerId> = self.brokers.keys().copied().filter(lacks_shard).collect();
        if brokers.is_empty() && shards.is_empty() {
            // All brokers are drained, but the pool needs at least one shard.
            brokers.extend(self.live_brokers_from(0).next());
        }
        brokers
    }

    /// Returns the commands that give each new broker its homed shard in every existing pool.
    pub fn missing_homed_shards(&self) -> Vec<Command> {
        let homed = self.shards.keys().filter(|id| id.is_homed());
        let pools: BTreeSet<Pool> = homed.filter_map(|id| self.pool_of(*id)).collect();
        let mut commands = Vec::new();
        for pool in pools {
            let brokers = self.brokers_without_shard(pool);
            commands.extend(brokers.into_iter().map(|broker| Command::EnsureHomedShard(pool, broker)));
        }
        commands
    }

    /// Returns true if too few of a shard's replicas are on live brokers for the shard to be served.
    pub fn lacks_quorum(&self, shard: ShardId) -> bool {
        let replicas = self.replicas(shard).len();
        replicas > 0 && 2 * self.live_replicas(shard).count() <= replicas
    }

    /// Returns true unless a shard has replicas, of which too few are live and in sync to commit.
    pub fn has_quorum_in_sync(&self, shard: ShardId) -> bool {
        let replicas = self.replicas(shard);
        replicas.is_empty() || 2 * self.in_sync(replicas).count() > replicas.len()
    }

    /// Returns true if a majority of a shard's replicas is on other live brokers than this one.
    pub fn has_quorum_without(&self, shard: ShardId, broker: BrokerId) -> bool {
        2 * self.live_replicas(shard).filter(|other| *other != broker).count() > self.replicas(shard).len()
    }

    /// Returns true if a shard that is in use has a replica on this broker, and no quorum without it.
    pub fn completes_a_quorum(&self, broker: BrokerId) -> bool {
        let mut used =
            self.shards().filter(|(_, shard)| shard.partitions > 0 || shard.role == ShardRole::Groups);
        used.any(|(id, _)| {
            self.replicas(id).iter().any(|one| one.broker == broker) && !self.has_quorum_without(id, broker)
        })
    }

    fn live_replicas(&self, shard: ShardId) -> impl Iterator<Item = BrokerId> {
        let brokers = self.replicas(shard).iter().map(|replica| replica.broker);
        brokers.filter(move |id| self.broker(*id).is_some_and(|broker| broker.is_live()))
    }

    /// Returns true if the shard is homed on this broker. After a recovery, a single replica may be on a different broker than the shard's
    /// id encodes.
    fn is_homed_on(&self, shard: ShardId, broker: BrokerId) -> bool {
        match self.replicas(shard) {
            [only] if shard.is_single() => only.broker == broker,
            _ => shard.has_home(broker),
        }
    }

    /// Returns true if new partitions should be placed in a shard. A homed shard can be stuck on a broker that is down or drained.
    pub(crate) fn accepts_partitions(&self, id: ShardId) -> bool {
        if !id.is_homed() {
            return true;
        }
        match self.shard(id).and_then(|shard| shard.owner) {
            Some(owner) => self.accepts_shards(owner) && !self.lacks_quorum(id),
            None => self.brokers.keys().any(|broker| id.has_home(*broker) && self.accepts_shards(*broker)),
        }
    }

    /// Returns the broker that should own a homed shard: its home broker if possible, and never a broker without a replica. None if no
    /// replica is live.
    pub(crate) fn homed_owner(&self, id: ShardId, allowed: Vec<BrokerId>) -> Option<BrokerId> {
        let owner = self.shard(id)?.owner;
        let is_other = |broker: &BrokerId| Some(*broker) != owner;
        let best = allowed.into_iter().min_by_key(|broker| (!id.has_home(*broker), is_other(broker)));
        best.or_else(|| self.live_replicas(id).min_by_key(is_other))
    }

    /// Returns an id for a new homed shard that no current or removed shard has.
    pub(crate) fn unused_homed_shard_id(&self, replicas: usize, home: BrokerId) -> Option<ShardId> {
        ShardId::homed(replicas, home)
            .find(|id| !self.shards.contains_key(id) && !self.removed.contains_key(id))
    }

    pub(crate) fn decide_homed_shard(&self, pool: Pool, home: BrokerId) -> Decision<ClusterRecord, Reply> {
        if !pool.class.has_replicas() || self.shards_in(pool).any(|shard| self.is_homed_on(shard, home)) {
            return Decision::reply(Reply::Done);
        }
        self.add_homed_shard(pool, home)
    }

    pub(crate) fn decide_second_shard(&self, pool: Pool) -> Decision<ClusterRecord, Reply> {
        match Vec::from_iter(self.shards_in(pool))[..] {
            [only] if !only.is_homed() => self.add_unhomed_shard(pool.class),
            [only] if let Some(owner) = self.shard(only).and_then(|shard| shard.owner) => {
                self.add_homed_shard(pool, owner)
            }
            _ => Decision::reply(Reply::Done),
        }
    }

    pub(crate) fn add_unhomed_shard(&self, class: StorageClass) -> Decision<ClusterRecord, Reply> {
        let next = self.shards.keys().rfind(|id| !id.is_homed()).map_or(1, |last| last.0 + 1);
        Decision::record(ClusterRecord::ShardAdded(ShardId(next), ShardRole::Partitions(class)), Reply::Done)
    }

    fn add_homed_shard(&self, pool: Pool, home: BrokerId) -> Decision<ClusterRecord, Reply> {
        match self.unused_homed_shard_id(pool.replicas, home) {
            Some(id) => Decision::record(
                ClusterRecord::ShardAdded(id, ShardRole::Partitions(pool.class)),
                Reply::Done,
            ),
            None => Decision::reply(Reply::Full),
        }
    }
}
