//! InitProducerId v0-5. Without a transactional id, each call returns a new producer id at epoch 0. With one, the producer takes over the
//! transactional id, or resumes after an error (KIP-360).

use klamm_protocol::{ErrorCode, InitProducerIdRequest, InitProducerIdResponse};
use klamm_transaction::{Producer, Reply, Request};

use crate::{
    CoordinatorService,
    auth::authorizer::{Operation, Resource},
    request::context::{NoResponse, Routed},
    transactions::downgrade_error_code,
};

/// The first version that supports PRODUCER_FENCED (KIP-588).
const PRODUCER_FENCED_ERROR_SINCE: i16 = 4;

pub(crate) async fn handle(
    incoming: &Routed<'_, CoordinatorService>,
    request: InitProducerIdRequest<'_>,
) -> Result<InitProducerIdResponse, NoResponse> {
    let refuse = |error_code| {
        Ok(InitProducerIdResponse { error_code, producer_id: -1, producer_epoch: -1, ..Default::default() })
    };
    // The producer id and the epoch must both be set, or both be -1 for a producer that has no id yet.
    if (request.producer_id == -1) != (request.producer_epoch == -1) {
        return refuse(ErrorCode::INVALID_REQUEST);
    }
    match request.transactional_id.as_deref() {
        None => {}
        Some("") => return refuse(ErrorCode::INVALID_REQUEST),
        Some(id) => {
            return match init_transactional_id(incoming, id, &request).await {
                Ok(Producer { id: producer_id, epoch: producer_epoch }) => {
                    Ok(InitProducerIdResponse { producer_id, producer_epoch, ..Default::default() })
                }
                Err(code) => {
                    refuse(downgrade_error_code(code, incoming.version >= PRODUCER_FENCED_ERROR_SINCE, false))
                }
            };
        }
    }
    // A principal that may write to any topic may also write idempotently (KIP-679).
    let is_authorized = incoming.may(Operation::IdempotentWrite, Resource::Cluster)
        || incoming.authorize(Operation::Write, Resource::AnyTopic);
    if !is_authorized {
        return refuse(ErrorCode::CLUSTER_AUTHORIZATION_FAILED);
    }
    match incoming.service.controller.producer_id().await {
        Ok(producer_id) => {
            Ok(InitProducerIdResponse { producer_id, producer_epoch: 0, ..Default::default() })
        }
        Err(error_code) => refuse(error_code),
    }
}

/// Initializes a transactional id, and returns the producer id and epoch that own it from now on.
async fn init_transactional_id(
    incoming: &Routed<'_, CoordinatorService>,
    id: &str,
    request: &InitProducerIdRequest<'_>,
) -> Result<Producer, ErrorCode> {
    if !incoming.authorize(Operation::Write, Resource::TransactionalId(id)) {
        return Err(ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED);
    }
    let timeout_ms = request.transaction_timeout_ms;
    if !(1..=incoming.service.configs.tunables().transaction_timeout_max_ms).contains(&timeout_ms) {
        return Err(ErrorCode::INVALID_TRANSACTION_TIMEOUT);
    }
    let admitted = incoming.service.coordinator_shard(id)?.admit_transactional_id(id);
    admitted.map_err(|error| incoming.service.limits.refuse_state(&error).0)?;
    let previous = Producer { id: request.producer_id, epoch: request.producer_epoch };
    let previous = (previous.id >= 0).then_some(previous);
    match incoming
        .service
        .call_transaction_coordinator(
            id,
            Request::InitProducer { timeout_ms, current_producer: previous, new_producer_id: None },
        )
        .await?
    {
        Reply::Producer(producer) => Ok(producer),
        _ => Err(ErrorCode::UNKNOWN_SERVER_ERROR),
    }
}
