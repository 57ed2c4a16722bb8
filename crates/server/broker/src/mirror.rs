//! The broker's side of mirroring (`docs/adr/0045`). The crate `klamm-mirror` runs the mirrors, as the [`Service`].
//!
//! Code map: `wire` authorizes the calls of the private API and passes them to the service. [`Host`] has the privileged operations that
//! mirrors may use and clients may not: those in `partitions` run on the partition's leader, and those in `topics` on the controller.

mod partitions;
mod topics;
pub(crate) mod wire;

use std::{net::SocketAddr, sync::Arc};

use async_trait::async_trait;
use bytes::Bytes;
use klamm_cluster::{Cluster, Topic};
use klamm_env::watch;
use klamm_protocol::ErrorCode;

pub use self::{
    partitions::{LogEndState, WriteError},
    topics::ChangeError,
};
use crate::{Broker, MetadataService, MonitoringService, Principal, observability::audit};

/// The service that runs a broker's mirrors. `klamm-mirror` implements it.
#[async_trait]
pub trait Service: Send + Sync {
    /// Handles an authorized call of the private API for mirrors, and returns the body of the response.
    async fn respond(self: Arc<Self>, caller: Caller, request: Bytes) -> Vec<u8>;

    /// Returns the metrics of each mirrored topic that this broker copies.
    fn metrics(&self) -> Vec<TopicMetrics>;
}

/// A client that is authorized at least to view mirrors.
pub struct Caller {
    /// The client's authenticated principal.
    pub principal: Principal,
    /// The client's network address.
    pub address: SocketAddr,
    /// True if the client was also authorized to change mirrors.
    pub may_change: bool,
}

/// The metrics of a mirrored topic, over the partitions that this broker leads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicMetrics {
    /// The mirror's name.
    pub mirror: String,
    /// The topic's name.
    pub topic: String,
    /// The number of offsets that remain to be copied, according to the last known end offsets of the source.
    pub lag: u64,
    /// The number of bytes copied from the source.
    pub copied_bytes: u64,
    /// True if mirroring of the topic has failed, or its last fetch failed.
    pub is_stalled: bool,
}

/// The privileged interface through which the mirror service accesses a broker.
#[derive(Clone)]
pub struct Host(Arc<Broker>);

impl Host {
    /// Creates the mirror interface of a broker.
    pub fn new(broker: Arc<Broker>) -> Self {
        Self(broker)
    }

    /// Reports a change of a mirror to the audit log.
    pub fn audit(&self, caller: &Caller, change: &str, mirror: &str, detail: &str) {
        audit::mirror_changed(&self.0.audit, &caller.principal, caller.address, change, mirror, detail);
    }

    /// Returns the underlying broker.
    pub fn broker(&self) -> &Arc<Broker> {
        &self.0
    }

    /// Returns the current image of the cluster's metadata.
    pub fn image(&self) -> Arc<Cluster> {
        self.0.local_shards.image.load()
    }

    /// Returns a receiver that is notified of each change of the cluster's metadata.
    pub fn changes(&self) -> watch::Receiver<()> {
        self.0.local_shards.image.changes()
    }
}

impl MonitoringService {
    /// Returns the metrics of each topic that this broker copies from another cluster.
    pub fn mirror_metrics(&self) -> Vec<TopicMetrics> {
        self.process.mirrors().map(|service| service.metrics()).unwrap_or_default()
    }
}

impl MetadataService {
    /// Returns POLICY_VIOLATION if a mirror is copying the topic, which makes it read-only for clients.
    pub(crate) fn require_not_mirrored(&self, topic: &Topic) -> Result<(), (ErrorCode, String)> {
        let image = self.local_shards.image.load();
        let Some(mirror) = image.mirror_of(topic) else { return Ok(()) };
        let name = &topic.name;
        let message = format!(
            "topic {name} is read-only while mirror {mirror} copies it; `klamm mirror promote` ends that"
        );
        Err((ErrorCode::POLICY_VIOLATION, message))
    }
}
