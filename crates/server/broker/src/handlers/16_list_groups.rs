//! ListGroups v0-5. v4: by state (KIP-518). v5: by type (KIP-848).

use klamm_group::{GroupState, GroupType};
use klamm_protocol::{ListGroupsRequest, ListGroupsResponse, Str, list_groups::ListedGroup};

use crate::{
    CoordinatorService,
    auth::authorizer::{Operation, Resource},
    request::context::{NoResponse, Routed},
};

pub(crate) async fn handle<'a>(
    incoming: &Routed<'_, CoordinatorService>,
    request: ListGroupsRequest<'a>,
) -> Result<ListGroupsResponse<'a>, NoResponse> {
    /// Parses a list of state or type names. An empty list is no filter (None); a list of only unknown names matches nothing.
    fn parse_filter<T: PartialEq>(names: &[Str<'_>], parse: impl Fn(&str) -> Option<T>) -> Option<Vec<T>> {
        // The coordinator's task searches this list for each group, so remove the request's duplicates.
        let mut distinct = Vec::new();
        for value in names.iter().filter_map(|name| parse(name)) {
            if !distinct.contains(&value) {
                distinct.push(value);
            }
        }
        (!names.is_empty()).then_some(distinct)
    }
    let states = parse_filter(&request.states_filter, GroupState::parse);
    let types = parse_filter(&request.types_filter, GroupType::parse);
    if let Err(error_code) = incoming.service.await_complete_listing().await {
        return Ok(ListGroupsResponse { error_code, ..Default::default() });
    }
    let mut listed = Vec::new();
    for groups in incoming.service.local_shards.groups().values() {
        match groups.list(states.clone(), types.clone()).await {
            Ok(shard_groups) => listed.extend(shard_groups),
            Err(error_code) => return Ok(ListGroupsResponse { error_code, ..Default::default() }),
        }
    }
    let group = |group: klamm_group::GroupListing| ListedGroup {
        group_id: group.group.as_str().to_owned().into(),
        protocol_type: group.protocol_type.to_string().into(),
        group_state: group.state.name().into(),
        group_type: group.group_type.name().into(),
    };
    // A principal that may describe the cluster sees all groups. Any other sees only the groups that it may describe.
    let may_describe_all = incoming.may(Operation::Describe, Resource::Cluster);
    let may_describe = |group: &klamm_group::GroupListing| {
        may_describe_all || incoming.may(Operation::Describe, Resource::Group(group.group.as_str()))
    };
    Ok(ListGroupsResponse {
        groups: listed.into_iter().filter(may_describe).map(group).collect(),
        ..Default::default()
    })
}
