//! ListTransactions v0-2 (KIP-664): lists the transactional ids that this broker coordinates. v1: a duration filter, which omits the ids
//! whose last transaction began within that duration, whatever their state. v2: a filter by pattern (KIP-1152).

use std::collections::BTreeSet;

use klamm_protocol::{
    ErrorCode, ListTransactionsRequest, ListTransactionsResponse, list_transactions::TransactionState,
};
use klamm_transaction::{Stage, Transaction};

use crate::{
    CoordinatorService,
    auth::authorizer::{Operation, Resource},
    request::{
        context::{NoResponse, Routed},
        matching,
    },
};

/// The memory limit of a compiled transactional id pattern.
const COMPILED_REGEX_BYTES_MAX: usize = 1 << 20;
/// The maximum length of a transactional id pattern.
const PATTERN_BYTES_MAX: usize = 4096;

pub(crate) async fn handle<'a>(
    incoming: &Routed<'_, CoordinatorService>,
    request: ListTransactionsRequest<'a>,
) -> Result<ListTransactionsResponse<'a>, NoResponse> {
    let refuse = |error_code| Ok(ListTransactionsResponse { error_code, ..Default::default() });
    if incoming.service.local_shards.is_cut_off() {
        return refuse(ErrorCode::COORDINATOR_NOT_AVAILABLE);
    }
    let pattern = match request.transactional_id_pattern.as_deref().filter(|pattern| !pattern.is_empty()) {
        None => None,
        Some(pattern) if pattern.len() > PATTERN_BYTES_MAX => {
            return refuse(ErrorCode::INVALID_REGULAR_EXPRESSION);
        }
        Some(pattern) => {
            match klamm_env::offload(|| {
                matching::compile_re2(pattern, matching::Alphabet::Unicode, COMPILED_REGEX_BYTES_MAX)
            })
            .await
            {
                Ok(pattern) => Some(pattern),
                Err(_) => return refuse(ErrorCode::INVALID_REGULAR_EXPRESSION),
            }
        }
    };
    if let Err(code) = incoming.service.await_complete_listing().await {
        return refuse(code);
    }
    let stage = |name: &str| Stage::ALL.into_iter().find(|stage| stage.name() == name);
    let (known, unknown): (Vec<_>, Vec<_>) =
        request.state_filters.into_iter().partition(|name| stage(name).is_some());
    let stages: Vec<_> =
        Stage::ALL.into_iter().filter(|stage| known.iter().any(|name| **name == *stage.name())).collect();
    let producer_ids: BTreeSet<_> = request.producer_id_filters.iter().copied().collect();
    // As in Kafka, a filter that lists only unknown states matches nothing.
    let any_stage = stages.is_empty() && unknown.is_empty();
    let now_ms = incoming.service.env.clock.steady_ms();
    let matches_filters = |transaction: &Transaction| {
        // An id that has had no transaction has the start time -1, so it passes the duration filter, as in Kafka.
        let is_old = now_ms.saturating_sub(transaction.started_ms) > request.duration_filter;
        (any_stage || stages.contains(&transaction.stage))
            && (producer_ids.is_empty() || producer_ids.contains(&transaction.producer.id))
            && (request.duration_filter < 0 || is_old)
    };
    let mut transaction_states = Vec::new();
    for shard in incoming.service.local_shards.groups().values() {
        for (id, transaction) in shard.image().transactions.iter() {
            if matches_filters(transaction)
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
    if let Some(pattern) = pattern {
        let is_match = |state: &TransactionState<'_>| pattern.is_match(state.transactional_id.as_bytes());
        transaction_states =
            matching::filter_offloaded(&*incoming.service.env.clock, transaction_states, is_match).await;
    }
    Ok(ListTransactionsResponse { unknown_state_filters: unknown, transaction_states, ..Default::default() })
}
