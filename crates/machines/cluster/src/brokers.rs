//! The brokers of a cluster, which of them is the controller, and which owns each shard.
//!
//! None of this decides who may write to a shard: the journal does (ADR 0002). It says who should, and tells clients.

use std::sync::Arc;

use klamm_machine::{Corrupt, Decision, PayloadReader, PayloadWriter};
use klamm_model::{BrokerId, Epoch, ShardId, StorageClass};

use crate::{Cluster, ClusterRecord, Reply, ShardRole, UnregisterError};

/// How a broker stands with the controller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    /// It answers.
    Live,
    /// It gives its shards away, and ends.
    Leaving,
    /// The controller has not heard of it for too long, or it has ended.
    Fenced,
}

/// A broker as it presents itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Registration {
    /// Its id.
    pub id: BrokerId,
    /// Random; another one with each start.
    pub incarnation: [u8; 16],
    /// Where clients reach it.
    pub host: String,
    /// Where clients reach it.
    pub port: u16,
    /// Where other brokers reach it (`host:port`).
    pub peer: String,
    /// Where it stands (`broker.rack`).
    pub rack: Option<String>,
    /// Its software's version, and the [format levels](Self::format_levels) that it supports.
    pub version: String,
    /// Where clients of each listener reach it, if it has several.
    pub listeners: Vec<Endpoint>,
}

/// Where the clients of a listener reach a broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Endpoint {
    /// The listener's name.
    pub listener: String,
    /// The host.
    pub host: String,
    /// The port.
    pub port: u16,
}

pub(crate) fn encode_listeners(out: &mut PayloadWriter, listeners: &[Endpoint]) {
    out.u32(listeners.len() as u32);
    for endpoint in listeners {
        out.bytes(endpoint.listener.as_bytes());
        out.bytes(endpoint.host.as_bytes());
        out.u32(endpoint.port.into());
    }
}

pub(crate) fn decode_listeners(input: &mut PayloadReader) -> Result<Vec<Endpoint>, Corrupt> {
    let count = input.count(12)?;
    let endpoint = |_| Ok(Endpoint { listener: input.text()?, host: input.text()?, port: port(input)? });
    (0..count).map(endpoint).collect()
}

fn port(input: &mut PayloadReader) -> Result<u16, Corrupt> {
    u16::try_from(input.u32()?).map_err(|_| Corrupt::Malformed("a broker's port"))
}

/// A broker of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Broker {
    /// What it said of itself.
    pub registration: Registration,
    /// How it stands.
    pub standing: Standing,
}

impl Registration {
    /// Whether clients reach both at the same address.
    pub fn has_address_of(&self, other: &Self) -> bool {
        (&self.host, self.port) == (&other.host, other.port)
    }

    /// Where the clients of a listener reach it.
    pub fn address(&self, listener: &str) -> (&str, u16) {
        let endpoint = self.listeners.iter().find(|endpoint| endpoint.listener == listener);
        endpoint.map_or((&self.host, self.port), |endpoint| (&endpoint.host, endpoint.port))
    }
}

impl Broker {
    /// Whether clients are told of it.
    pub fn is_live(&self) -> bool {
        self.standing != Standing::Fenced
    }
}

/// Why a broker was not registered: another one with its id is live.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IdTaken {
    /// Where the other one is.
    pub peer: String,
}

impl Registration {
    pub(crate) fn encode(&self, out: &mut PayloadWriter) {
        out.i32(self.id);
        out.raw(&self.incarnation);
        out.bytes(self.host.as_bytes());
        out.u32(self.port.into());
        out.bytes(self.peer.as_bytes());
        out.bytes(self.rack.as_deref().unwrap_or_default().as_bytes());
        out.bytes(self.version.as_bytes());
    }

    pub(crate) fn decode(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        Ok(Self {
            id: input.i32()?,
            incarnation: input.array()?,
            host: input.text()?,
            port: port(input)?,
            peer: input.text()?,
            rack: Some(input.text()?).filter(|rack| !rack.is_empty()),
            version: input.text()?,
            listeners: Vec::new(),
        })
    }

    /// The bytes that one broker sends to another.
    pub fn to_bytes(&self) -> bytes::Bytes {
        let mut out = PayloadWriter::default();
        self.encode(&mut out);
        encode_listeners(&mut out, &self.listeners);
        out.finish().concat().into()
    }

    /// Reads [`Self::to_bytes`].
    ///
    /// # Errors
    /// If these are other bytes.
    pub fn from_bytes(bytes: bytes::Bytes) -> Result<Self, Corrupt> {
        let mut input = PayloadReader::new(bytes);
        let mut registration = Self::decode(&mut input)?;
        registration.listeners = decode_listeners(&mut input)?;
        input.finish().map(|()| registration)
    }
}

pub(crate) fn standing_tag(standing: Standing) -> u8 {
    match standing {
        Standing::Live => 0,
        Standing::Leaving => 1,
        Standing::Fenced => 2,
    }
}

pub(crate) fn standing_of(tag: u8) -> Result<Standing, Corrupt> {
    match tag {
        0 => Ok(Standing::Live),
        1 => Ok(Standing::Leaving),
        2 => Ok(Standing::Fenced),
        _ => Err(Corrupt::Unknown("an unknown broker state")),
    }
}

impl Cluster {
    /// All brokers, by id; fenced ones stay until they are unregistered.
    pub fn brokers(&self) -> impl Iterator<Item = &Arc<Broker>> {
        self.brokers.values()
    }

    /// The live brokers in a ring: those from this id on, then those before it.
    pub fn live_from(&self, first: BrokerId) -> impl Iterator<Item = BrokerId> {
        let before = self.brokers.iter().take_while(move |(id, _)| **id < first);
        self.brokers.range(first..).chain(before).filter(|(_, broker)| broker.is_live()).map(|(id, _)| *id)
    }

    /// A broker.
    pub fn broker(&self, id: BrokerId) -> Option<&Arc<Broker>> {
        self.brokers.get(&id)
    }

    /// The broker that was the last to take shard 0 over.
    pub fn controller(&self) -> Option<BrokerId> {
        self.controller
    }

    /// What only the brokers know, who read it in the store.
    pub fn secret(&self) -> Option<[u8; 32]> {
        self.secret
    }

    /// The broker that serves a shard, with its epoch; None while nobody does.
    pub fn owner(&self, shard: ShardId) -> Option<(BrokerId, Epoch)> {
        let shard = self.shards.get(&shard)?;
        let owner = shard.owner.filter(|_| shard.epoch > Epoch(0))?;
        self.broker(owner).filter(|broker| broker.is_live()).map(|_| (owner, shard.epoch))
    }

    /// The brokers that should own a replicated shard: those with an in-sync replica, and its owner if that has any replica and serves
    /// it. An owner that lags can't load the shard until it has caught up. None of them is leaving. If there are none, any broker will do.
    pub fn eligible_owners(&self, shard: ShardId) -> Vec<BrokerId> {
        let owner = self.owner(shard).map(|(owner, _)| owner);
        let ready =
            self.replicas(shard).iter().filter(|replica| replica.is_in_sync || Some(replica.broker) == owner);
        ready.map(|replica| replica.broker).filter(|id| self.takes_shards(*id)).collect()
    }

    /// Whether a broker is live, and not leaving.
    pub fn takes_shards(&self, id: BrokerId) -> bool {
        self.broker(id).is_some_and(|broker| broker.standing == Standing::Live)
    }

    /// An id that nobody has. No broker gets one that another address had: a client may still have a connection to that address
    /// under the id, and Java's keeps it as long as somebody answers there.
    fn free_id(&self, new: &Registration) -> BrokerId {
        // Without others, it is the only one that ever was.
        let above = if new.peer.is_empty() { 0 } else { self.last_id };
        let ids = (above..BrokerId::MAX).map(|id| id + 1).chain(1..);
        let free = ids.into_iter().find(|id| self.broker(*id).is_none());
        free.expect("there are more ids than brokers")
    }

    /// The id of the broker that clients knew last at this one's address. It may not have been fenced yet.
    pub fn id_at(&self, new: &Registration) -> Option<BrokerId> {
        let here = self.brokers().filter(|known| known.registration.has_address_of(new));
        here.max_by_key(|known| known.is_live()).map(|known| known.registration.id)
    }

    /// The id that a broker without one had when it ran last, or a new one.
    fn id_for(&self, new: &Registration, is_next: impl Fn(&&Arc<Broker>) -> bool) -> BrokerId {
        let was_here = |known: &&Arc<Broker>| !known.is_live() && known.registration.has_address_of(new);
        let last = self.brokers().filter(|known| known.is_live()).find(is_next);
        let last = last.or_else(|| self.brokers().find(was_here));
        last.map_or_else(|| self.free_id(new), |last| last.registration.id)
    }

    pub(crate) fn register(&self, mut new: Registration) -> Decision<ClusterRecord, Reply> {
        if let Err(unsupported) = self.check_support(&new) {
            return Decision::reply(Reply::Unsupported(unsupported));
        }
        // Nobody else can listen where a live broker does: that one has ended, and this is its next start.
        let is_next = |known: &&Arc<Broker>| !new.peer.is_empty() && known.registration.peer == new.peer;
        if new.id < 0 {
            new.id = self.id_for(&new, is_next);
        }
        let known = self.broker(new.id).filter(|known| known.is_live());
        if known.is_some_and(|known| known.registration != new && is_next(&known)) {
            let id = new.id;
            return Decision::record(ClusterRecord::Registered(new), Reply::Registered(Ok(id)));
        }
        if let Some(known) = known.filter(|known| known.registration.incarnation != new.incarnation) {
            let peer = known.registration.peer.clone();
            return Decision::reply(Reply::Registered(Err(IdTaken { peer })));
        }
        let id = new.id;
        if known.is_some_and(|known| known.registration == new) {
            return Decision::reply(Reply::Registered(Ok(id)));
        }
        Decision::record(ClusterRecord::Registered(new), Reply::Registered(Ok(id)))
    }

    pub(crate) fn unregister(&self, id: BrokerId) -> Decision<ClusterRecord, Reply> {
        let result = match self.broker(id) {
            None => Err(UnregisterError::Unknown),
            Some(known) if known.is_live() => Err(UnregisterError::Live),
            Some(_) => Ok(()),
        };
        match result {
            Ok(()) => Decision::record(ClusterRecord::Unregistered(id), Reply::Unregistered(result)),
            Err(_) => Decision::reply(Reply::Unregistered(result)),
        }
    }

    pub(crate) fn replay_registration(&mut self, new: &Registration) {
        self.last_id = self.last_id.max(new.id);
        let broker = Broker { registration: new.clone(), standing: Standing::Live };
        self.brokers.insert(new.id, Arc::new(broker));
    }

    pub(crate) fn replay_standing(&mut self, id: BrokerId, standing: Standing) {
        if let Some(known) = self.brokers.get_mut(&id) {
            Arc::make_mut(known).standing = standing;
        }
    }

    /// Gives shards to brokers. Nobody serves them until the new owner says so.
    pub(crate) fn replay_owners(&mut self, owners: &[(ShardId, BrokerId)]) {
        for (id, owner) in owners {
            if let Some(shard) = self.shards.get_mut(id) {
                // A journal in memory forgets its epochs; the next one's are above them.
                if shard.role == ShardRole::Partitions(StorageClass::Memory) {
                    self.memory_epoch = self.memory_epoch.max(shard.epoch);
                }
                shard.handovers += u32::from(shard.owner != Some(*owner));
                (shard.owner, shard.epoch) = (Some(*owner), Epoch(0));
            }
        }
    }
}
