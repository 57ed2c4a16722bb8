//! Lists the partitions whose state each endpoint serves, with which applications route interactive queries.

use std::collections::BTreeMap;

use klamm_cluster::Cluster;
use klamm_group::{StreamsGroup, TaskAssignment, Tasks, Topology};
use klamm_protocol::streams_group_heartbeat::{Endpoint, EndpointToPartitions, TopicPartition};

use super::{by_subtopology, owned_text, partition_count};

/// Returns one entry for each endpoint. Kafka has one for each member, but some Java clients keep only the last entry of an endpoint.
pub(crate) fn partitions_by_endpoint(
    group: &StreamsGroup,
    cluster: &Cluster,
) -> Vec<EndpointToPartitions<'static>> {
    let Some(topology) = group.topology() else { return Vec::new() };
    let mut endpoints = BTreeMap::<(&str, u16), TaskAssignment>::new();
    for (_, member) in group.members() {
        let Some(endpoint) = &member.profile.endpoint else { continue };
        let tasks = endpoints.entry((&endpoint.host, endpoint.port)).or_default();
        tasks.active.extend(member.progress.assigned.active.keys().cloned());
        tasks.standby.extend(member.progress.assigned.standby.iter().cloned());
    }
    let entries = endpoints.into_iter().map(|((host, port), tasks)| EndpointToPartitions {
        user_endpoint: Endpoint { host: owned_text(host), port },
        active_partitions: input_partitions(&tasks.active, topology, cluster),
        standby_partitions: input_partitions(&tasks.standby, topology, cluster),
    });
    entries.collect()
}

/// Returns the partitions that tasks read. An input topic may have fewer partitions than its subtopology has tasks.
fn input_partitions(tasks: &Tasks, topology: &Topology, cluster: &Cluster) -> Vec<TopicPartition<'static>> {
    let mut topics = Vec::new();
    for (id, partitions) in by_subtopology(tasks, |id, partitions| (id, partitions)) {
        for name in topology.subtopologies.get(&*id).into_iter().flat_map(|subtopology| subtopology.inputs())
        {
            let count = partition_count(cluster, name).unwrap_or(0);
            let partitions: Vec<_> = partitions.iter().copied().take_while(|index| *index < count).collect();
            if !partitions.is_empty() {
                topics.push(TopicPartition { topic: owned_text(name), partitions });
            }
        }
    }
    topics
}
