//! DeleteGroups v0-3 (KIP-229). v3: the error message is null, as Kafka's is for these errors.

use std::collections::HashSet;

use klamm_group::{Event, GroupId, GroupResponse};
use klamm_protocol::{
    DeleteGroupsRequest, DeleteGroupsResponse, ErrorCode, delete_groups::DeletableGroupResult,
};

use crate::{
    CoordinatorService,
    auth::authorizer::{Operation, Resource},
    concurrent::Concurrent,
    groups,
    observability::audit,
    request::context::{NoResponse, Routed},
};

pub(crate) async fn handle<'a>(
    incoming: &Routed<'_, CoordinatorService>,
    request: DeleteGroupsRequest<'a>,
) -> Result<DeleteGroupsResponse<'a>, NoResponse> {
    // As in Kafka, a group that is listed twice gets one result.
    let (mut groups, mut seen) = (request.groups_names, HashSet::new());
    groups.retain(|group| seen.insert(group.to_string()));
    let mut results = Concurrent::new();
    for group_id in groups {
        let result = async move {
            let error_code = delete(incoming, &group_id).await.err().unwrap_or_default();
            DeletableGroupResult { group_id, error_code, error_message: None }
        };
        results.add(result).await;
    }
    Ok(DeleteGroupsResponse { results: results.finish().await, ..Default::default() })
}

async fn delete(incoming: &Routed<'_, CoordinatorService>, group: &str) -> Result<(), ErrorCode> {
    if !incoming.authorize(Operation::Delete, Resource::Group(group)) {
        return Err(ErrorCode::GROUP_AUTHORIZATION_FAILED);
    }
    let id = GroupId::from(group);
    match incoming.service.send_group_event(group, move |token| Event::DeleteGroup(token, id)).await? {
        GroupResponse::DeleteGroup(result) => {
            result.map_err(groups::wire_code).map(|()| audit::group_deleted(incoming, group))
        }
        _ => Err(ErrorCode::UNKNOWN_SERVER_ERROR),
    }
}
