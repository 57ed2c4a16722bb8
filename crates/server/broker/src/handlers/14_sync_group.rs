//! SyncGroup v0-5. The response waits for the group leader's assignment.

use bytes::Bytes;
use klamm_group::{Event, GroupResponse, Sync};
use klamm_protocol::{Blob, ErrorCode, SyncGroupRequest, SyncGroupResponse};

use crate::{
    CoordinatorService,
    auth::authorizer::{Operation, Resource},
    groups,
    request::context::{NoResponse, Routed},
};

/// The first version that must include the protocol's type and name (KIP-559).
const PROTOCOL_NAME_REQUIRED_SINCE: i16 = 5;

pub(crate) async fn handle<'a>(
    incoming: &Routed<'_, CoordinatorService>,
    request: SyncGroupRequest<'a>,
) -> Result<SyncGroupResponse<'a>, NoResponse> {
    let refuse = |error_code| Ok(SyncGroupResponse { error_code, ..Default::default() });
    let has_protocol = request.protocol_type.is_some() && request.protocol_name.is_some();
    if incoming.version >= PROTOCOL_NAME_REQUIRED_SINCE && !has_protocol {
        return refuse(ErrorCode::INCONSISTENT_GROUP_PROTOCOL);
    }
    if !incoming.authorize(Operation::Read, Resource::Group(&request.group_id)) {
        return refuse(ErrorCode::GROUP_AUTHORIZATION_FAILED);
    }
    let assignment = |given: &klamm_protocol::sync_group::SyncGroupRequestAssignment<'_>| {
        ((&*given.member_id).into(), Bytes::copy_from_slice(&given.assignment))
    };
    let sync = Sync {
        group: (&*request.group_id).into(),
        member: (&*request.member_id).into(),
        instance: request.group_instance_id.as_deref().map(Into::into),
        generation: request.generation_id,
        protocol_type: request.protocol_type.as_deref().map(Into::into),
        protocol: request.protocol_name.as_deref().map(Into::into),
        assignments: request.assignments.iter().map(assignment).collect(),
    };
    let text = |text: std::sync::Arc<str>| text.to_string().into();
    let pending = incoming.service.send_group_event(&request.group_id, move |token| Event::Sync(token, sync));
    match incoming.wait_for(pending).await {
        Ok(GroupResponse::Sync(Ok(synced))) => Ok(SyncGroupResponse {
            protocol_type: synced.protocol_type.map(text),
            protocol_name: synced.protocol.map(text),
            assignment: Blob::Owned(synced.assignment.to_vec()),
            ..Default::default()
        }),
        Ok(GroupResponse::Sync(Err(error))) => refuse(groups::wire_code(error)),
        Ok(_) => refuse(ErrorCode::UNKNOWN_SERVER_ERROR),
        Err(error_code) => refuse(error_code),
    }
}
