//! CreatePartitions v0-3 (KIP-195). An assignment chooses the leaders (`cluster/assignments.rs`).

use klamm_cluster::{AddPartitionsError, Command, Reply};
use klamm_model::TopicName;
use klamm_protocol::{
    CreatePartitionsRequest, CreatePartitionsResponse, ErrorCode, Uuid,
    create_partitions::{CreatePartitionsTopic, CreatePartitionsTopicResult},
};
use klamm_security::Quota;

use crate::{
    auth::authorizer::{Operation, Resource},
    cluster::topics::{PARTITIONS_MAX, TopicError},
    observability::audit,
    offsets_topic,
    request::{
        context::{Incoming, Stop},
        errors,
        occurrences::{Occurrence, Occurrences},
    },
};

pub(crate) async fn handle<'a>(
    incoming: &Incoming,
    request: CreatePartitionsRequest<'a>,
) -> Result<CreatePartitionsResponse<'a>, Stop> {
    let mut results = Vec::with_capacity(request.topics.len());
    let mut occurrences = Occurrences::of(request.topics.iter().map(|topic| topic.name.to_string()));
    for topic in request.topics {
        let result = match occurrences.next(&*topic.name) {
            Occurrence::Again => continue,
            Occurrence::First => Err(errors::named_twice()),
            Occurrence::Only if request.timeout_ms < 0 => Err((errors::NO_TIME, String::new())),
            Occurrence::Only => grow(incoming, &topic, request.validate_only).await,
        };
        let (error_code, why) = match result {
            Ok(()) => (ErrorCode::NONE, None),
            // Kafka says no more of a topic that is not there.
            Err((code @ ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, _)) => (code, None),
            Err((code, why)) => (code, Some(why).filter(|why| !why.is_empty())),
        };
        results.push(CreatePartitionsTopicResult {
            name: topic.name,
            error_code,
            error_message: why.map(Into::into),
        });
    }
    Ok(CreatePartitionsResponse { results, ..Default::default() })
}

async fn grow(
    incoming: &Incoming,
    asked: &CreatePartitionsTopic<'_>,
    validate_only: bool,
) -> Result<(), TopicError> {
    let broker = &incoming.broker;
    if !incoming.authorize(Operation::Alter, Resource::Topic(&asked.name)) {
        return Err((ErrorCode::TOPIC_AUTHORIZATION_FAILED, "not authorized to alter the topic".to_owned()));
    }
    let unknown = |code: ErrorCode| (code, code.text().to_owned());
    let topic = broker.topic(&asked.name, Uuid::ZERO).map_err(unknown)?;
    offsets_topic::require_stored(topic.id, "given more partitions")?;
    broker.require_writable(&topic)?;
    if asked.count > PARTITIONS_MAX {
        let why = format!("at most {PARTITIONS_MAX} partitions to a topic");
        return Err((ErrorCode::INVALID_PARTITIONS, why));
    }
    let assigned = asked.assignments.as_ref().map(Vec::len);
    let refused = |error| not_grown(&topic.name, asked.count, error);
    // Checked here too, because Kafka reports a wrong number of partitions before a wrong assignment.
    broker.local_shards.image.load().check_add_partitions(topic.id, asked.count, assigned).map_err(refused)?;
    for assignment in asked.assignments.iter().flatten() {
        broker.check_assignment(&assignment.broker_ids)?;
        broker.check_list_length(&topic, &assignment.broker_ids, &[])?;
    }
    if validate_only {
        return Ok(());
    }
    incoming.admit_mutation()?;
    let failed = |_| errors::unfinished("the partitions may have been created");
    let assignment = match &asked.assignments {
        Some(lists) => {
            let lists: Vec<_> = lists.iter().map(|list| list.broker_ids.clone()).collect();
            Some(broker.assign(topic.pool(), lists).await.map_err(failed)?)
        }
        None => None,
    };
    let shards = assignment.as_ref().map(|assignment| assignment.shards.clone());
    let change = Command::AddPartitions { topic: topic.id, total: asked.count, assigned: shards };
    match broker.change(topic.id, change).await.map_err(failed)? {
        Reply::PartitionsAdded(result) => {
            result.map_err(refused)?;
            incoming.charge(Quota::Mutations, f64::from(asked.count) - topic.partitions.len() as f64);
            audit::partitions_added(incoming, &topic, asked.count);
            if let Some(assignment) = assignment {
                let first = asked.count - assignment.shards.len() as i32;
                broker.pin_leaders(topic.id, first, assignment).await;
            }
            Ok(())
        }
        _ => Err((ErrorCode::KAFKA_STORAGE_ERROR, "the disk is full".to_owned())),
    }
}

fn not_grown(topic: &TopicName, asked: i32, error: AddPartitionsError) -> TopicError {
    match error {
        AddPartitionsError::UnknownTopic => {
            let code = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
            (code, code.text().to_owned())
        }
        AddPartitionsError::AlreadyHas(has) if has == asked => {
            (ErrorCode::INVALID_PARTITIONS, format!("Topic already has {has} partition(s)."))
        }
        AddPartitionsError::AlreadyHas(has) => {
            let why = format!(
                "The topic {topic} currently has {has} partition(s); {asked} would not be an increase."
            );
            (ErrorCode::INVALID_PARTITIONS, why)
        }
        AddPartitionsError::AssignmentMismatch { added, assigned } => {
            let why = format!(
                "Attempted to add {added} additional partition(s), but only {assigned} assignment(s) were specified."
            );
            (ErrorCode::INVALID_REPLICA_ASSIGNMENT, why)
        }
    }
}
