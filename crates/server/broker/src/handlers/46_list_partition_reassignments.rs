//! ListPartitionReassignments v0 (KIP-455): lists the partitions that are moving to another broker. Moves to another storage class are not
//! reassignments.

use klamm_model::{BrokerId, PartitionId};
use klamm_protocol::{
    ErrorCode, ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse, Str,
    list_partition_reassignments::{OngoingPartitionReassignment, OngoingTopicReassignment},
};

use crate::{
    MetadataService,
    auth::authorizer::{Operation, Resource},
    request::context::{NoResponse, Routed},
};

pub(crate) async fn handle<'a>(
    incoming: &Routed<'_, MetadataService>,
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
    let image = incoming.service.local_shards.image.load();
    for (id, reassignment) in image.reassignments() {
        let PartitionId { topic, index: partition_index } = id;
        let (Some(topic), Some(metadata)) = (image.topic(topic), image.partition(id)) else { continue };
        if !is_requested(topic.name.as_str(), partition_index) {
            continue;
        }
        let current = incoming.service.leadership(id, &metadata).replicas;
        let mut target: Vec<_> =
            image.replicas(reassignment.to).iter().map(|replica| replica.broker).collect();
        image.order_replicas(id, &mut target);
        let (mut adding_replicas, mut removing_replicas) = (Vec::new(), Vec::new());
        if !target.is_empty() {
            (adding_replicas, removing_replicas) =
                (difference(&target, &current), difference(&current, &target));
        }
        // In a shared store, or between shards on the same disks, the move only changes the leader.
        if adding_replicas.is_empty() && removing_replicas.is_empty() {
            adding_replicas.extend(image.owner(reassignment.to).map(|(owner, _)| owner));
        }
        // As in Kafka, the replicas are the target's, followed by those that are being removed. Metadata lists only the current ones.
        let mut replicas = target;
        replicas.extend(difference(&current, &replicas));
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
