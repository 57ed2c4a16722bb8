//! TxnOffsetCommit v0-6 (KIP-98, KIP-447): a group's offsets take effect with the end of a transaction. v3: with the member, so that one
//! that has left commits nothing. v5: the group takes part from now on (KIP-890); before, AddOffsetsToTxn had added it.
//! v6: topics by id, and the errors GROUP_ID_NOT_FOUND and STALE_MEMBER_EPOCH (KIP-1319).

use indexmap::IndexMap;
use klamm_group::{Commit, NewOffset, Transaction};
use klamm_protocol::{
    ErrorCode, TxnOffsetCommitRequest, TxnOffsetCommitResponse, Uuid,
    txn_offset_commit::{TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic},
};
use klamm_transaction::Producer;

use crate::{
    auth::authorizer::{Operation, Resource},
    handlers::offset_commit::commit_offsets,
    request::context::{Incoming, Stop},
    transactions::{Joining, known_to},
};

/// The first version that knows TRANSACTION_ABORTABLE (KIP-1050).
const ABORTABLE_SINCE: i16 = 4;
/// The first version that adds its group.
const ADDS_SINCE: i16 = 5;
/// The first version that names topics by id, and knows of missing groups and of member epochs.
const TOPIC_IDS_SINCE: i16 = 6;

pub(crate) async fn handle<'a>(
    incoming: &Incoming,
    request: TxnOffsetCommitRequest<'a>,
) -> Result<TxnOffsetCommitResponse<'a>, Stop> {
    let id = &*request.transactional_id;
    let refused = if !incoming.authorize(Operation::Write, Resource::TransactionalId(id)) {
        Some(ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED)
    } else if !incoming.authorize(Operation::Read, Resource::Group(&request.group_id)) {
        Some(ErrorCode::GROUP_AUTHORIZATION_FAILED)
    } else {
        None
    };
    let by_id = incoming.version >= TOPIC_IDS_SINCE;
    let (mut topics, mut offsets, mut places) = (Vec::new(), IndexMap::new(), Vec::new());
    for asked in request.topics {
        // Kafka leaves out a topic without partitions.
        if asked.partitions.is_empty() {
            continue;
        }
        let topic = if by_id && asked.topic_id == Uuid::ZERO {
            Err(ErrorCode::UNKNOWN_TOPIC_ID)
        } else {
            incoming.find(Operation::Read, &asked.name, asked.topic_id)
        };
        let mut partitions = Vec::with_capacity(asked.partitions.len());
        for partition in asked.partitions {
            let partition_index = partition.partition_index;
            let error_code = match (&refused, &topic) {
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
                    let (place, _) = offsets.insert_full((topic.id, partition_index), offset);
                    places.push((topics.len(), partitions.len(), place));
                    ErrorCode::NONE
                }
            };
            partitions.push(TxnOffsetCommitResponsePartition { partition_index, error_code });
        }
        topics.push(TxnOffsetCommitResponseTopic { name: asked.name, topic_id: asked.topic_id, partitions });
    }
    if !offsets.is_empty() {
        let producer = Producer { id: request.producer_id, epoch: request.producer_epoch };
        let joining = Joining::group(producer, &request.group_id, incoming.version >= ADDS_SINCE);
        let results = match incoming.broker.join_transaction(id, joining).await {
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
            Err(code) => vec![known_to(code, false, incoming.version >= ABORTABLE_SINCE); offsets.len()],
        };
        for (topic, partition, place) in places {
            topics[topic].partitions[partition].error_code = results[place];
        }
    }
    Ok(TxnOffsetCommitResponse { topics, ..Default::default() })
}
