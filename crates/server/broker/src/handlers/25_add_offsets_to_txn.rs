//! AddOffsetsToTxn v0-4 (KIP-98): adds a group to a transaction, so that the transaction can commit the group's offsets.

use klamm_protocol::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse, ErrorCode};
use klamm_transaction::Producer;

use crate::{
    CoordinatorService,
    auth::authorizer::{Operation, Resource},
    request::context::{NoResponse, Routed},
    transactions::{JoinTransactionRequest, downgrade_error_code},
};

/// The first version that supports PRODUCER_FENCED (KIP-588).
const PRODUCER_FENCED_ERROR_SINCE: i16 = 2;
/// The first version that supports TRANSACTION_ABORTABLE (KIP-1050).
const ABORTABLE_ERROR_SINCE: i16 = 4;

pub(crate) async fn handle(
    incoming: &Routed<'_, CoordinatorService>,
    request: AddOffsetsToTxnRequest<'_>,
) -> Result<AddOffsetsToTxnResponse, NoResponse> {
    let (id, group) = (&*request.transactional_id, &*request.group_id);
    let error_code = if !incoming.authorize(Operation::Write, Resource::TransactionalId(id)) {
        ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED
    } else if !incoming.authorize(Operation::Read, Resource::Group(group)) {
        ErrorCode::GROUP_AUTHORIZATION_FAILED
    } else if id.is_empty() {
        ErrorCode::INVALID_REQUEST
    } else {
        let producer = Producer { id: request.producer_id, epoch: request.producer_epoch };
        let joined =
            incoming.service.join_transaction(id, JoinTransactionRequest::group(producer, group, true)).await;
        joined.err().unwrap_or(ErrorCode::NONE)
    };
    let (supports_fenced, supports_abortable) =
        (incoming.version >= PRODUCER_FENCED_ERROR_SINCE, incoming.version >= ABORTABLE_ERROR_SINCE);
    let error_code = downgrade_error_code(error_code, supports_fenced, supports_abortable);
    Ok(AddOffsetsToTxnResponse { error_code, ..Default::default() })
}
