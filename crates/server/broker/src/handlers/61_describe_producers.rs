//! DescribeProducers v0 (KIP-664): lists the producers for which a partition has state, and their open transactions. As in Kafka,
//! every replica responds; a follower gets the state from the leader.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use klamm_cluster::Topic;
use klamm_model::{PartitionId, TopicName};
use klamm_partition::{Command, Reply};
use klamm_protocol::{
    DescribeProducersRequest, DescribeProducersResponse, ErrorCode, Str, Uuid,
    describe_producers::{PartitionResponse, ProducerState, TopicRequest, TopicResponse},
};

use crate::{
    MetadataService,
    auth::authorizer::{Operation, Resource},
    cluster::leader_query::{self, LeaderQuery},
    concurrent::Concurrent,
    offsets_topic,
    request::{
        context::{NoResponse, Routed},
        errors,
        response_budget::{RepeatedNameBudget, UnknownPartitionCounter},
    },
};

/// The version in which a follower asks a leader.
const LEADER_QUERY_VERSION: i16 = 0;

pub(crate) async fn handle<'a>(
    incoming: &Routed<'_, MetadataService>,
    request: DescribeProducersRequest<'a>,
) -> Result<DescribeProducersResponse<'a>, NoResponse> {
    let followed = describe_followed_partitions(incoming, &request).await;
    let led = describe_led_partitions(incoming, &request, &followed).await;
    let mut topics = Vec::with_capacity(request.topics.len());
    let (mut repeats, mut unknown) = (RepeatedNameBudget::of(incoming), UnknownPartitionCounter::default());
    for topic in request.topics {
        let mut partitions = Vec::with_capacity(topic.partition_indexes.len());
        let found = find_authorized_topic(incoming, &topic.name);
        for partition_index in topic.partition_indexes {
            if !found.as_ref().is_ok_and(|topic| topic.has_partition(partition_index)) {
                unknown.count_one()?;
            }
            let found = match &found {
                Ok(found) => {
                    let id = PartitionId { topic: found.id, index: partition_index };
                    match (followed.get(&id), led.get(&id)) {
                        (Some(producers), _) | (_, Some(Ok(producers))) => Ok((id, producers.clone())),
                        (_, Some(Err(code))) => Err((*code, None)),
                        (None, None) => Err((ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, None)),
                    }
                }
                Err(refusal) => Err(refusal.clone()),
            };
            let mut response = PartitionResponse { partition_index, ..Default::default() };
            match found {
                Ok((partition, producers)) => {
                    repeats.charge(Some(partition), producers.len() * size_of::<ProducerState>())?;
                    response.active_producers = producers;
                }
                Err((error_code, error_message)) => {
                    // The error message is repeated for each partition of the topic, so it counts against the response's budget.
                    let message_bytes = error_message.as_ref().map_or(0, |message| message.len());
                    repeats.charge(None, size_of::<PartitionResponse<'_>>() + message_bytes)?;
                    (response.error_code, response.error_message) = (error_code, error_message);
                }
            }
            partitions.push(response);
        }
        topics.push(TopicResponse { name: topic.name, partitions });
    }
    Ok(DescribeProducersResponse { topics, ..Default::default() })
}

/// Asks the local shards about the requested partitions that exist and are not in `followed`, once for each.
async fn describe_led_partitions(
    incoming: &Routed<'_, MetadataService>,
    request: &DescribeProducersRequest<'_>,
    followed: &BTreeMap<PartitionId, Vec<ProducerState>>,
) -> BTreeMap<PartitionId, Result<Vec<ProducerState>, ErrorCode>> {
    let (mut seen, mut described) = (BTreeSet::new(), Concurrent::new());
    for requested in &request.topics {
        let Ok(topic) = incoming.service.topic(&requested.name, Uuid::ZERO) else { continue };
        if !incoming.may(Operation::Read, Resource::Topic(&requested.name)) {
            continue;
        }
        for &index in &requested.partition_indexes {
            let (id, topic) = (PartitionId { topic: topic.id, index }, Arc::clone(&topic));
            if topic.has_partition(index) && !followed.contains_key(&id) && seen.insert(id) {
                described.add(async move { (id, describe_producers(incoming, topic, index).await) }).await;
            }
        }
    }
    described.finish().await.into_iter().collect()
}

/// Returns the producers of the requested partitions that this broker follows. A partition whose leader does not respond is missing.
async fn describe_followed_partitions(
    incoming: &Routed<'_, MetadataService>,
    request: &DescribeProducersRequest<'_>,
) -> BTreeMap<PartitionId, Vec<ProducerState>> {
    let (service, mut query) = (&incoming.service, LeaderQuery::default());
    let image = service.local_shards.image.load();
    for requested in &request.topics {
        let Some(topic) = image.topic_named(&requested.name) else { continue };
        if !incoming.may(Operation::Read, Resource::Topic(&requested.name)) {
            continue;
        }
        for &index in &requested.partition_indexes {
            let id = PartitionId { topic: topic.id, index };
            let Some(location) = image.partition(id) else { continue };
            let leadership = service.leadership(id, &location);
            if let Some((leader, _)) = leadership.leader
                && leader != service.config.id
                && leadership.replicas.contains(&service.config.id)
            {
                query.add(leader, &requested.name, index);
            }
        }
    }
    let requests = query.encode(incoming, LEADER_QUERY_VERSION, |partitions| {
        let topics = partitions.into_iter().map(|(name, indexes)| TopicRequest {
            name: name.into(),
            partition_indexes: indexes.into_iter().collect(),
        });
        DescribeProducersRequest { topics: topics.collect() }
    });
    let mut producers = BTreeMap::new();
    for frame in leader_query::send(incoming, requests).await {
        let response = leader_query::decode::<DescribeProducersRequest<'_>>(&frame, LEADER_QUERY_VERSION);
        for described in response.into_iter().flat_map(|response| response.topics) {
            let Some(topic) = image.topic_named(&described.name) else { continue };
            for partition in described.partitions.into_iter().filter(|partition| partition.error_code.is_ok())
            {
                let id = PartitionId { topic: topic.id, index: partition.partition_index };
                producers.insert(id, partition.active_producers);
            }
        }
    }
    producers
}

/// Authorizes and looks up a topic. The error has Kafka's code and message.
fn find_authorized_topic<'a>(
    incoming: &Routed<'_, MetadataService>,
    name: &str,
) -> Result<Arc<Topic>, (ErrorCode, Option<Str<'a>>)> {
    if !incoming.authorize(Operation::Read, Resource::Topic(name)) {
        return Err((ErrorCode::TOPIC_AUTHORIZATION_FAILED, None));
    }
    if let Err(error) = TopicName::parse(name) {
        return Err((
            ErrorCode::INVALID_TOPIC_EXCEPTION,
            Some(errors::invalid_name_message(name, &error).into()),
        ));
    }
    incoming
        .service
        .topic(name, Uuid::ZERO)
        .map_err(|code| (code, Some(errors::UNKNOWN_PARTITION_MESSAGE.into())))
}

async fn describe_producers(
    incoming: &Routed<'_, MetadataService>,
    topic: Arc<Topic>,
    index: i32,
) -> Result<Vec<ProducerState>, ErrorCode> {
    if topic.id == offsets_topic::ID {
        return Ok(Vec::new());
    }
    let located = incoming.service.locate(topic, index)?;
    // Without a majority, the shard would not reply until the brokers are back.
    if incoming.service.local_shards.is_cut_off() {
        return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
    }
    let reply = located.shard.shard.submit_one(Command::DescribeProducers { partition: located.id }).await;
    let Reply::Producers(Some(producers)) = reply.map_err(|error| errors::shard_error_code(&error))? else {
        // The partition is in the metadata, but its shard does not have it yet, or no longer. As for produce and fetch, this error makes
        // the client refresh its metadata.
        return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
    };
    let state = |producer: klamm_partition::ProducerSummary| ProducerState {
        producer_id: producer.id,
        producer_epoch: producer.epoch.into(),
        last_sequence: producer.last_sequence,
        last_timestamp: producer.last_time_ms,
        coordinator_epoch: producer.coordinator_epoch,
        current_txn_start_offset: producer.transaction_start,
    };
    Ok(producers.into_iter().map(state).collect())
}
