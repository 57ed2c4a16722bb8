//! DescribeTopicPartitions v0 (KIP-966): describes topics in the order of their names, with pagination.

use std::collections::BTreeSet;

use klamm_cluster::TopicPartition;
use klamm_model::{PartitionId, TopicId, TopicName};
use klamm_protocol::{
    DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse, ErrorCode, Uuid,
    describe_topic_partitions::{
        DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic, ResponseCursor,
    },
};

use super::metadata::AUTHORIZED_OPERATIONS_OMITTED;
use crate::{
    MetadataService,
    auth::authorizer::{Operation, Resource},
    offsets_topic,
    request::context::{NoResponse, Routed},
};

/// The maximum number of partitions in a response (Kafka's `max.request.partition.size.limit`).
const RESPONSE_PARTITIONS_MAX: i32 = 2000;

pub(crate) async fn handle<'a>(
    incoming: &Routed<'_, MetadataService>,
    request: DescribeTopicPartitionsRequest<'a>,
) -> Result<DescribeTopicPartitionsResponse<'a>, NoResponse> {
    let service = &incoming.service;
    let image = service.local_shards.image.load();
    let mut names: BTreeSet<String> = request.topics.iter().map(|topic| topic.name.to_string()).collect();
    let all_topics = names.is_empty();
    let (mut first_topic, mut first_partition) = (String::new(), 0);
    if let Some(cursor) = request.cursor {
        let Ok(index) = usize::try_from(cursor.partition_index) else {
            return Ok(invalid_cursor_response(names));
        };
        if !all_topics && !names.contains(&*cursor.topic_name) {
            return Ok(invalid_cursor_response(names));
        }
        (first_topic, first_partition) = (cursor.topic_name.into_owned(), index);
    }
    if all_topics {
        // Filter out unauthorized topics up front, because the response's cursor also reveals the name of the next topic.
        let may_describe = |name: &String| incoming.may(Operation::Describe, Resource::Topic(name));
        let derived = offsets_topic::derived(&image);
        names =
            image.topics().chain(&derived).map(|topic| topic.name.to_string()).filter(may_describe).collect();
    }
    let mut remaining = request.response_partition_limit.clamp(1, RESPONSE_PARTITIONS_MAX) as usize;
    let (mut topics, mut next_cursor) = (Vec::new(), None);
    for name in names.range(first_topic.clone()..) {
        if remaining == 0 {
            next_cursor = Some(ResponseCursor { topic_name: name.clone().into(), partition_index: 0 });
            break;
        }
        let may_describe = incoming.authorize(Operation::Describe, Resource::Topic(name));
        let topic = match offsets_topic::topic_named(&image, name) {
            Some(topic) if may_describe => topic,
            _ if all_topics => continue,
            _ => {
                topics.push(missing_topic(incoming, name.clone(), may_describe));
                continue;
            }
        };
        let from = if *name == first_topic { first_partition } else { 0 };
        let page = topic.partitions.iter().enumerate().skip(from).take(remaining);
        let partitions: Vec<_> = page
            .map(|(index, metadata)| describe_partition(service, topic.id, index as i32, metadata))
            .collect();
        let end = from + partitions.len();
        remaining -= partitions.len();
        topics.push(DescribeTopicPartitionsResponseTopic {
            name: Some(name.clone().into()),
            topic_id: Uuid(topic.id.0),
            is_internal: topic.id == offsets_topic::ID,
            partitions,
            topic_authorized_operations: incoming.authorized_operations(Resource::Topic(name)),
            ..Default::default()
        });
        if end < topic.partitions.len() {
            next_cursor =
                Some(ResponseCursor { topic_name: name.clone().into(), partition_index: end as i32 });
            break;
        }
    }
    Ok(DescribeTopicPartitionsResponse { topics, next_cursor, ..Default::default() })
}

/// Returns the error entry for a requested topic that does not exist, or that the client may not describe.
fn missing_topic<'a>(
    incoming: &Routed<'_, MetadataService>,
    name: String,
    may_describe: bool,
) -> DescribeTopicPartitionsResponseTopic<'a> {
    let code = match TopicName::parse(&name) {
        _ if !may_describe => ErrorCode::TOPIC_AUTHORIZATION_FAILED,
        Err(_) => ErrorCode::INVALID_TOPIC_EXCEPTION,
        Ok(_) => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
    };
    let operations = if may_describe {
        incoming.authorized_operations(Resource::Topic(&name))
    } else {
        AUTHORIZED_OPERATIONS_OMITTED
    };
    DescribeTopicPartitionsResponseTopic {
        topic_authorized_operations: operations,
        ..topic_error(name, code)
    }
}

fn describe_partition(
    service: &MetadataService,
    topic: TopicId,
    index: i32,
    metadata: &TopicPartition,
) -> DescribeTopicPartitionsResponsePartition {
    let led = service.leadership(PartitionId { topic, index }, metadata);
    DescribeTopicPartitionsResponsePartition {
        // As in Kafka, a missing leader is no error here, unlike in Metadata.
        error_code: ErrorCode::NONE,
        partition_index: index,
        leader_id: led.leader_id(),
        leader_epoch: led.leader_epoch(),
        isr_nodes: led.in_sync,
        replica_nodes: led.replicas,
        eligible_leader_replicas: Some(Vec::new()),
        last_known_elr: Some(Vec::new()),
        offline_replicas: led.offline,
    }
}

/// Returns the response to an invalid cursor. Each topic carries the error code, because the response has no top-level error.
fn invalid_cursor_response<'a>(names: BTreeSet<String>) -> DescribeTopicPartitionsResponse<'a> {
    let topics = names.into_iter().map(|name| topic_error(name, ErrorCode::INVALID_REQUEST)).collect();
    DescribeTopicPartitionsResponse { topics, ..Default::default() }
}

fn topic_error<'a>(name: String, error_code: ErrorCode) -> DescribeTopicPartitionsResponseTopic<'a> {
    DescribeTopicPartitionsResponseTopic {
        error_code,
        name: Some(name.into()),
        topic_authorized_operations: AUTHORIZED_OPERATIONS_OMITTED,
        ..Default::default()
    }
}
