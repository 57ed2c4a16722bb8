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
use klamm_model::{Offset, PartitionId, TopicName};
use klamm_protocol::ErrorCode;
use serde_json::json;

pub(crate) use self::cleanup_waits::{Cleanup, CleanupWaits};
use crate::{
    MaintenanceService, MetadataService, Principal,
    request::private_api::{self, Caller, PrivateApi, Response},
};

/// The key and version of the private API for Iceberg tables. `klamm_api::iceberg` defines its messages.
pub const API: (i16, i16) = klamm_protocol::PrivateApiKey::Iceberg.with_version();
/// ApiVersions lists the API only for clients with this id.
pub const CLIENT_ID: &str = klamm_protocol::PrivateApiKey::Iceberg.client_name();
/// The client id with which the broker reads the exported topics. Quotas do not apply to it.
pub const EXPORT_CLIENT_ID: &str = "iceberg";

/// The topic configuration with the name of the Iceberg table.
pub const TABLE: &str = "klamm.iceberg.table";
/// The topic configuration with the namespace of the Iceberg table.
pub const NAMESPACE: &str = "klamm.iceberg.namespace";
const DEFAULT_NAMESPACE: &str = "topics";
const RETENTION_WAIT: &str = "klamm.iceberg.retention.wait.ms";
/// Compaction erases deleted keys, which has a deadline.
const DEFAULT_COMPACTION_WAIT_MS: u64 = 86_400_000;
const EXPORT_POLL_INTERVAL: Duration = Duration::from_millis(50);

const NOT_BUILT: &str =
    "this build of Klamm has no Iceberg export; install a package, or build with `--features iceberg`";

/// The service that runs a broker's exports.
#[async_trait]
pub trait Service: Send + Sync {
    /// Authorizes and handles a call of the private API, and returns the body of the response.
    async fn respond(&self, principal: &Principal, address: SocketAddr, request: &[u8]) -> Vec<u8>;

    /// Returns the reason why this broker can't export any topic, if there is one.
    fn unavailable_reason(&self) -> Option<String>;

    /// Waits until a topic's table has its committed records. Returns the reason if it does not get them.
    async fn flush(&self, topic: &str) -> Option<String>;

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

/// Returns the value of a topic configuration, unless it is empty.
pub fn setting<'a>(configs: &'a Configs, name: &str) -> Option<&'a str> {
    configs.get(name).map(String::as_str).filter(|value| !value.is_empty())
}

/// Returns the namespace and the name of a topic's table.
fn table_name<'a>(topic: &'a str, configs: &'a Configs) -> (&'a str, &'a str) {
    (setting(configs, NAMESPACE).unwrap_or(DEFAULT_NAMESPACE), setting(configs, TABLE).unwrap_or(topic))
}

fn wait_ms(configs: &Configs) -> u64 {
    topic_config::value_or_default(configs, RETENTION_WAIT).parse().unwrap_or(0)
}

/// The table names that the earlier items of a request take.
#[derive(Default)]
pub(crate) struct RequestedTables(std::collections::BTreeSet<(String, String)>);

impl RequestedTables {
    /// Notes a topic's new configuration. Returns true if an earlier item may decide whether its table name is free.
    pub(crate) fn may_conflict(&mut self, service: &MetadataService, topic: &str, configs: &Configs) -> bool {
        let (namespace, table) = table_name(topic, configs);
        is_exported(configs)
            && (!self.0.insert((namespace.to_owned(), table.to_owned()))
                || service.require_free_table_name(topic, configs).is_err())
    }
}

impl MetadataService {
    /// Refuses a table name that readers can't use, or that another topic's table has.
    pub(crate) fn require_free_table_name(
        &self,
        topic: &str,
        configs: &Configs,
    ) -> Result<(), (ErrorCode, String)> {
        let (wanted @ (namespace, table), refuse) =
            (table_name(topic, configs), |reason| Err((ErrorCode::INVALID_CONFIG, reason)));
        let is_word = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_';
        let starts_with_letter = namespace.starts_with(|first: char| first.is_ascii_lowercase());
        if namespace.len() > 200
            || !namespace.bytes().all(is_word)
            || !starts_with_letter
            || namespace == "errors"
            || namespace.ends_with("_errors")
        {
            return refuse(format!(
                "{NAMESPACE} takes up to 200 small letters, digits and underscores, starts with a letter, and can't end with the word errors"
            ));
        } else if TopicName::parse(table).is_err() {
            return refuse(format!("{TABLE} takes up to 249 letters, digits, dots, hyphens and underscores"));
        }
        let has_name = |other: &Arc<Topic>| {
            is_exported(&other.configs)
                && other.name.as_str() != topic
                && table_name(other.name.as_str(), &other.configs) == wanted
        };
        if is_exported(configs) && self.local_shards.image.load().topics().any(has_name) {
            return refuse(format!(
                "another topic has the Iceberg table {namespace}.{table}; set {TABLE} to another name"
            ));
        }
        Ok(())
    }

    /// Waits until a topic's table has its records, and refuses the topic's deletion if it does not get them.
    pub(crate) async fn finish_export(&self, topic: &Topic) -> Result<(), (ErrorCode, String)> {
        let Some(service) = self.process.exports().filter(|_| is_exported(&topic.configs)) else {
            return Ok(());
        };
        let Some(why) = service.flush(topic.name.as_str()).await else { return Ok(()) };
        if wait_ms(&topic.configs) == 0 {
            tracing::warn!(topic = %topic.name, why, "a topic is deleted although its Iceberg table lacks records");
            return Ok(());
        }
        let message = format!(
            "The topic's Iceberg table lacks records: {why}. To delete the topic without them, set {ICEBERG_MODE}=off first."
        );
        Err((ErrorCode::POLICY_VIOLATION, message))
    }

    /// Waits until a topic's table has the records below these offsets of its partitions. Returns false if it does not get them.
    pub(crate) async fn await_export(&self, topic: &Topic, offsets: &[(i32, Offset)]) -> bool {
        let waits = is_exported(&topic.configs) && wait_ms(&topic.configs) > 0;
        let Some(service) = self.process.exports().filter(|_| waits) else { return true };
        let is_done = || {
            let exported =
                |index, offset| service.exported_offset(PartitionId { topic: topic.id, index }, offset);
            offsets.iter().all(|(index, offset)| exported(*index, *offset) >= *offset)
        };
        let poll = async {
            while !is_done() {
                tokio::time::sleep(EXPORT_POLL_INTERVAL).await;
            }
        };
        // A flush starts a round at once, and ends only when the producers pause.
        tokio::select! { biased;
            () = poll => true,
            why = service.flush(topic.name.as_str()) => why.is_none() || is_done(),
        }
    }

    /// Returns true if a topic has this name.
    pub fn has_topic(&self, name: &str) -> bool {
        self.local_shards.image.load().topic_named(name).is_some()
    }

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
        // On a full disk, producers depend on the cleanup, and so may the export itself.
        let wait_ms = match cleanup {
            _ if self.metadata.is_disk_full() => 0,
            Cleanup::Compaction if !topic.configs.contains_key(RETENTION_WAIT) => DEFAULT_COMPACTION_WAIT_MS,
            _ => wait_ms(&topic.configs),
        };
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
