//! `__consumer_offsets`, derived from the groups' state for lag monitors (`docs/adr/0039`), and the names that Kafka reserves.
//!
//! The cluster's state does not have the topic; the look-ups here add it. Partition N is the Nth shard of groups. `partitions` keeps a
//! log for each partition that is read, `log` compacts it, and `codec` has Kafka's record format. `fetch/derived.rs` serves fetches.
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
/// Its id in every cluster. Committed offsets store it, so it never changes.
pub(crate) const ID: TopicId = TopicId(*b"klamm-offsets-v1");

/// Kafka's internal topics.
const RESERVED: [&str; 4] = [NAME, "__transaction_state", "__share_group_state", "__cluster_metadata"];

/// Whether clients can't create a topic of this name.
pub(crate) fn is_reserved(name: &str) -> bool {
    RESERVED.contains(&name)
}

/// The derived topic, unless a stored one hides it.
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

/// Refuses the derived topic for what only a stored one can be: `action` is "deleted", for example.
pub(crate) fn require_stored(id: TopicId, action: &str) -> Result<(), (ErrorCode, String)> {
    if id != ID {
        return Ok(());
    }
    let why = format!("the internal topic {NAME} is derived from the groups' state, and can't be {action}");
    Err((ErrorCode::INVALID_REQUEST, why))
}
