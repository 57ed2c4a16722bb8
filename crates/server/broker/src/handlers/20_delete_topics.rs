//! DeleteTopics v1-6, by name and by id (KIP-516). A data file is deleted once everything in it is deleted.

use klamm_protocol::{
    DeleteTopicsRequest, DeleteTopicsResponse, ErrorCode, Uuid,
    delete_topics::{DeletableTopicResult, DeleteTopicState},
};
use klamm_security::Quota;

use crate::{
    auth::authorizer::{Operation, Resource},
    observability::audit,
    request::{
        context::{Incoming, Stop},
        errors,
        occurrences::{Occurrence, Occurrences},
    },
};

/// The first version that knows TOPIC_DELETION_DISABLED (KIP-322).
const DISABLED_SINCE: i16 = 3;

pub(crate) async fn handle<'a>(
    incoming: &Incoming,
    request: DeleteTopicsRequest<'a>,
) -> Result<DeleteTopicsResponse<'a>, Stop> {
    let named = request
        .topic_names
        .into_iter()
        .map(|name| DeleteTopicState { name: Some(name), ..Default::default() });
    let mut all: Vec<_> = request.topics.into_iter().chain(named).collect();
    if !incoming.broker.tunables().delete_topics {
        let responses = all.into_iter().map(|wanted| disabled(wanted, incoming.version)).collect();
        return Ok(DeleteTopicsResponse { responses, ..Default::default() });
    }
    // Names first: a topic that is named by its id too must not be deleted by that before.
    all.sort_by_key(|wanted| wanted.name.is_none());
    let mut names =
        Occurrences::of(all.iter().filter_map(|wanted| wanted.name.as_ref().map(ToString::to_string)));
    let by_id = all.iter().filter(|wanted| wanted.name.is_none() && wanted.topic_id != Uuid::ZERO);
    let mut ids = Occurrences::of(by_id.map(|wanted| wanted.topic_id));
    let mut responses = Vec::new();
    for wanted in all {
        // What is named twice is not deleted.
        let (occurrence, what) = match &wanted.name {
            Some(name) => (names.next(&**name), "name"),
            None => (ids.next(&wanted.topic_id), "id"),
        };
        responses.push(match occurrence {
            Occurrence::Again => continue,
            Occurrence::First => refused(wanted, format!("Duplicate topic {what}.")),
            Occurrence::Only if request.timeout_ms < 0 => DeletableTopicResult {
                error_code: errors::NO_TIME,
                error_message: None,
                ..refused(wanted, String::new())
            },
            Occurrence::Only => delete(incoming, wanted, &mut ids).await,
        });
    }
    Ok(DeleteTopicsResponse { responses, ..Default::default() })
}

fn refused(wanted: DeleteTopicState<'_>, why: String) -> DeletableTopicResult<'_> {
    DeletableTopicResult {
        name: wanted.name,
        topic_id: wanted.topic_id,
        error_code: ErrorCode::INVALID_REQUEST,
        error_message: Some(why.into()),
    }
}

fn disabled(wanted: DeleteTopicState<'_>, version: i16) -> DeletableTopicResult<'_> {
    let mut result = refused(wanted, "The brokers have delete.topic.enable=false.".to_owned());
    if version >= DISABLED_SINCE {
        result.error_code = ErrorCode::TOPIC_DELETION_DISABLED;
    }
    result
}

async fn delete<'a>(
    incoming: &Incoming,
    wanted: DeleteTopicState<'a>,
    ids: &mut Occurrences<Uuid>,
) -> DeletableTopicResult<'a> {
    let broker = &incoming.broker;
    match (&wanted.name, wanted.topic_id) {
        (None, Uuid::ZERO) => {
            return refused(wanted, "Neither topic name nor id were specified.".to_owned());
        }
        (Some(_), id) if id != Uuid::ZERO => {
            return refused(wanted, "You may not specify both topic name and topic id.".to_owned());
        }
        _ => {}
    }
    let mut result =
        DeletableTopicResult { name: wanted.name, topic_id: wanted.topic_id, ..Default::default() };
    let may_all = incoming.may(Operation::Delete, Resource::Cluster);
    let may = |operation, name: &str| {
        may_all && !broker.is_audit_topic(Resource::Topic(name))
            || incoming.authorize(operation, Resource::Topic(name))
    };
    // Nor is it told whether it is there.
    if result.name.as_deref().is_some_and(|name| !may(Operation::Describe, name)) {
        result.error_code = ErrorCode::TOPIC_AUTHORIZATION_FAILED;
        return result;
    }
    let topic = match broker.topic(result.name.as_deref().unwrap_or_default(), result.topic_id) {
        Ok(topic) => topic,
        Err(error_code) => {
            result.error_code = error_code;
            result.error_message = Some(unknown(error_code).into());
            return result;
        }
    };
    if !may(Operation::Delete, topic.name.as_str()) {
        result.error_code = ErrorCode::TOPIC_AUTHORIZATION_FAILED;
        return result;
    }
    let by_name = result.topic_id == Uuid::ZERO;
    result.topic_id = Uuid(topic.id.0);
    result.name = Some(topic.name.as_str().to_owned().into());
    // Named by its id too, before or behind: told once, and not deleted.
    if by_name && ids.pass_over(&result.topic_id) {
        let why = "The provided topic name maps to an ID that was already supplied.";
        return DeletableTopicResult {
            error_code: ErrorCode::INVALID_REQUEST,
            error_message: Some(why.into()),
            ..result
        };
    }
    let deleted = async {
        incoming.admit_mutation()?;
        broker.delete_topic(topic.id).await
    };
    if let Err((error_code, why)) = deleted.await {
        result.error_code = error_code;
        result.error_message = Some(why.into());
    } else {
        incoming.charge(Quota::Mutations, topic.partitions.len() as f64);
        audit::topic_deleted(incoming, &topic);
    }
    result
}

/// What Kafka says of a topic that is not there.
fn unknown(error_code: ErrorCode) -> &'static str {
    match error_code {
        ErrorCode::UNKNOWN_TOPIC_ID => errors::NO_TOPIC_ID,
        _ => errors::NO_PARTITION,
    }
}
