//! DescribeShareGroupOffsets v0-1 (KIP-932), from the durable image. v1: lag (KIP-1226), for which the partitions' leaders are queried. As
//! in Kafka, an unknown group, topic or partition has the start offset -1, and no error.

use std::sync::Arc;

use klamm_group::ShareGroup;
use klamm_model::{PartitionId, TopicId};
use klamm_protocol::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse, ErrorCode, Str, Uuid,
    describe_share_group_offsets::{
        DescribeShareGroupOffsetsRequestGroup as RequestGroup,
        DescribeShareGroupOffsetsResponseGroup as Group,
        DescribeShareGroupOffsetsResponsePartition as Partition,
        DescribeShareGroupOffsetsResponseTopic as Topic,
    },
};

use crate::{
    ShareService,
    auth::authorizer::{Operation, Resource},
    request::{
        context::{NoResponse, Routed},
        response_budget::{RepeatedNameBudget, UnknownPartitionCounter},
    },
    share::requests::{Refusal, check_share_access},
};

const LAG_SINCE: i16 = 1;

pub(crate) async fn handle<'a>(
    incoming: &Routed<'_, ShareService>,
    request: DescribeShareGroupOffsetsRequest<'a>,
) -> Result<DescribeShareGroupOffsetsResponse<'a>, NoResponse> {
    let (mut repeats, mut unknown) = (RepeatedNameBudget::of(incoming), UnknownPartitionCounter::default());
    let mut groups = Vec::with_capacity(request.groups.len());
    for requested in request.groups {
        let group_id = requested.group_id.clone();
        let group = match share_group(incoming, &group_id) {
            Ok(found) => Group {
                topics: describe(incoming, &found, requested, &mut unknown).await?,
                ..Default::default()
            },
            Err((error_code, message)) => {
                Group { error_code, error_message: message.map(Into::into), ..Default::default() }
            }
        };
        let bytes = |topic: &Topic<'_>| {
            size_of_val(topic) + topic.topic_name.len() + size_of_val(&topic.partitions[..])
        };
        repeats
            .charge(group_id.clone(), size_of_val(&group) + group.topics.iter().map(bytes).sum::<usize>())?;
        groups.push(Group { group_id, ..group });
    }
    Ok(DescribeShareGroupOffsetsResponse { groups, ..Default::default() })
}

/// Authorizes the request and returns the share group, or an empty group if none has this id.
fn share_group(incoming: &Routed<'_, ShareService>, id: &str) -> Result<Arc<ShareGroup>, Refusal> {
    check_share_access(incoming, Operation::Describe, id)?;
    let image = incoming.service.coordinators.coordinator_shard(id).map_err(|code| (code, None))?.image();
    Ok(image.groups.share_group(id).cloned().unwrap_or_default())
}

async fn describe<'a>(
    incoming: &Routed<'_, ShareService>,
    group: &ShareGroup,
    requested: RequestGroup<'a>,
    unknown: &mut UnknownPartitionCounter,
) -> Result<Vec<Topic<'a>>, NoResponse> {
    let requested_topics: Vec<(Str<'a>, Vec<i32>)> = match requested.topics {
        Some(topics) => topics.into_iter().map(|topic| (topic.topic_name, topic.partitions)).collect(),
        None => describable_topics(incoming, group),
    };
    let (mut topics, mut repeats) = (Vec::new(), RepeatedNameBudget::of(incoming));
    for (name, indexes) in requested_topics {
        topics.push(describe_topic(incoming, group, name, &indexes, &mut repeats, unknown)?);
    }
    if incoming.version >= LAG_SINCE {
        add_lag(incoming, group, &mut topics).await;
    }
    Ok(topics)
}

/// Returns the group's topics that the principal may describe, with all their partition indexes.
fn describable_topics<'a>(
    incoming: &Routed<'_, ShareService>,
    group: &ShareGroup,
) -> Vec<(Str<'a>, Vec<i32>)> {
    let cluster = incoming.service.local_shards.image.load();
    let topics = group.topics().filter_map(|(id, _)| cluster.topic(id));
    let visible =
        topics.filter(|topic| incoming.may(Operation::Describe, Resource::Topic(topic.name.as_str())));
    visible
        .map(|topic| (topic.name.to_string().into(), (0..).take(topic.partitions.len()).collect()))
        .collect()
}

fn describe_topic<'a>(
    incoming: &Routed<'_, ShareService>,
    group: &ShareGroup,
    topic_name: Str<'a>,
    indexes: &[i32],
    repeats: &mut RepeatedNameBudget<PartitionId>,
    unknown: &mut UnknownPartitionCounter,
) -> Result<Topic<'a>, NoResponse> {
    let found = incoming.find_authorized_topic(Operation::Describe, &topic_name, Uuid::ZERO);
    let topic = found.as_ref().map_or(TopicId::ZERO, |topic| topic.id);
    for &index in indexes {
        match found.as_ref().is_ok_and(|known| known.has_partition(index)) {
            true => repeats.charge(PartitionId { topic, index }, size_of::<Partition<'_>>())?,
            false => unknown.count_one()?,
        }
    }
    let error_code =
        found.err().filter(|code| *code == ErrorCode::TOPIC_AUTHORIZATION_FAILED).unwrap_or_default();
    let partition = |&index: &i32| Partition {
        partition_index: index,
        start_offset: group.window(PartitionId { topic, index }).map_or(-1, |window| window.start()),
        lag: -1,
        error_code,
        ..Default::default()
    };
    Ok(Topic { topic_name, topic_id: Uuid(topic.0), partitions: indexes.iter().map(partition).collect() })
}

/// Sets the lag of each partition that has a start offset. The lag stays -1 if the partition's leader does not respond.
async fn add_lag(incoming: &Routed<'_, ShareService>, group: &ShareGroup, topics: &mut [Topic<'_>]) {
    let id = |topic: Uuid, partition: &Partition<'_>| PartitionId {
        topic: TopicId(topic.0),
        index: partition.partition_index,
    };
    let mut ids = Vec::new();
    for topic in &*topics {
        ids.extend(
            topic.partitions.iter().filter(|one| one.start_offset >= 0).map(|one| id(topic.topic_id, one)),
        );
    }
    ids.sort_unstable();
    ids.dedup();
    let logs = incoming.service.log_ranges(&ids).await;
    for topic in topics {
        for partition in &mut topic.partitions {
            let id = id(topic.topic_id, partition);
            if let Some((window, log)) = group.window(id).zip(logs.get(&id)) {
                partition.lag = i64::try_from(window.lag(log.clone())).unwrap_or(i64::MAX);
            }
        }
    }
}
