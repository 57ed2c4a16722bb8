//! Heartbeat v0-4.

use klamm_group::{Event, GroupResponse, Heartbeat};
use klamm_protocol::{ErrorCode, HeartbeatRequest, HeartbeatResponse};

use crate::{
    CoordinatorService,
    auth::authorizer::{Operation, Resource},
    groups,
    request::context::{NoResponse, Routed},
};

pub(crate) async fn handle(
    incoming: &Routed<'_, CoordinatorService>,
    request: HeartbeatRequest<'_>,
) -> Result<HeartbeatResponse, NoResponse> {
    let respond = |error_code| Ok(HeartbeatResponse { error_code, ..Default::default() });
    if !incoming.authorize(Operation::Read, Resource::Group(&request.group_id)) {
        return respond(ErrorCode::GROUP_AUTHORIZATION_FAILED);
    }
    let heartbeat = Heartbeat {
        group: (&*request.group_id).into(),
        member: (&*request.member_id).into(),
        instance: request.group_instance_id.as_deref().map(Into::into),
        generation: request.generation_id,
    };
    match incoming
        .service
        .send_group_event(&request.group_id, move |token| Event::Heartbeat(token, heartbeat))
        .await
    {
        Ok(GroupResponse::Heartbeat(result)) => {
            respond(result.err().map_or(ErrorCode::NONE, groups::wire_code))
        }
        Ok(_) => respond(ErrorCode::UNKNOWN_SERVER_ERROR),
        Err(error_code) => respond(error_code),
    }
}
