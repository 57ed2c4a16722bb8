//! AlterPartitionReassignments v0-1 (KIP-455). All brokers are replicas of every partition. So only the first broker of a list counts:
//! the partition moves into a shard of that broker, which leads it from then on. The others of the list have to be live.

use std::collections::BTreeMap;

use klamm_cluster::{Cluster, Command, Reply, ShardRole, Topic};
use klamm_model::{BrokerId, PartitionId, ShardId, StorageClass};
use klamm_protocol::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, ErrorCode, Uuid,
    alter_partition_reassignments::{
        ReassignablePartition, ReassignablePartitionResponse, ReassignableTopic, ReassignableTopicResponse,
    },
};

use crate::{
    auth::authorizer::{Operation, Resource},
    cluster::topics::TopicError,
    observability::audit,
    request::{
        context::{Incoming, Stop},
        errors,
    },
};

pub(crate) async fn handle<'a>(
    incoming: &Incoming,
    request: AlterPartitionReassignmentsRequest<'a>,
) -> Result<AlterPartitionReassignmentsResponse<'a>, Stop> {
    let mut response = AlterPartitionReassignmentsResponse {
        allow_replication_factor_change: request.allow_replication_factor_change,
        error_message: None,
        ..Default::default()
    };
    if !incoming.may(Operation::Alter, Resource::Cluster) {
        response.error_code = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
        response.error_message = Some(response.error_code.text().into());
        return Ok(response);
    }
    let mut seats = Seats::new(&incoming.broker.parts.image.load());
    for topic in request.topics {
        response.responses.push(reassign(incoming, &mut seats, topic).await);
    }
    Ok(response)
}

/// The shards of partitions, with their owners and how many partitions each has or is about to get.
struct Seats(BTreeMap<ShardId, (StorageClass, BrokerId, u32)>);

impl Seats {
    fn new(image: &Cluster) -> Self {
        let seat = |(id, shard): (ShardId, klamm_cluster::Shard)| match (shard.role, shard.owner) {
            (ShardRole::Partitions(class), Some(owner)) => Some((id, (class, owner, shard.partitions))),
            _ => None,
        };
        Self(image.shards().filter_map(seat).collect())
    }

    /// The broker's shard for one more partition.
    fn take(&mut self, class: StorageClass, broker: BrokerId) -> Option<ShardId> {
        let fits = self.0.iter_mut().filter(|(_, seat)| (seat.0, seat.1) == (class, broker));
        let (id, (.., partitions)) = fits.min_by_key(|(_, (.., partitions))| *partitions)?;
        *partitions += 1;
        Some(*id)
    }
}

async fn reassign<'a>(
    incoming: &Incoming,
    seats: &mut Seats,
    asked: ReassignableTopic<'a>,
) -> ReassignableTopicResponse<'a> {
    let unknown = |what: String| (ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, format!("Unable to find {what}."));
    let topic = incoming.broker.topic(&asked.name, Uuid::ZERO);
    let topic = topic.map_err(|_| unknown(format!("a topic named {}", asked.name.escape_debug())));
    let place = |partition: &ReassignablePartition| {
        let topic = topic.as_deref().map_err(TopicError::clone)?;
        if !topic.has(partition.partition_index) {
            return Err(unknown(format!("partition {}:{}", topic.name, partition.partition_index)));
        }
        place(incoming, seats, topic, partition)
    };
    let mut places: Vec<_> = asked.partitions.iter().map(place).collect();
    let changes: Vec<_> = places.iter().flatten().copied().collect();
    if let (Ok(topic), false) = (&topic, changes.is_empty())
        && let Err(error) = apply(incoming, topic, changes).await
    {
        places.iter_mut().filter(|place| place.is_ok()).for_each(|place| *place = Err(error.clone()));
    }
    let told = |(partition, place): (&ReassignablePartition, Result<_, TopicError>)| {
        let (error_code, why) = place.err().map_or((ErrorCode::NONE, None), |(code, why)| (code, Some(why)));
        // Kafka says no more where nothing is to be cancelled.
        let why = why.filter(|_| error_code != ErrorCode::NO_REASSIGNMENT_IN_PROGRESS);
        let partition_index = partition.partition_index;
        ReassignablePartitionResponse { partition_index, error_code, error_message: why.map(Into::into) }
    };
    let partitions = asked.partitions.iter().zip(places).map(told).collect();
    ReassignableTopicResponse { name: asked.name, partitions }
}

/// The shard that a partition is to be in.
fn place(
    incoming: &Incoming,
    seats: &mut Seats,
    topic: &Topic,
    asked: &ReassignablePartition,
) -> Result<(i32, ShardId), TopicError> {
    let (broker, index) = (&incoming.broker, asked.partition_index);
    let image = broker.parts.image.load();
    let now = topic.partitions[index as usize].shard;
    let Some(replicas) = &asked.replicas else {
        // It is to stay.
        let id = PartitionId { topic: topic.id, index };
        let moves = image.reassignments().any(|(moving, _)| moving == id);
        let code = ErrorCode::NO_REASSIGNMENT_IN_PROGRESS;
        return if moves { Ok((index, now)) } else { Err((code, code.text().to_owned())) };
    };
    broker.check_assignment(replicas)?;
    let (leader, class) = (replicas[0], topic.class);
    let leads = |(id, shard): (ShardId, klamm_cluster::Shard)| id == now && shard.owner == Some(leader);
    if broker.parts.others().is_none() || image.shards().any(leads) {
        return Ok((index, now));
    }
    let shard = seats.take(class, leader).ok_or_else(|| {
        let why = format!("broker {leader} has no shard for topics of the storage class {}", class.name());
        (ErrorCode::INVALID_REPLICA_ASSIGNMENT, why)
    })?;
    Ok((index, shard))
}

async fn apply(incoming: &Incoming, topic: &Topic, places: Vec<(i32, ShardId)>) -> Result<(), TopicError> {
    let broker = &incoming.broker;
    let partitions = places.len();
    let asked = async { broker.parts.cluster()?.ask(Command::Reassign { topic: topic.id, places }).await };
    match asked.await {
        Ok(Reply::Done) => {
            audit::reassigned(incoming, topic, partitions);
            broker.deliver();
            Ok(())
        }
        Ok(_) => Err((ErrorCode::KAFKA_STORAGE_ERROR, "the disk is full".to_owned())),
        Err(error) => Err((errors::of_shard(&error), "it may have been reassigned; try again".to_owned())),
    }
}
