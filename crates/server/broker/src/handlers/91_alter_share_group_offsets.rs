//! AlterShareGroupOffsets v0 (KIP-932): sets the start offsets of a share group that has no members, and drops the state of its in-flight
//! records in those partitions. It creates the group if it does not exist.

use std::collections::BTreeMap;

use klamm_group::ShareOperation;
use klamm_model::{PartitionId, TopicId};
use klamm_protocol::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, ErrorCode, Uuid,
    alter_share_group_offsets::{
        AlterShareGroupOffsetsResponsePartition as Partition, AlterShareGroupOffsetsResponseTopic as Topic,
    },
};

use crate::{
    ShareService,
    auth::authorizer::Operation,
    observability::audit,
    request::context::{NoResponse, Routed},
    share::requests::{Refusal, check_share_access, message},
};

pub(crate) async fn handle<'a>(
    incoming: &Routed<'_, ShareService>,
    request: AlterShareGroupOffsetsRequest<'a>,
) -> Result<AlterShareGroupOffsetsResponse<'a>, NoResponse> {
    Ok(match alter(incoming, request).await {
        Ok(responses) => AlterShareGroupOffsetsResponse { responses, ..Default::default() },
        Err((error_code, reason)) => AlterShareGroupOffsetsResponse {
            error_code,
            error_message: reason.map(Into::into),
            ..Default::default()
        },
    })
}

async fn alter<'a>(
    incoming: &Routed<'_, ShareService>,
    request: AlterShareGroupOffsetsRequest<'a>,
) -> Result<Vec<Topic<'a>>, Refusal> {
    check_share_access(incoming, Operation::Read, &request.group_id)?;
    let (mut offsets, mut responses) = (BTreeMap::new(), Vec::with_capacity(request.topics.len()));
    for requested in request.topics {
        let found = incoming.find_authorized_topic(Operation::Read, &requested.topic_name, Uuid::ZERO);
        let topic = found.as_ref().map_or(TopicId::ZERO, |topic| topic.id);
        let partitions = requested.partitions.iter().map(|partition| {
            let index = partition.partition_index;
            let error_code = match &found {
                Err(code) => *code,
                Ok(known) if !known.has_partition(index) => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
                Ok(_) if partition.start_offset < 0 => ErrorCode::OFFSET_OUT_OF_RANGE,
                Ok(_) => {
                    offsets.insert(PartitionId { topic, index }, partition.start_offset);
                    ErrorCode::NONE
                }
            };
            Partition {
                partition_index: index,
                error_code,
                error_message: error_code.is_err().then(|| message(error_code).into()),
            }
        });
        responses.push(Topic {
            topic_id: Uuid(topic.0),
            partitions: partitions.collect(),
            topic_name: requested.topic_name,
        });
    }
    let partitions = offsets.len();
    let offsets = offsets.into_iter().map(|(id, start)| (id, start, Vec::new())).collect();
    incoming.service.call_share_coordinator(&request.group_id, ShareOperation::SetOffsets(offsets)).await?;
    audit::share_offsets_reset(incoming, &request.group_id, partitions);
    Ok(responses)
}
