//! Lasting state and responses stay within their parts of the memory.

use std::{io::Write as _, net::TcpStream};

use klamm_node::protocol::{
    CreateTopicsRequest, ErrorCode, FetchRequest, InitProducerIdRequest, JoinGroupRequest,
    OffsetCommitRequest, ProduceRequest,
    create_topics::CreatableTopic,
    encode_request_frame,
    fetch::{FetchPartition, FetchTopic},
    join_group::JoinGroupRequestProtocol,
    offset_commit::{OffsetCommitRequestPartition, OffsetCommitRequestTopic},
    produce::{PartitionProduceData, TopicProduceData},
};
use klamm_records::{BatchBuilder, Compression};
use klamm_testing::Broker;

use super::{assert_refused, try_as};
use crate::{
    upgrading::{Site, probes::get, wait_for_text},
    wire::{send_request, send_request_on},
};

const KEY: &str = "klamm.memory.state.bytes";

fn used_bytes(broker: &Broker, component: &str) -> usize {
    let series = format!("klamm_memory_used_bytes{{component=\"{component}\"}} ");
    get(&broker.http, "/metrics").lines().find_map(|line| line.strip_prefix(&series)?.parse().ok()).unwrap()
}

fn commit(broker: &Broker, group: &str, metadata_bytes: usize) -> ErrorCode {
    let partition = OffsetCommitRequestPartition {
        committed_metadata: Some("m".repeat(metadata_bytes).into()),
        ..Default::default()
    };
    let topics = vec![OffsetCommitRequestTopic {
        name: "orders".into(),
        partitions: vec![partition],
        ..Default::default()
    }];
    let request = OffsetCommitRequest {
        group_id: group.to_owned().into(),
        generation_id_or_member_epoch: -1,
        topics,
        ..Default::default()
    };
    send_request(broker, 8, &request).unwrap().topics[0].partitions[0].error_code
}

fn init_transactional_id(broker: &Broker, number: usize) -> ErrorCode {
    let request = InitProducerIdRequest {
        transactional_id: Some(format!("{number:020000}").into()),
        transaction_timeout_ms: 1000,
        producer_id: -1,
        producer_epoch: -1,
    };
    send_request(broker, 4, &request).unwrap().error_code
}

#[test]
fn partitions_beyond_the_limit_are_refused_and_stored_ones_load() {
    let site = Site::new("");
    let broker = site.start(1, &format!("-c {KEY}=4MiB"));
    let topic = |index| CreatableTopic {
        name: format!("t{index}").into(),
        num_partitions: 1000,
        replication_factor: -1,
        ..Default::default()
    };
    let request =
        CreateTopicsRequest { topics: (0..5).map(topic).collect(), timeout_ms: 60_000, ..Default::default() };
    let results = send_request(&broker, 7, &request).unwrap().topics;
    let codes = Vec::from_iter(results.iter().map(|result| result.error_code));
    assert_eq!(codes, [&[ErrorCode::NONE; 3][..], &[ErrorCode::POLICY_VIOLATION; 2]].concat());
    assert!(results[4].error_message.as_ref().unwrap().contains(KEY));
    assert_refused(&broker, "", "klamm topic alter t0 -p 2000", KEY);
    assert_refused(&broker, "", "klamm topic fork t0 copy", KEY);
    assert_refused(&broker, "", "klamm topic create t0 -p 1000", "already exists");
    broker.run("klamm topic delete t2 && klamm topic create t3 -p 1000");
    broker.stop();

    // Producers have their own reserve.
    let broker = site.start(1, &format!("-c {KEY}=1MiB"));
    assert_eq!(broker.run("echo pen | klamm produce t3 -q && klamm consume t3 -e"), "pen\n");
    assert_refused(&broker, "", "klamm topic create more", KEY);
}

#[test]
fn groups_members_and_transactional_ids_are_refused_while_existing_groups_commit() {
    let site = Site::new(&format!("-c {KEY}=1MiB"));
    let broker = site.start(1, "");
    broker.run("klamm topic create orders");
    let admitted = (0..1000).take_while(|index| commit(&broker, &format!("g{index}"), 4000).is_ok()).count();
    assert!((30..100).contains(&admitted), "{admitted}");
    assert_eq!(
        [commit(&broker, "new", 4000), commit(&broker, "g0", 4090)],
        [ErrorCode::POLICY_VIOLATION, ErrorCode::NONE]
    );
    let protocols =
        vec![JoinGroupRequestProtocol { name: "range".into(), metadata: vec![0; 1 << 20].into() }];
    let join = JoinGroupRequest {
        group_id: "g0".into(),
        session_timeout_ms: 30_000,
        protocol_type: "consumer".into(),
        protocols,
        ..Default::default()
    };
    assert_eq!(send_request(&broker, 3, &join).unwrap().error_code, ErrorCode::POLICY_VIOLATION);
    let protocols = vec![JoinGroupRequestProtocol { name: "range".into(), metadata: vec![0; 10].into() }];
    let instance = Some("i".repeat(32_000).into());
    let join = JoinGroupRequest { group_instance_id: instance, protocols, ..join };
    assert_eq!(send_request(&broker, 5, &join).unwrap().error_code, ErrorCode::POLICY_VIOLATION);
    assert_eq!(init_transactional_id(&broker, 0), ErrorCode::POLICY_VIOLATION);
    assert!(site.log(1).contains(KEY));
    broker.run("klamm group delete g1 && klamm group delete g2");
    wait_for_text("NONE", || commit(&broker, "new", 4000).name().to_owned());
}

#[test]
fn stored_groups_beyond_the_limit_can_be_joined() {
    let site = Site::new("");
    let broker = site.start(1, "");
    broker.run("echo pen | klamm produce orders -q");
    (0..100).for_each(|index| assert!(commit(&broker, &format!("g{index}"), 4000).is_ok()));
    broker.stop();
    let broker = site.start(1, &format!("-c {KEY}=1MiB"));
    assert_eq!(broker.run("klamm consume orders -g g0 -c 1"), "pen\n");
}

#[test]
fn expired_transactional_ids_return_their_memory() {
    let site = Site::new(&format!("-c {KEY}=1MiB -c transactional.id.expiration.ms=3000"));
    let broker = site.start(1, "");
    assert!((0..1000).any(|number| init_transactional_id(&broker, number) == ErrorCode::POLICY_VIOLATION));
    wait_for_text("NONE", || init_transactional_id(&broker, 1000).name().to_owned());
}

#[test]
fn new_producers_are_refused_while_known_ones_continue() {
    let site = Site::new(&format!("-c {KEY}=1MiB"));
    let broker = site.start(1, "");
    broker.run("klamm topic create orders -p 500");
    let mut stream = TcpStream::connect(&broker.address).unwrap();
    let mut produce = |id: i64, sequence: i32| {
        let mut batch = BatchBuilder::new(Compression::default()).producer(id, 0, sequence);
        batch.push(-1, None, Some(b"pen"), &[]);
        let batch = batch.build().unwrap();
        let partition_data = (0..500)
            .map(|index| PartitionProduceData { index, records: Some(batch.clone().into()) })
            .collect();
        let topic_data =
            vec![TopicProduceData { name: "orders".into(), partition_data, ..Default::default() }];
        let request = ProduceRequest { acks: -1, timeout_ms: 60_000, topic_data, ..Default::default() };
        send_request_on(&mut stream, 9, &request).unwrap().responses.remove(0).partition_responses.remove(0)
    };
    let refused = (1..10).map(|id| produce(id, 0)).find(|response| !response.error_code.is_ok()).unwrap();
    assert_eq!(refused.error_code, ErrorCode::POLICY_VIOLATION);
    assert!(refused.error_message.unwrap().contains(KEY));
    assert_eq!(produce(1, 1).error_code, ErrorCode::NONE);
    broker.run("klamm topic delete orders");
    wait_for_text("0 bytes", || format!("{} bytes", used_bytes(&broker, "producers").min(1)));
}

#[test]
fn schemas_beyond_the_limit_are_refused() {
    let site = Site::new(&format!("-c {KEY}=1MiB"));
    let broker = site.start(1, "");
    let register = |name: &str| {
        format!(
            r#"printf '{{"type":"record","name":"{name}","doc":"%0300000d","fields":[]}}' 0 | klamm schema register {name} - --type avro"#
        )
    };
    broker.run(&register("a"));
    assert_refused(&broker, "", &register("b"), KEY);
    broker.run(&register("a"));
}

#[test]
fn the_class_memory_refuses_records_until_some_are_deleted() {
    let site = Site::new(&format!("-c {KEY}=8MiB"));
    let broker = site.start(1, "");
    let fill =
        |topic: &str| format!("head -c 3000000 /dev/urandom | base64 -w 10000 | klamm produce {topic} -q");
    broker.run(&format!("klamm topic create orders && {}", fill("orders")));
    broker.run("for n in 1 2 3 4 5 6; do klamm topic create copy$n -c klamm.fork=orders -c klamm.storage.class=memory; done");
    wait_for_text("a partition can't move", || site.log(1));
    assert!(used_bytes(&broker, "memory_class") < 20 << 20);
    assert!(!get(&broker.http, "/api/v1/overview").contains("disk is full"));
    broker.run(&format!("klamm topic create scratch -c klamm.storage.class=memory && {}", fill("orders")));
    let produce = "echo pen | timeout 1 klamm produce scratch -q";
    wait_for_text("records of the storage class memory", || try_as(&broker, "", produce) + &site.log(1));
    broker.run("for n in 1 2 3 4 5 6; do klamm topic delete copy$n; done");
    wait_for_text("accepted", || try_as(&broker, "", produce));
}

#[test]
fn slow_readers_fill_only_a_part_of_the_memory_for_responses() {
    let site = Site::new("-c klamm.memory.bytes=128MiB -c klamm.tail.bytes=1MiB");
    let broker = site.start(1, "");
    broker.run("klamm topic create orders && head -c 9000000 /dev/urandom | base64 -w 100000 | klamm produce orders -q");
    let partitions = vec![FetchPartition { partition_max_bytes: 50 << 20, ..Default::default() }];
    let topics = vec![FetchTopic { topic: "orders".into(), partitions, ..Default::default() }];
    let request = FetchRequest { max_bytes: 50 << 20, topics, ..Default::default() };
    // The kernel's buffers take the first responses.
    let fetch =
        |number| encode_request_frame(4, 1, Some(&format!("slow{number}")), &request).unwrap().concat();
    let get =
        |_| b"GET /api/v1/topics/orders/partitions/0/records HTTP/1.1\r\nhost: localhost\r\n\r\n".to_vec();
    let protocols = [(&broker.address, 60, &fetch as &dyn Fn(i32) -> Vec<u8>), (&broker.http, 20, &get)];
    broker.run("echo pen | klamm produce quiet -q");
    for (address, count, request) in protocols {
        let readers = Vec::from_iter((0..count).map(|number| {
            let mut reader = TcpStream::connect(address).unwrap();
            reader.write_all(&request(number).repeat(20)).unwrap();
            reader
        }));
        wait_for_text("true", || (used_bytes(&broker, "responses") > 7 << 20).to_string());
        assert_eq!(broker.run("klamm consume quiet -e"), "pen\n");
        assert!(used_bytes(&broker, "responses") < 24 << 20);
        drop(readers);
        wait_for_text("0 bytes", || format!("{} bytes", used_bytes(&broker, "responses").min(1)));
    }
    assert_eq!(broker.run("klamm consume orders -e | wc -l").trim(), "120");
}
