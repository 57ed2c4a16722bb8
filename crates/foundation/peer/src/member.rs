//! Who takes part in calls.

use std::fmt;

use klamm_model::BrokerId;

use crate::{Limits, Secret};

/// The id of brokers that find each other before they have ids: they are told apart by their addresses.
pub const NOBODY: BrokerId = -1;

/// This broker, as the others see it.
#[derive(Debug, Clone)]
pub struct Member {
    /// Its id.
    pub id: BrokerId,
    /// What only the brokers of the cluster know.
    pub secret: Secret,
    /// What its connections may take.
    pub limits: Limits,
}

/// A broker that can be called.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct PeerAddress {
    /// Its id. A connection that reaches another broker is refused.
    pub id: BrokerId,
    /// Where it listens for its peers (`host:port`).
    pub address: String,
}

impl fmt::Display for PeerAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.id {
            NOBODY => write!(f, "the broker at {}", self.address),
            id => write!(f, "broker {id} at {}", self.address),
        }
    }
}
