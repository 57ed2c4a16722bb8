//! DeleteRecords v0-2 (KIP-107): moves the log start offset; -1 deletes all records. The partition's state machine validates the offset.
//! The handler can't, because readers do not see records that were acknowledged with `acks=1` until they are durable.

use std::collections::BTreeMap;

use klamm_partition::{Command, MoveLogStartError, Reply};
use klamm_protocol::{
    DeleteRecordsRequest, DeleteRecordsResponse, ErrorCode, Uuid,
    delete_records::{DeleteRecordsPartitionResult, DeleteRecordsTopicResult},
};

use crate::{
    MetadataService,
    auth::authorizer::{Operation, Resource},
    concurrent::Concurrent,
    observability::audit,
    request::{
        context::{NoResponse, Routed},
        errors,
    },
    zones::forward,
};

/// The offset that requests the deletion of all records.
const DELETE_ALL_OFFSET: i64 = -1;

pub(crate) async fn handle<'a>(
    incoming: &Routed<'_, MetadataService>,
    request: DeleteRecordsRequest<'a>,
) -> Result<DeleteRecordsResponse<'a>, NoResponse> {
    let (mut topics, mut deletions) = (Vec::with_capacity(request.topics.len()), Concurrent::new());
    for topic in &request.topics {
        // As in Kafka, the last entry wins if a partition is listed twice, and a topic without partitions is omitted from the response.
        let offsets =
            BTreeMap::from_iter(topic.partitions.iter().map(|each| (each.partition_index, each.offset)));
        if offsets.is_empty() {
            continue;
        }
        let (position, name) = (topics.len(), &*topic.name);
        topics.push(DeleteRecordsTopicResult { name: topic.name.clone(), partitions: Vec::new() });
        for (index, offset) in offsets {
            deletions
                .add(async move { (position, index, delete(incoming, name, index, offset).await) })
                .await;
        }
    }
    for (position, partition_index, result) in deletions.finish().await {
        let (low_watermark, error_code) =
            result.map_or_else(|code| (-1, code), |start| (start, ErrorCode::NONE));
        topics[position].partitions.push(DeleteRecordsPartitionResult {
            partition_index,
            low_watermark,
            error_code,
        });
    }
    Ok(forward::delete_records(incoming, DeleteRecordsResponse { topics, ..Default::default() }).await)
}

async fn delete(
    incoming: &Routed<'_, MetadataService>,
    name: &str,
    index: i32,
    offset: i64,
) -> Result<i64, ErrorCode> {
    if !incoming.authorize(Operation::Delete, Resource::Topic(name)) {
        return Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED);
    }
    let topic = incoming.service.topic(name, Uuid::ZERO)?;
    let is_protected = incoming.service.protection_of(&topic).is_some();
    let located = incoming.service.locate(topic, index)?;
    if is_protected {
        return Err(ErrorCode::POLICY_VIOLATION);
    }
    let to = (offset != DELETE_ALL_OFFSET).then_some(offset);
    let command = Command::MoveLogStart { partition: located.id, to };
    match located.shard.shard.submit_one(command).await.map_err(|error| errors::shard_error_code(&error))? {
        Reply::Moved(Ok(start)) => {
            audit::records_deleted(incoming, name, index, start);
            Ok(start)
        }
        Reply::Moved(Err(MoveLogStartError::OutOfRange)) => Err(ErrorCode::OFFSET_OUT_OF_RANGE),
        Reply::Moved(Err(MoveLogStartError::UnknownPartition | MoveLogStartError::Moving)) => {
            Err(ErrorCode::NOT_LEADER_OR_FOLLOWER)
        }
        _ => Err(ErrorCode::KAFKA_STORAGE_ERROR),
    }
}
