//! EndTxn v0-5 (KIP-98). From v5 on, the producer continues with a new epoch, which is in the response (KIP-890). The response is sent when
//! the decision to commit or abort is durable. Partitions and groups are notified afterwards.

use klamm_protocol::{EndTxnRequest, EndTxnResponse, ErrorCode};
use klamm_transaction::{Producer, Reply, Request};

use crate::{
    CoordinatorService,
    auth::authorizer::{Operation, Resource},
    request::context::{NoResponse, Routed},
    transactions::{downgrade_error_code, log_refused_end_txn},
};

/// The first version that supports PRODUCER_FENCED (KIP-588).
const PRODUCER_FENCED_ERROR_SINCE: i16 = 2;
/// The first version that supports TRANSACTION_ABORTABLE (KIP-1050).
const ABORTABLE_ERROR_SINCE: i16 = 4;
/// The first version whose clients continue with a bumped producer epoch after each transaction.
const EPOCH_BUMP_SINCE: i16 = 5;

pub(crate) async fn handle(
    incoming: &Routed<'_, CoordinatorService>,
    request: EndTxnRequest<'_>,
) -> Result<EndTxnResponse, NoResponse> {
    let (supports_fenced, supports_abortable) =
        (incoming.version >= PRODUCER_FENCED_ERROR_SINCE, incoming.version >= ABORTABLE_ERROR_SINCE);
    match end_transaction(incoming, &request).await {
        Ok(Producer { id: producer_id, epoch: producer_epoch }) => {
            Ok(EndTxnResponse { producer_id, producer_epoch, ..Default::default() })
        }
        Err(code) => {
            log_refused_end_txn(incoming, &request, incoming.version >= EPOCH_BUMP_SINCE, code);
            Ok(EndTxnResponse {
                error_code: downgrade_error_code(code, supports_fenced, supports_abortable),
                producer_id: -1,
                producer_epoch: -1,
                ..Default::default()
            })
        }
    }
}

async fn end_transaction(
    incoming: &Routed<'_, CoordinatorService>,
    request: &EndTxnRequest<'_>,
) -> Result<Producer, ErrorCode> {
    let id = &*request.transactional_id;
    if !incoming.authorize(Operation::Write, Resource::TransactionalId(id)) {
        return Err(ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED);
    }
    if id.is_empty() {
        return Err(ErrorCode::INVALID_REQUEST);
    }
    let end = Request::End {
        producer: Producer { id: request.producer_id, epoch: request.producer_epoch },
        commit: request.committed,
        raises_epoch: incoming.version >= EPOCH_BUMP_SINCE,
        new_producer_id: None,
    };
    match incoming.service.call_transaction_coordinator(id, end).await? {
        Reply::Producer(producer) => Ok(producer),
        _ => Err(ErrorCode::UNKNOWN_SERVER_ERROR),
    }
}
