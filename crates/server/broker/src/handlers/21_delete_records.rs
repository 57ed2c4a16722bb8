//! DeleteRecords v0-2 (KIP-107): moves the log start offset; -1 deletes all records. The partition's state machine validates the offset.
//! The handler can't, because readers do not see records that were acknowledged with `acks=1` until they are durable.
//!
//! An exported topic's records are deleted only once its Iceberg table has them.

use std::{collections::BTreeMap, sync::Arc};

use klamm_partition::{Command, MoveLogStartError, Reply};
use klamm_protocol::{
    DeleteRecordsRequest, DeleteRecordsResponse, ErrorCode, Uuid,
    delete_records::{DeleteRecordsPartitionResult, DeleteRecordsTopicResult},
};

use crate::{
    MetadataService,
    auth::authorizer::{Operation, Resource},
    concurrent::Concurrent,
    iceberg,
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
    let (mut topics, mut waits) = (Vec::with_capacity(request.topics.len()), Concurrent::new());
    for topic in &request.topics {
        // As in Kafka, the last entry wins if a partition is listed twice, and a topic without partitions is omitted from the response.
        let mut offsets =
            BTreeMap::from_iter(topic.partitions.iter().map(|each| (each.partition_index, each.offset)));
        if offsets.is_empty() {
            continue;
        }
        let (position, name) = (topics.len(), &*topic.name);
        topics.push(DeleteRecordsTopicResult { name: topic.name.clone(), partitions: Vec::new() });
        waits
            .add(async move { (position, name, await_export(incoming, name, &mut offsets).await, offsets) })
            .await;
    }
    let mut deletions = Concurrent::new();
    for (position, name, exported, offsets) in waits.finish().await {
        for (index, offset) in offsets {
            let deletion = async move {
                exported?;
                delete(incoming, name, index, offset).await
            };
            deletions.add(async move { (position, index, deletion.await) }).await;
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

/// Waits until a topic's table has the records that are to be deleted. It fixes the offsets, so that no later records go with them.
async fn await_export(
    incoming: &Routed<'_, MetadataService>,
    name: &str,
    offsets: &mut BTreeMap<i32, i64>,
) -> Result<(), ErrorCode> {
    let (service, mut wanted) = (incoming.service, Vec::new());
    let topic = service.topic(name, Uuid::ZERO).ok().filter(|topic| iceberg::is_exported(&topic.configs));
    let Some(topic) = topic.filter(|_| incoming.may(Operation::Delete, Resource::Topic(name))) else {
        return Ok(());
    };
    for (index, offset) in offsets {
        let Ok((view, _)) = service.locate(Arc::clone(&topic), *index).and_then(|located| located.view(-1))
        else {
            continue;
        };
        let watermarks = view.watermarks();
        *offset = if *offset == DELETE_ALL_OFFSET { watermarks.high_watermark } else { *offset };
        wanted.extend(
            (*offset > watermarks.log_start).then_some((*index, watermarks.high_watermark.min(*offset))),
        );
    }
    Box::pin(service.await_export(&topic, &wanted)).await.then_some(()).ok_or(ErrorCode::POLICY_VIOLATION)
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
