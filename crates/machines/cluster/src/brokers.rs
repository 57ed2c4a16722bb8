//! The cluster's brokers, its controller, and the assigned owner of each shard.
//!
//! Only a shard's journal decides which broker may write to the shard (ADR 0002). This state records which broker should, and is reported
//! to clients.

use std::sync::Arc;

use klamm_machine::Decision;
use klamm_model::{BrokerId, Epoch, ShardId, StorageClass};

use crate::{Cluster, ClusterRecord, Reply, ShardRole, UnregisterError};

/// The state of a registered broker, as the controller records it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BrokerStatus {
    /// The broker is running and accepts shards.
    Live,
    /// The broker is handing its shards over, because it is shutting down or being drained.
    Leaving,
    /// The broker has missed its heartbeats for too long, or has stopped.
    Fenced,
}

/// The identity and addresses with which a broker registers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Registration {
    /// The broker's id.
    pub id: BrokerId,
    /// A random id that changes each time the broker starts.
    pub incarnation: [u8; 16],
    /// The host that is advertised to clients.
    pub host: String,
    /// The port that is advertised to clients.
    pub port: u16,
    /// The address at which other brokers reach this one (`host:port`).
    pub peer: String,
    /// The broker's rack (`broker.rack`).
    pub rack: Option<String>,
    /// The broker's software version, followed by the [format levels](Self::format_levels) that it supports.
    pub version: String,
    /// The advertised address of each listener, if the broker has several.
    pub listeners: Vec<Endpoint>,
}

/// The advertised address of one of a broker's listeners.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Endpoint {
    /// The listener's name.
    pub listener: String,
    /// The advertised host.
    pub host: String,
    /// The advertised port.
    pub port: u16,
}

/// A registered broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Broker {
    /// The broker's latest registration.
    pub registration: Registration,
    /// Whether the broker is live, leaving or fenced.
    pub status: BrokerStatus,
}

impl Registration {
    /// Returns true if both registrations advertise the same host and port to clients.
    pub fn has_address_of(&self, other: &Self) -> bool {
        (&self.host, self.port) == (&other.host, other.port)
    }

    /// Returns the advertised address of a listener, or the broker's main address if it has no listener of that name.
    pub fn address(&self, listener: &str) -> (&str, u16) {
        let endpoint = self.listeners.iter().find(|endpoint| endpoint.listener == listener);
        endpoint.map_or((&self.host, self.port), |endpoint| (&endpoint.host, endpoint.port))
    }
}

impl Broker {
    /// Returns true unless the broker is fenced. Only live brokers are reported to clients.
    pub fn is_live(&self) -> bool {
        self.status != BrokerStatus::Fenced
    }
}

/// The error of a registration whose id belongs to another live broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IdTaken {
    /// The peer address of the broker that has the id.
    pub peer: String,
}

impl Cluster {
    /// Returns all brokers, sorted by id. Fenced brokers are included until they are unregistered.
    pub fn brokers(&self) -> impl Iterator<Item = &Arc<Broker>> {
        self.brokers.values()
    }

    /// Returns the ids of the live brokers in ascending order, starting at `first` and wrapping around.
    pub fn live_brokers_from(&self, first: BrokerId) -> impl Iterator<Item = BrokerId> {
        let before = self.brokers.iter().take_while(move |(id, _)| **id < first);
        self.brokers.range(first..).chain(before).filter(|(_, broker)| broker.is_live()).map(|(id, _)| *id)
    }

    /// Returns the registered broker with this id.
    pub fn broker(&self, id: BrokerId) -> Option<&Arc<Broker>> {
        self.brokers.get(&id)
    }

    /// Returns the controller: the last broker that took over shard 0.
    pub fn controller(&self) -> Option<BrokerId> {
        self.controller
    }

    /// Returns the cluster's secret. Only the brokers know it, because they read it from the store.
    pub fn secret(&self) -> Option<[u8; 32]> {
        self.secret
    }

    /// Returns the live broker that serves a shard, with its epoch. None while no broker serves it.
    pub fn owner(&self, shard: ShardId) -> Option<(BrokerId, Epoch)> {
        let shard = self.shards.get(&shard)?;
        let owner = shard.owner.filter(|_| shard.epoch > Epoch(0))?;
        self.broker(owner).filter(|broker| broker.is_live()).map(|_| (owner, shard.epoch))
    }

    /// Returns the brokers that should own a replicated shard: those with an in-sync replica, and the owner if it has any replica and
    /// already serves the shard. A lagging owner can't load the shard until it has caught up. Leaving brokers are excluded. An empty result
    /// means that any broker may own the shard.
    pub fn eligible_owners(&self, shard: ShardId) -> Vec<BrokerId> {
        let owner = self.owner(shard).map(|(owner, _)| owner);
        let ready =
            self.replicas(shard).iter().filter(|replica| replica.is_in_sync || Some(replica.broker) == owner);
        ready.map(|replica| replica.broker).filter(|id| self.accepts_shards(*id)).collect()
    }

    /// Returns true if a broker is live and is not leaving.
    pub fn accepts_shards(&self, id: BrokerId) -> bool {
        self.broker(id).is_some_and(|broker| broker.status == BrokerStatus::Live)
    }

    /// Returns an unused broker id. An id that another address had is never reused: a client may still be connected to that address under
    /// the id, and the Java client keeps such a connection as long as a broker responds there.
    fn unused_broker_id(&self, new: &Registration) -> BrokerId {
        // A broker without a peer address is the only broker that the cluster ever had, so it can reuse any id.
        let above = if new.peer.is_empty() { 0 } else { self.highest_broker_id };
        let ids = (above..BrokerId::MAX).map(|id| id + 1).chain(1..);
        let free = ids.into_iter().find(|id| self.broker(*id).is_none());
        free.expect("there are more ids than brokers")
    }

    /// Returns the id of the broker that clients last knew at this registration's address. That broker may not have been fenced yet.
    pub fn id_at_address(&self, new: &Registration) -> Option<BrokerId> {
        let same_address = self.brokers().filter(|existing| existing.registration.has_address_of(new));
        same_address.max_by_key(|existing| existing.is_live()).map(|existing| existing.registration.id)
    }

    /// Chooses the id of a broker that has none configured: the id that it had in its last run, or else a new one.
    fn choose_broker_id(
        &self,
        new: &Registration,
        is_predecessor: impl Fn(&&Arc<Broker>) -> bool,
    ) -> BrokerId {
        let had_address =
            |existing: &&Arc<Broker>| !existing.is_live() && existing.registration.has_address_of(new);
        let previous = self.brokers().filter(|existing| existing.is_live()).find(is_predecessor);
        let previous = previous.or_else(|| self.brokers().find(had_address));
        previous.map_or_else(|| self.unused_broker_id(new), |previous| previous.registration.id)
    }

    pub(crate) fn decide_register(&self, mut new: Registration) -> Decision<ClusterRecord, Reply> {
        if let Err(unsupported) = self.check_level_support(&new) {
            return Decision::reply(Reply::Unsupported(unsupported));
        }
        // Two brokers can't listen on the same address. If a live broker has this peer address, it has stopped and is now restarting.
        let is_predecessor =
            |existing: &&Arc<Broker>| !new.peer.is_empty() && existing.registration.peer == new.peer;
        if new.id < 0 {
            new.id = self.choose_broker_id(&new, is_predecessor);
        }
        let existing = self.broker(new.id).filter(|existing| existing.is_live());
        if existing.is_some_and(|existing| existing.registration != new && is_predecessor(&existing)) {
            let id = new.id;
            return Decision::record(ClusterRecord::Registered(new), Reply::Registered(Ok(id)));
        }
        if let Some(existing) =
            existing.filter(|existing| existing.registration.incarnation != new.incarnation)
        {
            let peer = existing.registration.peer.clone();
            return Decision::reply(Reply::Registered(Err(IdTaken { peer })));
        }
        let id = new.id;
        if existing.is_some_and(|existing| existing.registration == new) {
            return Decision::reply(Reply::Registered(Ok(id)));
        }
        Decision::record(ClusterRecord::Registered(new), Reply::Registered(Ok(id)))
    }

    pub(crate) fn decide_unregister(&self, id: BrokerId) -> Decision<ClusterRecord, Reply> {
        let result = match self.broker(id) {
            None => Err(UnregisterError::Unknown),
            Some(existing) if existing.is_live() => Err(UnregisterError::Live),
            Some(_) => Ok(()),
        };
        match result {
            Ok(()) => Decision::record(ClusterRecord::Unregistered(id), Reply::Unregistered(result)),
            Err(_) => Decision::reply(Reply::Unregistered(result)),
        }
    }

    pub(crate) fn replay_registration(&mut self, new: &Registration) {
        self.highest_broker_id = self.highest_broker_id.max(new.id);
        let broker = Broker { registration: new.clone(), status: BrokerStatus::Live };
        self.brokers.insert(new.id, Arc::new(broker));
    }

    pub(crate) fn replay_broker_status(&mut self, id: BrokerId, status: BrokerStatus) {
        if let Some(existing) = self.brokers.get_mut(&id) {
            Arc::make_mut(existing).status = status;
        }
    }

    /// Assigns shards to brokers. Each shard counts as unserved (epoch 0) until its new owner reports that it serves it.
    pub(crate) fn replay_owners(&mut self, owners: &[(ShardId, BrokerId)]) {
        for (id, owner) in owners {
            if let Some(shard) = self.shards.get_mut(id) {
                // An in-memory journal does not persist its epochs, so record the highest one here. The next owner starts above it.
                if shard.role == ShardRole::Partitions(StorageClass::Memory) {
                    self.memory_epoch = self.memory_epoch.max(shard.epoch);
                }
                shard.handovers += u32::from(shard.owner != Some(*owner));
                (shard.owner, shard.epoch) = (Some(*owner), Epoch(0));
            }
        }
    }
}
