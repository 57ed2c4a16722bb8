//! ShareGroupHeartbeat v1 (KIP-932). Like all APIs of share groups, it needs the feature `share.version`.

use std::sync::Arc;

use klamm_group::{LEAVE_EPOCH, Partitions, ShareHeartbeat, ShareOperation, TOPICS_MAX};
use klamm_protocol::{
    ErrorCode, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse, Str, Uuid,
    share_group_heartbeat::{Assignment, TopicPartitions},
};

use crate::{
    ShareService,
    auth::authorizer::{Operation, Resource},
    groups::errors::InvalidHeartbeat,
    request::context::{NoResponse, Routed},
    share::requests::{Refusal, check_share_access},
};

pub(crate) async fn handle<'a>(
    incoming: &Routed<'_, ShareService>,
    request: ShareGroupHeartbeatRequest<'a>,
) -> Result<ShareGroupHeartbeatResponse<'a>, NoResponse> {
    Ok(heartbeat(incoming, request).await.unwrap_or_else(|(error_code, message)| {
        ShareGroupHeartbeatResponse {
            error_code,
            error_message: message.map(Into::into),
            ..Default::default()
        }
    }))
}

async fn heartbeat<'a>(
    incoming: &Routed<'_, ShareService>,
    request: ShareGroupHeartbeatRequest<'a>,
) -> Result<ShareGroupHeartbeatResponse<'a>, Refusal> {
    check_share_access(incoming, Operation::Read, &request.group_id)?;
    if !request
        .subscribed_topic_names
        .iter()
        .flatten()
        .all(|name| incoming.authorize(Operation::Describe, Resource::Topic(name)))
    {
        return Err((ErrorCode::TOPIC_AUTHORIZATION_FAILED, None));
    }
    validate(&request).map_err(|error| (ErrorCode::INVALID_REQUEST, Some(error.to_string())))?;
    let limits = incoming.service.configs.share_membership_settings(&request.group_id);
    let names = |names: &Vec<Str<'_>>| Arc::new(names.iter().map(|name| Arc::from(&**name)).collect());
    let heartbeat = ShareHeartbeat {
        member: (&*request.member_id).into(),
        epoch: request.member_epoch,
        rack: request.rack_id.as_deref().map(Into::into),
        client_id: incoming.client.name.clone(),
        client_host: format!("/{}", incoming.peer.ip().to_canonical()).into(),
        topics: request.subscribed_topic_names.as_ref().map(names),
        session_timeout_ms: limits.session_timeout_ms,
        members_max: limits.members_max,
    };
    let progress = incoming
        .service
        .call_share_coordinator(&request.group_id, ShareOperation::Heartbeat(heartbeat))
        .await?;
    Ok(ShareGroupHeartbeatResponse {
        member_id: Some(request.member_id),
        member_epoch: progress.epoch,
        heartbeat_interval_ms: if progress.epoch == LEAVE_EPOCH { 0 } else { limits.heartbeat_interval_ms },
        assignment: progress.assigned.as_ref().map(assignment),
        ..Default::default()
    })
}

fn validate(request: &ShareGroupHeartbeatRequest<'_>) -> Result<(), InvalidHeartbeat> {
    let texts = [
        ("MemberId", Some(&request.member_id)),
        ("GroupId", Some(&request.group_id)),
        ("RackId", request.rack_id.as_ref()),
    ];
    if let Some((field, _)) = texts.iter().find(|(_, text)| text.is_some_and(|text| text.trim().is_empty())) {
        return Err(InvalidHeartbeat::EmptyField(field));
    }
    let topics = request.subscribed_topic_names.as_ref().map_or(0, Vec::len);
    match request.member_epoch {
        _ if topics > TOPICS_MAX => Err(InvalidHeartbeat::TooManyTopics(TOPICS_MAX)),
        0 if topics == 0 => Err(InvalidHeartbeat::NoShareSubscription),
        epoch if epoch < LEAVE_EPOCH => Err(InvalidHeartbeat::MemberEpoch),
        _ => Ok(()),
    }
}

fn assignment(partitions: &Partitions) -> Assignment {
    let partitions: Vec<_> = partitions.iter().collect();
    let topics = partitions.chunk_by(|a, b| a.topic == b.topic).map(|topic| TopicPartitions {
        topic_id: Uuid(topic[0].topic.0),
        partitions: topic.iter().map(|partition| partition.index).collect(),
    });
    Assignment { topic_partitions: topics.collect() }
}
