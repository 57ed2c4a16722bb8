//! Cluster metadata: brokers, topics, partitions and their leaders. It is built from a Metadata response, and has no I/O.

use std::collections::BTreeMap;

use klamm_protocol::{ErrorCode, MetadataResponse, Uuid};

use crate::TopicPartition;

/// A broker's metadata.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Broker {
    /// The broker's id.
    pub id: i32,
    /// The broker's advertised address, as `host:port`.
    pub address: String,
    /// The broker's rack, if it has one.
    pub rack: Option<String>,
}

/// A partition's metadata.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Partition {
    /// The partition's index.
    pub index: i32,
    /// The id of the partition's leader; -1 for none.
    pub leader: i32,
    /// The leader epoch.
    pub leader_epoch: i32,
    /// The ids of the brokers that hold a replica.
    pub replicas: Vec<i32>,
    /// The ids of the in-sync replicas.
    pub isr: Vec<i32>,
    /// The partition's error code in the Metadata response.
    pub error: ErrorCode,
}

/// A topic's metadata.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Topic {
    /// The topic's name.
    pub name: String,
    /// The topic's id; zero if the broker is too old to report it.
    pub id: Uuid,
    /// Whether this is one of Kafka's internal topics.
    pub internal: bool,
    /// The topic's error code in the Metadata response.
    pub error: ErrorCode,
    /// The topic's partitions, sorted by index.
    pub partitions: Vec<Partition>,
}

impl Topic {
    /// Whether every partition has a leader.
    pub fn is_led(&self) -> bool {
        !self.partitions.is_empty() && self.partitions.iter().all(|partition| partition.leader >= 0)
    }
}

/// A cluster's metadata, as the client has cached it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Metadata {
    /// The cluster's id.
    pub cluster_id: Option<String>,
    /// The id of the controller, which receives administrative changes; -1 for none.
    pub controller: i32,
    /// The cluster's brokers, by id.
    pub brokers: BTreeMap<i32, Broker>,
    /// The topics whose metadata was requested, by name.
    pub topics: BTreeMap<String, Topic>,
}

impl Metadata {
    pub(crate) fn of(response: &MetadataResponse<'_>) -> Self {
        let broker = |broker: &klamm_protocol::metadata::MetadataResponseBroker<'_>| Broker {
            id: broker.node_id,
            address: address(&broker.host, broker.port),
            rack: broker.rack.as_deref().map(str::to_owned),
        };
        let topic = |topic: &klamm_protocol::metadata::MetadataResponseTopic<'_>| {
            let mut partitions: Vec<_> = topic.partitions.iter().map(partition_from_response).collect();
            partitions.sort_by_key(|partition| partition.index);
            Topic {
                name: topic.name.as_deref().unwrap_or_default().to_owned(),
                id: topic.topic_id,
                internal: topic.is_internal,
                error: topic.error_code,
                partitions,
            }
        };
        Self {
            cluster_id: response.cluster_id.as_deref().map(str::to_owned),
            controller: response.controller_id,
            brokers: response.brokers.iter().map(broker).map(|broker| (broker.id, broker)).collect(),
            topics: response.topics.iter().map(topic).map(|topic| (topic.name.clone(), topic)).collect(),
        }
    }

    /// Merges newer metadata into this one. Topics that `newer` does not mention are retained.
    pub(crate) fn update(&mut self, newer: Self) {
        let mut topics = std::mem::take(&mut self.topics);
        topics.extend(newer.topics);
        *self = Self { topics, ..newer };
    }

    /// Returns the leader of a partition, if it is known.
    pub(crate) fn leader(&self, tp: &TopicPartition) -> Option<&Broker> {
        let topic = self.topics.get(&tp.topic)?;
        let partition = topic.partitions.iter().find(|partition| partition.index == tp.partition)?;
        self.brokers.get(&partition.leader)
    }

    /// Returns the id of a topic, or zero if it is not known.
    pub(crate) fn id(&self, topic: &str) -> Uuid {
        self.topics.get(topic).map_or(Uuid::ZERO, |topic| topic.id)
    }

    /// Returns the name of a topic that a response identifies either by name or by id.
    pub(crate) fn name<'a>(&'a self, name: &'a str, id: Uuid) -> Option<&'a str> {
        if !name.is_empty() {
            return Some(name);
        }
        self.topics.values().find(|topic| topic.id == id).map(|topic| topic.name.as_str())
    }
}

/// Formats an address as `host:port`, with brackets around an IPv6 host.
pub(crate) fn address(host: &str, port: i32) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

fn partition_from_response(partition: &klamm_protocol::metadata::MetadataResponsePartition) -> Partition {
    Partition {
        index: partition.partition_index,
        leader: partition.leader_id,
        leader_epoch: partition.leader_epoch,
        replicas: partition.replica_nodes.clone(),
        isr: partition.isr_nodes.clone(),
        error: partition.error_code,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn brackets_ipv6_addresses() {
        assert_eq!((address("a", 1), address("::1", 2)), ("a:1".to_owned(), "[::1]:2".to_owned()));
    }

    #[test]
    fn update_retains_unmentioned_topics() {
        let topic = |name: &str, id| Topic {
            name: name.to_owned(),
            id: Uuid([id; 16]),
            internal: false,
            error: ErrorCode::NONE,
            partitions: vec![],
        };
        let with_topics = |topics: Vec<Topic>| Metadata {
            topics: topics.into_iter().map(|topic| (topic.name.clone(), topic)).collect(),
            ..Metadata::default()
        };
        let mut metadata = with_topics(vec![topic("a", 1), topic("b", 2)]);
        metadata.update(with_topics(vec![topic("b", 3)]));
        assert_eq!((metadata.id("a"), metadata.id("b")), (Uuid([1; 16]), Uuid([3; 16])));
        assert_eq!(metadata.name("", Uuid([3; 16])), Some("b"));
        assert_eq!(metadata.name("x", Uuid::ZERO), Some("x"));
        assert_eq!(metadata.leader(&TopicPartition::new("a", 0)), None);
    }
}
