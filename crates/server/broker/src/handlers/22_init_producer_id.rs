//! InitProducerId v0-5. Without a transactional id, each call gives a new producer id at epoch 0. With one, the producer takes the
//! transactional id over, or goes on after an error (KIP-360).

use klamm_protocol::{ErrorCode, InitProducerIdRequest, InitProducerIdResponse};
use klamm_transaction::{Producer, Reply, Request};

use crate::{
    auth::authorizer::{Operation, Resource},
    request::context::{Incoming, Stop},
    transactions::known_to,
};

/// The first version that knows PRODUCER_FENCED (KIP-588).
const FENCED_SINCE: i16 = 4;

pub(crate) async fn handle(
    incoming: &Incoming,
    request: InitProducerIdRequest<'_>,
) -> Result<InitProducerIdResponse, Stop> {
    let refuse = |error_code| {
        Ok(InitProducerIdResponse { error_code, producer_id: -1, producer_epoch: -1, ..Default::default() })
    };
    // An id goes with an epoch, and neither is told by who has no id yet.
    if (request.producer_id == -1) != (request.producer_epoch == -1) {
        return refuse(ErrorCode::INVALID_REQUEST);
    }
    match request.transactional_id.as_deref() {
        None => {}
        Some("") => return refuse(ErrorCode::INVALID_REQUEST),
        Some(id) => {
            return match begin(incoming, id, &request).await {
                Ok(Producer { id: producer_id, epoch: producer_epoch }) => {
                    Ok(InitProducerIdResponse { producer_id, producer_epoch, ..Default::default() })
                }
                Err(code) => refuse(known_to(code, incoming.version >= FENCED_SINCE, false)),
            };
        }
    }
    // Who may write somewhere may do so idempotently (KIP-679).
    let may = incoming.may(Operation::IdempotentWrite, Resource::Cluster)
        || incoming.authorize(Operation::Write, Resource::AnyTopic);
    if !may {
        return refuse(ErrorCode::CLUSTER_AUTHORIZATION_FAILED);
    }
    match incoming.broker.producer_id().await {
        Ok(producer_id) => {
            Ok(InitProducerIdResponse { producer_id, producer_epoch: 0, ..Default::default() })
        }
        Err(error_code) => refuse(error_code),
    }
}

/// Who has the transactional id from now on.
async fn begin(
    incoming: &Incoming,
    id: &str,
    request: &InitProducerIdRequest<'_>,
) -> Result<Producer, ErrorCode> {
    if !incoming.authorize(Operation::Write, Resource::TransactionalId(id)) {
        return Err(ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED);
    }
    let timeout_ms = request.transaction_timeout_ms;
    if !(1..=incoming.broker.tunables().transaction_timeout_max_ms).contains(&timeout_ms) {
        return Err(ErrorCode::INVALID_TRANSACTION_TIMEOUT);
    }
    let was = Producer { id: request.producer_id, epoch: request.producer_epoch };
    let was = (was.id >= 0).then_some(was);
    match incoming.broker.transact(id, Request::Begin { timeout_ms, was, fresh: None }).await? {
        Reply::Producer(producer) => Ok(producer),
        _ => Err(ErrorCode::UNKNOWN_SERVER_ERROR),
    }
}
