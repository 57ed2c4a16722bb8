//! The broker's side of the export to Iceberg tables (`docs/adr/0075`). The crate `klamm-iceberg` runs the exports, and `klamm-node`
//! provides it as the [`Service`].

mod cleanup_waits;

use std::{net::SocketAddr, sync::Arc, time::Duration};

use async_trait::async_trait;
use bytes::Bytes;
use klamm_cluster::{
    Topic,
    topic_config::{self, Configs, ICEBERG_MODE},
};
use klamm_model::{Offset, PartitionId};
use klamm_protocol::ErrorCode;
use serde_json::json;

pub(crate) use self::cleanup_waits::{Cleanup, CleanupWaits};
use crate::{
    MaintenanceService, MetadataService, Principal,
    request::private_api::{self, Caller, PrivateApi, Response},
};

/// The key and version of the private API for Iceberg tables. `klamm-iceberg-api` defines its messages.
pub const API: (i16, i16) = klamm_protocol::PrivateApiKey::Iceberg.with_version();
/// ApiVersions lists the API only for clients with this id.
pub const CLIENT_ID: &str = klamm_protocol::PrivateApiKey::Iceberg.client_name();
/// The client id with which the broker reads the exported topics. Quotas do not apply to it.
pub const EXPORT_CLIENT_ID: &str = "iceberg";

const NOT_BUILT: &str =
    "this build of Klamm has no Iceberg export; install a package, or build with `--features iceberg`";

/// The service that runs a broker's exports.
#[async_trait]
pub trait Service: Send + Sync {
    /// Authorizes and handles a call of the private API, and returns the body of the response.
    async fn respond(&self, principal: &Principal, address: SocketAddr, request: &[u8]) -> Vec<u8>;

    /// Returns the reason why this broker can't export any topic, if there is one.
    fn unavailable_reason(&self) -> Option<String>;

    /// Returns an offset below which the table has the partition's records. It may be outdated: if it is below `wanted`, the service
    /// refreshes it in the background.
    fn exported_offset(&self, partition: PartitionId, wanted: Offset) -> Offset;
}

pub(crate) const PRIVATE_API: PrivateApi = PrivateApi {
    key_and_version: API,
    call_name: "call about Iceberg tables",
    response_name: "the response about Iceberg tables",
    handle,
};

fn handle(caller: Caller, request: private_api::Request) -> Option<Response> {
    Some(Box::pin(async move {
        let response = match caller.broker.process.exports() {
            Some(service) => service.respond(&caller.principal, caller.peer, &request.body).await,
            None => json!({"Err": {"unsupported": NOT_BUILT}}).to_string().into_bytes(),
        };
        vec![Bytes::from(response)]
    }))
}

/// Returns true if a topic with these configurations has an Iceberg table.
pub fn is_exported(configs: &Configs) -> bool {
    configs.get(ICEBERG_MODE).is_some_and(|mode| mode != "off")
}

impl MetadataService {
    /// Returns true if this broker runs the topic's export, which the leader of its first partition does.
    pub fn runs_export_of(&self, topic: &Arc<Topic>) -> bool {
        self.locate(Arc::clone(topic), 0).is_ok_and(|located| located.view(-1).is_ok())
    }

    /// Refuses configurations that ask for an export which this broker could not run.
    pub(crate) fn require_export_support(&self, configs: &Configs) -> Result<(), (ErrorCode, String)> {
        if !is_exported(configs) {
            return Ok(());
        }
        let reason = match self.process.exports() {
            Some(service) => service.unavailable_reason(),
            None => Some(NOT_BUILT.to_owned()),
        };
        reason.map_or(Ok(()), |reason| Err((ErrorCode::INVALID_CONFIG, format!("{ICEBERG_MODE}: {reason}"))))
    }
}

impl MaintenanceService {
    /// Returns the offset up to which a cleanup that wants to reach `wanted` may remove records now.
    pub(crate) fn cleanup_limit(
        &self,
        cleanup: Cleanup,
        topic: &Topic,
        index: i32,
        wanted: Offset,
    ) -> Offset {
        if !is_exported(&topic.configs) {
            return wanted;
        }
        let partition = PartitionId { topic: topic.id, index };
        let exported = self.process.exports().map_or(0, |service| service.exported_offset(partition, wanted));
        let wait_ms = topic_config::value_or_default(&topic.configs, "klamm.iceberg.retention.wait.ms");
        // On a full disk, producers depend on the cleanup, and so may the export itself.
        let wait_ms = wait_ms.parse().ok().filter(|_| !self.metadata.is_disk_full()).unwrap_or(0);
        let (now, wait) = (self.env.clock.monotonic(), Duration::from_millis(wait_ms));
        let limit = self.cleanup_waits.lock().limit((partition, cleanup), exported..wanted, now, wait);
        if limit.has_timed_out {
            tracing::warn!(topic = %topic.name, partition = index, ?cleanup, from = exported, to = limit.offset,
                "records are removed although the Iceberg table may lack them");
        }
        limit.offset
    }

    /// Forgets the waits of topics that are no longer exported.
    pub(crate) fn prune_cleanup_waits(&self) {
        let image = self.local_shards.image.load();
        let is_current = |id| image.topic(id).is_some_and(|topic| is_exported(&topic.configs));
        self.cleanup_waits.lock().retain_topics(is_current);
    }
}
