//! Logs why an EndTxn request was refused. The response carries only an error code, and most codes are fatal to the
//! producer.

use std::fmt;

use klamm_protocol::{EndTxnRequest, ErrorCode};
use klamm_transaction::{EndRefusal, Producer};

use crate::{CoordinatorService, request::context::Routed};

enum EndTxnRefusalReason {
    NotAuthorized,
    EmptyTransactionalId,
    NotCoordinator,
    /// The coordinator could not decide the request, or could not record its decision.
    CoordinatorFailed,
    /// The transaction's state rules the request out.
    State(EndRefusal),
    /// The state that ruled the request out was replaced before it could be logged.
    StateChanged,
}

impl EndTxnRefusalReason {
    /// `refusal` is the result of checking the request against the state after the refusal.
    fn of(error: ErrorCode, refusal: Option<EndRefusal>) -> Self {
        match (error, refusal) {
            (_, Some(refusal)) if super::code(refusal.error()) == error => Self::State(refusal),
            (ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED, _) => Self::NotAuthorized,
            (ErrorCode::INVALID_REQUEST, _) => Self::EmptyTransactionalId,
            (ErrorCode::NOT_COORDINATOR, _) => Self::NotCoordinator,
            (
                ErrorCode::INVALID_PRODUCER_ID_MAPPING
                | ErrorCode::PRODUCER_FENCED
                | ErrorCode::CONCURRENT_TRANSACTIONS
                | ErrorCode::INVALID_TXN_STATE,
                _,
            ) => Self::StateChanged,
            _ => Self::CoordinatorFailed,
        }
    }
}

impl fmt::Display for EndTxnRefusalReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NotAuthorized => "the principal may not write to the transactional id",
            Self::EmptyTransactionalId => "the transactional id is empty",
            Self::NotCoordinator => "this broker does not coordinate the transactional id",
            Self::CoordinatorFailed => "the coordinator is unavailable or could not record the result",
            Self::State(refusal) => return refusal.fmt(f),
            Self::StateChanged => "the transaction's state did not allow it, and has changed since",
        })
    }
}

/// Logs a refused EndTxn request with the coordinator's current state for its transactional id. `error` is the code that the latest version
/// of the API would return.
pub(crate) fn log_refused_end_txn(
    incoming: &Routed<'_, CoordinatorService>,
    request: &EndTxnRequest<'_>,
    raises_epoch: bool,
    error: ErrorCode,
) {
    let limit = incoming.service.requests.request_log.end_txn_log_limit(error);
    let Some(count) = limit.count(incoming.service.env.clock.monotonic()) else { return };
    let id = &*request.transactional_id;
    let producer = Producer { id: request.producer_id, epoch: request.producer_epoch };
    let image = incoming.service.coordinator_shard(id).ok().map(|shard| shard.image());
    let transactions = image.as_ref().map(|image| &image.transactions);
    let refusal =
        transactions.and_then(|all| all.check_end(id, producer, request.committed, raises_epoch).err());
    let current = transactions.and_then(|all| all.get(id));
    tracing::info!(
        transactional_id = id,
        producer_id = producer.id,
        producer_epoch = producer.epoch,
        result = if request.committed { "commit" } else { "abort" },
        error = error.name(),
        why = %EndTxnRefusalReason::of(error, refusal),
        state = current.map(|current| current.stage.name()),
        current_producer_id = current.map(|current| current.producer.id),
        current_producer_epoch = current.map(|current| current.producer.epoch),
        version = incoming.version,
        client = &*incoming.client.name,
        address = %incoming.peer,
        left_out = (count > 1).then(|| count - 1),
        "EndTxn refused"
    );
}
