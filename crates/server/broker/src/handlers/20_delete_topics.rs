//! DeleteTopics v1-6, by name and by id (KIP-516). A data file is deleted once everything in it is deleted.

use std::sync::Arc;

use klamm_cluster::Topic;
use klamm_protocol::{
    DeleteTopicsRequest, DeleteTopicsResponse, ErrorCode, Uuid,
    delete_topics::{DeletableTopicResult, DeleteTopicState},
};

use crate::{
    AdminService,
    auth::authorizer::{Operation, Resource},
    concurrent::Concurrent,
    observability::audit,
    request::{
        context::{NoResponse, Routed},
        errors,
        occurrences::{Occurrence, Occurrences},
    },
};

/// The first version that supports TOPIC_DELETION_DISABLED (KIP-322).
const DELETION_DISABLED_ERROR_SINCE: i16 = 3;

pub(crate) async fn handle<'a>(
    incoming: &Routed<'_, AdminService>,
    request: DeleteTopicsRequest<'a>,
) -> Result<DeleteTopicsResponse<'a>, NoResponse> {
    let named = request
        .topic_names
        .into_iter()
        .map(|name| DeleteTopicState { name: Some(name), ..Default::default() });
    let mut all: Vec<_> = request.topics.into_iter().chain(named).collect();
    if !incoming.service.configs.tunables().delete_topics {
        let responses =
            all.into_iter().map(|requested| deletion_disabled_result(requested, incoming.version)).collect();
        return Ok(DeleteTopicsResponse { responses, ..Default::default() });
    }
    // Handle names first: a topic that is listed both by name and by id must not be deleted by its id before the conflict is detected.
    all.sort_by_key(|requested| requested.name.is_none());
    let mut names =
        Occurrences::of(all.iter().filter_map(|requested| requested.name.as_ref().map(ToString::to_string)));
    let by_id = all.iter().filter(|requested| requested.name.is_none() && requested.topic_id != Uuid::ZERO);
    let mut ids = Occurrences::of(by_id.map(|requested| requested.topic_id));
    let mut responses = Concurrent::new();
    for requested in all {
        // A topic that is listed twice is not deleted.
        let (occurrence, field) = match &requested.name {
            Some(name) => (names.next(&**name), "name"),
            None => (ids.next(&requested.topic_id), "id"),
        };
        let (result, topic) = match occurrence {
            Occurrence::Duplicate => continue,
            Occurrence::First => {
                (invalid_request_result(requested, format!("Duplicate topic {field}.")), None)
            }
            Occurrence::Only if request.timeout_ms < 0 => {
                let result = invalid_request_result(requested, String::new());
                (
                    DeletableTopicResult {
                        error_code: errors::TIMEOUT_ALREADY_EXPIRED,
                        error_message: None,
                        ..result
                    },
                    None,
                )
            }
            Occurrence::Only => resolve(incoming, requested, &mut ids),
        };
        responses.add(Box::pin(delete(incoming, result, topic))).await;
    }
    Ok(DeleteTopicsResponse { responses: responses.finish().await, ..Default::default() })
}

fn invalid_request_result(requested: DeleteTopicState<'_>, message: String) -> DeletableTopicResult<'_> {
    DeletableTopicResult {
        name: requested.name,
        topic_id: requested.topic_id,
        error_code: ErrorCode::INVALID_REQUEST,
        error_message: Some(message.into()),
    }
}

fn deletion_disabled_result(requested: DeleteTopicState<'_>, version: i16) -> DeletableTopicResult<'_> {
    let mut result =
        invalid_request_result(requested, "The brokers have delete.topic.enable=false.".to_owned());
    if version >= DELETION_DISABLED_ERROR_SINCE {
        result.error_code = ErrorCode::TOPIC_DELETION_DISABLED;
    }
    result
}

/// Returns a topic's result so far, and the topic if it may be deleted.
fn resolve<'a>(
    incoming: &Routed<'_, AdminService>,
    requested: DeleteTopicState<'a>,
    ids: &mut Occurrences<Uuid>,
) -> (DeletableTopicResult<'a>, Option<Arc<Topic>>) {
    let service = &incoming.service;
    match (&requested.name, requested.topic_id) {
        (None, Uuid::ZERO) => {
            return (
                invalid_request_result(requested, "Neither topic name nor id were specified.".to_owned()),
                None,
            );
        }
        (Some(_), id) if id != Uuid::ZERO => {
            return (
                invalid_request_result(
                    requested,
                    "You may not specify both topic name and topic id.".to_owned(),
                ),
                None,
            );
        }
        _ => {}
    }
    let mut result =
        DeletableTopicResult { name: requested.name, topic_id: requested.topic_id, ..Default::default() };
    let may_delete_all = incoming.may(Operation::Delete, Resource::Cluster);
    let is_authorized = |operation, name: &str| {
        may_delete_all && !service.access.is_audit_topic(Resource::Topic(name))
            || incoming.authorize(operation, Resource::Topic(name))
    };
    // Without the Describe permission, the client must not learn whether the topic exists.
    if result.name.as_deref().is_some_and(|name| !is_authorized(Operation::Describe, name)) {
        result.error_code = ErrorCode::TOPIC_AUTHORIZATION_FAILED;
        return (result, None);
    }
    let topic = match service.metadata.topic(result.name.as_deref().unwrap_or_default(), result.topic_id) {
        Ok(topic) => topic,
        Err(error_code) => {
            result.error_code = error_code;
            result.error_message = Some(unknown_topic_message(error_code).into());
            return (result, None);
        }
    };
    if !is_authorized(Operation::Delete, topic.name.as_str()) {
        result.error_code = ErrorCode::TOPIC_AUTHORIZATION_FAILED;
        return (result, None);
    }
    let by_name = result.topic_id == Uuid::ZERO;
    result.topic_id = Uuid(topic.id.0);
    result.name = Some(topic.name.as_str().to_owned().into());
    // The request also lists this topic by its id: report one error, and do not delete the topic.
    if by_name && ids.mark_handled(&result.topic_id) {
        let message = "The provided topic name maps to an ID that was already supplied.";
        return (
            DeletableTopicResult {
                error_code: ErrorCode::INVALID_REQUEST,
                error_message: Some(message.into()),
                ..result
            },
            None,
        );
    }
    (result, Some(topic))
}

async fn delete<'a>(
    incoming: &Routed<'_, AdminService>,
    mut result: DeletableTopicResult<'a>,
    topic: Option<Arc<Topic>>,
) -> DeletableTopicResult<'a> {
    let (Some(topic), service) = (topic, incoming.service) else { return result };
    let deletion = async {
        service.metadata.finish_export(&topic).await?;
        service.controller.delete_topic(topic.id).await
    };
    let deleted = async {
        incoming.check_mutation_quota()?;
        incoming.with_mutation_charge(topic.partitions.len() as f64, deletion).await
    };
    match deleted.await {
        Ok(()) => audit::topic_deleted(incoming, &topic),
        Err((error_code, message)) => {
            (result.error_code, result.error_message) = (error_code, Some(message.into()))
        }
    }
    result
}

/// Returns Kafka's message for a topic that does not exist.
fn unknown_topic_message(error_code: ErrorCode) -> &'static str {
    match error_code {
        ErrorCode::UNKNOWN_TOPIC_ID => errors::UNKNOWN_TOPIC_ID_MESSAGE,
        _ => errors::UNKNOWN_PARTITION_MESSAGE,
    }
}
