//! The topic `__consumer_offsets`, which is derived from the groups' state for lag monitors (`docs/adr/0039`), and the topic names that
//! Kafka reserves.
//!
//! The cluster's metadata does not contain this topic; the lookup functions here add it. Partition N corresponds to the Nth group shard.
//! `partitions` caches a log for each partition that is being read, `log` compacts it, and `codec` encodes Kafka's record format.
//! `fetch/derived.rs` serves fetches.
//!
//! Invariant: a stored topic of the same name, which an earlier release created, hides the derived one.

mod codec;
mod log;
pub(crate) mod partitions;

use std::sync::Arc;

use klamm_cluster::{Cluster, Topic, TopicPartition, topic_config::Configs};
use klamm_model::{StorageClass, TopicId, TopicName};
use klamm_protocol::ErrorCode;

/// The derived topic's name.
pub(crate) const NAME: &str = "__consumer_offsets";
/// The derived topic's id, which is the same in every cluster. Committed offsets store it, so it must never change.
pub(crate) const ID: TopicId = TopicId(*b"klamm-offsets-v1");

/// The names of Kafka's internal topics, which clients can't create.
const RESERVED_TOPIC_NAMES: [&str; 4] =
    [NAME, "__transaction_state", "__share_group_state", "__cluster_metadata"];

/// Returns true if Kafka reserves this topic name, so that clients can't create the topic.
pub(crate) fn is_reserved(name: &str) -> bool {
    RESERVED_TOPIC_NAMES.contains(&name)
}

/// Returns the derived `__consumer_offsets` topic. Returns None if a stored topic has that name, or if there are no group shards.
pub(crate) fn derived(cluster: &Cluster) -> Option<Arc<Topic>> {
    let partitions: Vec<_> =
        cluster.group_shards().map(|shard| TopicPartition { shard, reserved_end: i64::MAX }).collect();
    if partitions.is_empty() || cluster.topic_named(NAME).is_some() {
        return None;
    }
    Some(Arc::new(Topic {
        name: TopicName::parse(NAME).expect("the name is legal"),
        id: ID,
        class: StorageClass::Memory,
        partitions,
        configs: Configs::from([("cleanup.policy".to_owned(), "compact".to_owned())]),
    }))
}

/// A stored or derived topic, by name.
pub(crate) fn topic_named(cluster: &Cluster, name: &str) -> Option<Arc<Topic>> {
    let stored = cluster.topic_named(name).cloned();
    if stored.is_none() && name == NAME { derived(cluster) } else { stored }
}

/// A stored or derived topic, by id.
pub(crate) fn topic(cluster: &Cluster, id: TopicId) -> Option<Arc<Topic>> {
    if id == ID { derived(cluster) } else { cluster.topic(id).cloned() }
}

/// Returns an error if `id` is the derived topic, for operations that need a stored topic. `action` completes the message, as in "deleted".
pub(crate) fn require_stored_topic(id: TopicId, action: &str) -> Result<(), (ErrorCode, String)> {
    if id != ID {
        return Ok(());
    }
    let message =
        format!("the internal topic {NAME} is derived from the groups' state, and can't be {action}");
    Err((ErrorCode::INVALID_REQUEST, message))
}
