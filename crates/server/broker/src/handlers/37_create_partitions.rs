//! CreatePartitions v0-3 (KIP-195). A manual assignment chooses the leaders (`cluster/assignments.rs`).

use klamm_cluster::{AddPartitionsError, Command, Reply, Topic};
use klamm_model::TopicName;
use klamm_protocol::{
    CreatePartitionsRequest, CreatePartitionsResponse, ErrorCode, Uuid,
    create_partitions::{CreatePartitionsTopic, CreatePartitionsTopicResult},
};

use crate::{
    AdminService,
    auth::authorizer::{Operation, Resource},
    cluster::topics::{PARTITIONS_MAX, TopicError},
    concurrent::Concurrent,
    observability::audit,
    offsets_topic,
    request::{
        context::{NoResponse, Routed},
        errors,
        occurrences::{Occurrence, Occurrences},
    },
};

pub(crate) async fn handle<'a>(
    incoming: &Routed<'_, AdminService>,
    request: CreatePartitionsRequest<'a>,
) -> Result<CreatePartitionsResponse<'a>, NoResponse> {
    let (mut results, timeout_ms, validate_only) =
        (Concurrent::new(), request.timeout_ms, request.validate_only);
    let mut occurrences = Occurrences::of(request.topics.iter().map(|topic| topic.name.to_string()));
    for topic in request.topics {
        let refusal = match occurrences.next(&*topic.name) {
            Occurrence::Duplicate => continue,
            Occurrence::First => Some(errors::duplicate_topic()),
            Occurrence::Only => (timeout_ms < 0).then(|| (errors::TIMEOUT_ALREADY_EXPIRED, String::new())),
        };
        let result = async move {
            let result = match refusal {
                Some(refusal) => Err(refusal),
                None => add_partitions(incoming, &topic, validate_only).await,
            };
            let (error_code, message) = match result {
                Ok(()) => (ErrorCode::NONE, None),
                // As in Kafka, the error for a missing topic has no message.
                Err((code @ ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, _)) => (code, None),
                Err((code, message)) => (code, Some(message).filter(|message| !message.is_empty())),
            };
            CreatePartitionsTopicResult {
                name: topic.name,
                error_code,
                error_message: message.map(Into::into),
            }
        };
        results.add(Box::pin(result)).await;
    }
    Ok(CreatePartitionsResponse { results: results.finish().await, ..Default::default() })
}

async fn add_partitions(
    incoming: &Routed<'_, AdminService>,
    requested: &CreatePartitionsTopic<'_>,
    validate_only: bool,
) -> Result<(), TopicError> {
    let service = &incoming.service;
    if !incoming.authorize(Operation::Alter, Resource::Topic(&requested.name)) {
        return Err((ErrorCode::TOPIC_AUTHORIZATION_FAILED, "not authorized to alter the topic".to_owned()));
    }
    let unknown = |code: ErrorCode| (code, code.text().to_owned());
    let topic = service.metadata.topic(&requested.name, Uuid::ZERO).map_err(unknown)?;
    offsets_topic::require_stored_topic(topic.id, "given more partitions")?;
    service.metadata.require_not_mirrored(&topic)?;
    if requested.count > PARTITIONS_MAX {
        let message = format!("at most {PARTITIONS_MAX} partitions to a topic");
        return Err((ErrorCode::INVALID_PARTITIONS, message));
    }
    let assigned = requested.assignments.as_ref().map(Vec::len);
    let refused = |error| to_topic_error(&topic.name, requested.count, error);
    // The state machine checks this too, but Kafka reports an invalid partition count before an invalid assignment.
    service
        .local_shards
        .image
        .load()
        .check_add_partitions(topic.id, requested.count, assigned)
        .map_err(refused)?;
    let lists = || requested.assignments.iter().flatten().map(|assignment| &assignment.broker_ids[..]);
    service.controller.check_assignments((topic.partitions.len() as i32..).zip(lists()))?;
    if let Some(list) = lists().next() {
        service.controller.check_new_replica_list(&topic, list)?;
    }
    if validate_only {
        let change = Command::AddPartitions { topic: topic.id, total: requested.count, assigned: None };
        return service
            .limits
            .admit_topic_change(&change)
            .map(drop)
            .map_err(|error| service.limits.refuse_state(&error));
    }
    incoming.check_mutation_quota()?;
    let added = f64::from(requested.count) - topic.partitions.len() as f64;
    incoming.with_mutation_charge(added, grow_topic(incoming, &topic, requested)).await
}

async fn grow_topic(
    incoming: &Routed<'_, AdminService>,
    topic: &Topic,
    requested: &CreatePartitionsTopic<'_>,
) -> Result<(), TopicError> {
    let service = &incoming.service;
    let doubt = "the partitions may have been created";
    let assignment = match &requested.assignments {
        Some(lists) => {
            let lists: Vec<_> = lists.iter().map(|list| list.broker_ids.clone()).collect();
            Some(
                service
                    .controller
                    .choose_shards_for_replicas(topic.pool(), lists)
                    .await
                    .map_err(|_| errors::timed_out(doubt))?,
            )
        }
        None => None,
    };
    let shards = assignment.as_ref().map(|assignment| assignment.shards.clone());
    let change = Command::AddPartitions { topic: topic.id, total: requested.count, assigned: shards };
    match service
        .controller
        .change_topic(topic.id, change)
        .await
        .map_err(|error| error.or_timed_out(doubt))?
    {
        Reply::PartitionsAdded(result) => {
            result.map_err(|error| to_topic_error(&topic.name, requested.count, error))?;
            audit::partitions_added(incoming, topic, requested.count);
            if let Some(assignment) = assignment {
                let first = requested.count - assignment.shards.len() as i32;
                service.controller.pin_leaders(topic.id, first, assignment).await;
            }
            Ok(())
        }
        _ => Err((ErrorCode::KAFKA_STORAGE_ERROR, "the disk is full".to_owned())),
    }
}

fn to_topic_error(topic: &TopicName, requested: i32, error: AddPartitionsError) -> TopicError {
    match error {
        AddPartitionsError::UnknownTopic => {
            let code = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
            (code, code.text().to_owned())
        }
        AddPartitionsError::AlreadyHas(current) if current == requested => {
            (ErrorCode::INVALID_PARTITIONS, format!("Topic already has {current} partition(s)."))
        }
        AddPartitionsError::AlreadyHas(current) => {
            let message = format!(
                "The topic {topic} currently has {current} partition(s); {requested} would not be an increase."
            );
            (ErrorCode::INVALID_PARTITIONS, message)
        }
        AddPartitionsError::AssignmentMismatch { added, assigned } => {
            let message = format!(
                "Attempted to add {added} additional partition(s), but only {assigned} assignment(s) were specified."
            );
            (ErrorCode::INVALID_REPLICA_ASSIGNMENT, message)
        }
    }
}
