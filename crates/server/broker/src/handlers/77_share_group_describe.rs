//! ShareGroupDescribe v1 (KIP-932), from the durable image.

use klamm_group::{MemberId, ShareMember};
use klamm_protocol::{
    ErrorCode, ShareGroupDescribeRequest, ShareGroupDescribeResponse, Str, Uuid,
    share_group_describe::{Assignment, DescribedGroup, Member, TopicPartitions},
};

use super::metadata::AUTHORIZED_OPERATIONS_OMITTED;
use crate::{
    ShareService,
    auth::authorizer::{Operation, Resource},
    request::{
        context::{NoResponse, Routed},
        response_budget::RepeatedNameBudget,
    },
    share::requests::{Refusal, check_share_access},
};

pub(crate) async fn handle<'a>(
    incoming: &Routed<'_, ShareService>,
    request: ShareGroupDescribeRequest<'a>,
) -> Result<ShareGroupDescribeResponse<'a>, NoResponse> {
    let mut repeats = RepeatedNameBudget::of(incoming);
    let mut groups = Vec::with_capacity(request.group_ids.len());
    for group_id in request.group_ids {
        let mut group = describe(incoming, &group_id).unwrap_or_else(|(error_code, message)| {
            DescribedGroup { error_code, error_message: message.map(Into::into), ..Default::default() }
        });
        repeats.charge(
            group_id.clone(),
            size_of_val(&group) + group.members.iter().map(response_bytes).sum::<usize>(),
        )?;
        group.authorized_operations = match request.include_authorized_operations && group.error_code.is_ok()
        {
            true => incoming.authorized_operations(Resource::Group(&group_id)),
            false => AUTHORIZED_OPERATIONS_OMITTED,
        };
        groups.push(DescribedGroup { group_id, ..group });
    }
    Ok(ShareGroupDescribeResponse { groups, ..Default::default() })
}

fn describe<'a>(incoming: &Routed<'_, ShareService>, id: &str) -> Result<DescribedGroup<'a>, Refusal> {
    check_share_access(incoming, Operation::Describe, id)?;
    if id.is_empty() {
        return Err((ErrorCode::INVALID_GROUP_ID, None));
    }
    let image = incoming.service.coordinators.coordinator_shard(id).map_err(|code| (code, None))?.image();
    let Some(group) = image.groups.share_group(id) else {
        let problem = if image.groups.get(id).is_some() { "is not a share group" } else { "not found" };
        return Err((ErrorCode::GROUP_ID_NOT_FOUND, Some(format!("Group {id} {problem}."))));
    };
    let members: Vec<_> = group.members().map(|(id, member)| describe_member(incoming, id, member)).collect();
    let may_describe = |topic: &TopicPartitions<'_>| {
        incoming.authorize(Operation::Describe, Resource::Topic(&topic.topic_name))
    };
    if !members.iter().flat_map(|member| &member.assignment.topic_partitions).all(may_describe) {
        let message = "The group has described topic(s) that the client is not authorized to describe.";
        return Err((ErrorCode::TOPIC_AUTHORIZATION_FAILED, Some(message.to_owned())));
    }
    Ok(DescribedGroup {
        group_state: group.state().name().into(),
        group_epoch: group.epoch(),
        assignment_epoch: group.epoch(),
        assignor_name: "simple".into(),
        members,
        ..Default::default()
    })
}

/// Describes a member of a share group. Deleted topics are omitted from its assignment.
fn describe_member<'a>(
    incoming: &Routed<'_, ShareService>,
    id: &MemberId,
    member: &ShareMember,
) -> Member<'a> {
    let text = |text: &str| -> Str<'a> { text.to_owned().into() };
    let (cluster, partitions) =
        (incoming.service.local_shards.image.load(), member.assigned.iter().collect::<Vec<_>>());
    let topics = partitions.chunk_by(|a, b| a.topic == b.topic).filter_map(|topic| {
        Some(TopicPartitions {
            topic_id: Uuid(topic[0].topic.0),
            topic_name: text(cluster.topic(topic[0].topic)?.name.as_str()),
            partitions: topic.iter().map(|partition| partition.index).collect(),
        })
    });
    Member {
        member_id: text(id.as_str()),
        rack_id: member.rack.as_deref().map(text),
        member_epoch: member.epoch,
        client_id: text(&member.client_id),
        client_host: text(&member.client_host),
        subscribed_topic_names: member.topics.iter().map(|name| text(name)).collect(),
        assignment: Assignment { topic_partitions: topics.collect() },
    }
}

/// Estimates the number of bytes that a member takes in the response.
fn response_bytes(member: &Member<'_>) -> usize {
    let topic = |topic: &TopicPartitions<'_>| {
        size_of_val(topic) + topic.topic_name.len() + 4 * topic.partitions.len()
    };
    let texts = [&member.member_id, &member.client_id, &member.client_host].into_iter();
    let texts = texts.chain(&member.subscribed_topic_names).chain(&member.rack_id);
    size_of_val(member)
        + texts.map(|text| size_of_val(text) + text.len()).sum::<usize>()
        + member.assignment.topic_partitions.iter().map(topic).sum::<usize>()
}
