//! Compares the compact Fetch request and response with the generated ones.

use klamm_protocol::{
    ApiKey, CompactFetchRequest, CompactFetchResponse, CompactFetchTopic, Decode as _, Decoder,
    EmptyPartition, Encode as _, EncodeError, Encoder, ErrorCode, FetchRequest, FetchResponse, Message,
    Records, Uuid, encode_response_frame,
    fetch::{FetchTopic, FetchableTopicResponse, NodeEndpoint, PartitionData},
    sample::{Gen, Sample as _},
};

fn encoded(mut response: impl Message, version: i16) -> Result<(Vec<u8>, ErrorCode), EncodeError> {
    response.set_throttle_time_ms(17);
    encode_response_frame(version, 1, &response).map(|(frame, error)| (frame.concat(), error))
}

fn responses(partition_counts: &[i32]) -> (CompactFetchResponse<'static>, FetchResponse<'static>) {
    let (mut compact, mut generated) = (CompactFetchResponse::default(), FetchResponse::default());
    for &count in partition_counts {
        let (name, topic_id) = (format!("topic-{count}"), Uuid([count as u8; 16]));
        compact.start_topic(name.clone().into(), topic_id);
        let mut partitions = Vec::new();
        for index in 0..count {
            let empty = EmptyPartition {
                partition_index: index,
                error_code: if index == 4 { ErrorCode::OFFSET_OUT_OF_RANGE } else { ErrorCode::NONE },
                high_watermark: 1 << 40,
                last_stable_offset: 1 << 33,
                log_start_offset: 7,
                lists_aborted: index % 2 == 0,
            };
            let mut partition = PartitionData::from(empty);
            if index % 3 == 2 {
                partition.records = Some(Records::Segments(vec![vec![9; 10 * index as usize].into()]));
                compact.push(partition.clone());
            } else {
                compact.push_empty(empty);
            }
            partitions.push(partition);
        }
        generated.responses.push(FetchableTopicResponse { topic: name.into(), topic_id, partitions });
    }
    (compact, generated)
}

#[test]
fn topics_encode_like_the_generated_response() {
    for version in ApiKey::Fetch.versions() {
        for counts in [&[][..], &[1], &[3, 0, 200, 2]] {
            let (compact, generated) = responses(counts);
            assert_eq!(
                encoded(compact, version).unwrap(),
                encoded(generated, version).unwrap(),
                "v{version}"
            );
        }
    }
}

#[test]
fn other_fields_encode_or_fail_like_the_generated_response() {
    let endpoint = NodeEndpoint { node_id: 2, host: "broker".into(), port: 9092, rack: None };
    for version in 0..=ApiKey::Fetch.versions().end() + 1 {
        for (error_code, session_id, node_endpoints) in [
            (ErrorCode::FETCH_SESSION_ID_NOT_FOUND, 0, Vec::new()),
            (ErrorCode::NONE, 5, Vec::new()),
            (ErrorCode::NONE, 0, vec![endpoint.clone()]),
        ] {
            let (mut compact, generated) = responses(&[6]);
            (compact.error_code, compact.session_id) = (error_code, session_id);
            compact.node_endpoints.clone_from(&node_endpoints);
            let generated = FetchResponse { error_code, session_id, node_endpoints, ..generated };
            assert_eq!(encoded(compact, version), encoded(generated, version), "v{version}");
        }
    }
}

fn compact(request: FetchRequest<'_>, version: i16) -> CompactFetchRequest<'_> {
    fn topic(FetchTopic { topic, topic_id, partitions }: FetchTopic<'_>) -> CompactFetchTopic<'_> {
        CompactFetchTopic { topic, topic_id, partitions: partitions.iter().map(Into::into).collect() }
    }
    CompactFetchRequest {
        replica_id: if version < 15 { request.replica_id } else { request.replica_state.replica_id },
        max_wait_ms: request.max_wait_ms,
        min_bytes: request.min_bytes,
        max_bytes: request.max_bytes,
        isolation_level: request.isolation_level,
        session_id: request.session_id,
        session_epoch: request.session_epoch,
        topics: request.topics.into_iter().map(topic).collect(),
        forgotten_topics_data: request.forgotten_topics_data,
        rack_id: request.rack_id,
    }
}

#[test]
fn requests_decode_or_fail_like_the_generated_request() {
    let mut partitions = 0;
    for (version, seed) in
        ApiKey::Fetch.versions().flat_map(|version| (0..40).map(move |seed| (version, seed)))
    {
        let (mut random, mut encoder) = (Gen::new(seed), Encoder::new());
        let request = FetchRequest::sample(&mut random, version);
        partitions += request.topics.iter().map(|topic| topic.partitions.len()).sum::<usize>();
        request.encode(&mut encoder, version).unwrap();
        let mut bytes = encoder.finish().concat();
        // The first round has the valid request. Each later one damages another byte.
        for _ in 0..6 {
            for length in [bytes.len(), random.below(bytes.len())] {
                let expected = FetchRequest::decode_all(Decoder::new(&bytes[..length]), version);
                let decoded = CompactFetchRequest::decode_all(Decoder::new(&bytes[..length]), version);
                assert_eq!(
                    decoded,
                    expected.map(|request| compact(request, version)),
                    "v{version} seed {seed}"
                );
            }
            let at = random.below(bytes.len());
            bytes[at] = random.below(4) as u8;
        }
    }
    assert!(partitions > 100, "the samples have only {partitions} partitions");
}
