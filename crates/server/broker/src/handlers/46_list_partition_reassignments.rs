//! ListPartitionReassignments v0 (KIP-455): partitions that move to another broker. Moves to another storage class are none.

use klamm_model::PartitionId;
use klamm_protocol::{
    ErrorCode, ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse, Str,
    list_partition_reassignments::{OngoingPartitionReassignment, OngoingTopicReassignment},
};

use crate::{
    auth::authorizer::{Operation, Resource},
    request::context::{Incoming, Stop},
};

pub(crate) async fn handle<'a>(
    incoming: &Incoming,
    request: ListPartitionReassignmentsRequest<'a>,
) -> Result<ListPartitionReassignmentsResponse<'a>, Stop> {
    let mut response = ListPartitionReassignmentsResponse { error_message: None, ..Default::default() };
    if !incoming.authorize(Operation::Describe, Resource::Cluster) {
        response.error_code = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
        return Ok(response);
    }
    let is_asked = |name: &str, index: i32| {
        let Some(topics) = &request.topics else { return true };
        topics.iter().any(|topic| topic.name == name && topic.partition_indexes.contains(&index))
    };
    let image = incoming.broker.local_shards.image.load();
    for (id, one) in image.reassignments() {
        let PartitionId { topic, index: partition_index } = id;
        let (Some(topic), Some(place)) = (image.topic(topic), image.partition(id)) else { continue };
        if !is_asked(topic.name.as_str(), partition_index) {
            continue;
        }
        let adding = image.owner(one.to).map(|(owner, _)| owner);
        let mut replicas = incoming.broker.led(id, &place).replicas;
        // As in Kafka, the replicas include those that are being added. Metadata need not name them.
        let unnamed = adding.filter(|adding| !replicas.contains(adding));
        replicas.extend(unnamed);
        let partition = OngoingPartitionReassignment {
            partition_index,
            replicas,
            adding_replicas: adding.into_iter().collect(),
            removing_replicas: Vec::new(),
        };
        let name: Str<'_> = topic.name.to_string().into();
        match response.topics.last_mut().filter(|last| last.name == name) {
            Some(last) => last.partitions.push(partition),
            None => response.topics.push(OngoingTopicReassignment { name, partitions: vec![partition] }),
        }
    }
    Ok(response)
}
