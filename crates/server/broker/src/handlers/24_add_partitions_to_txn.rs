//! AddPartitionsToTxn v0-5 (KIP-98). v4, which needs ClusterAction and no other right: several transactions in one request, and a mode that only verifies that
//! the partitions are part of the transaction (KIP-890). If one partition can't be added, none is.

use std::collections::BTreeSet;

use klamm_model::PartitionId;
use klamm_protocol::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, ErrorCode, Uuid,
    add_partitions_to_txn::{
        AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResult, AddPartitionsToTxnTopic,
        AddPartitionsToTxnTopicResult,
    },
};
use klamm_transaction::Producer;

use crate::{
    CoordinatorService,
    auth::authorizer::{Operation, Resource},
    concurrent::Concurrent,
    offsets_topic,
    request::{
        context::{NoResponse, Routed},
        response_budget::UnknownPartitionCounter,
    },
    transactions::{JoinTransactionRequest, downgrade_error_code},
};

/// The first version that can carry several transactions.
const MULTIPLE_TRANSACTIONS_SINCE: i16 = 4;
/// The first version that supports PRODUCER_FENCED (KIP-588).
const PRODUCER_FENCED_ERROR_SINCE: i16 = 2;
/// The first version that supports TRANSACTION_ABORTABLE (KIP-1050).
const ABORTABLE_ERROR_SINCE: i16 = 5;

pub(crate) async fn handle<'a>(
    incoming: &Routed<'_, CoordinatorService>,
    request: AddPartitionsToTxnRequest<'a>,
) -> Result<AddPartitionsToTxnResponse<'a>, NoResponse> {
    if incoming.version < MULTIPLE_TRANSACTIONS_SINCE {
        let (id, epoch) = (request.v3_and_below_producer_id, request.v3_and_below_producer_epoch);
        let topics = request.v3_and_below_topics;
        let transactional_id = &request.v3_and_below_transactional_id;
        let results =
            add_partitions(incoming, transactional_id, Producer { id, epoch }, topics, true).await?;
        return Ok(AddPartitionsToTxnResponse {
            results_by_topic_v3_and_below: results,
            ..Default::default()
        });
    }
    if !incoming.authorize(Operation::ClusterAction, Resource::Cluster) {
        let error_code = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
        return Ok(AddPartitionsToTxnResponse { error_code, ..Default::default() });
    }
    let mut results = Concurrent::new();
    for requested in request.transactions {
        let producer = Producer { id: requested.producer_id, epoch: requested.producer_epoch };
        let (transactional_id, topics, should_add) =
            (requested.transactional_id, requested.topics, !requested.verify_only);
        let result = async move {
            let added = add_partitions(incoming, &transactional_id, producer, topics, should_add).await;
            added.map(|topic_results| AddPartitionsToTxnResult { transactional_id, topic_results })
        };
        results.add(Box::pin(result)).await;
    }
    let results_by_transaction = results.finish().await.into_iter().collect::<Result<_, _>>()?;
    Ok(AddPartitionsToTxnResponse { results_by_transaction, ..Default::default() })
}

async fn add_partitions<'a>(
    incoming: &Routed<'_, CoordinatorService>,
    id: &str,
    producer: Producer,
    topics: Vec<AddPartitionsToTxnTopic<'a>>,
    should_add: bool,
) -> Result<Vec<AddPartitionsToTxnTopicResult<'a>>, NoResponse> {
    let has_cluster_action = incoming.version >= MULTIPLE_TRANSACTIONS_SINCE;
    let is_authorized =
        has_cluster_action || incoming.authorize(Operation::Write, Resource::TransactionalId(id));
    let (mut partitions, mut unknown, mut results) =
        (BTreeSet::new(), UnknownPartitionCounter::default(), Vec::new());
    for requested in topics {
        let topic = match has_cluster_action
            && !incoming.requests.access.is_audit_topic(Resource::Topic(&requested.name))
        {
            true => incoming.service.metadata.topic(&requested.name, Uuid::ZERO),
            false => incoming.find_authorized_topic(Operation::Write, &requested.name, Uuid::ZERO),
        };
        let mut results_by_partition = Vec::with_capacity(requested.partitions.len());
        for partition_index in requested.partitions {
            let partition_error_code = match &topic {
                _ if !is_authorized => ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
                Err(code) => *code,
                Ok(topic) if topic.id == offsets_topic::ID => ErrorCode::TOPIC_AUTHORIZATION_FAILED,
                Ok(topic) if !topic.has_partition(partition_index) => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
                Ok(topic) if let Err((code, _)) = incoming.service.metadata.require_not_mirrored(topic) => {
                    code
                }
                Ok(topic) => {
                    partitions.insert(PartitionId { topic: topic.id, index: partition_index });
                    ErrorCode::NONE
                }
            };
            if partition_error_code == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION {
                unknown.count_one()?;
            }
            results_by_partition
                .push(AddPartitionsToTxnPartitionResult { partition_index, partition_error_code });
        }
        results.push(AddPartitionsToTxnTopicResult { name: requested.name, results_by_partition });
    }
    let all = || results.iter().flat_map(|topic| &topic.results_by_partition);
    let code = if id.is_empty() {
        ErrorCode::INVALID_REQUEST
    } else if all().any(|result| result.partition_error_code.is_err()) {
        ErrorCode::OPERATION_NOT_ATTEMPTED
    } else if partitions.is_empty() {
        return Ok(results);
    } else {
        let joined = incoming
            .service
            .join_transaction(id, JoinTransactionRequest::partitions(producer, partitions, should_add))
            .await;
        let (supports_fenced, supports_abortable) =
            (incoming.version >= PRODUCER_FENCED_ERROR_SINCE, incoming.version >= ABORTABLE_ERROR_SINCE);
        joined
            .err()
            .map_or(ErrorCode::NONE, |code| downgrade_error_code(code, supports_fenced, supports_abortable))
    };
    for result in results.iter_mut().flat_map(|topic| &mut topic.results_by_partition) {
        if result.partition_error_code.is_ok() {
            result.partition_error_code = code;
        }
    }
    Ok(results)
}
