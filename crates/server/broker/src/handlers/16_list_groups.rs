//! ListGroups v0-5. v4: by state (KIP-518). v5: by type (KIP-848).

use klamm_group::{GroupState, GroupType};
use klamm_protocol::{ListGroupsRequest, ListGroupsResponse, Str, list_groups::ListedGroup};

use crate::{
    auth::authorizer::{Operation, Resource},
    request::context::{Incoming, Stop},
};

pub(crate) async fn handle<'a>(
    incoming: &Incoming,
    request: ListGroupsRequest<'a>,
) -> Result<ListGroupsResponse<'a>, Stop> {
    /// No filter is none at all; a filter of unknown names lets nothing pass.
    fn filter<T: PartialEq>(names: &[Str<'_>], parse: impl Fn(&str) -> Option<T>) -> Option<Vec<T>> {
        // The coordinator's task searches this list for each group, so it must not have the request's repeats.
        let mut distinct = Vec::new();
        for value in names.iter().filter_map(|name| parse(name)) {
            if !distinct.contains(&value) {
                distinct.push(value);
            }
        }
        (!names.is_empty()).then_some(distinct)
    }
    let states = filter(&request.states_filter, GroupState::parse);
    let types = filter(&request.types_filter, GroupType::parse);
    let mut listed = Vec::new();
    for groups in incoming.broker.local_shards.groups().values() {
        match groups.list(states.clone(), types.clone()).await {
            Ok(some) => listed.extend(some),
            Err(error_code) => return Ok(ListGroupsResponse { error_code, ..Default::default() }),
        }
    }
    let group = |group: klamm_group::GroupListing| ListedGroup {
        group_id: group.group.as_str().to_owned().into(),
        protocol_type: group.protocol_type.to_string().into(),
        group_state: group.state.name().into(),
        group_type: group.group_type.name().into(),
    };
    // Who may see the cluster sees all of them; others see those that they may see one by one.
    let all = incoming.may(Operation::Describe, Resource::Cluster);
    let may = |group: &klamm_group::GroupListing| {
        all || incoming.may(Operation::Describe, Resource::Group(group.group.as_str()))
    };
    Ok(ListGroupsResponse {
        groups: listed.into_iter().filter(may).map(group).collect(),
        ..Default::default()
    })
}
