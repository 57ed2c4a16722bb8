//! The identities of this broker and of its peers.

use std::{
    fmt,
    sync::{Arc, OnceLock},
};

use klamm_model::BrokerId;

use crate::{Limits, Secret};

/// The placeholder id of brokers that contact each other before they have ids. Their addresses distinguish them.
pub const UNASSIGNED_ID: BrokerId = -1;

/// This broker's identity and settings for connections to and from its peers.
#[derive(Debug, Clone)]
pub struct Member {
    /// This broker's id.
    pub id: BrokerId,
    /// The cluster's shared secret, which authenticates its brokers to each other.
    pub secret: Secret,
    /// The limits of this broker's connections.
    pub limits: Limits,
    /// The cluster that this broker belongs to. It may stay unbound if no other cluster can have the same `secret`.
    pub cluster: ClusterBinding,
}

impl Member {
    /// Creates an identity with the default limits, which is bound to no cluster.
    pub fn new(id: BrokerId, secret: Secret) -> Self {
        Self { id, secret, limits: Limits::default(), cluster: ClusterBinding::default() }
    }
}

pub(crate) type ClusterId = [u8; 16];

/// The id of the cluster that a process belongs to, once that is known. Clones share it. An unbound process can talk to any cluster.
#[derive(Debug, Clone, Default)]
pub struct ClusterBinding(Arc<OnceLock<ClusterId>>);

impl ClusterBinding {
    /// Binds the process to a cluster, unless it is bound already. This also covers the connections that are open.
    pub fn bind(&self, id: [u8; 16]) {
        self.0.get_or_init(|| id);
    }

    /// Returns the cluster's id, if the process is bound.
    pub fn id(&self) -> Option<[u8; 16]> {
        self.0.get().copied()
    }

    /// Returns whether this process and a peer both have a cluster, and not the same one.
    pub fn conflicts_with(&self, peer: Option<[u8; 16]>) -> bool {
        self.id().zip(peer).is_some_and(|(own, peer)| own != peer)
    }
}

/// The id and address of a broker to call.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct PeerAddress {
    /// The broker's id. The handshake fails if the address reaches a broker with another id.
    pub id: BrokerId,
    /// The `host:port` on which the broker listens for its peers.
    pub address: String,
}

impl fmt::Display for PeerAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.id {
            UNASSIGNED_ID => write!(f, "the broker at {}", self.address),
            id => write!(f, "broker {id} at {}", self.address),
        }
    }
}
