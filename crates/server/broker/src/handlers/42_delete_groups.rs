//! DeleteGroups v0-3 (KIP-229). v3: the error message is null, as Kafka's is for these errors.

use std::collections::HashSet;

use klamm_group::{Event, GroupId, GroupResponse};
use klamm_protocol::{
    DeleteGroupsRequest, DeleteGroupsResponse, ErrorCode, delete_groups::DeletableGroupResult,
};

use crate::{
    auth::authorizer::{Operation, Resource},
    groups,
    observability::audit,
    request::context::{Incoming, NoResponse},
};

pub(crate) async fn handle<'a>(
    incoming: &Incoming,
    request: DeleteGroupsRequest<'a>,
) -> Result<DeleteGroupsResponse<'a>, NoResponse> {
    let mut results = Vec::with_capacity(request.groups_names.len());
    let mut seen = HashSet::new();
    for group_id in request.groups_names {
        // As in Kafka, a group that is listed twice gets one result.
        if !seen.insert(group_id.to_string()) {
            continue;
        }
        let error_code = delete(incoming, &group_id).await.err().unwrap_or_default();
        results.push(DeletableGroupResult { group_id, error_code, error_message: None });
    }
    Ok(DeleteGroupsResponse { results, ..Default::default() })
}

async fn delete(incoming: &Incoming, group: &str) -> Result<(), ErrorCode> {
    if !incoming.authorize(Operation::Delete, Resource::Group(group)) {
        return Err(ErrorCode::GROUP_AUTHORIZATION_FAILED);
    }
    let id = GroupId::from(group);
    match incoming.broker.send_group_event(group, move |token| Event::DeleteGroup(token, id)).await? {
        GroupResponse::DeleteGroup(result) => {
            result.map_err(groups::wire_code).map(|()| audit::group_deleted(incoming, group))
        }
        _ => Err(ErrorCode::UNKNOWN_SERVER_ERROR),
    }
}
