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
        racks::PreferredReplicas,
        read::{FetchParams, PartitionResult},
        sessions::RequestedPartitions,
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

/// Builds the response from the partitions' results. The caller sets its session id.
pub(crate) fn build_response<'a>(
    incoming: &Incoming,
    params: &FetchParams,
    requested: &RequestedPartitions,
    results: Vec<PartitionResult>,
    preferred: &PreferredReplicas,
) -> FetchResponse<'a> {
    let mut responses = group_by_topic(params, requested, results, preferred);
    let mut hints = LeaderHints::new(incoming);
    for topic in responses.iter_mut().filter(|_| incoming.version >= LEADER_HINTS_SINCE) {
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

/// Turns each run of adjacent results of one topic into a topic's response.
fn group_by_topic<'a>(
    params: &FetchParams,
    requested: &RequestedPartitions,
    results: Vec<PartitionResult>,
    preferred: &PreferredReplicas,
) -> Vec<FetchableTopicResponse<'a>> {
    let key =
        |result: &PartitionResult| requested.get_index(result.position).expect("each result was requested").0;
    let same_topic =
        |a: &PartitionResult, b: &PartitionResult| (&key(a).name, key(a).id) == (&key(b).name, key(b).id);
    let run_lengths: Vec<usize> = results.chunk_by(same_topic).map(<[PartitionResult]>::len).collect();
    let mut results = results.into_iter();
    let mut responses: Vec<FetchableTopicResponse<'a>> = Vec::with_capacity(run_lengths.len());
    for length in run_lengths {
        let first = key(&results.as_slice()[0]);
        let (topic, topic_id) = (Str::Owned(first.name.to_string()), first.id);
        let partition = |result: PartitionResult| {
            let index = key(&result).index;
            partition_response(index, result, params, preferred)
        };
        let partitions = results.by_ref().take(length).map(partition).collect();
        responses.push(FetchableTopicResponse { topic, topic_id, partitions });
    }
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
