//! Requests of very many small parts: a response or a closed connection, and memory in proportion to the frame.

use klamm_conformance::{Raw, to_join_streams_group, unique};
use klamm_protocol::create_topics::CreatableTopic;
use klamm_protocol::delete_share_group_offsets::DeleteShareGroupOffsetsRequestTopic;
use klamm_protocol::describe_share_group_offsets::{
    DescribeShareGroupOffsetsRequestGroup, DescribeShareGroupOffsetsRequestTopic,
};
use klamm_protocol::fetch::{FetchPartition, FetchTopic};
use klamm_protocol::list_offsets::{ListOffsetsPartition, ListOffsetsTopic};
use klamm_protocol::metadata::MetadataRequestTopic;
use klamm_protocol::produce::{PartitionProduceData, TopicProduceData};
use klamm_protocol::{
    ConsumerGroupDescribeRequest, ConsumerGroupHeartbeatRequest, CreateTopicsRequest,
    DeleteShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequest, ErrorCode, FetchRequest,
    ListOffsetsRequest, MetadataRequest, ProduceRequest, Request, ShareGroupDescribeRequest,
    ShareGroupHeartbeatRequest, StreamsGroupDescribeRequest, encode_request_frame,
};

use crate::share_member::{ACCEPT, Batches, GROUP, RELEASE, ShareMember, reset};
use crate::{Attacked, MIB, SLACK_BYTES};

/// The maximum memory for a frame, in multiples of its size. It is above the aim of 4, because responses are built whole.
const FRAMES_MAX: u64 = 12;

/// The same limit for a frame that names existing partitions, each once.
const THERE_FRAMES_MAX: u64 = 26;

fn check<R: Request>(version: i16, request: R) {
    let attacked = Attacked::start(&[]);
    let before = attacked.server.peak_bytes();
    let frame = encode_request_frame(version, 1, None, &request).expect("a frame").concat();
    let mut raw = attacked.connect();
    raw.write(&frame);
    let response = raw.frame().map(|response| response.len());
    let grew = attacked.server.peak_bytes() - before;
    let frame = frame.len() as u64;
    println!("{} v{version}: {frame} bytes, answer {response:?}, {} MiB", R::API, grew / MIB);
    assert!(grew <= FRAMES_MAX * frame + SLACK_BYTES, "{grew} bytes of memory for a frame of {frame}");
    attacked.survived(FRAMES_MAX * frame);
}

fn fetch(topic: &str, count: i32) -> FetchRequest<'static> {
    let of = |partition| FetchPartition { partition, partition_max_bytes: 1, ..Default::default() };
    let partitions = (0..count).map(of).collect();
    let topics = vec![FetchTopic { topic: topic.to_owned().into(), partitions, ..Default::default() }];
    FetchRequest { min_bytes: 1, topics, ..Default::default() }
}

#[test]
fn fetches() {
    for (version, count) in [(4, 60_000), (4, 500_000), (12, 200_000)] {
        check(version, fetch("nowhere", count));
    }
}

#[test]
fn fetches_of_unknown_partitions() {
    let attacked = Attacked::start(&[]);
    let mut raw = attacked.connect();
    let few = raw.call(4, &fetch("nowhere", 10_000));
    assert_eq!(few.responses[0].partitions.len(), 10_000, "each partition has a response");
    assert!(raw.try_call(4, &fetch("nowhere", 10_001)).is_none(), "too many are not");
    // A request may name existing partitions beside the unknown ones.
    let mut both = fetch("nowhere", 10_000);
    both.topics.extend(fetch(&attacked.name, 1).topics);
    assert!(attacked.connect().call(4, &both).responses.iter().any(|topic| topic.topic == attacked.name));
    attacked.survived(24 * MIB);
}

/// Each takes more than its name, once: there are no more of them than this broker has.
#[test]
fn fetches_of_existing_partitions() {
    const PARTITIONS: i32 = 100_000;
    let mut attacked = Attacked::start(&[]);
    let topic = unique("wide");
    attacked.connect().create(&topic, PARTITIONS, &[]);
    attacked.server.restart();
    let mut raw = attacked.connect();
    raw.call(4, &fetch(&topic, 100));
    attacked.server.forget_peak();
    let before = attacked.server.rss_bytes();
    let request = FetchRequest { max_wait_ms: 100, ..fetch(&topic, PARTITIONS) };
    let frame = encode_request_frame(4, 1, None, &request).expect("a frame").concat().len() as u64;
    let response = raw.call(4, &request);
    assert!(response.responses[0].partitions.iter().all(|partition| partition.error_code.is_ok()));
    let grew = attacked.server.peak_bytes() - before;
    println!("{PARTITIONS} partitions: {frame} bytes, {} MiB", grew / MIB);
    assert!(grew <= THERE_FRAMES_MAX * frame, "{grew} bytes of memory for a frame of {frame}");
}

/// Partitions are read some thousands at a time. Only the first batch of the whole response may exceed its limits.
#[test]
fn wide_fetches_keep_their_limits() {
    const PARTITIONS: i32 = 10_000;
    let attacked = Attacked::start(&[]);
    let (topic, mut raw) = (unique("wide"), attacked.connect());
    raw.create(&topic, PARTITIONS, &[]);
    let written = [5000, 5001, 9999];
    for partition in written {
        raw.append(&topic, partition, klamm_conformance::batch(&["x".repeat(1000)]));
    }
    for (partition_max_bytes, max_bytes, count) in [(1, 1 << 20, 1), (2000, 2500, 2), (2000, 1 << 20, 3)] {
        let mut request = FetchRequest { max_bytes, ..fetch(&topic, PARTITIONS) };
        for partition in &mut request.topics[0].partitions {
            partition.partition_max_bytes = partition_max_bytes;
        }
        let response = raw.call(4, &request).responses.remove(0);
        let filled = response.partitions.iter().filter(|one| !klamm_conformance::records(one).is_empty());
        assert_eq!(filled.map(|one| one.partition_index).collect::<Vec<_>>(), written[..count]);
    }
}

#[test]
fn produces() {
    for (version, count) in [(3, 30_000), (3, 500_000), (9, 30_000)] {
        let of = |index| PartitionProduceData { index, records: None };
        let partition_data = (0..count).map(of).collect();
        let data = TopicProduceData { name: "nowhere".into(), partition_data, ..Default::default() };
        check(version, ProduceRequest { acks: -1, topic_data: vec![data], ..Default::default() });
    }
}

#[test]
fn offsets() {
    let at = |partition_index| ListOffsetsPartition { partition_index, ..Default::default() };
    let partitions = (0..300_000).map(at).collect();
    let topics = vec![ListOffsetsTopic { name: "nowhere".into(), partitions }];
    check(1, ListOffsetsRequest { replica_id: -1, topics, ..Default::default() });
}

#[test]
fn topics() {
    let named = |i: i32| MetadataRequestTopic { name: Some(format!("{i}/").into()), ..Default::default() };
    let topics = Some((0..20_000).map(named).collect());
    check(4, MetadataRequest { topics, ..Default::default() });
    let named = |i: i32| CreatableTopic {
        name: format!("{i}/").into(),
        num_partitions: 1,
        replication_factor: 1,
        ..Default::default()
    };
    let topics = (0..20_000).map(named).collect();
    check(4, CreateTopicsRequest { topics, timeout_ms: 10, validate_only: true });
}

#[test]
fn consumer_groups() {
    let join = || ConsumerGroupHeartbeatRequest {
        group_id: "wide".into(),
        member_id: "m".into(),
        rebalance_timeout_ms: 60_000,
        topic_partitions: Some(vec![]),
        ..Default::default()
    };
    let names = (0..50_000).map(|i: i32| format!("nowhere-{i}").into()).collect();
    check(1, ConsumerGroupHeartbeatRequest { subscribed_topic_names: Some(names), ..join() });
    // Compiled, it would have a billion states.
    let pattern = "((a{1000}){1000}){1000}".into();
    check(1, ConsumerGroupHeartbeatRequest { subscribed_topic_regex: Some(pattern), ..join() });
    let group_ids = (0..20_000).map(|i: i32| format!("nowhere-{i}").into()).collect();
    check(1, ConsumerGroupDescribeRequest { group_ids, ..Default::default() });
}

#[test]
fn streams_groups() {
    check(1, to_join_streams_group("wide", (0..50_000).map(|i: i32| format!("nowhere-{i}"))));
    let group_ids = (0..20_000).map(|i: i32| format!("nowhere-{i}").into()).collect();
    check(1, StreamsGroupDescribeRequest { group_ids, ..Default::default() });
}

#[test]
fn share_groups() {
    let names = (0..50_000).map(|i: i32| format!("nowhere-{i}").into()).collect();
    let join = ShareGroupHeartbeatRequest {
        group_id: GROUP.into(),
        member_id: "m".into(),
        subscribed_topic_names: Some(names),
        ..Default::default()
    };
    check(1, join);
    let group_ids = (0..20_000).map(|i: i32| format!("nowhere-{i}").into()).collect();
    check(1, ShareGroupDescribeRequest { group_ids, ..Default::default() });
}

#[test]
fn share_offsets() {
    let topic = DescribeShareGroupOffsetsRequestTopic {
        topic_name: "nowhere".into(),
        partitions: (0..1_000_000).collect(),
    };
    let group = DescribeShareGroupOffsetsRequestGroup { group_id: GROUP.into(), topics: Some(vec![topic]) };
    check(1, DescribeShareGroupOffsetsRequest { groups: vec![group] });
    check(0, reset("nowhere", 0..100_000));
    let named = |i: i32| DeleteShareGroupOffsetsRequestTopic { topic_name: format!("nowhere-{i}").into() };
    let topics = (0..20_000).map(named).collect();
    check(0, DeleteShareGroupOffsetsRequest { group_id: GROUP.into(), topics });
}

/// The bound of [`check`], for a request that needs its connection and gets a response.
fn call_bounded<R: Request>(
    attacked: &Attacked,
    raw: &mut Raw,
    version: i16,
    request: &R,
) -> R::Response<'static> {
    let frame = encode_request_frame(version, 1, None, request).expect("a frame").concat().len() as u64;
    let before = attacked.server.peak_bytes();
    let response = raw.call(version, request);
    let grew = attacked.server.peak_bytes().saturating_sub(before);
    assert!(grew <= FRAMES_MAX * frame + SLACK_BYTES, "{grew} bytes of memory for a frame of {frame}");
    response
}

/// None of them is of records that the member holds. A broker that walked through a range's offsets would never respond.
#[test]
fn share_acknowledgements() {
    let alternating = |offset: i64| if offset % 2 == 0 { ACCEPT } else { RELEASE };
    let cases: [(&str, Batches); 7] = [
        ("a huge range", vec![(0, i64::MAX - 1, vec![ACCEPT])]),
        ("a range without an end", vec![(0, i64::MAX, vec![ACCEPT])]),
        ("all numbers", vec![(i64::MIN, i64::MAX, vec![ACCEPT])]),
        ("a huge range with two types", vec![(0, i64::MAX - 1, vec![ACCEPT, RELEASE])]),
        (
            "many huge ranges",
            (1..50_000_i64).map(|i| (i << 40, ((i + 1) << 40) - 1, vec![alternating(i)])).collect(),
        ),
        ("many batches", (1..100_000).map(|i| (i, i, vec![alternating(i)])).collect()),
        ("many types", vec![(1, 4_000_000, (1..=4_000_000).map(alternating).collect())]),
    ];
    let attacked = Attacked::start(&[]);
    let mut member = ShareMember::start(&attacked);
    for (what, batches) in cases {
        let request = member.acknowledge(vec![(0, batches.clone())]);
        let response = call_bounded(&attacked, &mut member.raw, 2, &request);
        assert_eq!(response.responses[0].partitions[0].error_code, ErrorCode::INVALID_REQUEST, "{what}");
        let request = member.fetch(vec![(0, batches)]);
        let response = call_bounded(&attacked, &mut member.raw, 2, &request);
        assert_eq!(
            response.responses[0].partitions[0].acknowledge_error_code,
            ErrorCode::INVALID_REQUEST,
            "{what}"
        );
    }
    attacked.survived(24 * MIB);
}

#[test]
fn share_sessions_of_unknown_partitions() {
    let attacked = Attacked::start(&[]);
    let mut member = ShareMember::start(&attacked);
    let unknown = |count: i32| -> Vec<(i32, Batches)> {
        (1..=count).map(|index| (index, vec![(0, 0, vec![ACCEPT])])).collect()
    };
    let few = member.acknowledge(unknown(10_000));
    assert_eq!(member.raw.call(2, &few).responses[0].partitions.len(), 10_000, "each gets an error");
    // On other connections, so that the session stays.
    assert!(attacked.connect().try_call(2, &member.acknowledge(unknown(10_001))).is_none());
    assert!(attacked.connect().try_call(2, &member.fetch(unknown(10_001))).is_none());
    attacked.survived(24 * MIB);
}

/// Sessions remember names: all of them together are bounded.
#[test]
fn sessions() {
    let attacked = Attacked::start(&[]);
    let mut raw = attacked.connect();
    let begun = |raw: &mut Raw, count| {
        let response = raw.call(12, &FetchRequest { session_epoch: 0, ..fetch(&unique("nowhere"), count) });
        assert_eq!(response.error_code, ErrorCode::NONE);
        response.session_id != 0
    };
    let wide = (0..100).filter(|_| begun(&mut raw, 10_000)).count();
    assert!((1..=50).contains(&wide), "{wide} sessions of 10,000 partitions");
    attacked.survived(256 * MIB);
}
