//! Builds the Produce response.

use klamm_protocol::{
    ProduceResponse,
    produce::{
        BatchIndexAndErrorMessage, LeaderIdAndEpoch, NodeEndpoint, PartitionProduceResponse,
        TopicProduceResponse,
    },
};

use crate::{
    ProduceService,
    cluster::nodes::{LeaderHints, Node},
    produce::refusal::BatchRejection,
    request::context::Routed,
};

/// The first version whose errors name the partition's current leader (KIP-951).
const LEADER_HINTS_SINCE: i16 = 10;

/// The position of a partition's response among the topics' responses.
#[derive(Clone, Copy)]
pub(super) struct ResponseIndex {
    pub(super) topic: usize,
    pub(super) partition: usize,
}

impl ResponseIndex {
    pub(super) fn get_mut<'r, 'a>(
        self,
        responses: &'r mut [TopicProduceResponse<'a>],
    ) -> &'r mut PartitionProduceResponse<'a> {
        &mut responses[self.topic].partition_responses[self.partition]
    }
}

/// The response of a partition whose outcome is not known yet.
pub(super) fn empty_response<'a>(index: i32) -> PartitionProduceResponse<'a> {
    PartitionProduceResponse {
        index,
        base_offset: -1,
        log_append_time_ms: -1,
        log_start_offset: -1,
        ..Default::default()
    }
}

/// The response of a partition whose batch was refused before it reached the shard.
pub(super) fn error_response<'a>(index: i32, refused: BatchRejection) -> PartitionProduceResponse<'a> {
    PartitionProduceResponse {
        error_code: refused.code,
        error_message: Some(refused.message).filter(|message| !message.is_empty()).map(Into::into),
        record_errors: refused.records.into_iter().map(record_error).collect(),
        ..empty_response(index)
    }
}

fn record_error<'a>((batch_index, message): (i32, String)) -> BatchIndexAndErrorMessage<'a> {
    BatchIndexAndErrorMessage { batch_index, batch_index_error_message: Some(message.into()) }
}

/// Completes the response with the leaders of partitions that this broker does not lead. If such a partition is between two leaders,
/// this waits briefly for the new one.
pub(crate) async fn with_leader_hints<'a>(
    incoming: &Routed<'_, ProduceService>,
    mut responses: Vec<TopicProduceResponse<'a>>,
) -> ProduceResponse<'a> {
    if responses.iter().flat_map(|topic| &topic.partition_responses).all(|each| each.error_code.is_ok()) {
        return ProduceResponse { responses, ..Default::default() };
    }
    let mut hints = LeaderHints::new(incoming);
    let errors = responses.iter().flat_map(|topic| {
        let error_entry = |response: &PartitionProduceResponse<'_>| {
            (response.error_code, &*topic.name, topic.topic_id, response.index)
        };
        topic.partition_responses.iter().map(error_entry)
    });
    hints.await_leaders(errors).await;
    for topic in responses.iter_mut().filter(|_| incoming.version >= LEADER_HINTS_SINCE) {
        for partition in &mut topic.partition_responses {
            let leader = hints.leader(partition.error_code, &topic.name, topic.topic_id, partition.index);
            if let Some((leader_id, leader_epoch)) = leader {
                partition.current_leader = LeaderIdAndEpoch { leader_id, leader_epoch };
            }
        }
    }
    ProduceResponse { responses, node_endpoints: hints.nodes().map(endpoint).collect(), ..Default::default() }
}

fn endpoint<'a>(node: Node) -> NodeEndpoint<'a> {
    NodeEndpoint {
        node_id: node.id,
        host: node.host.into(),
        port: node.port,
        rack: node.rack.map(Into::into),
    }
}
