//! The broker's side of mirrors (`docs/adr/0045`). `klamm-mirror` runs them, and registers itself as the [`Service`].
//!
//! Code map: `wire` passes the calls of the private API on, once they are authorized. [`Host`] has what a mirror may do and no client
//! may: `partitions` on the broker that leads them, `topics` on the controller.

mod partitions;
mod topics;
pub(crate) mod wire;

use std::{
    net::SocketAddr,
    sync::{Arc, Weak},
};

use async_trait::async_trait;
use bytes::Bytes;
use klamm_cluster::{Cluster, Topic};
use klamm_env::watch;
use klamm_protocol::ErrorCode;

pub use self::{
    partitions::{Tail, WriteError},
    topics::ChangeError,
};
use crate::{Broker, Principal, observability::audit};

/// What runs a broker's mirrors.
#[async_trait]
pub trait Service: Send + Sync {
    /// Responds to a call.
    async fn respond(self: Arc<Self>, caller: Caller, request: Bytes) -> Vec<u8>;

    /// What this broker copies.
    fn metrics(&self) -> Vec<TopicMetrics>;
}

/// Someone who has the right to see mirrors.
pub struct Caller {
    /// Who it is.
    pub principal: Principal,
    /// Where it connects from.
    pub address: SocketAddr,
    /// Whether the right to change them was checked, too.
    pub may_change: bool,
}

/// The partitions of a mirrored topic that this broker leads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicMetrics {
    /// The mirror's name.
    pub mirror: String,
    /// The topic's name.
    pub topic: String,
    /// The offsets that are still to be copied, as last heard of.
    pub lag: u64,
    /// The bytes that were copied.
    pub copied_bytes: u64,
    /// Whether the topic failed, or its last fetch did.
    pub is_stalled: bool,
}

/// A mirror's way into a broker.
#[derive(Clone)]
pub struct Host(Arc<Broker>);

impl Host {
    /// That of a broker.
    pub fn new(broker: Arc<Broker>) -> Self {
        Self(broker)
    }

    /// Reports a change of a mirror to the audit log.
    pub fn audit(&self, caller: &Caller, change: &str, mirror: &str, detail: &str) {
        audit::mirror_changed(&self.0, &caller.principal, caller.address, change, mirror, detail);
    }

    /// Has the broker pass calls to the service while that exists. Only the first call counts.
    pub fn register(&self, service: Weak<dyn Service>) {
        let _ = self.0.mirrors.set(service);
    }

    /// The broker.
    pub fn broker(&self) -> &Arc<Broker> {
        &self.0
    }

    /// The cluster's state.
    pub fn image(&self) -> Arc<Cluster> {
        self.0.local_shards.image.load()
    }

    /// Reports each change of the cluster's state.
    pub fn changes(&self) -> watch::Receiver<()> {
        self.0.local_shards.image.changes()
    }
}

impl Broker {
    /// What this broker copies from other clusters.
    pub fn mirror_metrics(&self) -> Vec<TopicMetrics> {
        self.mirror_service().map(|service| service.metrics()).unwrap_or_default()
    }

    fn mirror_service(&self) -> Option<Arc<dyn Service>> {
        self.mirrors.get()?.upgrade()
    }

    /// Refuses a client's change of a mirrored topic.
    pub(crate) fn require_writable(&self, topic: &Topic) -> Result<(), (ErrorCode, String)> {
        let image = self.local_shards.image.load();
        let Some(mirror) = image.mirror_of(topic) else { return Ok(()) };
        let name = &topic.name;
        let why = format!(
            "topic {name} is read-only while mirror {mirror} copies it; `klamm mirror promote` ends that"
        );
        Err((ErrorCode::POLICY_VIOLATION, why))
    }
}
