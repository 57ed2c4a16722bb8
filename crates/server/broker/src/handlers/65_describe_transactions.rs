//! DescribeTransactions v0 (KIP-664). Participating groups are not reported, because Klamm does not store their offsets in a topic.

use klamm_protocol::{
    DescribeTransactionsRequest, DescribeTransactionsResponse, ErrorCode, Str,
    describe_transactions::{TopicData, TransactionState},
};
use klamm_transaction::Stage;

use crate::{
    CoordinatorService,
    auth::authorizer::{Operation, Resource},
    request::{
        context::{NoResponse, Routed},
        response_budget::RepeatedNameBudget,
    },
};

pub(crate) async fn handle<'a>(
    incoming: &Routed<'_, CoordinatorService>,
    request: DescribeTransactionsRequest<'a>,
) -> Result<DescribeTransactionsResponse<'a>, NoResponse> {
    let mut repeats = RepeatedNameBudget::of(incoming);
    let mut transaction_states = Vec::with_capacity(request.transactional_ids.len());
    for id in request.transactional_ids {
        let state = describe(incoming, &id)
            .unwrap_or_else(|error_code| TransactionState { error_code, ..Default::default() });
        let partitions: usize = state.topics.iter().map(|topic| 64 + 4 * topic.partitions.len()).sum();
        repeats.charge(id.to_string(), size_of::<TransactionState<'_>>() + id.len() + partitions)?;
        transaction_states.push(TransactionState { transactional_id: id, ..state });
    }
    Ok(DescribeTransactionsResponse { transaction_states, ..Default::default() })
}

fn describe<'a>(
    incoming: &Routed<'_, CoordinatorService>,
    id: &str,
) -> Result<TransactionState<'a>, ErrorCode> {
    if !incoming.authorize(Operation::Describe, Resource::TransactionalId(id)) {
        return Err(ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED);
    }
    if id.is_empty() {
        return Err(ErrorCode::INVALID_REQUEST);
    }
    let state = incoming.service.coordinator_shard(id)?.image();
    let transaction = state.transactions.get(id).ok_or(ErrorCode::TRANSACTIONAL_ID_NOT_FOUND)?;
    let image = incoming.service.local_shards.image.load();
    let mut topics: Vec<TopicData<'a>> = Vec::new();
    for partition in &transaction.participants.partitions {
        let Some(topic) = image.topic(partition.topic) else { continue };
        let name = topic.name.as_str();
        if !incoming.may(Operation::Describe, Resource::Topic(name)) {
            continue;
        }
        if topics.last().is_none_or(|last| last.topic != name) {
            topics.push(TopicData { topic: Str::Owned(name.to_owned()), partitions: Vec::new() });
        }
        topics.last_mut().expect("pushed above").partitions.push(partition.index);
    }
    Ok(TransactionState {
        error_code: ErrorCode::NONE,
        transaction_state: transaction.stage.name().into(),
        transaction_timeout_ms: transaction.timeout_ms,
        // As in Kafka, a transaction has a start time both while it is open and while it is being completed.
        transaction_start_time_ms: if transaction.stage == Stage::Empty {
            -1
        } else {
            transaction.started_ms
        },
        producer_id: transaction.producer.id,
        producer_epoch: transaction.producer.epoch,
        topics,
        ..Default::default()
    })
}
