//! Every version that ApiVersions advertises is exercised here: an API without a row in [`exercise`] fails the test.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use klamm_conformance::{Broker, Raw, batch, records, to_fetch, to_produce, unique};
use klamm_protocol::create_topics::{CreatableTopic, CreatableTopicConfig};
use klamm_protocol::delete_topics::DeleteTopicState;
use klamm_protocol::list_offsets::{ListOffsetsPartition, ListOffsetsTopic};
use klamm_protocol::metadata::MetadataRequestTopic;
use klamm_protocol::{
    ApiKey, ApiVersionsRequest, ApiVersionsResponse, CreateTopicsRequest, DeleteTopicsRequest, ErrorCode,
    InitProducerIdRequest, ListOffsetsRequest, MetadataRequest, Uuid,
};

use crate::{access, admin, consumer_groups, groups, pair, share_groups, streams_versions, transactions};

/// The first versions of Produce and Fetch that name topics by id.
const BY_ID: i16 = 13;
/// Produce versions that are advertised for librdkafka's sake, but not served.
const PRODUCE_ADVERTISED_ONLY: RangeInclusive<i16> = 0..=2;

#[test]
fn every_advertised_version_is_served() {
    let (broker, mut raw) = pair();
    let table = advertised(&api_versions(&mut raw, 4));
    raw.producer(); // Apache Kafka needs a while before it gives the first one.
    let topic = unique("versions");
    raw.create(&topic, 1, &[]);
    for (key, versions) in table {
        let Ok(api) = ApiKey::try_from(key) else { panic!("an API of number {key} is advertised") };
        for version in versions {
            if api == ApiKey::Produce && PRODUCE_ADVERTISED_ONLY.contains(&version) {
                continue;
            }
            let known = exercise(&mut raw, &topic, api, version);
            assert!(known || matches!(broker, Broker::External(_)), "{api} is advertised but not tested");
            if !known {
                break;
            }
        }
    }
}

#[test]
fn unsupported_versions_close_the_connection() {
    let (broker, mut raw) = pair();
    for (key, versions) in advertised(&api_versions(&mut raw, 4)) {
        let Ok(api) = ApiKey::try_from(key) else { continue };
        if api == ApiKey::ApiVersions {
            continue;
        }
        for version in [versions.start() - 1, versions.end() + 1] {
            let mut raw = Raw::connect(broker.addr());
            raw.write(&bare_request(key, version));
            assert!(raw.frame().is_none(), "{api} v{version} is answered");
        }
    }
    for version in PRODUCE_ADVERTISED_ONLY {
        let mut raw = Raw::connect(broker.addr());
        raw.write(&bare_request(0, version));
        assert!(raw.frame().is_none(), "Produce v{version} is answered");
    }
}

#[test]
fn an_unknown_version_of_api_versions_gets_a_version_0_response() {
    let (_broker, mut raw) = pair();
    for version in [6, 99, i16::MAX] {
        raw.write(&bare_request(ApiKey::ApiVersions.key(), version));
        let frame = raw.frame().expect("an answer");
        assert_eq!(frame[..4], 77i32.to_be_bytes(), "v{version}: the correlation id");
        assert_eq!(frame[4..6], ErrorCode::UNSUPPORTED_VERSION.0.to_be_bytes(), "v{version}: the code");
        assert_eq!(frame[6..], [0, 0, 0, 1, 0, 18, 0, 0, 0, 5], "v{version}: the versions to choose from");
    }
    assert!(api_versions(&mut raw, 3).error_code.is_ok(), "the connection lives on");
}

#[test]
fn software_names_of_api_versions_are_checked() {
    let (_broker, mut raw) = pair();
    for (name, version, fits) in [
        ("k-l.m", "1.0", true),
        ("", "1", false),
        ("-k", "1", false),
        ("k\n", "1", false),
        ("k", "1 2", false),
    ] {
        let request = ApiVersionsRequest {
            client_software_name: name.into(),
            client_software_version: version.into(),
            ..Default::default()
        };
        let code = raw.call(3, &request).error_code;
        assert_eq!(code == ErrorCode::NONE, fits, "{name:?} {version:?}: {code:?}");
    }
}

#[test]
fn a_client_that_expects_another_broker_must_bootstrap_again() {
    let (_broker, mut raw) = pair();
    let metadata = raw.call(12, &MetadataRequest { topics: Some(vec![]), ..Default::default() });
    let (cluster, node) = (metadata.cluster_id.as_deref(), metadata.brokers[0].node_id);
    for (cluster_id, node_id, expected) in [
        (cluster, node + 1, ErrorCode::REBOOTSTRAP_REQUIRED),
        (Some("another"), node, ErrorCode::REBOOTSTRAP_REQUIRED),
        (cluster, -1, ErrorCode::INVALID_REQUEST),
        (None, node, ErrorCode::INVALID_REQUEST),
        (cluster, node, ErrorCode::NONE),
        (None, -1, ErrorCode::NONE),
    ] {
        let request = ApiVersionsRequest {
            client_software_name: "klamm".into(),
            client_software_version: "1".into(),
            cluster_id: cluster_id.map(Into::into),
            node_id,
        };
        let response = raw.call(5, &request);
        assert_eq!(response.error_code, expected, "{cluster_id:?}, node {node_id}");
        assert_eq!(response.api_keys.is_empty(), expected.is_err(), "{cluster_id:?}, node {node_id}");
    }
}

/// Length, then a header with correlation id 77 and no client id, flexible or not: some bytes are left over.
fn bare_request(key: i16, version: i16) -> Vec<u8> {
    let mut body = vec![];
    body.extend(key.to_be_bytes());
    body.extend(version.to_be_bytes());
    body.extend(77i32.to_be_bytes());
    body.extend([0xff, 0xff, 0, 0, 0]);
    [(body.len() as i32).to_be_bytes().to_vec(), body].concat()
}

fn api_versions(raw: &mut Raw, version: i16) -> ApiVersionsResponse<'static> {
    let request = ApiVersionsRequest {
        client_software_name: "conformance".into(),
        client_software_version: "1".into(),
        ..Default::default()
    };
    raw.call(version, &request)
}

fn advertised(response: &ApiVersionsResponse<'_>) -> BTreeMap<i16, RangeInclusive<i16>> {
    response.api_keys.iter().map(|row| (row.api_key, row.min_version..=row.max_version)).collect()
}

/// Sends a request that every version supports, and checks the response. Returns false for an API that has no row here.
fn exercise(raw: &mut Raw, topic: &str, api: ApiKey, version: i16) -> bool {
    let what = format!("{api} v{version}");
    match api {
        ApiKey::Produce => produce(raw, topic, version, &what),
        ApiKey::Fetch => fetch(raw, topic, version, &what),
        ApiKey::ListOffsets => list_offsets(raw, topic, version, &what),
        ApiKey::Metadata => metadata(raw, topic, version, &what),
        ApiKey::ApiVersions => {
            let response = api_versions(raw, version);
            assert!(response.error_code.is_ok(), "{what}: {response:?}");
            assert_eq!(advertised(&response), advertised(&api_versions(raw, 4)), "{what} tells the same");
        }
        ApiKey::CreateTopics => create(raw, version, &what),
        ApiKey::DeleteTopics => delete(raw, version, &what),
        ApiKey::InitProducerId => {
            let request = InitProducerIdRequest {
                transactional_id: None,
                transaction_timeout_ms: 60_000,
                ..Default::default()
            };
            let (first, second) = (raw.call(version, &request), raw.call(version, &request));
            assert!(first.error_code.is_ok() && second.error_code.is_ok(), "{what}: {first:?} {second:?}");
            assert!(first.producer_id >= 0 && first.producer_epoch == 0, "{what}: {first:?}");
            assert_ne!(first.producer_id, second.producer_id, "{what}");
        }
        _ if groups::exercise(raw, topic, api, version, &what) => {}
        _ if consumer_groups::exercise(raw, topic, api, version, &what) => {}
        _ if share_groups::exercise(raw, api, version, &what) => {}
        _ if streams_versions::exercise(raw, topic, api, version, &what) => {}
        _ if access::exercise(raw, api, version, &what) => {}
        _ if transactions::exercise(raw, topic, api, version, &what) => {}
        _ => return admin::exercise(raw, topic, api, version, &what),
    }
    true
}

fn produce(raw: &mut Raw, topic: &str, version: i16, what: &str) {
    let end = raw.end(topic, 0);
    let id = raw.topic_id(topic);
    let mut request = to_produce(topic, 0, batch(&["a", "b"]));
    request.topic_data[0].topic_id = id;
    let response = raw.call(version, &request);
    let data = &response.responses[0];
    assert_eq!((&*data.name, data.topic_id), if version < BY_ID { (topic, Uuid::ZERO) } else { ("", id) });
    let partition = &data.partition_responses[0];
    assert_eq!((partition.error_code, partition.base_offset), (ErrorCode::NONE, end), "{what}");
    assert_eq!(partition.log_append_time_ms, -1, "{what}");
    assert_eq!(partition.log_start_offset, if version >= 5 { 0 } else { -1 }, "{what}");

    // Errors, too: they carry fields of their own.
    let mut bad = batch(&["a"]).to_vec();
    *bad.last_mut().expect("bytes") ^= 1;
    let mut request = to_produce(topic, 0, bad);
    request.topic_data[0].topic_id = id;
    let partition = &raw.call(version, &request).responses[0].partition_responses[0];
    assert_eq!((partition.error_code, partition.base_offset), (ErrorCode::CORRUPT_MESSAGE, -1), "{what}");
    let mut request = to_produce("not-there", 0, batch(&["a"]));
    request.topic_data[0].topic_id = Uuid([7; 16]);
    let partition = &raw.call(version, &request).responses[0].partition_responses[0];
    assert_eq!(partition.error_code, unknown_topic(version), "{what}");
    assert_eq!(raw.end(topic, 0), end + 2, "{what}: nothing else was appended");
}

fn unknown_topic(version: i16) -> ErrorCode {
    if version < BY_ID { ErrorCode::UNKNOWN_TOPIC_OR_PARTITION } else { ErrorCode::UNKNOWN_TOPIC_ID }
}

fn fetch(raw: &mut Raw, topic: &str, version: i16, what: &str) {
    let base = raw.append(topic, 0, batch(&["x", "y", "z"]));
    let id = raw.topic_id(topic);
    for isolation_level in [0, 1] {
        let mut request = to_fetch(topic, 0, base);
        request.topics[0].topic_id = id;
        request.isolation_level = isolation_level;
        let response = raw.call(version, &request);
        assert_eq!((response.error_code, response.session_id), (ErrorCode::NONE, 0), "{what}");
        let data = &response.responses[0];
        assert_eq!(
            (&*data.topic, data.topic_id),
            if version < BY_ID { (topic, Uuid::ZERO) } else { ("", id) }
        );
        let partition = &data.partitions[0];
        assert_eq!((partition.partition_index, partition.error_code), (0, ErrorCode::NONE), "{what}");
        assert_eq!((partition.high_watermark, partition.last_stable_offset), (base + 3, base + 3), "{what}");
        assert_eq!(partition.log_start_offset, if version >= 5 { 0 } else { -1 }, "{what}");
        let expected = [(base, "x"), (base + 1, "y"), (base + 2, "z")];
        assert_eq!(records(partition), expected.map(|(o, v)| (o, v.to_owned())), "{what}");
    }
    let mut request = to_fetch("not-there", 0, 0);
    request.topics[0].topic_id = Uuid([7; 16]);
    let response = raw.call(version, &request);
    assert_eq!(response.responses[0].partitions[0].error_code, unknown_topic(version), "{what}");
}

fn list_offsets(raw: &mut Raw, topic: &str, version: i16, what: &str) {
    let base = raw.append(topic, 0, batch(&["x", "y", "z"]));
    let call = |raw: &mut Raw, topic: &str, timestamp| {
        let partitions =
            vec![ListOffsetsPartition { timestamp, current_leader_epoch: -1, ..Default::default() }];
        let topics = vec![ListOffsetsTopic { name: topic.to_owned().into(), partitions }];
        raw.call(version, &ListOffsetsRequest { replica_id: -1, topics, ..Default::default() })
            .topics
            .remove(0)
            .partitions
            .remove(0)
    };
    let latest = call(raw, topic, -1);
    assert_eq!(
        (latest.error_code, latest.offset, latest.timestamp),
        (ErrorCode::NONE, base + 3, -1),
        "{what}"
    );
    assert_eq!(latest.leader_epoch >= 0, version >= 4, "{what}: {latest:?}");
    assert_eq!(call(raw, topic, -2).offset, 0, "{what}");
    let timed = call(raw, topic, 1_790_000_000_002);
    assert_eq!((timed.error_code, timed.timestamp), (ErrorCode::NONE, 1_790_000_000_002), "{what}");
    assert_eq!(call(raw, topic, i64::MAX).offset, -1, "{what}: no record that late");
    let unknown = call(raw, "not-there", -1);
    assert_eq!((unknown.error_code, unknown.offset), (ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, -1), "{what}");
}

fn metadata(raw: &mut Raw, topic: &str, version: i16, what: &str) {
    let named =
        |name: &str| MetadataRequestTopic { name: Some(name.to_owned().into()), ..Default::default() };
    let made = unique("by-metadata");
    let request = MetadataRequest {
        topics: Some(vec![named(topic), named("no/slash")]),
        allow_auto_topic_creation: true,
        include_topic_authorized_operations: version >= 8,
        include_cluster_authorized_operations: (8..=10).contains(&version),
    };
    let response = raw.call(version, &request);
    assert_eq!(response.brokers.len(), 1, "{what}: {response:?}");
    let id = response.brokers[0].node_id;
    assert_eq!(response.controller_id, if version >= 1 { id } else { -1 }, "{what}");
    assert_eq!(response.cluster_id.is_some(), version >= 2, "{what}");
    assert_eq!(response.cluster_authorized_operations != i32::MIN, (8..=10).contains(&version), "{what}");
    let find =
        |name: &str| response.topics.iter().find(|t| t.name.as_deref() == Some(name)).expect("the topic");
    let found = find(topic);
    assert_eq!((found.error_code, found.is_internal), (ErrorCode::NONE, false), "{what}");
    assert_eq!(found.topic_id != Uuid::ZERO, version >= 10, "{what}");
    assert_eq!(found.topic_authorized_operations != i32::MIN, version >= 8, "{what}");
    let partition = &found.partitions[0];
    assert_eq!((partition.leader_id, partition.partition_index), (id, 0), "{what}");
    assert_eq!(partition.leader_epoch >= 0, version >= 7, "{what}");
    assert_eq!((&partition.replica_nodes, &partition.isr_nodes), (&vec![id], &vec![id]), "{what}");
    assert_eq!(find("no/slash").error_code, ErrorCode::INVALID_TOPIC_EXCEPTION, "{what}");

    let all =
        raw.call(version, &MetadataRequest { topics: (version == 0).then(Vec::new), ..Default::default() });
    assert!(
        all.topics.iter().any(|t| t.name.as_deref() == Some(topic)),
        "{what}: null (v0: empty) means all"
    );
    if version >= 1 {
        let none = raw.call(version, &MetadataRequest { topics: Some(vec![]), ..Default::default() });
        assert!(none.topics.is_empty() && none.brokers.len() == 1, "{what}: empty means none");
    }
    if version >= 4 {
        let topics = Some(vec![named(&made)]);
        let request = MetadataRequest { topics, allow_auto_topic_creation: false, ..Default::default() };
        let code = raw.call(version, &request).topics[0].error_code;
        assert_eq!(code, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, "{what}: not made unasked");
    }
    if version >= 12 {
        let by_id = |topic_id| MetadataRequestTopic { topic_id, name: None };
        let topics = Some(vec![by_id(found.topic_id), by_id(Uuid([7; 16]))]);
        let response = raw.call(version, &MetadataRequest { topics, ..Default::default() });
        assert!(
            response.topics.iter().any(|t| t.name.as_deref() == Some(topic)),
            "{what} by id: {response:?}"
        );
        let unknown = response.topics.iter().find(|t| t.topic_id == Uuid([7; 16])).expect("the other");
        assert_eq!((unknown.error_code, &unknown.name), (ErrorCode::UNKNOWN_TOPIC_ID, &None), "{what}");
    }
}

fn create(raw: &mut Raw, version: i16, what: &str) {
    let name = unique("created");
    let config = |value: &'static str| {
        vec![CreatableTopicConfig { name: "retention.ms".into(), value: Some(value.into()) }]
    };
    let topic = |name: &str, configs| CreatableTopic {
        name: name.to_owned().into(),
        num_partitions: 2,
        replication_factor: 1,
        configs,
        ..Default::default()
    };
    let topics = vec![
        topic(&name, config("1000")),
        topic("no/slash", vec![]),
        topic(&unique("bad"), config("a day")),
        CreatableTopic { replication_factor: 3, ..topic(&unique("replicated"), vec![]) },
    ];
    let request = CreateTopicsRequest { topics, timeout_ms: 10_000, validate_only: false };
    let response = raw.call(version, &request);
    let code = |part: &str| {
        response
            .topics
            .iter()
            .find(|t| t.name.contains(part))
            .map(|t| t.error_code)
            .expect("a topic's answer")
    };
    assert_eq!(code("no/slash"), ErrorCode::INVALID_TOPIC_EXCEPTION, "{what}");
    assert_eq!(code("bad"), ErrorCode::INVALID_CONFIG, "{what}");
    assert_eq!(code("replicated"), ErrorCode::INVALID_REPLICATION_FACTOR, "{what}");
    let made = response.topics.iter().find(|t| t.name == name).expect("the topic");
    assert_eq!((made.error_code, &made.error_message), (ErrorCode::NONE, &None), "{what}");
    assert_eq!(made.topic_id != Uuid::ZERO, version >= 7, "{what}");
    if version >= 5 {
        assert_eq!((made.num_partitions, made.replication_factor), (2, 1), "{what}");
        let configs = made.configs.as_ref().expect("configurations");
        let retention = configs.iter().find(|c| c.name == "retention.ms").expect("the configuration");
        assert_eq!((retention.value.as_deref(), retention.config_source), (Some("1000"), 1), "{what}");
    }
    let again = CreateTopicsRequest { topics: vec![topic(&name, vec![])], validate_only: true, ..request };
    assert_eq!(raw.call(version, &again).topics[0].error_code, ErrorCode::TOPIC_ALREADY_EXISTS, "{what}");
    let name = unique("only-validated");
    let only = CreateTopicsRequest { topics: vec![topic(&name, vec![])], ..again };
    assert_eq!(raw.call(version, &only).topics[0].error_code, ErrorCode::NONE, "{what}");
    assert_eq!(raw.topic(&name).error_code, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, "{what}: only validated");
}

fn delete(raw: &mut Raw, version: i16, what: &str) {
    let (name, other) = (unique("deleted"), unique("deleted"));
    raw.create(&name, 1, &[]);
    let id = raw.create(&other, 1, &[]).topic_id;
    let mut request = DeleteTopicsRequest { timeout_ms: 10_000, ..Default::default() };
    if version < 6 {
        request.topic_names = vec![name.clone().into(), other.clone().into(), "not-there".into()];
    } else {
        let named =
            |name: &str| DeleteTopicState { name: Some(name.to_owned().into()), ..Default::default() };
        let by_id = |topic_id| DeleteTopicState { name: None, topic_id };
        request.topics = vec![named(&name), by_id(id), named("not-there"), by_id(Uuid([7; 16]))];
    }
    let response = raw.call(version, &request);
    let code = |wanted: &str| {
        response.responses.iter().find(|r| r.name.as_deref() == Some(wanted)).map(|r| r.error_code)
    };
    assert_eq!((code(&name), code(&other)), (Some(ErrorCode::NONE), Some(ErrorCode::NONE)), "{what}");
    assert_eq!(code("not-there"), Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION), "{what}");
    if version >= 6 {
        let unknown =
            response.responses.iter().find(|r| r.topic_id == Uuid([7; 16])).expect("the unknown id");
        assert_eq!(unknown.error_code, ErrorCode::UNKNOWN_TOPIC_ID, "{what}");
    }
    // Kafka's brokers follow a little later.
    let deadline = Instant::now() + Duration::from_secs(30);
    while raw.produce(&name, 0, batch(&["late"])).error_code != ErrorCode::UNKNOWN_TOPIC_OR_PARTITION {
        assert!(Instant::now() < deadline, "{what}: it is gone");
    }
}
