//! The cluster's health, as the command line gets it.

use std::net::IpAddr;

use async_trait::async_trait;
use prost::Message;

use crate::auth::principal::Principal;

/// The health that the REST API reports.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Health {
    /// `healthy`, `degraded` or `down`.
    #[prost(string, tag = "1")]
    pub status: String,
    /// Each problem, with what to do next.
    #[prost(string, repeated, tag = "2")]
    pub problems: Vec<String>,
    /// The topics with a partition that takes no writes.
    #[prost(string, repeated, tag = "3")]
    pub affected_topics: Vec<String>,
}

/// Assesses the health. It asks all brokers, as their client.
#[async_trait]
pub trait HealthSource: Send + Sync {
    /// Returns the health as far as this user may see it, or None while the broker stops.
    async fn health(&self, principal: &Principal, from: IpAddr) -> Option<Health>;
}
