//! OffsetDelete v0 (KIP-496).

use klamm_group::{DeleteOffsets, Event, GroupResponse};
use klamm_protocol::{
    ErrorCode, OffsetDeleteRequest, OffsetDeleteResponse, Uuid,
    offset_delete::{OffsetDeleteResponsePartition, OffsetDeleteResponseTopic},
};

use crate::{
    CoordinatorService,
    auth::authorizer::{Operation, Resource},
    groups,
    observability::audit,
    request::context::{NoResponse, Routed},
};

pub(crate) async fn handle<'a>(
    incoming: &Routed<'_, CoordinatorService>,
    request: OffsetDeleteRequest<'a>,
) -> Result<OffsetDeleteResponse<'a>, NoResponse> {
    let refuse = |error_code| Ok(OffsetDeleteResponse { error_code, ..Default::default() });
    if !incoming.authorize(Operation::Delete, Resource::Group(&request.group_id)) {
        return refuse(ErrorCode::GROUP_AUTHORIZATION_FAILED);
    }
    if request.group_id.is_empty() {
        return refuse(ErrorCode::INVALID_GROUP_ID);
    }
    let (mut topics, mut partitions, mut response_positions) = (Vec::new(), Vec::new(), Vec::new());
    for requested in request.topics {
        let topic = incoming.authorized_offset_topic(Operation::Read, &requested.name, Uuid::ZERO);
        let mut responses = Vec::with_capacity(requested.partitions.len());
        for partition in requested.partitions {
            let index = partition.partition_index;
            let error_code = match &topic {
                Err(error_code) => *error_code,
                Ok(topic) if topic.has_partition(index) => {
                    response_positions.push((topics.len(), responses.len()));
                    partitions.push((topic.name.clone(), index));
                    ErrorCode::NONE
                }
                Ok(_) => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            };
            responses.push(OffsetDeleteResponsePartition { partition_index: index, error_code });
        }
        // As in Kafka, a topic without partitions is omitted from the response.
        if responses.is_empty() {
            continue;
        }
        topics.push(OffsetDeleteResponseTopic { name: requested.name, partitions: responses });
    }
    let delete = DeleteOffsets { group: (&*request.group_id).into(), partitions };
    let results = match incoming
        .service
        .send_group_event(&request.group_id, move |token| Event::DeleteOffsets(token, delete))
        .await
    {
        Ok(GroupResponse::Offsets(Ok(results))) => results,
        Ok(GroupResponse::Offsets(Err(error))) => return refuse(groups::wire_code(error)),
        Ok(_) => return refuse(ErrorCode::UNKNOWN_SERVER_ERROR),
        Err(error_code) => return refuse(error_code),
    };
    let deleted = results.iter().filter(|result| result.is_ok()).count();
    if deleted > 0 {
        audit::offsets_deleted(incoming, &request.group_id, deleted);
    }
    for ((topic, partition), result) in response_positions.into_iter().zip(results) {
        topics[topic].partitions[partition].error_code =
            result.err().map_or(ErrorCode::NONE, groups::wire_code);
    }
    Ok(OffsetDeleteResponse { topics, ..Default::default() })
}
