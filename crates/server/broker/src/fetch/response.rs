//! Builds the Fetch response.

use klamm_protocol::{
    ErrorCode, FetchRequest, FetchResponse, Records, Str,
    fetch::{
        AbortedTransaction, FetchTopic, FetchableTopicResponse, LeaderIdAndEpoch, NodeEndpoint, PartitionData,
    },
};

use crate::{
    cluster::nodes::{LeaderHints, Node},
    fetch::{
        partition_set::PartitionSet, racks::PreferredReplicas, requested::FetchParams,
        result::PartitionResult,
    },
    request::context::{Incoming, TOPIC_IDS_VERSION_MIN},
};

/// The first version whose errors include the partition's current leader (KIP-951).
const LEADER_HINTS_SINCE: i16 = 16;

/// The error codes that mean that a partition does not exist.
const UNKNOWN_PARTITION_ERRORS: [ErrorCode; 2] =
    [ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, ErrorCode::UNKNOWN_TOPIC_ID];

/// The response to a request that fails as a whole. As in Kafka, versions up to 12 repeat the error for each partition.
pub(crate) fn error_response<'a>(
    version: i16,
    request: &FetchRequest<'a>,
    error_code: ErrorCode,
) -> FetchResponse<'a> {
    let partition = |index| PartitionData {
        partition_index: index,
        error_code,
        high_watermark: -1,
        aborted_transactions: Some(Vec::new()),
        records: Some(Records::default()),
        ..Default::default()
    };
    let topic = |topic: &FetchTopic<'a>| FetchableTopicResponse {
        topic: topic.topic.clone(),
        partitions: topic.partitions.iter().map(|requested| partition(requested.partition)).collect(),
        ..Default::default()
    };
    let topics = request.topics.iter().filter(|_| version < TOPIC_IDS_VERSION_MIN);
    FetchResponse { error_code, responses: topics.map(topic).collect(), ..Default::default() }
}

/// Builds the response for the partitions at `positions`. `results` is in the same order, but lacks the idle ones. The caller sets the
/// session id.
pub(crate) fn build_response<'a>(
    incoming: &Incoming,
    params: &FetchParams,
    partitions: &PartitionSet,
    positions: &[usize],
    results: Vec<PartitionResult>,
    preferred: &PreferredReplicas,
) -> FetchResponse<'a> {
    let needs_hints =
        incoming.version >= LEADER_HINTS_SINCE && results.iter().any(|result| result.error.is_err());
    let mut responses = group_by_topic(params, partitions, positions, results, preferred);
    let mut hints = LeaderHints::new(incoming);
    for topic in responses.iter_mut().filter(|_| needs_hints) {
        for partition in &mut topic.partitions {
            let index = partition.partition_index;
            let leader = hints.leader(partition.error_code, &topic.topic, topic.topic_id, index);
            if let Some((leader_id, leader_epoch)) = leader {
                partition.current_leader = LeaderIdAndEpoch { leader_id, leader_epoch };
            }
        }
    }
    FetchResponse { responses, node_endpoints: hints.nodes().map(endpoint).collect(), ..Default::default() }
}

/// Turns each run of adjacent partitions of one topic into a topic's response.
fn group_by_topic<'a>(
    params: &FetchParams,
    partitions: &PartitionSet,
    positions: &[usize],
    results: Vec<PartitionResult>,
    preferred: &PreferredReplicas,
) -> Vec<FetchableTopicResponse<'a>> {
    let (mut results, mut responses, mut rest) = (results.into_iter(), Vec::new(), positions);
    while let Some(first) = rest.first().map(|position| partitions.key(*position)) {
        let is_same_topic = |position: &&usize| partitions.key(**position).is_of_topic(&first.name, first.id);
        let run;
        (run, rest) = rest.split_at(rest.iter().take_while(is_same_topic).count());
        let partition = |position: &usize| {
            let result = match results.as_slice() {
                [next, ..] if next.position == *position => results.next(),
                _ => None,
            };
            let result = result.unwrap_or_else(|| partitions.idle_result(*position));
            partition_response(partitions.key(*position).index, result, params, preferred)
        };
        let (topic, partitions) = (Str::Owned(first.name.to_string()), run.iter().map(partition).collect());
        responses.push(FetchableTopicResponse { topic, topic_id: first.id, partitions });
    }
    assert!(results.next().is_none(), "results are in the order of the positions");
    responses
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
