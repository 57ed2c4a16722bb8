//! OffsetFetch v1-10. Offsets come from the durable image. v8: several groups (KIP-709). v9: a member of a consumer group sends its epoch
//! (KIP-848). v10: topics by id. A client that requires stable offsets (KIP-447) gets UNSTABLE_OFFSET_COMMIT for a partition whose offset
//! an open transaction is committing.

use std::sync::Arc;

use klamm_group::CommittedOffset;
use klamm_model::{TopicId, TopicName};
use klamm_protocol::{
    ErrorCode, OffsetFetchRequest, OffsetFetchResponse, Str, Uuid,
    offset_fetch::{
        OffsetFetchRequestGroup, OffsetFetchRequestTopics, OffsetFetchResponseGroup,
        OffsetFetchResponsePartition, OffsetFetchResponsePartitions, OffsetFetchResponseTopic,
        OffsetFetchResponseTopics,
    },
};

use crate::{
    CoordinatorService, Coordinators,
    auth::authorizer::{Operation, Resource},
    groups,
    request::{
        context::{NoResponse, OFFSET_APIS_TOPIC_IDS_VERSION_MIN, Routed},
        response_budget::{RepeatedNameBudget, UnknownPartitionCounter},
    },
};

/// The first version whose response has an error code for the whole group.
const GROUP_ERROR_SINCE: i16 = 2;
/// The first version that can fetch the offsets of several groups.
const MULTIPLE_GROUPS_SINCE: i16 = 8;

pub(crate) async fn handle<'a>(
    incoming: &Routed<'_, CoordinatorService>,
    request: OffsetFetchRequest<'a>,
) -> Result<OffsetFetchResponse<'a>, NoResponse> {
    let mut state = ResponseState {
        repeats: RepeatedNameBudget::of(incoming),
        unknown: UnknownPartitionCounter::default(),
        images: Vec::new(),
        requires_stable: request.require_stable,
    };
    if incoming.version >= MULTIPLE_GROUPS_SINCE {
        let groups = request.groups.into_iter().map(|group| fetch_group(incoming, &mut state, group));
        let groups = groups.collect::<Result<_, NoResponse>>()?;
        return Ok(OffsetFetchResponse { groups, ..Default::default() });
    }
    let to_batched_topic =
        |topic: klamm_protocol::offset_fetch::OffsetFetchRequestTopic<'a>| OffsetFetchRequestTopics {
            name: topic.name,
            partition_indexes: topic.partition_indexes,
            ..Default::default()
        };
    let topics: Option<Vec<_>> =
        request.topics.map(|topics| topics.into_iter().map(to_batched_topic).collect());
    let topics_for_group_error = topics.as_ref().filter(|_| incoming.version < GROUP_ERROR_SINCE).cloned();
    let group = OffsetFetchRequestGroup { group_id: request.group_id, topics, ..Default::default() };
    let mut found = fetch_group(incoming, &mut state, group)?;
    if let Some(requested) = topics_for_group_error.filter(|_| found.error_code.is_err()) {
        found.topics = failed_topics(&mut state, requested, found.error_code)?;
    }
    let partition = |found: OffsetFetchResponsePartitions<'a>| OffsetFetchResponsePartition {
        partition_index: found.partition_index,
        committed_offset: found.committed_offset,
        committed_leader_epoch: found.committed_leader_epoch,
        metadata: found.metadata,
        error_code: found.error_code,
    };
    let topic = |found: OffsetFetchResponseTopics<'a>| OffsetFetchResponseTopic {
        name: found.name,
        partitions: found.partitions.into_iter().map(partition).collect(),
    };
    Ok(OffsetFetchResponse {
        topics: found.topics.into_iter().map(topic).collect(),
        error_code: found.error_code,
        ..Default::default()
    })
}

/// The state of one response while it is built. It bounds the response's size across all groups of the request.
struct ResponseState {
    /// Limits repeated offsets in the response. Each offset is identified by its memory address in the image.
    repeats: RepeatedNameBudget<usize>,
    unknown: UnknownPartitionCounter,
    /// Keeps the images alive that the offsets were read from, so that the addresses in `repeats` are not reused for other values.
    images: Vec<Arc<Coordinators>>,
    requires_stable: bool,
}

impl ResponseState {
    fn is_unstable(&self, image: &Coordinators, group: &str, topic: &TopicName, index: i32) -> bool {
        self.requires_stable && image.groups.is_unstable(group, topic, index)
    }

    fn offset_response<'a>(
        &mut self,
        index: i32,
        offset: Option<&CommittedOffset>,
    ) -> Result<OffsetFetchResponsePartitions<'a>, NoResponse> {
        if let Some(offset) = offset {
            let bytes = size_of::<OffsetFetchResponsePartitions<'_>>() + offset.metadata.len();
            self.repeats.charge(std::ptr::from_ref(offset).addr(), bytes)?;
        }
        Ok(partition_response(index, offset))
    }
}

fn fetch_group<'a>(
    incoming: &Routed<'_, CoordinatorService>,
    state: &mut ResponseState,
    requested: OffsetFetchRequestGroup<'a>,
) -> Result<OffsetFetchResponseGroup<'a>, NoResponse> {
    if !incoming.authorize(Operation::Describe, Resource::Group(&requested.group_id)) {
        let error_code = ErrorCode::GROUP_AUTHORIZATION_FAILED;
        return Ok(OffsetFetchResponseGroup { group_id: requested.group_id, topics: Vec::new(), error_code });
    }
    let image = match incoming.service.coordinator_shard(&requested.group_id) {
        Ok(groups) => &groups.image(),
        Err(error_code) => {
            return Ok(OffsetFetchResponseGroup {
                group_id: requested.group_id,
                topics: Vec::new(),
                error_code,
            });
        }
    };
    if let Some(group) = image.groups.get(&requested.group_id)
        && (requested.member_id.is_some() || requested.member_epoch >= 0)
        && let Err(error) =
            group.check_fetch(requested.member_id.as_deref().unwrap_or_default(), requested.member_epoch)
    {
        let error_code = groups::wire_code(error);
        return Ok(OffsetFetchResponseGroup { group_id: requested.group_id, topics: Vec::new(), error_code });
    }
    state.images.push(Arc::clone(image));
    let topics = match requested.topics {
        Some(topics) => {
            let topics = topics
                .into_iter()
                .map(|topic| requested_offsets(incoming, image, state, &requested.group_id, topic));
            topics.collect::<Result<_, NoResponse>>()?
        }
        None => all_offsets(incoming, image, state, &requested.group_id)?,
    };
    Ok(OffsetFetchResponseGroup { group_id: requested.group_id, topics, error_code: ErrorCode::NONE })
}

/// Repeats a group's error for each requested partition. Without these entries, a client of version 1 would conclude that the group has
/// no offsets, and reset its position.
fn failed_topics<'a>(
    state: &mut ResponseState,
    requested: Vec<OffsetFetchRequestTopics<'a>>,
    error_code: ErrorCode,
) -> Result<Vec<OffsetFetchResponseTopics<'a>>, NoResponse> {
    let mut topics = Vec::with_capacity(requested.len());
    for topic in requested {
        let mut partitions = Vec::new();
        for index in topic.partition_indexes {
            state.unknown.count_one()?;
            partitions.push(OffsetFetchResponsePartitions { error_code, ..partition_response(index, None) });
        }
        topics.push(OffsetFetchResponseTopics { name: topic.name, topic_id: topic.topic_id, partitions });
    }
    Ok(topics)
}

/// Returns the response for a partition whose offset an open transaction is committing.
fn unstable_response<'a>(index: i32) -> OffsetFetchResponsePartitions<'a> {
    OffsetFetchResponsePartitions {
        error_code: ErrorCode::UNSTABLE_OFFSET_COMMIT,
        ..partition_response(index, None)
    }
}

fn partition_response<'a>(index: i32, offset: Option<&CommittedOffset>) -> OffsetFetchResponsePartitions<'a> {
    OffsetFetchResponsePartitions {
        partition_index: index,
        committed_offset: offset.map_or(-1, |offset| offset.offset),
        committed_leader_epoch: offset.map_or(-1, |offset| offset.leader_epoch),
        metadata: Some(offset.map_or_else(String::new, |offset| offset.metadata.to_string()).into()),
        error_code: ErrorCode::NONE,
    }
}

/// Returns the group's committed offsets for the requested partitions of one topic.
fn requested_offsets<'a>(
    incoming: &Routed<'_, CoordinatorService>,
    image: &Coordinators,
    state: &mut ResponseState,
    group: &str,
    requested: OffsetFetchRequestTopics<'a>,
) -> Result<OffsetFetchResponseTopics<'a>, NoResponse> {
    let by_id = incoming.version >= OFFSET_APIS_TOPIC_IDS_VERSION_MIN;
    let topic = match by_id {
        true => incoming.authorized_offset_topic(Operation::Describe, "", requested.topic_id).map(Some),
        false if !incoming.authorize(Operation::Describe, Resource::Topic(&requested.name)) => {
            Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED)
        }
        // A topic that this broker does not know may still have offsets. Offsets of an earlier topic with the same name are ignored.
        false => Ok(incoming.service.metadata.topic(&requested.name, Uuid::ZERO).ok()),
    };
    let partition = |index: &i32| {
        let known = topic.as_ref().ok().and_then(Option::as_ref);
        if !known.is_some_and(|topic| topic.has_partition(*index)) {
            state.unknown.count_one()?;
        }
        let (name, id) =
            known.map_or((&*requested.name, TopicId::ZERO), |topic| (topic.name.as_str(), topic.id));
        match &topic {
            Ok(_) if known.is_some_and(|topic| state.is_unstable(image, group, &topic.name, *index)) => {
                Ok(unstable_response(*index))
            }
            Ok(_) => state.offset_response(*index, image.groups.offset(group, name, id, *index)),
            Err(error_code) => Ok(OffsetFetchResponsePartitions {
                error_code: *error_code,
                ..partition_response(*index, None)
            }),
        }
    };
    let partitions = requested.partition_indexes.iter().map(partition).collect::<Result<_, NoResponse>>()?;
    Ok(OffsetFetchResponseTopics { name: requested.name, topic_id: requested.topic_id, partitions })
}

/// Returns all committed offsets of a group, for the topics that the principal may describe.
fn all_offsets<'a>(
    incoming: &Routed<'_, CoordinatorService>,
    image: &Coordinators,
    state: &mut ResponseState,
    group: &str,
) -> Result<Vec<OffsetFetchResponseTopics<'a>>, NoResponse> {
    let by_id = incoming.version >= OFFSET_APIS_TOPIC_IDS_VERSION_MIN;
    let mut topics: Vec<OffsetFetchResponseTopics<'a>> = Vec::new();
    for (name, index, offset) in image.groups.offsets(group) {
        if !incoming.may(Operation::Describe, Resource::Topic(name.as_str())) {
            continue;
        }
        let known = incoming
            .service
            .metadata
            .topic(name.as_str(), Uuid::ZERO)
            .map_or(TopicId::ZERO, |topic| topic.id);
        if (by_id && known.is_zero()) || !offset.is_of(known) {
            continue;
        }
        let topic_id = if by_id { Uuid(known.0) } else { Uuid::ZERO };
        if topics.last().is_none_or(|last| last.name != name.as_str()) {
            let name: Str<'a> = name.as_str().to_owned().into();
            topics.push(OffsetFetchResponseTopics { name, topic_id, partitions: Vec::new() });
        }
        let partition = match state.is_unstable(image, group, name, index) {
            true => unstable_response(index),
            false => state.offset_response(index, Some(offset))?,
        };
        topics.last_mut().expect("pushed above").partitions.push(partition);
    }
    Ok(topics)
}
