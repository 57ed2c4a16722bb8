//! AddOffsetsToTxn v0-4 (KIP-98): a group's offsets will be committed in the transaction.

use klamm_protocol::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse, ErrorCode};
use klamm_transaction::Producer;

use crate::{
    auth::authorizer::{Operation, Resource},
    request::context::{Incoming, Stop},
    transactions::{Joining, known_to},
};

/// The first version that knows PRODUCER_FENCED (KIP-588).
const FENCED_SINCE: i16 = 2;
/// The first version that knows TRANSACTION_ABORTABLE (KIP-1050).
const ABORTABLE_SINCE: i16 = 4;

pub(crate) async fn handle(
    incoming: &Incoming,
    request: AddOffsetsToTxnRequest<'_>,
) -> Result<AddOffsetsToTxnResponse, Stop> {
    let (id, group) = (&*request.transactional_id, &*request.group_id);
    let error_code = if !incoming.authorize(Operation::Write, Resource::TransactionalId(id)) {
        ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED
    } else if !incoming.authorize(Operation::Read, Resource::Group(group)) {
        ErrorCode::GROUP_AUTHORIZATION_FAILED
    } else if id.is_empty() {
        ErrorCode::INVALID_REQUEST
    } else {
        let producer = Producer { id: request.producer_id, epoch: request.producer_epoch };
        let joined = incoming.broker.join_transaction(id, Joining::group(producer, group, true)).await;
        joined.err().unwrap_or(ErrorCode::NONE)
    };
    let (knows_fenced, knows_abortable) =
        (incoming.version >= FENCED_SINCE, incoming.version >= ABORTABLE_SINCE);
    let error_code = known_to(error_code, knows_fenced, knows_abortable);
    Ok(AddOffsetsToTxnResponse { error_code, ..Default::default() })
}
