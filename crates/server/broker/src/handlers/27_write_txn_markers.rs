//! WriteTxnMarkers v1-2: ends a producer's open transaction in partitions, without its coordinator. Administrators use it for hanging
//! transactions (KIP-664, `kafka-transactions abort`). Klamm's own coordinators use a peer call instead.

use klamm_partition::{Command, EndTransactionError, Reply, TransactionEnd};
use klamm_protocol::{
    ErrorCode, Uuid, WriteTxnMarkersRequest, WriteTxnMarkersResponse,
    write_txn_markers::{
        WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
    },
};

use crate::{
    AccessService,
    auth::authorizer::{Operation, Resource},
    concurrent::Concurrent,
    observability::audit,
    request::{
        context::{NoResponse, Routed},
        errors,
        response_budget::UnknownPartitionCounter,
    },
    zones::forward,
};

pub(crate) async fn handle<'a>(
    incoming: &Routed<'_, AccessService>,
    request: WriteTxnMarkersRequest<'a>,
) -> Result<WriteTxnMarkersResponse<'a>, NoResponse> {
    let is_authorized = incoming.may(Operation::ClusterAction, Resource::Cluster)
        || incoming.authorize(Operation::Alter, Resource::Cluster);
    let mut writes = Concurrent::new();
    for marker in &request.markers {
        let ending = TransactionEnd {
            producer_id: marker.producer_id,
            producer_epoch: marker.producer_epoch,
            number: None,
            commit: marker.transaction_result,
            coordinator_epoch: marker.coordinator_epoch,
        };
        for topic in marker.topics.iter().take(if is_authorized { usize::MAX } else { 0 }) {
            for &index in &topic.partition_indexes {
                writes.add(write_marker(incoming, &topic.name, index, ending)).await;
            }
        }
    }
    let mut codes = writes.finish().await.into_iter();
    let (mut markers, mut unknown) =
        (Vec::with_capacity(request.markers.len()), UnknownPartitionCounter::default());
    for marker in request.markers {
        let mut topics = Vec::with_capacity(marker.topics.len());
        for topic in marker.topics {
            let mut partitions = Vec::with_capacity(topic.partition_indexes.len());
            for partition_index in topic.partition_indexes {
                let error_code = codes.next().unwrap_or(ErrorCode::CLUSTER_AUTHORIZATION_FAILED);
                if error_code == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION {
                    unknown.count_one()?;
                }
                partitions.push(WritableTxnMarkerPartitionResult { partition_index, error_code });
            }
            topics.push(WritableTxnMarkerTopicResult { name: topic.name, partitions });
        }
        markers.push(WritableTxnMarkerResult { producer_id: marker.producer_id, topics });
    }
    Ok(forward::write_markers(incoming, WriteTxnMarkersResponse { markers }).await)
}

async fn write_marker(
    incoming: &Routed<'_, AccessService>,
    name: &str,
    index: i32,
    ending: TransactionEnd,
) -> ErrorCode {
    if ending.producer_id < 0 {
        return ErrorCode::INVALID_REQUEST;
    }
    let resource = Resource::Topic(name);
    if incoming.service.is_audit_topic(resource) && !incoming.authorize(Operation::Write, resource) {
        return ErrorCode::TOPIC_AUTHORIZATION_FAILED;
    }
    let topic = incoming.service.metadata.topic(name, Uuid::ZERO);
    let topic = topic.and_then(|topic| {
        incoming.service.metadata.require_not_mirrored(&topic).map(|()| topic).map_err(|(code, _)| code)
    });
    let located = match topic.and_then(|topic| incoming.service.metadata.locate(topic, index)) {
        Ok(located) => located,
        Err(code) => return code,
    };
    match located.shard.shard.submit_one(Command::End { partition: located.id, ending }).await {
        Ok(Reply::Ended(Ok(()))) => {
            audit::transaction_marker_written(incoming, name, index, ending);
            ErrorCode::NONE
        }
        Ok(Reply::Ended(Err(error))) => match error {
            EndTransactionError::UnknownPartition | EndTransactionError::Moving => {
                ErrorCode::NOT_LEADER_OR_FOLLOWER
            }
            EndTransactionError::StaleEpoch => ErrorCode::INVALID_PRODUCER_EPOCH,
            EndTransactionError::StaleCoordinator => ErrorCode::TRANSACTION_COORDINATOR_FENCED,
            EndTransactionError::Unreserved => ErrorCode::NOT_ENOUGH_REPLICAS,
        },
        Ok(_) => ErrorCode::KAFKA_STORAGE_ERROR,
        Err(error) => errors::shard_error_code(&error),
    }
}
