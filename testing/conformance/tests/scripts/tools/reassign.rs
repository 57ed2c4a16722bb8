//! `kafka-reassign-partitions` with a throttle, against three brokers of Klamm alone. `./test cluster` compares the tool's output.

use std::{fs, thread};

use klamm_conformance::{Client, Raw, Server, TempDir, Tool, batch};
use klamm_protocol::create_topics::{CreatableReplicaAssignment, CreatableTopic};
use klamm_protocol::{CreateTopicsRequest, ErrorCode, MetadataRequest};
use klamm_testing::{free_address, wait_until};
use serde_json::json;

const TOPIC: &str = "moved";

fn start_cluster() -> Vec<Server> {
    let peers: Vec<_> = (0..3).map(|_| free_address()).collect();
    let peers = peers.join(",");
    let start =
        |id: i32| Server::start(&["--cluster", peers.as_str(), "-c", format!("node.id={id}").as_str()]);
    thread::scope(|scope| {
        let starting: Vec<_> = (1..=3).map(|id| scope.spawn(move || start(id))).collect();
        starting.into_iter().map(|broker| broker.join().expect("it starts")).collect()
    })
}

/// Waits until each broker's metadata have all brokers, and the partition on `leader` alone.
fn await_leader(brokers: &[Server], leader: i32) {
    for broker in brokers {
        let mut raw = Raw::connect(broker.addr());
        wait_until(&format!("broker {leader} has the partition"), || {
            let metadata = raw.call(4, &MetadataRequest { topics: None, ..Default::default() });
            let topics = metadata.topics.iter().filter(|topic| topic.name.as_deref() == Some(TOPIC));
            let mut partitions = topics.flat_map(|topic| &topic.partitions);
            let is_placed = partitions.any(|one| one.leader_id == leader && one.replica_nodes == [leader]);
            is_placed && metadata.brokers.len() == brokers.len()
        });
    }
}

/// Returns the tool's output.
fn run(tools: &mut Client, tool: &str, args: &[&str]) -> String {
    let response = tools.call(json!({"do": "tool", "tool": tool, "args": args}));
    response["out"].as_str().expect("text").to_owned()
}

/// The dynamic configurations of all brokers and of the topic.
fn configs(tools: &mut Client) -> String {
    let brokers = run(tools, "configs", &["--describe", "--entity-type", "brokers"]);
    let topic = run(tools, "configs", &["--describe", "--entity-type", "topics", "--entity-name", TOPIC]);
    format!("{brokers}{topic}")
}

#[test]
#[ignore = "needs Apache Kafka: testing/conformance/oracle/kafka with cargo test ... -- --include-ignored"]
fn verify_removes_the_throttle() {
    let brokers = start_cluster();
    let topic = CreatableTopic {
        name: TOPIC.into(),
        num_partitions: -1,
        replication_factor: -1,
        assignments: vec![CreatableReplicaAssignment { partition_index: 0, broker_ids: vec![2] }],
        ..Default::default()
    };
    let create = CreateTopicsRequest { topics: vec![topic], timeout_ms: 10_000, validate_only: false };
    let mut raw = Raw::connect(brokers[1].addr());
    wait_until("the topic is created", || {
        [ErrorCode::NONE, ErrorCode::TOPIC_ALREADY_EXISTS]
            .contains(&raw.call(7, &create).topics[0].error_code)
    });
    await_leader(&brokers, 2);
    wait_until("a record is written", || raw.produce(TOPIC, 0, batch(&["kept"])).error_code.is_ok());

    let (dir, mut tools) = (TempDir::new(), Client::start(Tool::JavaTools, brokers[0].addr()));
    let plan = json!({"version": 1, "partitions": [{"topic": TOPIC, "partition": 0, "replicas": [3]}]});
    let file = dir.file("plan").display().to_string();
    fs::write(&file, plan.to_string()).expect("a file in a temporary folder");
    let execute = ["--reassignment-json-file", file.as_str(), "--execute", "--throttle", "1000000"];
    let printed = run(&mut tools, "reassign", &execute);
    assert!(printed.contains("Successfully started partition reassignment for moved-0"), "{printed}");
    let throttles = [
        "leader.replication.throttled.rate=1000000",
        "follower.replication.throttled.rate=1000000",
        "leader.replication.throttled.replicas=0:2",
        "follower.replication.throttled.replicas=0:3",
    ];
    wait_until("the throttle is set", || {
        let printed = configs(&mut tools);
        throttles.iter().all(|throttle| printed.contains(*throttle))
    });

    await_leader(&brokers, 3);
    wait_until("the tool reports the end and clears the throttle", || {
        let printed = run(&mut tools, "reassign", &["--reassignment-json-file", file.as_str(), "--verify"]);
        printed.contains("moved-0 is completed") && printed.contains("Clearing topic-level throttles")
    });
    wait_until("the throttle is removed", || {
        let printed = configs(&mut tools);
        let headings = ["configs for broker 2", "configs for broker 3", "configs for topic moved"];
        headings.iter().all(|heading| printed.contains(*heading)) && !printed.contains("throttled")
    });
    let mut raw = Raw::connect(brokers[2].addr());
    wait_until("the new leader has the record", || raw.offset(TOPIC, 0, -1, -1).offset >= 1);
}
