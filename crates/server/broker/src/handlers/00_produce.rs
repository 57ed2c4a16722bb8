//! Produce v3-13, with acks 0, 1 and all, and idempotent batches. v8: bad records are reported one by one. v13:
//! topics by id. Each partition gets exactly one batch, which is checked as [`Admission`] says. If a request names a
//! partition twice, the last batch counts.
//!
//! Batches of transactions are appended once the transaction is known (KIP-890, [`transactions::join`]).
//!
//! The requests of a connection keep their order by turns: each waits until the one before it is in its shards' queues. Most get there in
//! their first poll. A request for a shard that this broker is still loading is held for a moment. So is one that names a schema
//! which this broker does not know, until the broker has caught up with the registry.

use std::{
    collections::{BTreeMap, BTreeSet, HashSet},
    future::poll_fn,
    pin::pin,
    sync::Arc,
    task::Poll,
    time::Duration,
};

use futures_util::future::join_all;
use indexmap::{IndexMap, map::Entry};
use klamm_cluster::Topic;
use klamm_env::CLOCK_SKEW_MAX_MS;
use klamm_model::{PartitionId, ShardId};
use klamm_partition::{Command, Produce, ProduceError, Produced, Reply};
use klamm_protocol::{
    ErrorCode, ProduceRequest, ProduceResponse, Records,
    produce::{
        BatchIndexAndErrorMessage, LeaderIdAndEpoch, NodeEndpoint, PartitionProduceResponse,
        TopicProduceData, TopicProduceResponse,
    },
};
use klamm_records::{TimestampType, single};
use klamm_registry::names;
use klamm_security::Quota;
use klamm_shard::{Ack, ShardError};
use tokio::time::timeout;

use crate::{
    PartitionShard, SchemaValidation,
    auth::authorizer::{Operation, Resource},
    cluster::nodes::{Hints, Node},
    observability::traffic::Direction,
    produce::{
        inflate_budget::InflateBudget, order::Sequenced, refusal::Refused, schemas::RegistryView,
        validation::Admission, window::InFlight,
    },
    registry::topic_of,
    request::{
        context::{Incoming, Stop},
        errors,
    },
    transactions,
};

/// The first version that tells who leads a partition instead (KIP-951).
const HINTS_SINCE: i16 = 10;
/// How long a request waits for a shard that is loading. It holds up the connection's other partitions.
const LOADING_MAX: Duration = Duration::from_secs(2);
/// After a wait in vain, a connection does not wait again for so long: the shard may have halted.
const HOLD_PAUSE: Duration = Duration::from_secs(30);
/// How long a request waits for this broker to catch up with the registry.
const CATCH_UP_MAX: Duration = Duration::from_secs(3);
/// Memory: reserve the next block when fewer offsets than this are left.
const RESERVE_BEFORE: i64 = klamm_cluster::OFFSETS_RESERVED / 2;

const BEHIND_REFUSED: &str = "an earlier batch of this producer has to be sent again first";

/// The batches of a request that go to one shard, and where their answers belong.
struct Group {
    shard: PartitionShard,
    commands: Vec<Command>,
    places: Vec<(usize, usize, PartitionId)>,
    /// So many replicas must have the batches before they are answered; 0 if it is enough that they are durable.
    replicas: usize,
}

pub(crate) async fn handle<'a>(
    incoming: &Incoming,
    request: ProduceRequest<'a>,
) -> Result<ProduceResponse<'a>, Stop> {
    let acks = request.acks;
    let transactional_id = request.transactional_id.as_deref();
    let arrived = incoming.broker.env.clock.monotonic();
    let mut turn = incoming.turns.turn().await;
    wait_for_shards(incoming, &request, arrived).await;
    let may_transact = transactional_id
        .is_some_and(|id| incoming.authorize(Operation::Write, Resource::TransactionalId(id)));
    let refused = if !(-1..=1).contains(&acks) {
        Some(ErrorCode::INVALID_REQUIRED_ACKS)
    } else if !may_transact && has_transactional(incoming, &request) {
        // All of it, also what is not transactional.
        Some(ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED)
    } else {
        None
    };
    let mut groups: BTreeMap<ShardId, Group> = BTreeMap::new();
    let mut budget = incoming.budget();
    let topics = distinct(request.topic_data);
    let mut responses = Vec::with_capacity(topics.len());
    let mut idempotent = Vec::new();
    // Whether catching up with the registry succeeded, once it was tried.
    let mut caught_up = None;
    for data in topics {
        let topic = incoming.topic(Operation::Write, &data.name, data.topic_id);
        let mut partition_responses = Vec::with_capacity(data.partition_data.len());
        for partition in data.partition_data {
            let place = (responses.len(), partition_responses.len());
            let sequenced = partition.records.as_ref().and_then(|records| {
                let batch = single(&records.in_frame(&incoming.frame)).ok()?;
                Sequenced::of(&data.name, data.topic_id, partition.index, batch.header())
            });
            idempotent.extend(sequenced.map(|batch| (place, batch)));
            let barred =
                sequenced.and_then(|batch| incoming.turns.refusals.lock().arrive(batch, arrived).err());
            let admitted = match (&refused, &topic) {
                (Some(error), _) | (None, Err(error)) => Err(refuse(*error, "")),
                _ if let Some(error) = barred => Err(refuse(error, BEHIND_REFUSED)),
                (None, Ok(topic)) => loop {
                    let replicas = replicas(incoming, topic, partition.index, acks);
                    let admitted = replicas.and_then(|replicas| {
                        let (records, is_current) = (partition.records.as_ref(), caught_up == Some(true));
                        let (id, shard, command) = admit(
                            incoming,
                            topic,
                            partition.index,
                            records,
                            is_current,
                            arrived,
                            &mut budget,
                        )?;
                        Ok((id, shard, command, replicas))
                    });
                    let lags = admitted.as_ref().is_err_and(|refused| *refused == Refused::lagging());
                    if !lags || caught_up.is_some() {
                        break admitted;
                    }
                    caught_up = Some(Box::pin(catch_up(incoming)).await);
                },
            };
            partition_responses.push(match admitted {
                Ok((id, shard, command, replicas)) => {
                    let new =
                        || Group { shard: shard.1, commands: Vec::new(), places: Vec::new(), replicas: 0 };
                    let group = groups.entry(shard.0).or_insert_with(new);
                    group.replicas = group.replicas.max(replicas);
                    group.commands.push(command);
                    group.places.push((place.0, place.1, id));
                    nothing(partition.index)
                }
                Err(refused) => told(partition.index, refused),
            });
        }
        // Kafka does not name a topic again of which no partition was named.
        if partition_responses.is_empty() {
            continue;
        }
        responses.push(TopicProduceResponse {
            name: data.name,
            topic_id: data.topic_id,
            partition_responses,
        });
    }

    if let Some(id) = transactional_id.filter(|_| may_transact) {
        refuse_strangers(incoming, id, &mut groups, &mut responses).await;
    }
    for &((topic, partition), batch) in &idempotent {
        let code = responses[topic].partition_responses[partition].error_code;
        incoming.turns.refusals.lock().refuse(batch, code, arrived);
    }
    let ticket = (!idempotent.is_empty()).then(|| turn.ticket());
    let goes_alone =
        groups.values().flat_map(|group| &group.commands).any(|command| can_be_overtaken(incoming, command));
    let ack = if acks == -1 { Ack::Durable } else { Ack::Written };
    // What is kept of the frame keeps the whole of it.
    let pinned_bytes = incoming.frame.len() / groups.len().max(1);
    let copies_max = Duration::from_millis(request.timeout_ms.max(0) as u64);
    let remote = groups.iter().filter(|(_, group)| ticket.is_some() && group.shard.shard.is_remote());
    let remote: Vec<ShardId> = remote.map(|(&id, _)| id).collect();
    let in_flight = (!remote.is_empty()).then(|| incoming.turns.window.enter(incoming.frame.len(), remote));
    let asked = groups.into_values().map(|group| async move {
        let replies = group.shard.shard.submit_revocable(group.commands, ack, pinned_bytes).await;
        let copied = match &group.shard.replication {
            Some(copies) if group.replicas > 0 => {
                timeout(copies_max, copies.reach(group.replicas)).await.is_ok()
            }
            _ => true,
        };
        (group.places, replies, copied)
    });
    let mut asked = pin!(join_all(asked));
    let queued = poll_fn(|context| Poll::Ready(asked.as_mut().poll(context))).await;
    for id in in_flight.iter().flat_map(InFlight::stalled_on) {
        if let Some(served) = incoming.broker.parts.shards().get(&id) {
            served.shard.expedite();
        }
    }
    let turn = goes_alone.then_some(turn);
    let answered = match queued {
        Poll::Ready(answered) => answered,
        Poll::Pending => asked.await,
    };
    for (places, result, copied) in answered {
        let mut results = result.map(Vec::into_iter);
        for (topic, partition, id) in places {
            let response = &mut responses[topic].partition_responses[partition];
            settle(incoming, response, id, results.as_mut().map(|replies| replies.next()));
            if !copied && response.error_code.is_ok() {
                response.error_code = ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND;
            }
        }
    }
    if let Some(mut ticket) = ticket {
        ticket.due().await;
        conclude(incoming, &idempotent, &mut responses);
    }
    drop((turn, in_flight));
    incoming.broker.request_log.produced(incoming, &responses);
    incoming.charge(Quota::Produce, incoming.frame.len() as f64);
    if acks == 0 {
        return Err(unanswered(&responses));
    }
    let mut hints = Hints::new(incoming);
    let errors = responses.iter().flat_map(|topic| {
        let of =
            |one: &PartitionProduceResponse<'_>| (one.error_code, &*topic.name, topic.topic_id, one.index);
        topic.partition_responses.iter().map(of)
    });
    hints.settle(errors).await;
    for topic in responses.iter_mut().filter(|_| incoming.version >= HINTS_SINCE) {
        for partition in &mut topic.partition_responses {
            let leader = hints.leader(partition.error_code, &topic.name, topic.topic_id, partition.index);
            if let Some((leader_id, leader_epoch)) = leader {
                partition.current_leader = LeaderIdAndEpoch { leader_id, leader_epoch };
            }
        }
    }
    let endpoint = |node: Node| NodeEndpoint {
        node_id: node.id,
        host: node.host.into(),
        port: node.port,
        rack: node.rack.map(Into::into),
    };
    Ok(ProduceResponse {
        responses,
        node_endpoints: hints.nodes().map(endpoint).collect(),
        ..Default::default()
    })
}

/// Waits a moment for those shards of a request that were given to this broker, and are not served yet.
async fn wait_for_shards(incoming: &Incoming, request: &ProduceRequest<'_>, arrived: Duration) {
    let broker = &incoming.broker;
    let (served, mut unserved) = (broker.parts.shards(), BTreeSet::<ShardId>::new());
    for data in &request.topic_data {
        let Ok(topic) = broker.topic(&data.name, data.topic_id) else { continue };
        let indexes =
            data.partition_data.iter().filter_map(|partition| usize::try_from(partition.index).ok());
        let shards = indexes.filter_map(|index| Some(topic.partitions.get(index)?.shard));
        unserved.extend(shards.filter(|shard| !served.contains_key(shard)));
    }
    drop(served);
    let is_loading = |id: &ShardId| {
        let owner = broker.parts.image.load().shard(*id).and_then(|shard| shard.owner);
        owner == Some(broker.id()) && !broker.parts.serves(*id)
    };
    if !unserved.iter().any(is_loading) || arrived < *incoming.turns.holds_from.lock() {
        return;
    }
    let mut changes = broker.parts.image.changes();
    let loaded = async { while unserved.iter().any(is_loading) && changes.changed().await.is_ok() {} };
    let deadline = arrived + LOADING_MAX.min(Duration::from_millis(request.timeout_ms.max(0) as u64) / 2);
    let left = deadline.saturating_sub(broker.env.clock.monotonic());
    if incoming.wait_for(timeout(left, loaded)).await.is_err() {
        *incoming.turns.holds_from.lock() = deadline + HOLD_PAUSE;
    }
}

/// Whether this broker has caught up with the registry. The request keeps its turn meanwhile, so no later one overtakes it.
async fn catch_up(incoming: &Incoming) -> bool {
    matches!(timeout(CATCH_UP_MAX, incoming.broker.catch_up_with_registry()).await, Ok(Ok(())))
}

/// Whether this is a producer's first batch, and the partition may take any sequence from it (ADR 0010). If the shard refused the batch,
/// it would append the next one in its place. So the next request waits for the outcome.
fn can_be_overtaken(incoming: &Incoming, command: &Command) -> bool {
    let Command::Produce(produce) = command else { return false };
    let header = produce.batch.header();
    let is_first = header.has_producer_id() && (header.producer_epoch, header.base_sequence) == (0, 0);
    is_first && header.producer_id < incoming.broker.parts.image.load().forgotten_below()
}

/// Makes the errors of idempotent batches retriable that only follow from a retriable one.
fn conclude(
    incoming: &Incoming,
    batches: &[((usize, usize), Sequenced)],
    responses: &mut [TopicProduceResponse<'_>],
) {
    let (mut refusals, now) = (incoming.turns.refusals.lock(), incoming.broker.env.clock.monotonic());
    for &((topic, partition), batch) in batches {
        let response = &mut responses[topic].partition_responses[partition];
        let code = refusals.conclude(batch, response.error_code, now);
        if code != response.error_code {
            (response.error_code, response.error_message) = (code, Some(BEHIND_REFUSED.into()));
        }
    }
}

/// Takes those batches out that are part of no open transaction, and answers them.
async fn refuse_strangers(
    incoming: &Incoming,
    id: &str,
    groups: &mut BTreeMap<ShardId, Group>,
    responses: &mut [TopicProduceResponse<'_>],
) {
    let commands = groups.values_mut().flat_map(|group| {
        let shard = &group.shard;
        group.commands.iter_mut().map(move |command| (shard, command))
    });
    let refused = transactions::join(incoming, id, commands.collect()).await;
    if refused.is_empty() {
        return;
    }
    let mut number = 0;
    for group in groups.values_mut() {
        let commands = std::mem::take(&mut group.commands).into_iter().zip(std::mem::take(&mut group.places));
        for (command, place) in commands {
            match refused.get(&number) {
                Some(code) => {
                    let response = &mut responses[place.0].partition_responses[place.1];
                    response.error_code = *code;
                    response.error_message = errors::of_stranger(*code).map(Into::into);
                }
                None => {
                    group.commands.push(command);
                    group.places.push(place);
                }
            }
            number += 1;
        }
    }
    groups.retain(|_, group| !group.commands.is_empty());
}

/// Without an answer, a closed connection is the only hint that a batch is lost; clients then ask for metadata.
fn unanswered(responses: &[TopicProduceResponse<'_>]) -> Stop {
    let mut codes = responses.iter().flat_map(|topic| &topic.partition_responses).map(|p| p.error_code);
    match codes.find(|code| code.is_err()) {
        Some(code) => Stop::Close(format!("a batch with acks=0 was refused: {}", code.name())),
        None => Stop::Nothing,
    }
}

/// As in Kafka, a topic that is named twice is one, and of a partition that is named twice the last batch counts.
fn distinct(topics: Vec<TopicProduceData<'_>>) -> Vec<TopicProduceData<'_>> {
    let mut distinct = IndexMap::with_capacity(topics.len());
    for mut topic in topics {
        match distinct.entry((topic.name.clone(), topic.topic_id)) {
            Entry::Vacant(new) => drop(new.insert(topic)),
            Entry::Occupied(mut known) => known.get_mut().partition_data.append(&mut topic.partition_data),
        }
    }
    let mut topics: Vec<_> = distinct.into_values().collect();
    for partitions in topics.iter_mut().map(|topic| &mut topic.partition_data).filter(|all| all.len() > 1) {
        let mut seen = HashSet::with_capacity(partitions.len());
        partitions.reverse();
        partitions.retain(|partition| seen.insert(partition.index));
        partitions.reverse();
    }
    topics
}

type Admitted = (PartitionId, (ShardId, PartitionShard), Command);

/// The answer for a partition of which nothing is known yet.
fn nothing<'a>(index: i32) -> PartitionProduceResponse<'a> {
    PartitionProduceResponse {
        index,
        base_offset: -1,
        log_append_time_ms: -1,
        log_start_offset: -1,
        ..Default::default()
    }
}

/// The answer for a batch that is not even tried.
fn told<'a>(index: i32, Refused { code, why, records }: Refused) -> PartitionProduceResponse<'a> {
    PartitionProduceResponse {
        error_code: code,
        error_message: Some(why).filter(|why| !why.is_empty()).map(Into::into),
        record_errors: records.into_iter().map(bad_record).collect(),
        ..nothing(index)
    }
}

fn refuse(code: ErrorCode, why: &str) -> Refused {
    Refused { code, why: why.to_owned(), records: Vec::new() }
}

fn bad_record<'a>((batch_index, why): (i32, String)) -> BatchIndexAndErrorMessage<'a> {
    BatchIndexAndErrorMessage { batch_index, batch_index_error_message: Some(why.into()) }
}

/// How many replicas must have a batch before it is answered, beyond those that make it durable; 0 if there are no more
/// (`min.insync.replicas`). As in Kafka, a topic can't ask for more replicas than it has.
fn replicas(incoming: &Incoming, topic: &Topic, index: i32, acks: i16) -> Result<usize, Refused> {
    let (broker, image) = (&incoming.broker, incoming.broker.parts.image.load());
    let place = usize::try_from(index).ok().and_then(|index| topic.partitions.get(index));
    let replicas = place.map_or(&[][..], |place| image.replicas(place.shard));
    let wanted = broker.tunables().log.with(&topic.configs).replicas_min.min(replicas.len());
    if acks != -1 || wanted < 2 {
        return Ok(0);
    }
    if image.in_sync(replicas).count() < wanted {
        return Err(refuse(ErrorCode::NOT_ENOUGH_REPLICAS, ""));
    }
    Ok(if wanted > replicas.len() / 2 + 1 { wanted } else { 0 })
}

/// Whether a batch of the request is part of a transaction.
fn has_transactional(incoming: &Incoming, request: &ProduceRequest<'_>) -> bool {
    let partitions = request.topic_data.iter().flat_map(|topic| &topic.partition_data);
    let mut records = partitions.filter_map(|partition| partition.records.as_ref());
    records.any(|records| {
        let records = records.in_frame(&incoming.frame);
        single(&records).is_ok_and(|batch| batch.header().attributes.is_transactional())
    })
}

/// Checks a batch, all but what only the partition's shard knows. `is_current` says that this broker has caught up with the registry.
fn admit(
    incoming: &Incoming,
    topic: &Arc<Topic>,
    index: i32,
    records: Option<&Records<'_>>,
    is_current: bool,
    arrived: Duration,
    budget: &mut InflateBudget,
) -> Result<Admitted, Refused> {
    let broker = &incoming.broker;
    let located = broker.locate(Arc::clone(topic), index).map_err(|error| refuse(error, ""))?;
    broker.require_writable(topic).map_err(|(code, why)| refuse(code, &why))?;
    // If the shard said so, the next batch might be in its queue already, behind the partition's creation.
    if located.shard.view.get(located.id).is_none() {
        let (code, why) = errors::of_produce(ProduceError::UnknownPartition);
        return Err(refuse(code, &why));
    }
    let Some(records) = records else { return Err(refuse(ErrorCode::INVALID_RECORD, "no records")) };
    let tunables = broker.tunables();
    let log = tunables.log.with(&topic.configs);
    let now_ms = broker.env.clock.wall_ms();
    let image = log.validates(SchemaValidation::Id).then(|| broker.parts.image.load());
    let (cache, clock) = (&broker.schemas, &*broker.env.clock);
    let may_read =
        |subject: &str| incoming.may(Operation::Describe, Resource::Topic(topic_of(names::split(subject).1)));
    let registry = image.as_ref().map(|image| RegistryView {
        registry: image.registry(),
        cache,
        is_current,
        clock,
        arrived,
        may_read: &may_read,
    });
    let mut admission = Admission { log: &log, topic: topic.name.as_str(), index, now_ms, registry };
    let records = records.in_frame(&incoming.frame);
    // Asked first, as Kafka does: it is the request that may not, whatever else is wrong with the batch.
    let mut admitted = admission.admit(&records, budget);
    if admitted.as_ref().is_err_and(|refused| refused.code == ErrorCode::INVALID_TIMESTAMP) {
        // While the two clocks differ, either may be the right one.
        admission.now_ms = clock.steady_ms();
        if admission.now_ms.abs_diff(now_ms) > CLOCK_SKEW_MAX_MS {
            admitted = admission.admit(&records, budget);
        }
    }
    let batch = admitted.inspect_err(|refused| {
        if refused.code == ErrorCode::INVALID_RECORD {
            broker.traffic.count(
                topic.id,
                Direction::Invalid,
                records.len(),
                refused.records.len().max(1) as i64,
            );
        }
    })?;
    broker.traffic.count(topic.id, Direction::In, records.len(), batch.header().record_count.into());
    let foreign_producer =
        batch.header().has_producer_id() && !broker.parts.image.load().gave_out(batch.header().producer_id);
    let command = Command::Produce(Produce {
        partition: located.id,
        batch,
        append_time: log.timestamp_type == TimestampType::LogAppendTime,
        // A producer that is forgotten too early has its retries appended again.
        producer_expiration_ms: if clock.may_expire() { tunables.producer_expiration_ms } else { i64::MAX },
        foreign_producer,
        transaction: None,
    });
    let shard = topic.partitions[index as usize].shard;
    Ok((located.id, (shard, located.shard), command))
}

/// Fills an answer in.
fn settle(
    incoming: &Incoming,
    response: &mut PartitionProduceResponse<'_>,
    id: PartitionId,
    result: Result<Option<Reply>, &mut ShardError>,
) {
    match result {
        Ok(Some(Reply::Produced(Ok(produced)))) => {
            response.base_offset = produced.base_offset;
            response.log_append_time_ms = produced.append_time_ms;
            response.log_start_offset = produced.log_start_offset;
            reserve_ahead(incoming, id, produced);
        }
        Ok(Some(Reply::Produced(Err(error)))) => {
            if error == ProduceError::Unreserved {
                // An earlier try found no space.
                reserve(incoming, id);
            }
            let (error_code, why) = errors::of_produce(error);
            response.error_code = error_code;
            response.error_message = Some(why.into());
        }
        Ok(_) => response.error_code = ErrorCode::KAFKA_STORAGE_ERROR,
        Err(error) => response.error_code = errors::of_shard(error),
    }
}

/// Offsets in memory are reserved well before they are used up.
fn reserve_ahead(incoming: &Incoming, id: PartitionId, produced: Produced) {
    let before = produced.base_offset;
    let threshold = produced.reserved_end.saturating_sub(RESERVE_BEFORE);
    // Once a block: only the batch that crosses the threshold asks, and any batch very near the end.
    let crosses = before < threshold && produced.next_offset >= threshold;
    let urgent = produced.next_offset >= produced.reserved_end.saturating_sub(RESERVE_BEFORE / 4);
    if produced.reserved_end == i64::MAX || !(crosses || urgent) {
        return;
    }
    reserve(incoming, id);
}

/// Reserves in the background.
fn reserve(incoming: &Incoming, id: PartitionId) {
    let broker = Arc::clone(&incoming.broker);
    tokio::spawn(async move {
        // Each batch that is refused meanwhile asks again.
        if let Err(error) = broker.parts.reserve_offsets(id).await
            && broker.unreserved_lines.allows(broker.env.clock.monotonic())
        {
            let image = broker.parts.image.load();
            let topic = image.topic(id.topic).map(|topic| topic.name.as_str());
            tracing::warn!(topic, partition = id.index, %error, "can't reserve offsets; the partition takes no records until it succeeds");
        }
    });
}
