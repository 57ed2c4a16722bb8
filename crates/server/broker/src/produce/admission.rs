//! Decides which batches of a Produce request go to their shards. It makes every check that does not need the partition's state.
//!
//! Admission yields only if a batch names a schema that this broker does not know. The broker then catches up with the registry, at
//! most once for each request, and checks the batch again.

use std::{collections::HashSet, sync::Arc, time::Duration};

use bytes::Bytes;
use indexmap::{IndexMap, map::Entry};
use klamm_cluster::Topic;
use klamm_env::CLOCK_SKEW_MAX_MS;
use klamm_model::PartitionId;
use klamm_partition::ProduceError;
use klamm_protocol::{
    ErrorCode, Uuid,
    produce::{PartitionProduceData, TopicProduceData, TopicProduceResponse},
};
use klamm_records::{TimestampType, ValidBatch, single};
use klamm_registry::names;
use tokio::time::timeout;

use crate::{
    LogConfig, ProduceService, SchemaValidation,
    auth::authorizer::{Operation, Resource},
    cluster::metadata::LocatedPartition,
    observability::traffic::Direction,
    produce::{
        failed_batches::{BatchSequence, PREDECESSOR_FAILED_MESSAGE},
        inflate_budget::DecompressionBudget,
        plan::{AdmittedBatch, AppendPlan, Destination},
        refusal::BatchRejection,
        response::{ResponseIndex, empty_response, error_response},
        schemas::RegistryView,
        staged_format::PartitionBatch,
        validation::LogValidator,
    },
    registry::acl_topic_of_subject,
    request::{context::Routed, errors},
};

/// The longest time that a request waits for this broker to catch up with the schema registry.
const REGISTRY_CATCH_UP_TIMEOUT: Duration = Duration::from_secs(3);

/// The state that the checks of one request's batches share.
pub(crate) struct BatchAdmission<'r> {
    incoming: &'r Routed<'r, ProduceService>,
    acks: i16,
    /// An error that fails every partition of the request.
    request_error: Option<ErrorCode>,
    /// When the request arrived, by the monotonic clock.
    arrived: Duration,
    /// Charges converted batches to the connection's memory limit until it is dropped.
    budget: DecompressionBudget,
    catch_up: RegistryCatchUp,
}

/// The outcome of a request's attempt to catch up with the schema registry.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RegistryCatchUp {
    NotTried,
    Succeeded,
    Failed,
}

impl<'r> BatchAdmission<'r> {
    pub(crate) fn new(
        incoming: &'r Routed<'r, ProduceService>,
        acks: i16,
        request_error: Option<ErrorCode>,
        arrived: Duration,
    ) -> Self {
        let budget = incoming.budget();
        Self { incoming, acks, request_error, arrived, budget, catch_up: RegistryCatchUp::NotTried }
    }

    /// Checks all batches of the request. The plan has an error response for each refused batch, and an empty one for each admitted batch.
    pub(crate) async fn admit_topics<'a>(&mut self, topics: Vec<TopicProduceData<'a>>) -> AppendPlan<'a> {
        let topics = merge_duplicate_entries(topics);
        let mut plan = AppendPlan::with_topic_capacity(topics.len());
        for data in topics {
            let topic = self.authorize_topic(&data);
            let mut partition_responses = Vec::with_capacity(data.partition_data.len());
            for partition in data.partition_data {
                let at = ResponseIndex { topic: plan.responses.len(), partition: partition_responses.len() };
                let mut predecessor = Ok(());
                if let Some(sequence) = self.sequence_of(&data.name, data.topic_id, &partition) {
                    plan.idempotent.push((at, sequence));
                    predecessor = self.check_predecessor(sequence);
                }
                let admitted = match (&topic, predecessor) {
                    (Err(code), _) => Err(BatchRejection::new(*code, "")),
                    (Ok(_), Err(code)) => Err(BatchRejection::new(code, PREDECESSOR_FAILED_MESSAGE)),
                    (Ok(topic), Ok(())) => self.admit_batch(topic, &partition).await,
                };
                partition_responses.push(match admitted {
                    Ok(batch) => {
                        plan.add(self.incoming.service, at, batch);
                        empty_response(partition.index)
                    }
                    Err(refused) => error_response(partition.index, refused),
                });
            }
            // As in Kafka, the response omits a topic that the request names without partitions.
            if !partition_responses.is_empty() {
                let (name, topic_id) = (data.name, data.topic_id);
                plan.responses.push(TopicProduceResponse { name, topic_id, partition_responses });
            }
        }
        plan
    }

    /// Looks a topic up for writing. A denial is audited even if the whole request fails anyway.
    fn authorize_topic(&self, data: &TopicProduceData<'_>) -> Result<Arc<Topic>, ErrorCode> {
        let topic = self.incoming.topic(Operation::Write, &data.name, data.topic_id);
        self.request_error.map_or(topic, Err)
    }

    /// Returns the sequence numbers of a partition's batch, if it is idempotent.
    fn sequence_of(
        &self,
        topic: &str,
        topic_id: Uuid,
        partition: &PartitionProduceData<'_>,
    ) -> Option<BatchSequence> {
        let records = partition.records.as_ref()?.in_frame(&self.incoming.frame);
        let batch = single(&records).ok()?;
        BatchSequence::of(topic, topic_id, partition.index, batch.header())
    }

    fn check_predecessor(&self, sequence: BatchSequence) -> Result<(), ErrorCode> {
        self.incoming.produce_order.failed_batches.lock().check_predecessor(sequence, self.arrived)
    }

    /// Checks a batch, and checks it again if this broker first has to catch up with the registry. The request keeps the enqueue lock
    /// while it waits, so no later request overtakes it.
    async fn admit_batch(
        &mut self,
        topic: &Arc<Topic>,
        partition: &PartitionProduceData<'_>,
    ) -> Result<AdmittedBatch, BatchRejection> {
        match self.check_batch(topic, partition) {
            Err(refused) if refused.registry_may_lag && self.catch_up == RegistryCatchUp::NotTried => {}
            checked => return checked,
        }
        self.catch_up = Box::pin(catch_up_with_registry(self.incoming)).await;
        self.check_batch(topic, partition)
    }

    /// Checks a batch and finds its destination.
    fn check_batch(
        &mut self,
        topic: &Arc<Topic>,
        partition: &PartitionProduceData<'_>,
    ) -> Result<AdmittedBatch, BatchRejection> {
        let incoming = self.incoming;
        let service = &incoming.service;
        let replicas_required = required_replicas(service, topic, partition.index, self.acks)?;
        let destination = match incoming.proxied_owner(topic, partition.index) {
            Some((_, owner)) => Destination::Owner(owner),
            None => Destination::Local(locate_writable(service, topic, partition.index)?),
        };
        let Some(records) = &partition.records else {
            return Err(BatchRejection::new(ErrorCode::INVALID_RECORD, "no records"));
        };
        let records = records.in_frame(&incoming.frame);
        let tunables = service.configs.tunables();
        let log = tunables.log.with(&topic.configs);
        let validated = self.validate_records(topic, partition.index, &log, &records);
        count_traffic(service, topic, records.len(), &validated);
        incoming.activity.note_produced(topic.id);
        let validated = validated?;
        let batch = PartitionBatch {
            partition: PartitionId { topic: topic.id, index: partition.index },
            append_time: log.timestamp_type == TimestampType::LogAppendTime,
            batch: validated,
        };
        Ok(AdmittedBatch { destination, batch, replicas_required })
    }

    /// Validates a batch against its topic's configuration and schemas.
    fn validate_records(
        &mut self,
        topic: &Topic,
        index: i32,
        log: &LogConfig,
        records: &Bytes,
    ) -> Result<ValidBatch, BatchRejection> {
        let (incoming, arrived) = (self.incoming, self.arrived);
        let is_current = self.catch_up == RegistryCatchUp::Succeeded;
        let service = &incoming.service;
        let (cache, clock) = (&service.registry.schemas, &*service.env.clock);
        let now_ms = clock.wall_ms();
        let image = log.validates(SchemaValidation::Id).then(|| service.local_shards.image.load());
        let may_read = |subject: &str| {
            incoming.may(Operation::Describe, Resource::Topic(acl_topic_of_subject(names::split(subject).1)))
        };
        let registry = image.as_ref().map(|image| RegistryView {
            registry: image.registry(),
            cache,
            is_current,
            clock,
            arrived,
            may_read: &may_read,
        });
        let serial_lane = &service.serial_lane;
        let mut validator =
            LogValidator { log, topic: topic.name.as_str(), index, now_ms, registry, serial_lane };
        let validated = validator.validate(records, &mut self.budget);
        if validated.as_ref().is_err_and(|refused| refused.code == ErrorCode::INVALID_TIMESTAMP) {
            // While the wall clock and the steady clock disagree, either may be right.
            validator.now_ms = clock.steady_ms();
            if validator.now_ms.abs_diff(now_ms) > CLOCK_SKEW_MAX_MS {
                return validator.validate(records, &mut self.budget);
            }
        }
        validated
    }
}

/// As in Kafka, merges the entries of a repeated topic, and keeps only the last batch of a repeated partition.
fn merge_duplicate_entries(topics: Vec<TopicProduceData<'_>>) -> Vec<TopicProduceData<'_>> {
    if matches!(&topics[..], [only] if only.partition_data.len() == 1) {
        return topics;
    }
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

/// Applies `min.insync.replicas`, which is capped at the number of replicas as in Kafka. Returns the replicas that must hold a batch
/// before the response is sent, or 0 if the majority that makes it durable is enough.
pub(super) fn required_replicas(
    service: &ProduceService,
    topic: &Topic,
    index: i32,
    acks: i16,
) -> Result<usize, BatchRejection> {
    let image = service.local_shards.image.load();
    let partition = usize::try_from(index).ok().and_then(|index| topic.partitions.get(index));
    let replicas = partition.map_or(&[][..], |partition| image.replicas(partition.shard));
    let required = service.configs.tunables().log.with(&topic.configs).replicas_min.min(replicas.len());
    if acks != -1 || required < 2 {
        return Ok(0);
    }
    if image.in_sync(replicas).count() < required {
        return Err(BatchRejection::new(ErrorCode::NOT_ENOUGH_REPLICAS, ""));
    }
    Ok(if required > replicas.len() / 2 + 1 { required } else { 0 })
}

/// Finds a partition that this broker leads and that accepts writes.
pub(super) fn locate_writable(
    service: &ProduceService,
    topic: &Arc<Topic>,
    index: i32,
) -> Result<LocatedPartition, BatchRejection> {
    let located =
        service.metadata.locate(Arc::clone(topic), index).map_err(|code| BatchRejection::new(code, ""))?;
    service
        .metadata
        .require_not_mirrored(topic)
        .map_err(|(code, message)| BatchRejection::new(code, message))?;
    // This check can't be left to the shard. By the time it refused the batch, the producer's next batch could be in its queue, behind
    // the partition's creation.
    if located.shard.view.get(located.id).is_none() {
        let (code, message) = errors::produce_error(ProduceError::UnknownPartition);
        return Err(BatchRejection::new(code, message));
    }
    Ok(located)
}

/// Adds a valid batch, or one with invalid records, to its topic's metrics.
fn count_traffic(
    service: &ProduceService,
    topic: &Topic,
    bytes: usize,
    validated: &Result<ValidBatch, BatchRejection>,
) {
    let (direction, records) = match validated {
        Ok(batch) => (Direction::In, i64::from(batch.header().record_count)),
        Err(refused) if refused.code == ErrorCode::INVALID_RECORD => {
            (Direction::Invalid, refused.records.len().max(1) as i64)
        }
        Err(_) => return,
    };
    service.requests.traffic.count(topic.id, direction, bytes, records);
}

async fn catch_up_with_registry(incoming: &Routed<'_, ProduceService>) -> RegistryCatchUp {
    match timeout(REGISTRY_CATCH_UP_TIMEOUT, incoming.service.registry.catch_up_with_registry()).await {
        Ok(Ok(())) => RegistryCatchUp::Succeeded,
        _ => RegistryCatchUp::Failed,
    }
}
