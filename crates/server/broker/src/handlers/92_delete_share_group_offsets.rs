//! DeleteShareGroupOffsets v0 (KIP-932): deletes a share group's offsets for the given topics. The group must have no members.

use std::collections::BTreeSet;

use klamm_group::ShareOperation;
use klamm_protocol::{
    DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse, ErrorCode, Uuid,
    delete_share_group_offsets::DeleteShareGroupOffsetsResponseTopic as Topic,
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
    request: DeleteShareGroupOffsetsRequest<'a>,
) -> Result<DeleteShareGroupOffsetsResponse<'a>, NoResponse> {
    Ok(match delete(incoming, request).await {
        Ok(responses) => DeleteShareGroupOffsetsResponse { responses, ..Default::default() },
        Err((error_code, reason)) => DeleteShareGroupOffsetsResponse {
            error_code,
            error_message: reason.map(Into::into),
            ..Default::default()
        },
    })
}

async fn delete<'a>(
    incoming: &Routed<'_, ShareService>,
    request: DeleteShareGroupOffsetsRequest<'a>,
) -> Result<Vec<Topic<'a>>, Refusal> {
    check_share_access(incoming, Operation::Delete, &request.group_id)?;
    let image = incoming
        .service
        .coordinators
        .coordinator_shard(&request.group_id)
        .map_err(|code| (code, None))?
        .image();
    let group = image.groups.share_group(&request.group_id);
    let group_topics: BTreeSet<_> = group.iter().flat_map(|group| group.topics()).map(|(id, _)| id).collect();
    let (mut deleted, mut responses) = (BTreeSet::new(), Vec::with_capacity(request.topics.len()));
    for requested in request.topics {
        let topic_name = requested.topic_name;
        responses.push(match incoming.find_authorized_topic(Operation::Read, &topic_name, Uuid::ZERO) {
            Ok(topic) if group_topics.contains(&topic.id) => {
                deleted.insert(topic.id);
                Topic { topic_name, topic_id: Uuid(topic.id.0), ..Default::default() }
            }
            found => {
                let reason = found
                    .as_ref()
                    .map_or_else(|code| message(*code), |_| "There is no offset information to delete.");
                let error_code = found.err().unwrap_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
                Topic { topic_name, error_code, error_message: Some(reason.into()), ..Default::default() }
            }
        });
    }
    let topics = deleted.len();
    incoming
        .service
        .call_share_coordinator(
            &request.group_id,
            ShareOperation::DeleteOffsets(deleted.into_iter().collect()),
        )
        .await?;
    if topics > 0 {
        audit::share_offsets_deleted(incoming, &request.group_id, topics);
    }
    Ok(responses)
}
