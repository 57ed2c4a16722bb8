//! TxnOffsetCommit v0-6 (KIP-98, KIP-447): a group's offsets take effect when the transaction commits. v3: the request identifies the
//! member, so that a member that has left can't commit. v5: the request adds the group to the transaction (KIP-890); earlier versions rely
//! on AddOffsetsToTxn. v6: topics by id, and the errors GROUP_ID_NOT_FOUND and STALE_MEMBER_EPOCH (KIP-1319).

use indexmap::IndexMap;
use klamm_group::{Commit, NewOffset, Transaction};
use klamm_protocol::{
    ErrorCode, TxnOffsetCommitRequest, TxnOffsetCommitResponse, Uuid,
    txn_offset_commit::{TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic},
};
use klamm_transaction::Producer;

use crate::{
    CoordinatorService,
    auth::authorizer::{Operation, Resource},
    handlers::offset_commit::commit_offsets,
    request::context::{NoResponse, Routed},
    transactions::{JoinTransactionRequest, downgrade_error_code},
};

/// The first version that supports TRANSACTION_ABORTABLE (KIP-1050).
const ABORTABLE_ERROR_SINCE: i16 = 4;
/// The first version that implicitly adds its group to the transaction.
const IMPLICIT_ADD_GROUP_SINCE: i16 = 5;
/// The first version that identifies topics by id, and supports GROUP_ID_NOT_FOUND and member epochs.
const TOPIC_IDS_SINCE: i16 = 6;

pub(crate) async fn handle<'a>(
    incoming: &Routed<'_, CoordinatorService>,
    request: TxnOffsetCommitRequest<'a>,
) -> Result<TxnOffsetCommitResponse<'a>, NoResponse> {
    let id = &*request.transactional_id;
    let authorization_error = if !incoming.authorize(Operation::Write, Resource::TransactionalId(id)) {
        Some(ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED)
    } else if !incoming.authorize(Operation::Read, Resource::Group(&request.group_id)) {
        Some(ErrorCode::GROUP_AUTHORIZATION_FAILED)
    } else {
        None
    };
    let by_id = incoming.version >= TOPIC_IDS_SINCE;
    let (mut topics, mut offsets, mut response_positions) = (Vec::new(), IndexMap::new(), Vec::new());
    for requested in request.topics {
        // As in Kafka, a topic without partitions is omitted from the response.
        if requested.partitions.is_empty() {
            continue;
        }
        let topic = if by_id && requested.topic_id == Uuid::ZERO {
            Err(ErrorCode::UNKNOWN_TOPIC_ID)
        } else {
            incoming.find_authorized_topic(Operation::Read, &requested.name, requested.topic_id)
        };
        let mut partitions = Vec::with_capacity(requested.partitions.len());
        for partition in requested.partitions {
            let partition_index = partition.partition_index;
            let error_code = match (&authorization_error, &topic) {
                (Some(code), _) | (None, Err(code)) => *code,
                (None, Ok(topic)) if !topic.has_partition(partition_index) => {
                    ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
                }
                (None, Ok(topic)) => {
                    let offset = NewOffset {
                        topic: topic.name.clone(),
                        topic_id: topic.id,
                        partition: partition_index,
                        offset: partition.committed_offset,
                        leader_epoch: partition.committed_leader_epoch,
                        metadata: partition.committed_metadata.as_deref().unwrap_or_default().into(),
                    };
                    let (offset_index, _) = offsets.insert_full((topic.id, partition_index), offset);
                    response_positions.push((topics.len(), partitions.len(), offset_index));
                    ErrorCode::NONE
                }
            };
            partitions.push(TxnOffsetCommitResponsePartition { partition_index, error_code });
        }
        topics.push(TxnOffsetCommitResponseTopic {
            name: requested.name,
            topic_id: requested.topic_id,
            partitions,
        });
    }
    if !offsets.is_empty() {
        let producer = Producer { id: request.producer_id, epoch: request.producer_epoch };
        let joining = JoinTransactionRequest::group(
            producer,
            &request.group_id,
            incoming.version >= IMPLICIT_ADD_GROUP_SINCE,
        );
        let results = match incoming.service.join_transaction(id, joining).await {
            Ok(number) => {
                let commit = Commit {
                    group: (&*request.group_id).into(),
                    member: (&*request.member_id).into(),
                    instance: request.group_instance_id.as_deref().map(Into::into),
                    generation: request.generation_id,
                    retention_ms: None,
                    supports_member_epochs: by_id,
                    transaction: Some(Transaction { producer: producer.id, number }),
                    offsets: offsets.into_values().collect(),
                };
                commit_offsets(incoming, commit).await
            }
            Err(code) => {
                vec![
                    downgrade_error_code(code, false, incoming.version >= ABORTABLE_ERROR_SINCE);
                    offsets.len()
                ]
            }
        };
        for (topic, partition, offset_index) in response_positions {
            topics[topic].partitions[partition].error_code = results[offset_index];
        }
    }
    Ok(TxnOffsetCommitResponse { topics, ..Default::default() })
}
