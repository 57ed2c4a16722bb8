//! Appends this broker's audit events to the audit topic, which the controller creates.
//!
//! An event leaves the queue when its append is acknowledged, so a retry may repeat it. The authorizer keeps clients from changing the topic.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use klamm_cluster::topic_config::Configs;
use klamm_env::{Backoff, LogLimit, offload};
use klamm_model::{BrokerId, PartitionId, TopicName};
use klamm_protocol::{ErrorCode, Uuid};
use klamm_records::{BatchBuilder, BatchError, Limits, ValidBatch, single, validate};
use serde_json::Map;

use super::{
    audit_queue::report,
    ocsf::{Event, Kind},
};
use crate::{AuditService, MaintenanceService, cluster::topics::TopicError, offsets_topic};

const BATCH_BYTES: usize = 256 << 10;
const BACKOFF: Backoff = Backoff::fixed(Duration::from_millis(500));
/// A warning is logged only after this many consecutive failures, because leaders change and a new topic takes a moment to appear.
const FAILURES_BEFORE_WARNING: u32 = 20;
/// The retention of a new audit topic: 90 days.
const RETENTION_MS: i64 = 90 * 24 * 60 * 60 * 1000;

/// An error from writing audit events to the audit topic.
#[derive(Debug, thiserror::Error)]
enum AuditWriteError {
    #[error("the controller has not created the topic; set audit.topic on all brokers")]
    NotCreated,
    #[error("Kafka reserves that name; choose another audit.topic")]
    ReservedName,
    /// The topic can't be created, or is read-only.
    #[error("{reason} ({})", .code.name())]
    Refused { code: ErrorCode, reason: String },
    #[error(transparent)]
    Batch(#[from] BatchError),
    #[error("the append failed with {0}")]
    Append(ErrorCode),
}

impl From<TopicError> for AuditWriteError {
    fn from((code, reason): TopicError) -> Self {
        Self::Refused { code, reason }
    }
}

impl AuditService {
    /// The name of the audit topic, if there is one (`audit.topic`).
    pub fn audit_topic(&self) -> Option<&str> {
        self.queue.topic().map(TopicName::as_str)
    }

    /// Queues the audit event for an operator's request to change the cluster. The store that received the request has already logged it.
    pub fn audit_cluster_change(&self, change: &str, broker: Option<BrokerId>, address: &str, time_ms: i64) {
        let mut fields = Map::new();
        fields.insert("change".to_owned(), change.into());
        fields.insert("address".to_owned(), address.into());
        if let Some(broker) = broker {
            fields.insert("broker".to_owned(), broker.into());
        }
        if self.queue.topic().is_some() {
            let event = Event { kind: Kind::Request, message: "cluster change requested", fields };
            self.queue.push_at(&event, time_ms);
        }
    }

    /// Waits until all queued audit events are in the topic.
    pub async fn flush_audit_events(&self) {
        self.queue.wait_until(false).await;
    }
}

impl MaintenanceService {
    /// Starts queueing audit events for the topic `name`. Returns the future that writes them, which the caller must spawn.
    pub fn start_audit_topic(self: &Arc<Self>, name: TopicName) -> impl Future<Output = ()> + use<> {
        self.audit.queue.set_topic(name.clone());
        Box::pin(Arc::clone(self).write_audit_events(name))
    }

    #[klamm_env::boxed]
    async fn write_audit_events(self: Arc<Self>, name: TopicName) {
        let (warnings, mut failures) = (LogLimit::once_per_minute(), 0_u32);
        loop {
            match self.write_audit_batch(&name).await {
                Ok(()) => failures = 0,
                Err(error) => {
                    failures = failures.saturating_add(1);
                    if failures >= FAILURES_BEFORE_WARNING && warnings.allows(self.env.clock.monotonic()) {
                        let why = error.to_string();
                        tracing::warn!(topic = %name, why, "audit events can't be written; trying again");
                    }
                    tokio::time::sleep(BACKOFF.initial()).await;
                }
            }
        }
    }

    /// Waits for events, and appends one batch of them.
    async fn write_audit_batch(self: &Arc<Self>, name: &TopicName) -> Result<(), AuditWriteError> {
        if self.metadata.topic(name.as_str(), Uuid::ZERO).is_err() {
            self.create_audit_topic(name).await?;
        }
        self.audit.queue.wait_until(true).await;
        let topic = self.metadata.topic(name.as_str(), Uuid::ZERO).map_err(AuditWriteError::Append)?;
        self.metadata.require_not_mirrored(&topic)?;
        let log = self.configs.tunables().log.with(&topic.configs).into_owned();
        let events = self.audit.queue.oldest_events(BATCH_BYTES);
        let builder = log.batch_builder(self.env.clock.wall_ms())?;
        let batch = match log.compression {
            Some(_) => offload(|| build_batch(builder, &events)).await?,
            None => build_batch(builder, &events)?,
        };
        let partition = PartitionId { topic: topic.id, index: 0 };
        self.produce.append_internal_batch(partition, batch).await.map_err(AuditWriteError::Append)?;
        let count = self.audit.queue.remove(events.len());
        if count > 0 {
            report!(self.audit.queue, warn, Count, "audit events are only in the log", count);
        }
        Ok(())
    }

    async fn create_audit_topic(self: &Arc<Self>, name: &TopicName) -> Result<(), AuditWriteError> {
        if self.local_shards.cluster().is_err() {
            return Err(AuditWriteError::NotCreated);
        }
        let configs = Configs::from([
            ("cleanup.policy".to_owned(), "delete".to_owned()),
            ("retention.bytes".to_owned(), "-1".to_owned()),
            ("retention.ms".to_owned(), RETENTION_MS.to_string()),
        ]);
        if offsets_topic::is_reserved(name.as_str()) {
            return Err(AuditWriteError::ReservedName);
        }
        let mut topic = self.controller.plan_topic(name.as_str(), 1, configs, self.config.storage_class)?;
        self.controller.set_replication_factor(&mut topic, None);
        Ok(self.controller.create_topic(topic).await?)
    }
}

fn build_batch(mut batch: BatchBuilder, events: &[(i64, Bytes)]) -> Result<ValidBatch, BatchError> {
    for (time_ms, json) in events {
        batch.push(*time_ms, None, Some(json), &[]);
    }
    validate(single(&batch.build()?)?, &Limits::broker())
}
