//! DescribeGroups v0-6. From v6 on, a missing group is an error (KIP-1043); earlier versions report it as `Dead`. A KIP-848 consumer group
//! counts as missing here, because ConsumerGroupDescribe describes it.

use indexmap::IndexSet;
use klamm_group::{ClassicGroupDescription, DescribedMember};
use klamm_protocol::{
    Blob, DescribeGroupsRequest, DescribeGroupsResponse, ErrorCode, Str,
    describe_groups::{DescribedGroup, DescribedGroupMember},
};

use super::metadata::AUTHORIZED_OPERATIONS_OMITTED;
use crate::{
    CoordinatorService,
    auth::authorizer::{Operation, Resource},
    request::{
        context::{NoResponse, Routed},
        response_budget::RepeatedNameBudget,
    },
};

/// The first version in which a missing group is an error.
const GROUP_NOT_FOUND_ERROR_SINCE: i16 = 6;

pub(crate) async fn handle<'a>(
    incoming: &Routed<'_, CoordinatorService>,
    request: DescribeGroupsRequest<'a>,
) -> Result<DescribeGroupsResponse<'a>, NoResponse> {
    // The coordinator describes each distinct group once, but the response has an entry for every occurrence in the request.
    let mut names = IndexSet::new();
    let indexes: Vec<_> = request.groups.iter().map(|name| names.insert_full(name.to_string()).0).collect();
    let described = incoming.service.describe_groups(names.into_iter().collect()).await;
    let mut repeats = RepeatedNameBudget::of(incoming);
    let operations = |group: &str| match request.include_authorized_operations {
        true => incoming.authorized_operations(Resource::Group(group)),
        false => AUTHORIZED_OPERATIONS_OMITTED,
    };
    let mut groups = Vec::with_capacity(request.groups.len());
    for (index, group_id) in indexes.into_iter().zip(request.groups) {
        let refused = |group_id, error_code| DescribedGroup {
            error_code,
            group_id,
            authorized_operations: AUTHORIZED_OPERATIONS_OMITTED,
            ..Default::default()
        };
        let operations = operations(&group_id);
        groups.push(if !incoming.authorize(Operation::Describe, Resource::Group(&group_id)) {
            refused(group_id, ErrorCode::GROUP_AUTHORIZATION_FAILED)
        } else {
            match &described[index] {
                Err(error_code) => refused(group_id, *error_code),
                Ok(Some(group)) => {
                    repeats.charge(index, response_bytes(group))?;
                    describe(incoming.version, group_id, group, operations)
                }
                Ok(None) => missing_group(incoming, group_id, operations),
            }
        });
    }
    Ok(DescribeGroupsResponse { groups, ..Default::default() })
}

/// Estimates the number of bytes that a group takes in the response.
fn response_bytes(group: &ClassicGroupDescription) -> usize {
    let member = |member: &DescribedMember| {
        let texts = member.id.as_str().len() + member.client_id.len() + member.client_host.len();
        size_of::<DescribedGroupMember<'_>>() + texts + member.metadata.len() + member.assignment.len()
    };
    size_of::<DescribedGroup<'_>>() + group.members.iter().map(member).sum::<usize>()
}

fn missing_group<'a>(
    incoming: &Routed<'_, CoordinatorService>,
    group_id: Str<'a>,
    authorized_operations: i32,
) -> DescribedGroup<'a> {
    let is_error = incoming.version >= GROUP_NOT_FOUND_ERROR_SINCE;
    let image = incoming.service.coordinator_shard(&group_id).map(|groups| groups.image());
    let is_other_type = image.is_ok_and(|image| {
        image.groups.get(&group_id).is_some_and(|group| !group.is_classic())
            || image.groups.share_group(&group_id).is_some()
    });
    let problem = if is_other_type { "is not a classic group" } else { "not found" };
    let message = is_error.then(|| format!("Group {group_id} {problem}.").into());
    DescribedGroup {
        error_code: if is_error { ErrorCode::GROUP_ID_NOT_FOUND } else { ErrorCode::NONE },
        error_message: message,
        group_id,
        group_state: "Dead".into(),
        authorized_operations: if is_error { AUTHORIZED_OPERATIONS_OMITTED } else { authorized_operations },
        ..Default::default()
    }
}

fn describe<'a>(
    version: i16,
    group_id: Str<'a>,
    group: &ClassicGroupDescription,
    authorized_operations: i32,
) -> DescribedGroup<'a> {
    let text = |text: &str| -> Str<'a> { text.to_owned().into() };
    let member = |member: &DescribedMember| DescribedGroupMember {
        member_id: text(member.id.as_str()),
        group_instance_id: member
            .instance
            .as_ref()
            .filter(|_| version >= 4)
            .map(|instance| text(instance.as_str())),
        client_id: text(&member.client_id),
        client_host: text(&member.client_host),
        member_metadata: Blob::Owned(member.metadata.to_vec()),
        member_assignment: Blob::Owned(member.assignment.to_vec()),
    };
    DescribedGroup {
        error_code: ErrorCode::NONE,
        error_message: None,
        group_id,
        group_state: text(group.state.name()),
        protocol_type: text(&group.protocol_type),
        protocol_data: text(&group.protocol),
        members: group.members.iter().map(member).collect(),
        authorized_operations,
    }
}
