//! Lists the partitions whose state each member's endpoint serves, with which applications route interactive queries.

use klamm_cluster::Cluster;
use klamm_group::{StreamsGroup, TaskId, Topology};
use klamm_protocol::streams_group_heartbeat::{Endpoint, EndpointToPartitions, TopicPartition};

use super::{by_subtopology, owned_text, partition_count};

/// Returns one entry for each member that has an endpoint.
pub(crate) fn partitions_by_endpoint(
    group: &StreamsGroup,
    cluster: &Cluster,
) -> Vec<EndpointToPartitions<'static>> {
    let entries = group.members().filter_map(|(_, member)| {
        let (endpoint, topology) = (member.profile.endpoint.as_ref()?, group.topology()?);
        let assigned = &member.progress.assigned;
        Some(EndpointToPartitions {
            user_endpoint: Endpoint { host: owned_text(&endpoint.host), port: endpoint.port },
            active_partitions: input_partitions(assigned.active.keys(), topology, cluster),
            standby_partitions: input_partitions(&assigned.standby, topology, cluster),
        })
    });
    entries.collect()
}

/// Returns the partitions that sorted tasks read. An input topic may have fewer partitions than its subtopology has tasks.
fn input_partitions<'t>(
    tasks: impl IntoIterator<Item = &'t TaskId>,
    topology: &Topology,
    cluster: &Cluster,
) -> Vec<TopicPartition<'static>> {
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
