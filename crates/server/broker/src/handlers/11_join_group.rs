//! JoinGroup v0-9: the classic protocol. v4: a new member first receives its id, and joins again with it (KIP-394). v5: static members
//! (KIP-345). v9: the leader may skip the assignment (KIP-814).

use bytes::Bytes;
use klamm_group::{Event, GroupResponse, Join, JoinResponse, Protocol};
use klamm_protocol::{
    Blob, ErrorCode, JoinGroupRequest, JoinGroupResponse, join_group::JoinGroupResponseMember,
};

use crate::{
    CoordinatorService,
    auth::authorizer::{Operation, Resource},
    groups,
    request::context::{NoResponse, Routed},
};

pub(crate) async fn handle<'a>(
    incoming: &Routed<'_, CoordinatorService>,
    request: JoinGroupRequest<'a>,
) -> Result<JoinGroupResponse<'a>, NoResponse> {
    let version = incoming.version;
    let refuse = |error_code, member: String| {
        Ok(JoinGroupResponse {
            error_code,
            generation_id: -1,
            // Before v7 the protocol name can't be null.
            protocol_name: (version < 7).then(Default::default),
            member_id: member.into(),
            ..Default::default()
        })
    };
    if !incoming.authorize(Operation::Read, Resource::Group(&request.group_id)) {
        return refuse(ErrorCode::GROUP_AUTHORIZATION_FAILED, String::new());
    }
    let protocol = |protocol: &klamm_protocol::join_group::JoinGroupRequestProtocol<'_>| Protocol {
        name: (&*protocol.name).into(),
        metadata: Bytes::copy_from_slice(&protocol.metadata),
    };
    let join = Join {
        group: (&*request.group_id).into(),
        member: (&*request.member_id).into(),
        instance: request.group_instance_id.as_deref().map(Into::into),
        client_id: incoming.client.name.clone(),
        client_host: format!("/{}", incoming.peer.ip().to_canonical()).into(),
        session_timeout_ms: request.session_timeout_ms,
        rebalance_timeout_ms: if version == 0 {
            request.session_timeout_ms
        } else {
            request.rebalance_timeout_ms
        },
        protocol_type: (&*request.protocol_type).into(),
        protocols: request.protocols.iter().map(protocol).collect(),
        suffix: format_uuid(incoming.service.env.entropy.bytes16()),
        needs_member_id: version >= 4,
        can_skip_assignment: version >= 9,
    };
    let pending = incoming.service.send_group_event(&request.group_id, move |token| Event::Join(token, join));
    match incoming.wait_for(pending).await {
        Ok(GroupResponse::Join(Ok(joined))) => Ok(success_response(version, joined)),
        Ok(GroupResponse::Join(Err(refused))) => {
            refuse(groups::wire_code(refused.error), refused.member.as_str().to_owned())
        }
        Ok(_) => refuse(ErrorCode::UNKNOWN_SERVER_ERROR, String::new()),
        Err(error_code) => refuse(error_code, String::new()),
    }
}

fn success_response<'a>(version: i16, joined: JoinResponse) -> JoinGroupResponse<'a> {
    let text = |text: &str| text.to_owned().into();
    let member = |member: klamm_group::JoinedMember| JoinGroupResponseMember {
        member_id: text(member.id.as_str()),
        group_instance_id: member.instance.filter(|_| version >= 5).map(|instance| text(instance.as_str())),
        metadata: Blob::Owned(member.metadata.to_vec()),
    };
    JoinGroupResponse {
        generation_id: joined.generation,
        protocol_type: joined.protocol_type.as_deref().map(text),
        protocol_name: joined.protocol.as_deref().map(text),
        leader: text(joined.leader.as_str()),
        skip_assignment: joined.skip_assignment,
        member_id: text(joined.member.as_str()),
        members: joined.members.into_iter().map(member).collect(),
        ..Default::default()
    }
}

/// Formats random bytes as a version 4 UUID. As in Kafka, it follows the client id in a new member's id.
fn format_uuid(mut bytes: [u8; 16]) -> String {
    bytes[6] = bytes[6] & 0x0f | 0x40;
    bytes[8] = bytes[8] & 0x3f | 0x80;
    let hex = hex::encode(bytes);
    [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-")
}
