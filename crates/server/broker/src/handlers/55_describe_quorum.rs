//! DescribeQuorum v0-2. The quorum is shard 0, which holds the cluster's metadata, and its leader is the controller. The voters are the
//! brokers that have replicas of the shard, or only the controller if the metadata is in a shared store. Offsets are the shard's slots, and
//! the epoch is the shard's epoch. v1: fetch times, which are the current time for in-sync replicas. v2: the voters' addresses. There is
//! no controller listener, so they are those of the listener that received the request.

use klamm_model::ShardId;
use klamm_protocol::{
    DescribeQuorumRequest, DescribeQuorumResponse, ErrorCode,
    describe_quorum::{
        Listener, Node, ReplicaState, RequestTopicData, ResponsePartitionData, ResponseTopicData,
    },
};
use klamm_shard::ShardState;

use crate::{
    MetadataService,
    auth::authorizer::{Operation, Resource},
    request::{
        context::{NoResponse, Routed},
        errors,
    },
};

/// The first version whose response lists nodes.
const NODES_SINCE: i16 = 2;
/// The name of Kafka's metadata log topic.
const METADATA_TOPIC: &str = "__cluster_metadata";

pub(crate) async fn handle<'a>(
    incoming: &Routed<'_, MetadataService>,
    request: DescribeQuorumRequest<'a>,
) -> Result<DescribeQuorumResponse<'a>, NoResponse> {
    let service = &incoming.service;
    if !incoming.authorize(Operation::Describe, Resource::Cluster) {
        let error_code = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
        return Ok(DescribeQuorumResponse { error_code, ..Default::default() });
    }
    let is_metadata_log = matches!(&request.topics[..], [topic] if topic.topic_name == METADATA_TOPIC
        && matches!(&topic.partitions[..], [partition] if partition.partition_index == 0));
    let cluster = service.local_shards.cluster().ok();
    let serving = cluster.and_then(|cluster| match cluster.state() {
        ShardState::Serving(epoch) if is_metadata_log => Some((cluster, epoch)),
        _ => None,
    });
    let (cluster, epoch) = match serving {
        Some(serving) => serving,
        None => {
            let code = match is_metadata_log {
                true => ErrorCode::NOT_LEADER_OR_FOLLOWER,
                false => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            };
            return Ok(error_response(request.topics, code));
        }
    };
    let (id, now_ms, end) = (service.config.id, service.env.clock.wall_ms(), cluster.durable());
    let end = i64::try_from(end.0).unwrap_or(i64::MAX);
    let voter = |id, is_in_sync| ReplicaState {
        replica_id: id,
        log_end_offset: if is_in_sync { end } else { -1 },
        last_fetch_timestamp: if is_in_sync { now_ms } else { -1 },
        last_caught_up_timestamp: if is_in_sync { now_ms } else { -1 },
        ..Default::default()
    };
    let image = service.local_shards.image.load();
    let replicas = image.replicas(ShardId::CLUSTER);
    let in_sync: Vec<_> = image.in_sync(replicas).collect();
    let mut voters = vec![voter(id, true)];
    let followers = replicas.iter().map(|replica| replica.broker).filter(|follower| *follower != id);
    voters.extend(followers.map(|follower| voter(follower, in_sync.contains(&follower))));
    let partition = ResponsePartitionData {
        leader_id: id,
        leader_epoch: epoch.leader_epoch(),
        high_watermark: end,
        current_voters: voters,
        ..Default::default()
    };
    let endpoint = &incoming.endpoint;
    let nodes = service.nodes(endpoint).into_iter().chain(service.fenced_nodes(endpoint));
    let nodes = nodes
        .filter(|node| partition.current_voters.iter().any(|voter| voter.replica_id == node.id))
        .map(|node| {
            let port = u16::try_from(node.port).unwrap_or_default();
            let listener =
                Listener { name: endpoint.listener.name.clone().into(), host: node.host.into(), port };
            Node { node_id: node.id, listeners: vec![listener] }
        })
        .collect();
    Ok(DescribeQuorumResponse {
        topics: vec![ResponseTopicData { topic_name: METADATA_TOPIC.into(), partitions: vec![partition] }],
        nodes: if incoming.version >= NODES_SINCE { nodes } else { Vec::new() },
        ..Default::default()
    })
}

/// Returns a response with the same error for every requested partition.
fn error_response(requested: Vec<RequestTopicData<'_>>, error_code: ErrorCode) -> DescribeQuorumResponse<'_> {
    let message = match error_code {
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => errors::UNKNOWN_PARTITION_MESSAGE,
        other => other.text(),
    };
    let topic = |topic: RequestTopicData<'_>| {
        let partitions = topic.partitions.iter().map(|requested| ResponsePartitionData {
            partition_index: requested.partition_index,
            error_code,
            error_message: Some(message.into()),
            ..Default::default()
        });
        ResponseTopicData {
            topic_name: topic.topic_name.into_owned().into(),
            partitions: partitions.collect(),
        }
    };
    DescribeQuorumResponse { topics: requested.into_iter().map(topic).collect(), ..Default::default() }
}
