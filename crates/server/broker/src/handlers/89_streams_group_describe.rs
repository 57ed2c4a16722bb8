//! StreamsGroupDescribe v0-1 (KIP-1071), from the durable image. v1: the assignor's name, and the description of the topology's processors
//! (KIP-1331), which is never stored, as in Kafka without a plugin.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use klamm_group::{InternalTopic, MemberId, StreamsMember, TaskAssignment, TaskOffsets, Tasks};
use klamm_protocol::{
    ErrorCode, StreamsGroupDescribeRequest, StreamsGroupDescribeResponse, encode_response_frame,
    streams_group_describe::{
        Assignment, DescribedGroup, Endpoint, KeyValue, Member, Subtopology, TaskIds, TaskOffset, TopicInfo,
        Topology,
    },
};

use super::streams_group_heartbeat::check_streams_protocol_enabled;
use crate::{
    CoordinatorService,
    auth::authorizer::{Operation, Resource},
    groups::streams::{by_subtopology, owned_text, partition_count},
    request::{
        context::{NoResponse, Routed},
        response_budget::RepeatedNameBudget,
    },
};

const ASSIGNOR_NAME: &str = "sticky";
const TOPOLOGY_DESCRIPTION_NOT_STORED: i8 = 1;

pub(crate) async fn handle<'a>(
    incoming: &Routed<'_, CoordinatorService>,
    request: StreamsGroupDescribeRequest<'a>,
) -> Result<StreamsGroupDescribeResponse<'a>, NoResponse> {
    let mut repeats = RepeatedNameBudget::of(incoming);
    let mut groups = Vec::new();
    for group_id in request.group_ids {
        let mut group = describe(incoming, &group_id).unwrap_or_else(|(error_code, message)| {
            DescribedGroup { error_code, error_message: message.map(Into::into), ..Default::default() }
        });
        repeats.charge(group_id.clone(), response_bytes(&group, incoming.version))?;
        if group.error_code.is_ok() && request.include_authorized_operations {
            group.authorized_operations = incoming.authorized_operations(Resource::Group(&group_id));
        }
        if group.error_code.is_ok() && request.include_topology_description {
            group.topology_description_status = TOPOLOGY_DESCRIPTION_NOT_STORED;
        }
        groups.push(DescribedGroup { group_id, ..group });
    }
    Ok(StreamsGroupDescribeResponse { groups, ..Default::default() })
}

fn describe<'a>(
    incoming: &Routed<'_, CoordinatorService>,
    id: &str,
) -> Result<DescribedGroup<'a>, (ErrorCode, Option<String>)> {
    check_streams_protocol_enabled(incoming)?;
    if !incoming.authorize(Operation::Describe, Resource::Group(id)) {
        return Err((ErrorCode::GROUP_AUTHORIZATION_FAILED, None));
    }
    if id.is_empty() {
        return Err((ErrorCode::INVALID_GROUP_ID, None));
    }
    let image = incoming.service.coordinator_shard(id).map_err(|code| (code, None))?.image();
    let Some(group) = image.groups.get(id).and_then(|group| group.streams()) else {
        let exists = image.groups.get(id).is_some() || image.groups.share_group(id).is_some();
        let problem = if exists { "is not a streams group" } else { "not found" };
        return Err((ErrorCode::GROUP_ID_NOT_FOUND, Some(format!("Group {id:.1000} {problem}."))));
    };
    let topology = group.topology().cloned().unwrap_or_default();
    let sinks = topology.subtopologies.values().flat_map(|subtopology| &subtopology.repartition_sinks);
    if !topology
        .required_topics()
        .chain(sinks)
        .all(|name| incoming.authorize(Operation::Describe, Resource::Topic(name)))
    {
        let message = "The described group uses topics that the client is not authorized to describe.";
        return Err((ErrorCode::TOPIC_AUTHORIZATION_FAILED, Some(message.to_owned())));
    }
    let cluster = incoming.service.local_shards.image.load();
    let derived_count = |name: &str| partition_count(&cluster, name).filter(|_| group.is_ready());
    Ok(DescribedGroup {
        group_state: group.state().name().into(),
        group_epoch: group.epoch(),
        assignment_epoch: group.assignment_epoch(),
        topology: Some(describe_topology(&topology, derived_count)),
        members: group.members().map(|(id, member)| describe_member(id, member)).collect(),
        assignor_name: Some(ASSIGNOR_NAME.into()),
        ..Default::default()
    })
}

/// Describes a topology. An internal topic without a derived partition count has the one that the application sent.
fn describe_topology(
    topology: &klamm_group::Topology,
    derived_count: impl Fn(&str) -> Option<i32>,
) -> Topology<'static> {
    let names = |names: &BTreeSet<Arc<str>>| names.iter().map(|name| owned_text(name)).collect();
    let topic = |(name, topic): (&Arc<str>, &InternalTopic)| TopicInfo {
        name: owned_text(name),
        partitions: derived_count(name).unwrap_or(topic.partitions),
        replication_factor: topic.replication_factor,
        topic_configs: key_values(&topic.configs),
    };
    let subtopologies = topology.subtopologies.iter().map(|(id, subtopology)| Subtopology {
        subtopology_id: owned_text(id),
        source_topics: names(&subtopology.sources),
        repartition_sink_topics: names(&subtopology.repartition_sinks),
        state_changelog_topics: subtopology.changelogs.iter().map(topic).collect(),
        repartition_source_topics: subtopology.repartition_sources.iter().map(topic).collect(),
    });
    Topology { epoch: topology.epoch, subtopologies: Some(subtopologies.collect()) }
}

fn describe_member(id: &MemberId, member: &StreamsMember) -> Member<'static> {
    let profile = &member.profile;
    Member {
        member_id: owned_text(id.as_str()),
        member_epoch: member.progress.epoch,
        instance_id: profile.instance.as_ref().map(|instance| owned_text(instance.as_str())),
        rack_id: profile.rack.as_deref().map(owned_text),
        client_id: owned_text(&profile.client_id),
        client_host: owned_text(&profile.client_host),
        topology_epoch: profile.topology_epoch,
        process_id: owned_text(&profile.process),
        user_endpoint: profile
            .endpoint
            .as_ref()
            .map(|endpoint| Endpoint { host: owned_text(&endpoint.host), port: endpoint.port }),
        client_tags: key_values(&profile.tags),
        task_offsets: task_offsets(&member.offsets),
        task_end_offsets: task_offsets(&member.end_offsets),
        assignment: assignment(&member.progress.assigned.to_assignment()),
        target_assignment: assignment(&member.target),
        is_classic: false,
    }
}

fn key_values(map: &BTreeMap<Arc<str>, Arc<str>>) -> Vec<KeyValue<'static>> {
    map.iter().map(|(key, value)| KeyValue { key: owned_text(key), value: owned_text(value) }).collect()
}

fn task_offsets(offsets: &TaskOffsets) -> Vec<TaskOffset<'static>> {
    let entries = offsets.iter().map(|(task, &offset)| TaskOffset {
        subtopology_id: owned_text(&task.subtopology),
        partition: task.partition,
        offset,
    });
    entries.collect()
}

fn assignment(tasks: &TaskAssignment) -> Assignment<'static> {
    let task_ids = |tasks: &Tasks| {
        by_subtopology(tasks, |subtopology_id, partitions| TaskIds { subtopology_id, partitions })
    };
    Assignment {
        active_tasks: task_ids(&tasks.active),
        standby_tasks: task_ids(&tasks.standby),
        warmup_tasks: Vec::new(),
    }
}

/// Estimates the number of bytes that a group takes in the response.
fn response_bytes(group: &DescribedGroup<'_>, version: i16) -> usize {
    if !group.error_code.is_ok() {
        return size_of_val(group);
    }
    let alone = StreamsGroupDescribeResponse { groups: vec![group.clone()], ..Default::default() };
    let parts = encode_response_frame(version, 0, &alone).map(|(parts, _)| parts).unwrap_or_default();
    size_of_val(group) + size_of_val(&group.members[..]) + parts.iter().map(|part| part.len()).sum::<usize>()
}
