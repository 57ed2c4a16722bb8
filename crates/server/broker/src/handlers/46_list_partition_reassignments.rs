//! ListPartitionReassignments v0 (KIP-455): lists the partitions that are moving to another broker. Moves to another storage class are not
//! reassignments.

use klamm_model::{BrokerId, PartitionId};
use klamm_protocol::{
    ErrorCode, ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse, Str,
    list_partition_reassignments::{OngoingPartitionReassignment, OngoingTopicReassignment},
};

use crate::{
    auth::authorizer::{Operation, Resource},
    request::context::{Incoming, NoResponse},
};

pub(crate) async fn handle<'a>(
    incoming: &Incoming,
    request: ListPartitionReassignmentsRequest<'a>,
) -> Result<ListPartitionReassignmentsResponse<'a>, NoResponse> {
    let mut response = ListPartitionReassignmentsResponse { error_message: None, ..Default::default() };
    if !incoming.authorize(Operation::Describe, Resource::Cluster) {
        response.error_code = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
        return Ok(response);
    }
    let is_requested = |name: &str, index: i32| {
        let Some(topics) = &request.topics else { return true };
        topics.iter().any(|topic| topic.name == name && topic.partition_indexes.contains(&index))
    };
    let image = incoming.broker.local_shards.image.load();
    for (id, reassignment) in image.reassignments() {
        let PartitionId { topic, index: partition_index } = id;
        let (Some(topic), Some(metadata)) = (image.topic(topic), image.partition(id)) else { continue };
        if !is_requested(topic.name.as_str(), partition_index) {
            continue;
        }
        let mut replicas = incoming.broker.leadership(id, &metadata).replicas;
        let target: Vec<_> = image.replicas(reassignment.to).iter().map(|replica| replica.broker).collect();
        let changes_factor = metadata.shard.replicas() != reassignment.to.replicas() && !target.is_empty();
        let (adding_replicas, removing_replicas) = match changes_factor {
            true => (difference(&target, &replicas), difference(&replicas, &target)),
            false => (image.owner(reassignment.to).map(|(owner, _)| owner).into_iter().collect(), Vec::new()),
        };
        // As in Kafka, the replicas include those that are being added, even if Metadata does not list them yet.
        replicas.extend(difference(&adding_replicas, &replicas));
        let partition =
            OngoingPartitionReassignment { partition_index, replicas, adding_replicas, removing_replicas };
        let name: Str<'_> = topic.name.to_string().into();
        match response.topics.last_mut().filter(|last| last.name == name) {
            Some(last) => last.partitions.push(partition),
            None => response.topics.push(OngoingTopicReassignment { name, partitions: vec![partition] }),
        }
    }
    Ok(response)
}

/// Returns the brokers of `left` that are not in `right`.
fn difference(left: &[BrokerId], right: &[BrokerId]) -> Vec<BrokerId> {
    left.iter().copied().filter(|broker| !right.contains(broker)).collect()
}
