//! Builds the Fetch response.

use klamm_protocol::{
    CompactFetchRequest, CompactFetchResponse, EmptyPartition, ErrorCode, Records, Str,
    fetch::{AbortedTransaction, LeaderIdAndEpoch, NodeEndpoint, PartitionData},
};

use crate::{
    FetchService,
    cluster::nodes::{LeaderHints, Node},
    fetch::{
        partition_set::PartitionSet,
        racks::PreferredReplicas,
        requested::{FetchParams, PartitionKey},
        result::PartitionResult,
    },
    request::context::{Routed, TOPIC_IDS_VERSION_MIN},
};

/// The first version whose errors include the partition's current leader (KIP-951).
const LEADER_HINTS_SINCE: i16 = 16;

/// The error codes that mean that a partition does not exist.
const UNKNOWN_PARTITION_ERRORS: [ErrorCode; 2] =
    [ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, ErrorCode::UNKNOWN_TOPIC_ID];

/// The response to a request that fails as a whole. As in Kafka, versions up to 12 repeat the error for each partition.
pub(crate) fn error_response<'a>(
    version: i16,
    request: &CompactFetchRequest<'a>,
    error_code: ErrorCode,
) -> CompactFetchResponse<'a> {
    let mut response = CompactFetchResponse::default();
    response.error_code = error_code;
    for topic in request.topics.iter().filter(|_| version < TOPIC_IDS_VERSION_MIN) {
        response.start_topic(topic.topic.clone(), topic.topic_id);
        for requested in &topic.partitions {
            response.push_empty(EmptyPartition {
                partition_index: requested.partition,
                error_code,
                high_watermark: -1,
                last_stable_offset: -1,
                log_start_offset: -1,
                lists_aborted: true,
            });
        }
    }
    response
}

/// Builds the response for the partitions at `positions`. `results` is in the same order, but lacks the idle ones. The caller sets the
/// session id.
pub(crate) fn build_response<'a>(
    incoming: &Routed<'_, FetchService>,
    params: &FetchParams,
    partitions: &PartitionSet,
    positions: &[usize],
    results: Vec<PartitionResult>,
    preferred: &PreferredReplicas,
) -> CompactFetchResponse<'a> {
    let mut response = CompactFetchResponse::with_capacity(positions.len().saturating_sub(results.len()));
    let (mut results, mut hints) = (results.into_iter().peekable(), LeaderHints::new(incoming));
    let mut topic: Option<&PartitionKey> = None;
    for &position in positions {
        let key = partitions.key(position);
        if topic.is_none_or(|topic| !key.is_of_topic(&topic.name, topic.id)) {
            response.start_topic(Str::Owned(key.name.to_string()), key.id);
            topic = Some(key);
        }
        if results.peek().is_none_or(|next| next.position != position) {
            let offsets = partitions.reported(position).expect("an idle partition has been reported");
            response.push_empty(EmptyPartition {
                partition_index: key.index,
                error_code: ErrorCode::NONE,
                high_watermark: offsets.high_watermark,
                last_stable_offset: offsets.last_stable_offset,
                log_start_offset: offsets.log_start,
                lists_aborted: params.read_committed,
            });
        } else if let Some(result) = results.next() {
            let mut partition = partition_response(key.index, result, params, preferred);
            if incoming.version >= LEADER_HINTS_SINCE
                && let Some((leader_id, leader_epoch)) =
                    hints.leader(partition.error_code, &key.name, key.id, key.index)
            {
                partition.current_leader = LeaderIdAndEpoch { leader_id, leader_epoch };
            }
            response.push(partition);
        }
    }
    assert!(results.next().is_none(), "results are in the order of the positions");
    response.node_endpoints = hints.nodes().map(endpoint).collect();
    response
}

fn partition_response<'a>(
    index: i32,
    result: PartitionResult,
    params: &FetchParams,
    preferred: &PreferredReplicas,
) -> PartitionData<'a> {
    // As in Kafka, the list of aborted transactions is null for `read_uncommitted`, unless the partition does not exist.
    let lists_aborted = params.read_committed || UNKNOWN_PARTITION_ERRORS.contains(&result.error);
    PartitionData {
        partition_index: index,
        error_code: result.error,
        high_watermark: result.high_watermark,
        last_stable_offset: result.last_stable_offset,
        log_start_offset: result.log_start,
        aborted_transactions: lists_aborted
            .then(|| result.aborted.into_iter().map(aborted_transaction).collect()),
        preferred_read_replica: preferred.get(&result.position).copied().unwrap_or(-1),
        records: Some(Records::Segments(result.pieces)),
        ..Default::default()
    }
}

fn aborted_transaction(transaction: klamm_partition::AbortedTransaction) -> AbortedTransaction {
    AbortedTransaction { producer_id: transaction.producer, first_offset: transaction.first_offset }
}

fn endpoint<'a>(node: Node) -> NodeEndpoint<'a> {
    NodeEndpoint {
        node_id: node.id,
        host: node.host.into(),
        port: node.port,
        rack: node.rack.map(Into::into),
    }
}
