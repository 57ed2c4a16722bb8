//! AlterPartitionReassignments v0-1 (KIP-455). A partition has the replicas of its shard. So only the first broker of a list counts:
//! the partition moves into a shard of that broker, which leads it from then on. The others of the list have to be registered.
//! If all partitions of a shard go to one broker, the shard goes there instead, and nothing is copied. Either way the shard is pinned, so
//! that the controller does not undo the reassignment. Metadata lists the replicas in the order of the list.
//! Left out: a change of the replication factor. A shorter list keeps it, and on the brokers' own disks a longer one is refused.

use std::collections::BTreeMap;

use klamm_cluster::{Cluster, Command, Pool, Reply, Topic};
use klamm_model::{BrokerId, PartitionId, ShardId};
use klamm_protocol::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, ErrorCode, Uuid,
    alter_partition_reassignments::{
        ReassignablePartition, ReassignablePartitionResponse, ReassignableTopic, ReassignableTopicResponse,
    },
};
use klamm_shard::Ack;

use crate::{
    auth::authorizer::{Operation, Resource},
    cluster::topics::TopicError,
    observability::audit,
    offsets_topic,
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
    if !incoming.authorize(Operation::Alter, Resource::Cluster) {
        response.error_code = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
        response.error_message = Some(response.error_code.text().into());
        return Ok(response);
    }
    let image = incoming.broker.local_shards.image.load();
    let transfers = image.transferable_shards(&leaders(incoming, &image, &request.topics));
    let mut seats = Seats::new(&image, &transfers);
    for topic in request.topics {
        response.responses.push(reassign(incoming, &mut seats, topic).await);
    }
    // ListPartitionReassignments does not show shards that go to another broker.
    incoming.wait_for(incoming.broker.await_pins(&transfers)).await;
    Ok(response)
}

/// The leaders that the valid parts of a request ask for.
fn leaders(
    incoming: &Incoming,
    image: &Cluster,
    topics: &[ReassignableTopic<'_>],
) -> BTreeMap<PartitionId, BrokerId> {
    let mut leaders = BTreeMap::new();
    for asked in topics {
        let Some(topic) = image.topic_named(&asked.name) else { continue };
        for partition in &asked.partitions {
            if let Some(replicas) = &partition.replicas
                && check_list(incoming, image, topic, partition.partition_index, replicas).is_ok()
            {
                leaders
                    .insert(PartitionId { topic: topic.id, index: partition.partition_index }, replicas[0]);
            }
        }
    }
    leaders
}

fn check_list(
    incoming: &Incoming,
    image: &Cluster,
    topic: &Topic,
    index: i32,
    list: &[BrokerId],
) -> Result<(), TopicError> {
    incoming.broker.check_assignment(list)?;
    let place = image.partition(PartitionId { topic: topic.id, index });
    let current = place.map_or(&[][..], |place| image.replicas(place.shard));
    let current: Vec<BrokerId> = current.iter().map(|replica| replica.broker).collect();
    incoming.broker.check_list_length(topic, list, &current)
}

/// The shards of partitions, with the owners and the numbers of partitions that they have or are about to get.
struct Seats(BTreeMap<ShardId, (Pool, BrokerId, u32)>);

impl Seats {
    fn new(image: &Cluster, transfers: &BTreeMap<ShardId, BrokerId>) -> Self {
        let seat = |(id, shard): (ShardId, klamm_cluster::Shard)| {
            let owner = transfers.get(&id).copied().or(image.pin_of(id)).or(shard.owner);
            Some((id, (image.pool_of(id)?, owner?, shard.partitions)))
        };
        Self(image.shards().filter_map(seat).collect())
    }

    fn owner(&self, shard: ShardId) -> Option<BrokerId> {
        self.0.get(&shard).map(|seat| seat.1)
    }

    /// The broker's shard for one more partition.
    fn take(&mut self, pool: Pool, broker: BrokerId) -> Option<ShardId> {
        let fits = self.0.iter_mut().filter(|(_, seat)| (seat.0, seat.1) == (pool, broker));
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
        if !topic.has_partition(partition.partition_index) {
            return Err(unknown(format!("partition {}:{}", topic.name, partition.partition_index)));
        }
        place(incoming, seats, topic, partition)
    };
    let mut places: Vec<_> = asked.partitions.iter().map(place).collect();
    let changes: Vec<_> = places.iter().flatten().copied().collect();
    let (mut pins, mut orders) = (BTreeMap::new(), Vec::new());
    for (partition, place) in asked.partitions.iter().zip(&places) {
        // A cancellation chooses no broker.
        if let (Some(replicas), Ok((index, shard)), Ok(topic)) = (&partition.replicas, place, &topic) {
            pins.insert(*shard, replicas[0]);
            orders.push((PartitionId { topic: topic.id, index: *index }, replicas.clone()));
        }
    }
    if let (Ok(topic), false) = (&topic, changes.is_empty())
        && let Err(error) = apply(incoming, topic, changes, pins, orders).await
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
    let image = broker.local_shards.image.load();
    let now = topic.partitions[index as usize].shard;
    let Some(replicas) = &asked.replicas else {
        // It is to stay.
        let id = PartitionId { topic: topic.id, index };
        let moves = image.reassignments().any(|(moving, _)| moving == id);
        let code = ErrorCode::NO_REASSIGNMENT_IN_PROGRESS;
        return if moves { Ok((index, now)) } else { Err((code, code.text().to_owned())) };
    };
    offsets_topic::require_stored(topic.id, "reassigned")?;
    check_list(incoming, &image, topic, index, replicas)?;
    let (leader, class) = (replicas[0], topic.class);
    if broker.local_shards.peers().is_none() || seats.owner(now) == Some(leader) {
        return Ok((index, now));
    }
    let shard = seats.take(topic.pool(), leader).ok_or_else(|| {
        let why = format!("broker {leader} has no shard for topics of the storage class {}", class.name());
        (ErrorCode::INVALID_REPLICA_ASSIGNMENT, why)
    })?;
    Ok((index, shard))
}

async fn apply(
    incoming: &Incoming,
    topic: &Topic,
    placements: Vec<(i32, ShardId)>,
    pins: BTreeMap<ShardId, BrokerId>,
    orders: Vec<(PartitionId, Vec<BrokerId>)>,
) -> Result<(), TopicError> {
    let broker = &incoming.broker;
    let partitions = placements.len();
    let mut commands = vec![Command::Reassign { topic: topic.id, placements }];
    if broker.local_shards.peers().is_some() {
        // After the moves have begun: an empty shard can't be pinned.
        commands.push(Command::PinShards(pins.into_iter().collect()));
        commands.push(Command::OrderReplicas(orders));
    }
    let asked = async { broker.local_shards.cluster()?.submit(commands, Ack::Durable).await };
    match asked.await {
        Ok(replies) if replies.iter().all(|reply| *reply == Reply::Done) => {
            audit::reassigned(incoming, topic, partitions);
            broker.deliver();
            Ok(())
        }
        Ok(_) => Err((ErrorCode::KAFKA_STORAGE_ERROR, "the disk is full".to_owned())),
        Err(error) => Err((errors::of_shard(&error), "it may have been reassigned; try again".to_owned())),
    }
}
