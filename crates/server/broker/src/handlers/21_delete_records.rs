//! DeleteRecords v0-2 (KIP-107): moves the log start offset; -1 deletes all records. The partition's machine checks
//! the offset, not the handler: readers do not see records that `acks=1` acknowledged until these are durable.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use klamm_partition::{Command, MoveError, Reply};
use klamm_protocol::{
    DeleteRecordsRequest, DeleteRecordsResponse, ErrorCode, Uuid,
    delete_records::{DeleteRecordsPartitionResult, DeleteRecordsTopicResult},
};

use crate::{
    auth::authorizer::{Operation, Resource},
    observability::audit,
    request::{
        context::{Incoming, Stop},
        errors,
    },
};

/// Asks for all records.
const ALL: i64 = -1;

pub(crate) async fn handle<'a>(
    incoming: &Incoming,
    request: DeleteRecordsRequest<'a>,
) -> Result<DeleteRecordsResponse<'a>, Stop> {
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        // Kafka keeps these in a map: of a partition that is named twice, the last word counts; a topic without any is
        // not in the answer.
        let mut asked_of = BTreeMap::new();
        for asked in topic.partitions {
            asked_of.insert(asked.partition_index, asked);
        }
        if asked_of.is_empty() {
            continue;
        }
        // All at once: each waits for the store.
        let deleted = asked_of.into_values().map(async |asked| {
            let (low_watermark, error_code) =
                match delete(incoming, &topic.name, asked.partition_index, asked.offset).await {
                    Ok(low_watermark) => (low_watermark, ErrorCode::NONE),
                    Err(error_code) => (-1, error_code),
                };
            DeleteRecordsPartitionResult { partition_index: asked.partition_index, low_watermark, error_code }
        });
        let partitions = join_all(deleted).await;
        topics.push(DeleteRecordsTopicResult { name: topic.name, partitions });
    }
    Ok(DeleteRecordsResponse { topics, ..Default::default() })
}

async fn delete(incoming: &Incoming, name: &str, index: i32, offset: i64) -> Result<i64, ErrorCode> {
    if !incoming.authorize(Operation::Delete, Resource::Topic(name)) {
        return Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED);
    }
    let topic = incoming.broker.topic(name, Uuid::ZERO)?;
    let is_kept = !incoming.broker.tunables().log.with(&topic.configs).cleanup_delete;
    let is_kept = is_kept || incoming.broker.require_writable(&topic).is_err();
    let located = incoming.broker.locate(topic, index)?;
    if is_kept {
        return Err(ErrorCode::POLICY_VIOLATION);
    }
    let to = (offset != ALL).then_some(offset);
    let command = Command::MoveLogStart { partition: located.id, to };
    match located.shard.shard.ask(command).await.map_err(|error| errors::of_shard(&error))? {
        Reply::Moved(Ok(start)) => {
            audit::records_deleted(incoming, name, index, start);
            Ok(start)
        }
        Reply::Moved(Err(MoveError::OutOfRange)) => Err(ErrorCode::OFFSET_OUT_OF_RANGE),
        Reply::Moved(Err(MoveError::UnknownPartition | MoveError::Moving)) => {
            Err(ErrorCode::NOT_LEADER_OR_FOLLOWER)
        }
        _ => Err(ErrorCode::KAFKA_STORAGE_ERROR),
    }
}
