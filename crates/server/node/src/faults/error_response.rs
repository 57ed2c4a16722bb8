//! Builds the response that fails a request with a given error. The error is set where clients look for it: on each partition, topic or
//! group of the request, or else at the top level.

use bytes::Bytes;
use klamm_net::Response;
use klamm_protocol::{self as protocol, ApiKey, Decode, Decoder, ErrorCode, Message, RequestHeader};

/// The APIs for which [`injection_for`] can build an error response.
pub(super) const FAILABLE_APIS: [ApiKey; 24] = [
    ApiKey::Produce,
    ApiKey::Fetch,
    ApiKey::ListOffsets,
    ApiKey::Metadata,
    ApiKey::OffsetCommit,
    ApiKey::OffsetFetch,
    ApiKey::FindCoordinator,
    ApiKey::JoinGroup,
    ApiKey::Heartbeat,
    ApiKey::LeaveGroup,
    ApiKey::SyncGroup,
    ApiKey::ListGroups,
    ApiKey::CreateTopics,
    ApiKey::DeleteTopics,
    ApiKey::InitProducerId,
    ApiKey::AddPartitionsToTxn,
    ApiKey::AddOffsetsToTxn,
    ApiKey::EndTxn,
    ApiKey::TxnOffsetCommit,
    ApiKey::ConsumerGroupHeartbeat,
    ApiKey::ShareGroupHeartbeat,
    ApiKey::ShareFetch,
    ApiKey::ShareAcknowledge,
    ApiKey::StreamsGroupHeartbeat,
];

pub(super) fn failable_api_names() -> String {
    FAILABLE_APIS.map(ApiKey::name).join(", ")
}

/// The action for a request that matches a fault.
#[derive(Debug)]
pub(super) enum Injection {
    /// The broker handles the request normally.
    Handle,
    Disconnect,
    /// Send this response frame in place of the broker's.
    Respond(Vec<Bytes>),
    /// An incremental fetch names no partitions. This response makes the client send a full fetch, to which the fault then applies.
    EndFetchSession(Vec<Bytes>),
    /// The broker handles this Metadata request, since clients need the list of brokers; [`fail_topics`] changes the response.
    FailTopics {
        version: i16,
        code: ErrorCode,
    },
}

/// Builds a protocol message with the given fields, and defaults for the others.
macro_rules! with {
    ($($path:ident)::+ { $($field:ident $(: $value:expr)?),* $(,)? }) => {{
        #[allow(clippy::needless_update, reason = "some callers name every field")]
        let message = protocol::$($path)::+ { $($field $(: $value)?,)* ..Default::default() };
        message
    }};
}

fn map_all<T, U>(items: Vec<T>, map: impl FnMut(T) -> U) -> Vec<U> {
    items.into_iter().map(map).collect()
}

fn encode_response(header: &RequestHeader<'_>, response: &impl Message) -> Option<Vec<Bytes>> {
    let encoded = protocol::encode_response_frame(header.api_version, header.correlation_id, response);
    encoded.ok().map(|(frame, _)| frame)
}

/// Returns the injection that fails a request with `error_code`. Returns `None` if the request is malformed or has nothing to fail, and the
/// broker then handles it.
pub(super) fn injection_for(
    api: ApiKey,
    header: &RequestHeader<'_>,
    mut body: Decoder<'_>,
    error_code: ErrorCode,
) -> Option<Injection> {
    let version = header.api_version;
    macro_rules! request {
        () => {
            Decode::decode(&mut body, version).ok()?
        };
    }
    let frame = match api {
        ApiKey::Produce => {
            let request: protocol::ProduceRequest<'_> = request!();
            // Without a response, Kafka reports an error by closing the connection.
            if request.acks == 0 {
                return Some(Injection::Disconnect);
            }
            encode_response(header, &produce_error(request, error_code))
        }
        ApiKey::Fetch => {
            let request: protocol::FetchRequest<'_> = request!();
            let session_errors =
                [ErrorCode::FETCH_SESSION_ID_NOT_FOUND, ErrorCode::INVALID_FETCH_SESSION_EPOCH];
            if session_errors.contains(&error_code) {
                encode_response(header, &with!(FetchResponse { error_code }))
            } else if request.session_epoch > 0 {
                let response = with!(FetchResponse { error_code: ErrorCode::FETCH_SESSION_ID_NOT_FOUND });
                return encode_response(header, &response).map(Injection::EndFetchSession);
            } else if request.topics.is_empty() {
                None
            } else {
                encode_response(header, &fetch_error(request, error_code))
            }
        }
        ApiKey::Metadata => {
            let request: protocol::MetadataRequest<'_> = request!();
            let has_topics = version == 0 || request.topics.is_none_or(|topics| !topics.is_empty());
            return has_topics.then_some(Injection::FailTopics { version, code: error_code });
        }
        ApiKey::OffsetCommit => encode_response(header, &offset_commit_error(request!(), error_code)),
        ApiKey::FindCoordinator => {
            encode_response(header, &find_coordinator_error(request!(), version, error_code))
        }
        ApiKey::AddPartitionsToTxn => {
            encode_response(header, &add_partitions_error(request!(), version, error_code))
        }
        ApiKey::TxnOffsetCommit => encode_response(header, &txn_offset_commit_error(request!(), error_code)),
        ApiKey::JoinGroup => {
            let request: protocol::JoinGroupRequest<'_> = request!();
            encode_response(header, &with!(JoinGroupResponse { error_code, member_id: request.member_id }))
        }
        ApiKey::Heartbeat => encode_response(header, &with!(HeartbeatResponse { error_code })),
        ApiKey::LeaveGroup => encode_response(header, &with!(LeaveGroupResponse { error_code })),
        ApiKey::SyncGroup => encode_response(header, &with!(SyncGroupResponse { error_code })),
        ApiKey::ListGroups => encode_response(header, &with!(ListGroupsResponse { error_code })),
        ApiKey::InitProducerId => encode_response(
            header,
            &with!(InitProducerIdResponse { error_code, producer_id: -1, producer_epoch: -1 }),
        ),
        ApiKey::AddOffsetsToTxn => encode_response(header, &with!(AddOffsetsToTxnResponse { error_code })),
        ApiKey::EndTxn => encode_response(header, &with!(EndTxnResponse { error_code })),
        ApiKey::ConsumerGroupHeartbeat => {
            encode_response(header, &with!(ConsumerGroupHeartbeatResponse { error_code }))
        }
        ApiKey::ShareGroupHeartbeat => {
            encode_response(header, &with!(ShareGroupHeartbeatResponse { error_code }))
        }
        ApiKey::ShareFetch => encode_response(header, &with!(ShareFetchResponse { error_code })),
        ApiKey::ShareAcknowledge => encode_response(header, &with!(ShareAcknowledgeResponse { error_code })),
        ApiKey::StreamsGroupHeartbeat => {
            encode_response(header, &with!(StreamsGroupHeartbeatResponse { error_code }))
        }
        _ => klamm_broker::error_response(api, version, header.correlation_id, body, error_code),
    };
    frame.map(Injection::Respond)
}

/// Sets the error on each topic of a Metadata response.
pub(super) fn fail_topics(original: Response, version: i16, code: ErrorCode) -> Response {
    let Response::Frame(frame) = &original else { return original };
    let frame = frame.concat();
    let failed = || {
        let mut decoder = Decoder::trusting(frame.get(4..)?);
        let header = protocol::decode_response_header(&mut decoder, ApiKey::Metadata, version).ok()?;
        let mut response = protocol::MetadataResponse::decode(&mut decoder, version).ok()?;
        for topic in &mut response.topics {
            topic.error_code = code;
            topic.partitions.clear();
        }
        protocol::encode_response_frame(version, header.correlation_id, &response).ok()
    };
    failed().map_or(original, |(frame, _)| Response::Frame(frame))
}

fn produce_error(
    request: protocol::ProduceRequest<'_>,
    error_code: ErrorCode,
) -> protocol::ProduceResponse<'_> {
    let responses = map_all(request.topic_data, |topic| {
        let partition_responses = map_all(topic.partition_data, |partition| {
            with!(produce::PartitionProduceResponse { index: partition.index, error_code, base_offset: -1 })
        });
        with!(produce::TopicProduceResponse {
            name: topic.name,
            topic_id: topic.topic_id,
            partition_responses
        })
    });
    with!(ProduceResponse { responses })
}

fn fetch_error(request: protocol::FetchRequest<'_>, error_code: ErrorCode) -> protocol::FetchResponse<'_> {
    let responses = map_all(request.topics, |topic| {
        let partitions = map_all(topic.partitions, |partition| {
            with!(fetch::PartitionData {
                partition_index: partition.partition,
                error_code,
                high_watermark: -1,
                records: Some(Default::default()),
            })
        });
        with!(fetch::FetchableTopicResponse { topic: topic.topic, topic_id: topic.topic_id, partitions })
    });
    with!(FetchResponse { responses })
}

fn offset_commit_error(
    request: protocol::OffsetCommitRequest<'_>,
    error_code: ErrorCode,
) -> protocol::OffsetCommitResponse<'_> {
    let topics = map_all(request.topics, |topic| {
        let partitions = map_all(topic.partitions, |partition| {
            let partition_index = partition.partition_index;
            with!(offset_commit::OffsetCommitResponsePartition { partition_index, error_code })
        });
        with!(offset_commit::OffsetCommitResponseTopic {
            name: topic.name,
            topic_id: topic.topic_id,
            partitions
        })
    });
    with!(OffsetCommitResponse { topics })
}

fn txn_offset_commit_error(
    request: protocol::TxnOffsetCommitRequest<'_>,
    error_code: ErrorCode,
) -> protocol::TxnOffsetCommitResponse<'_> {
    let topics = map_all(request.topics, |topic| {
        let partitions = map_all(topic.partitions, |partition| {
            let partition_index = partition.partition_index;
            with!(txn_offset_commit::TxnOffsetCommitResponsePartition { partition_index, error_code })
        });
        let (name, topic_id) = (topic.name, topic.topic_id);
        with!(txn_offset_commit::TxnOffsetCommitResponseTopic { name, topic_id, partitions })
    });
    with!(TxnOffsetCommitResponse { topics })
}

fn find_coordinator_error(
    request: protocol::FindCoordinatorRequest<'_>,
    version: i16,
    error_code: ErrorCode,
) -> protocol::FindCoordinatorResponse<'_> {
    if version < 4 {
        return with!(FindCoordinatorResponse { error_code, node_id: -1, port: -1 });
    }
    let coordinators = map_all(request.coordinator_keys, |key| {
        with!(find_coordinator::Coordinator { key, error_code, node_id: -1, port: -1 })
    });
    with!(FindCoordinatorResponse { coordinators })
}

fn add_partitions_error(
    request: protocol::AddPartitionsToTxnRequest<'_>,
    version: i16,
    error_code: ErrorCode,
) -> protocol::AddPartitionsToTxnResponse<'_> {
    if version >= 4 {
        return with!(AddPartitionsToTxnResponse { error_code });
    }
    let results_by_topic_v3_and_below = map_all(request.v3_and_below_topics, |topic| {
        let results_by_partition = map_all(topic.partitions, |partition_index| {
            let partition_error_code = error_code;
            with!(add_partitions_to_txn::AddPartitionsToTxnPartitionResult {
                partition_index,
                partition_error_code
            })
        });
        with!(add_partitions_to_txn::AddPartitionsToTxnTopicResult { name: topic.name, results_by_partition })
    });
    with!(AddPartitionsToTxnResponse { results_by_topic_v3_and_below })
}
