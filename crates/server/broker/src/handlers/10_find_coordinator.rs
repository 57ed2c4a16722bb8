//! FindCoordinator v0-6 (batched from v4, KIP-699). The coordinator of a group or transactional id is the broker that serves its shard.
//! Left out: the share coordinator key type.

use klamm_protocol::{
    ErrorCode, FindCoordinatorRequest, FindCoordinatorResponse, Str, find_coordinator::Coordinator,
};

use crate::{
    MetadataService,
    auth::authorizer::{Operation, Resource},
    cluster::nodes::Node,
    request::{
        context::{NoResponse, Routed},
        errors,
    },
};

const KEY_TYPE_GROUP: i8 = 0;
const KEY_TYPE_TRANSACTION: i8 = 1;
const KEY_TYPE_SHARE: i8 = 2;
/// The first version that can look up several keys in one request.
const MULTIPLE_KEYS_SINCE: i16 = 4;

pub(crate) async fn handle<'a>(
    incoming: &Routed<'_, MetadataService>,
    request: FindCoordinatorRequest<'a>,
) -> Result<FindCoordinatorResponse<'a>, NoResponse> {
    if incoming.version >= MULTIPLE_KEYS_SINCE {
        let find = |key: Str<'a>| find_coordinator(incoming, key, request.key_type);
        let coordinators = request.coordinator_keys.into_iter().map(find).collect();
        return Ok(FindCoordinatorResponse { coordinators, ..Default::default() });
    }
    let found = find_coordinator(incoming, request.key, request.key_type);
    // Before version 4, Kafka sends an error message even on success.
    let message =
        if found.error_code.is_ok() { ErrorCode::NONE.name() } else { kafka_error_message(found.error_code) };
    Ok(FindCoordinatorResponse {
        error_code: found.error_code,
        error_message: Some(message.into()),
        node_id: found.node_id,
        host: found.host,
        port: found.port,
        ..Default::default()
    })
}

/// Returns Kafka's message for an error code.
fn kafka_error_message(error_code: ErrorCode) -> &'static str {
    match error_code {
        ErrorCode::INVALID_REQUEST => errors::INVALID_REQUEST_MESSAGE,
        ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED => "Transactional Id authorization failed.",
        ErrorCode::GROUP_AUTHORIZATION_FAILED => "Group authorization failed.",
        other => other.text(),
    }
}

fn find_coordinator<'a>(
    incoming: &Routed<'_, MetadataService>,
    key: Str<'a>,
    key_type: i8,
) -> Coordinator<'a> {
    let error_code = match key_type {
        KEY_TYPE_GROUP if !incoming.authorize(Operation::Describe, Resource::Group(&key)) => {
            ErrorCode::GROUP_AUTHORIZATION_FAILED
        }
        KEY_TYPE_GROUP => ErrorCode::NONE,
        KEY_TYPE_TRANSACTION if !incoming.authorize(Operation::Describe, Resource::TransactionalId(&key)) => {
            ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED
        }
        KEY_TYPE_TRANSACTION => ErrorCode::NONE,
        _ => ErrorCode::INVALID_REQUEST,
    };
    if error_code.is_err() {
        let error_message =
            Some(if key_type == KEY_TYPE_SHARE { "" } else { kafka_error_message(error_code) }.into());
        return Coordinator { key, node_id: -1, port: -1, error_code, error_message, ..Default::default() };
    }
    let service = &incoming.service;
    let owner = service.local_shards.shard_of_group(&key).and_then(|shard| service.coordinator(shard));
    let node = owner.and_then(|id| service.nodes(&incoming.endpoint).into_iter().find(|node| node.id == id));
    match node {
        Some(Node { id, host, port, .. }) => {
            Coordinator { key, node_id: id, host: host.into(), port, ..Default::default() }
        }
        None => {
            let error_code = ErrorCode::COORDINATOR_NOT_AVAILABLE;
            let error_message = Some(error_code.text().into());
            Coordinator { key, node_id: -1, port: -1, error_code, error_message, ..Default::default() }
        }
    }
}
