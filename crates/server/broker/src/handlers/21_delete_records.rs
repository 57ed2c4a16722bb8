//! DeleteRecords v0-2 (KIP-107): moves the log start offset; -1 deletes all records. The partition's state machine validates the offset.
//! The handler can't, because readers do not see records that were acknowledged with `acks=1` until they are durable.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use klamm_partition::{Command, MoveLogStartError, Reply};
use klamm_protocol::{
    DeleteRecordsRequest, DeleteRecordsResponse, ErrorCode, Uuid,
    delete_records::{DeleteRecordsPartitionResult, DeleteRecordsTopicResult},
};

use crate::{
    MetadataService,
    auth::authorizer::{Operation, Resource},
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
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        // As in Kafka, the last entry wins if a partition is listed twice, and a topic without partitions is omitted from the response.
        let mut by_index = BTreeMap::new();
        for requested in topic.partitions {
            by_index.insert(requested.partition_index, requested);
        }
        if by_index.is_empty() {
            continue;
        }
        // Delete concurrently, because each deletion waits for the store.
        let deleted = by_index.into_values().map(async |requested| {
            let (low_watermark, error_code) =
                match delete(incoming, &topic.name, requested.partition_index, requested.offset).await {
                    Ok(low_watermark) => (low_watermark, ErrorCode::NONE),
                    Err(error_code) => (-1, error_code),
                };
            DeleteRecordsPartitionResult {
                partition_index: requested.partition_index,
                low_watermark,
                error_code,
            }
        });
        let partitions = join_all(deleted).await;
        topics.push(DeleteRecordsTopicResult { name: topic.name, partitions });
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
