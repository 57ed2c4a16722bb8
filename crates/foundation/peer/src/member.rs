//! The identities of this broker and of its peers.

use std::fmt;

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
