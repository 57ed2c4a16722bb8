//! ListTransactions v0-2 (KIP-664): the transactional ids that this broker coordinates. v1: those that run for some time. v2: by a pattern
//! (KIP-1152).

use klamm_protocol::{
    ErrorCode, ListTransactionsRequest, ListTransactionsResponse, list_transactions::TransactionState,
};
use klamm_transaction::{Stage, Transaction};
use regex::Regex;

use crate::{
    auth::authorizer::{Operation, Resource},
    request::context::{Incoming, Stop},
};

pub(crate) async fn handle<'a>(
    incoming: &Incoming,
    request: ListTransactionsRequest<'a>,
) -> Result<ListTransactionsResponse<'a>, Stop> {
    let refuse = |error_code| Ok(ListTransactionsResponse { error_code, ..Default::default() });
    if incoming.broker.parts.is_cut_off() {
        return refuse(ErrorCode::COORDINATOR_NOT_AVAILABLE);
    }
    let pattern = match request.transactional_id_pattern.as_deref().filter(|pattern| !pattern.is_empty()) {
        None => None,
        Some(pattern) => match Regex::new(&format!("^(?:{pattern})$")) {
            Ok(pattern) => Some(pattern),
            Err(_) => return refuse(ErrorCode::INVALID_REGULAR_EXPRESSION),
        },
    };
    let stage = |name: &str| Stage::ALL.into_iter().find(|stage| stage.name() == name);
    let (known, unknown): (Vec<_>, Vec<_>) =
        request.state_filters.into_iter().partition(|name| stage(name).is_some());
    let stages: Vec<_> = known.iter().filter_map(|name| stage(name)).collect();
    // As Kafka: who names only states that are none gets nothing.
    let any_stage = stages.is_empty() && unknown.is_empty();
    let now_ms = incoming.broker.env.clock.steady_ms();
    let is_wanted = |transaction: &Transaction| {
        let age_ms = now_ms.saturating_sub(transaction.started_ms);
        let is_old = transaction.stage == Stage::Ongoing && age_ms > request.duration_filter;
        (any_stage || stages.contains(&transaction.stage))
            && (request.producer_id_filters.is_empty()
                || request.producer_id_filters.contains(&transaction.producer.id))
            && (request.duration_filter < 0 || is_old)
    };
    let mut transaction_states = Vec::new();
    for shard in incoming.broker.parts.groups().values() {
        for (id, transaction) in shard.image().transactions.iter() {
            let fits = pattern.as_ref().is_none_or(|pattern| pattern.is_match(id.as_str()));
            if fits
                && is_wanted(transaction)
                && incoming.may(Operation::Describe, Resource::TransactionalId(id.as_str()))
            {
                transaction_states.push(TransactionState {
                    transactional_id: id.as_str().to_owned().into(),
                    producer_id: transaction.producer.id,
                    transaction_state: transaction.stage.name().into(),
                });
            }
        }
    }
    Ok(ListTransactionsResponse { unknown_state_filters: unknown, transaction_states, ..Default::default() })
}
