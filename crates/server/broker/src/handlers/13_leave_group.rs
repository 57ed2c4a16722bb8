//! LeaveGroup v0-5. v3: several members at once, static ones by their instance id (KIP-345).

use klamm_group::{Event, GroupResponse, Leave, LeavingMember};
use klamm_protocol::{
    ErrorCode, LeaveGroupRequest, LeaveGroupResponse,
    leave_group::{MemberIdentity, MemberResponse},
};

use crate::{
    CoordinatorService,
    auth::authorizer::{Operation, Resource},
    groups,
    request::context::{NoResponse, Routed},
};

/// The first version in which several members can leave in one request.
const MULTIPLE_MEMBERS_SINCE: i16 = 3;

pub(crate) async fn handle<'a>(
    incoming: &Routed<'_, CoordinatorService>,
    request: LeaveGroupRequest<'a>,
) -> Result<LeaveGroupResponse<'a>, NoResponse> {
    let respond = |error_code| Ok(LeaveGroupResponse { error_code, ..Default::default() });
    if !incoming.authorize(Operation::Read, Resource::Group(&request.group_id)) {
        return respond(ErrorCode::GROUP_AUTHORIZATION_FAILED);
    }
    let batched = incoming.version >= MULTIPLE_MEMBERS_SINCE;
    let leaving = if batched {
        request.members
    } else {
        vec![MemberIdentity { member_id: request.member_id, ..Default::default() }]
    };
    let to_leaving = |identity: &MemberIdentity<'_>| LeavingMember {
        member: (&*identity.member_id).into(),
        instance: identity.group_instance_id.as_deref().map(Into::into),
    };
    let leave =
        Leave { group: (&*request.group_id).into(), members: leaving.iter().map(to_leaving).collect() };
    let results = match incoming
        .service
        .send_group_event(&request.group_id, move |token| Event::Leave(token, leave))
        .await
    {
        Ok(GroupResponse::Leave(Ok(results))) => results,
        Ok(GroupResponse::Leave(Err(error))) => return respond(groups::wire_code(error)),
        Ok(_) => return respond(ErrorCode::UNKNOWN_SERVER_ERROR),
        Err(error_code) => return respond(error_code),
    };
    let codes = results.into_iter().map(|result| result.err().map_or(ErrorCode::NONE, groups::wire_code));
    if !batched {
        return respond(codes.into_iter().next().unwrap_or_default());
    }
    let member = |(identity, error_code): (MemberIdentity<'a>, ErrorCode)| MemberResponse {
        member_id: identity.member_id,
        group_instance_id: identity.group_instance_id,
        error_code,
    };
    Ok(LeaveGroupResponse {
        members: leaving.into_iter().zip(codes).map(member).collect(),
        ..Default::default()
    })
}
