//! ConsumerGroupDescribe v0-1 (KIP-848), from the durable image. v1: the protocol of each member (KIP-1099).

use klamm_group::{ConsumerGroup, ConsumerMember, MemberId};
use klamm_model::PartitionId;
use klamm_protocol::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, ErrorCode, Str, Uuid,
    consumer_group_describe::{Assignment, DescribedGroup, Member, TopicPartitions},
};

use super::{
    consumer_group_heartbeat::check_consumer_protocol_enabled, metadata::AUTHORIZED_OPERATIONS_OMITTED,
};
use crate::{
    CoordinatorService,
    auth::authorizer::{Operation, Resource},
    offsets_topic,
    request::{
        context::{NoResponse, Routed},
        response_budget::RepeatedNameBudget,
    },
};

const MEMBER_TYPE_CLASSIC: i8 = 0;
const MEMBER_TYPE_CONSUMER: i8 = 1;

pub(crate) async fn handle<'a>(
    incoming: &Routed<'_, CoordinatorService>,
    request: ConsumerGroupDescribeRequest<'a>,
) -> Result<ConsumerGroupDescribeResponse<'a>, NoResponse> {
    let mut repeats = RepeatedNameBudget::of(incoming);
    let mut groups = Vec::with_capacity(request.group_ids.len());
    for group_id in request.group_ids {
        let mut group = describe(incoming, &group_id).unwrap_or_else(|(error_code, message)| {
            DescribedGroup { error_code, error_message: message.map(Into::into), ..Default::default() }
        });
        repeats.charge(group_id.clone(), response_bytes(&group))?;
        group.authorized_operations = match request.include_authorized_operations && group.error_code.is_ok()
        {
            true => incoming.authorized_operations(Resource::Group(&group_id)),
            false => AUTHORIZED_OPERATIONS_OMITTED,
        };
        groups.push(DescribedGroup { group_id, ..group });
    }
    Ok(ConsumerGroupDescribeResponse { groups, ..Default::default() })
}

fn describe<'a>(
    incoming: &Routed<'_, CoordinatorService>,
    id: &str,
) -> Result<DescribedGroup<'a>, (ErrorCode, Option<String>)> {
    check_consumer_protocol_enabled(incoming)?;
    if !incoming.authorize(Operation::Describe, Resource::Group(id)) {
        return Err((ErrorCode::GROUP_AUTHORIZATION_FAILED, None));
    }
    if id.is_empty() {
        return Err((ErrorCode::INVALID_GROUP_ID, None));
    }
    let shard = incoming.service.coordinator_shard(id).map_err(|code| (code, None))?;
    let image = shard.image();
    let not_found = |problem: &str| (ErrorCode::GROUP_ID_NOT_FOUND, Some(format!("Group {id} {problem}.")));
    if image.groups.get(id).is_none() && image.groups.share_group(id).is_none() {
        return Err(not_found("not found"));
    }
    let group = image.groups.get(id).and_then(|group| group.consumer());
    let group: &ConsumerGroup = group.ok_or_else(|| not_found("is not a consumer group"))?;
    let members: Vec<_> = group.members().map(|(id, member)| describe_member(incoming, id, member)).collect();
    if !members
        .iter()
        .flat_map(assigned_topics)
        .all(|topic| incoming.authorize(Operation::Describe, Resource::Topic(&topic.topic_name)))
    {
        let message = "The group has described topic(s) that the client is not authorized to describe.";
        return Err((ErrorCode::TOPIC_AUTHORIZATION_FAILED, Some(message.to_owned())));
    }
    let default = shard.consumer_config.assignors.first().copied().filter(|_| members.is_empty());
    Ok(DescribedGroup {
        group_state: group.state().name().into(),
        group_epoch: group.epoch(),
        assignment_epoch: group.assignment_epoch(),
        assignor_name: default.unwrap_or(group.assignor()).name().into(),
        members,
        ..Default::default()
    })
}

fn describe_member<'a>(
    incoming: &Routed<'_, CoordinatorService>,
    id: &MemberId,
    member: &ConsumerMember,
) -> Member<'a> {
    let text = |text: &str| -> Str<'a> { text.to_owned().into() };
    let (profile, progress) = (&member.profile, &member.progress);
    let mut held: Vec<_> = progress.assigned.keys().chain(progress.revoking.keys()).collect();
    held.sort_unstable();
    Member {
        member_id: text(id.as_str()),
        instance_id: profile.instance.as_ref().map(|instance| text(instance.as_str())),
        rack_id: profile.rack.as_deref().map(text),
        member_epoch: member.progress.epoch,
        client_id: text(&profile.client_id),
        client_host: text(&profile.client_host),
        subscribed_topic_names: profile.topics.iter().map(|name| text(name)).collect(),
        subscribed_topic_regex: Some(text(profile.pattern.as_ref().map_or("", |pattern| &pattern.regex))),
        assignment: assignment(incoming, held),
        target_assignment: assignment(incoming, member.target.iter().collect()),
        member_type: if profile.is_classic() { MEMBER_TYPE_CLASSIC } else { MEMBER_TYPE_CONSUMER },
    }
}

/// Groups a member's sorted partitions by topic for the response. Deleted topics are omitted.
fn assignment<'a>(
    incoming: &Routed<'_, CoordinatorService>,
    partitions: Vec<&PartitionId>,
) -> Assignment<'a> {
    let cluster = incoming.service.local_shards.image.load();
    let topics = partitions.chunk_by(|a, b| a.topic == b.topic).filter_map(|topic| {
        Some(TopicPartitions {
            topic_id: Uuid(topic[0].topic.0),
            topic_name: offsets_topic::topic(&cluster, topic[0].topic)?.name.as_str().to_owned().into(),
            partitions: topic.iter().map(|partition| partition.index).collect(),
        })
    });
    Assignment { topic_partitions: topics.collect() }
}

fn assigned_topics<'m, 'a>(member: &'m Member<'a>) -> impl Iterator<Item = &'m TopicPartitions<'a>> {
    member.assignment.topic_partitions.iter().chain(&member.target_assignment.topic_partitions)
}

/// Estimates the number of bytes that a group takes in the response.
fn response_bytes(group: &DescribedGroup<'_>) -> usize {
    let topic = |topic: &TopicPartitions<'_>| {
        size_of_val(topic) + topic.topic_name.len() + 4 * topic.partitions.len()
    };
    let member = |member: &Member<'_>| {
        let texts = [&member.member_id, &member.client_id, &member.client_host].into_iter();
        let texts = texts.chain(&member.subscribed_topic_names).chain(&member.subscribed_topic_regex);
        let texts = texts.chain(&member.instance_id).chain(&member.rack_id);
        size_of_val(member)
            + texts.map(|text| size_of_val(text) + text.len()).sum::<usize>()
            + assigned_topics(member).map(topic).sum::<usize>()
    };
    size_of_val(group) + group.members.iter().map(member).sum::<usize>()
}
