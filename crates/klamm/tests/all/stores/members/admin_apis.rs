//! Tests of Kafka's admin APIs at followers, and at a broker that has lost its majority.

use std::{fmt::Debug, net::TcpStream};

use klamm_node::{
    Env,
    client::{Client, Options},
    protocol::{
        AlterReplicaLogDirsRequest, CreateTopicsRequest, DescribeLogDirsRequest, DescribeProducersRequest,
        DescribeQuorumRequest, ErrorCode, ListOffsetsRequest, MetadataRequest,
        alter_replica_log_dirs::{AlterReplicaLogDir, AlterReplicaLogDirTopic},
        create_topics::CreatableTopic,
        describe_producers::TopicRequest,
        describe_quorum::{RequestPartitionData, RequestTopicData},
        list_offsets::{ListOffsetsPartition, ListOffsetsTopic},
    },
};
use klamm_testing::{Broker, Launched, eventually};

use super::Cluster;
use crate::{
    stores::cluster::await_broker_ids,
    wire::{send_request, send_request_on},
};

const TOPIC: &str = "numbers";

/// Starts three brokers, and writes to a topic with one partition and three replicas. The broker at index N has the id N + 1.
fn start() -> (Cluster, Vec<Broker>) {
    let cluster = Cluster::new(3);
    // After the fencing timeout, a broker without a majority closes its connections. `healing` tests that.
    let flags = ["--bootstrap-expect", "3", "-c", "klamm.fencing.timeout.ms=50s"];
    let waiting: Vec<_> = (0..3).map(|index| cluster.launch(index, &flags)).collect();
    let brokers: Vec<_> = waiting.into_iter().map(Launched::ready).collect();
    await_broker_ids(&brokers[0], 3);
    brokers[0].run("klamm topic create numbers -p 1 --replicas 3 && seq 100 | klamm produce numbers -q");
    (cluster, brokers)
}

fn require(holds: bool, response: &impl Debug) -> Result<(), String> {
    if holds { Ok(()) } else { Err(format!("{response:?}")) }
}

#[test]
fn followers_describe_their_replicas() {
    let (_cluster, brokers) = start();
    for broker in &brokers {
        let topics = vec![TopicRequest { name: TOPIC.into(), partition_indexes: vec![0] }];
        let request = DescribeProducersRequest { topics };
        eventually(|| {
            let response = send_request(broker, 0, &request).unwrap();
            require(!response.topics[0].partitions[0].active_producers.is_empty(), &response)
        });
        let path = eventually(|| {
            let response = send_request(broker, 4, &DescribeLogDirsRequest { topics: None }).unwrap();
            let dir = &response.results[0];
            require(dir.topics.iter().any(|topic| topic.partitions[0].partition_size > 0), &response)?;
            assert!((1..=dir.total_bytes).contains(&dir.usable_bytes), "the size of the disk: {response:?}");
            Ok::<_, String>(dir.log_dir.clone())
        });
        let topics = vec![AlterReplicaLogDirTopic { name: TOPIC.into(), partitions: vec![0] }];
        let request = AlterReplicaLogDirsRequest { dirs: vec![AlterReplicaLogDir { path, topics }] };
        assert_eq!(
            send_request(broker, 2, &request).unwrap().results[0].partitions[0].error_code,
            ErrorCode::NONE
        );

        let partitions = vec![RequestPartitionData { partition_index: 0 }];
        let request = DescribeQuorumRequest {
            topics: vec![RequestTopicData { topic_name: "__cluster_metadata".into(), partitions }],
        };
        eventually(|| {
            let response = send_request(broker, 2, &request).unwrap();
            let addresses = response
                .nodes
                .iter()
                .map(|node| format!("{}:{}", node.listeners[0].host, node.listeners[0].port));
            require(addresses.eq(brokers.iter().map(|broker| broker.address.clone())), &response)
        });
    }
    // Klamm's client counts a partition once, although three brokers list it.
    let options = Options {
        bootstrap: vec![brokers[0].address.clone()],
        client_id: "sizes".to_owned(),
        ..Options::default()
    };
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let client = Client::new(Env::os(), options);
    eventually(|| {
        let places = runtime.block_on(client.places(None));
        require(places.as_ref().is_ok_and(|places| places.len() == 1), &places)
    });
}

#[test]
fn broker_without_a_majority_responds_with_retriable_errors() {
    let (_cluster, brokers) = start();
    let controller = send_request(&brokers[0], 9, &MetadataRequest::default()).unwrap().controller_id;
    let survivor = &brokers[controller as usize - 1];
    let mut stream = TcpStream::connect(&survivor.address).unwrap();
    for other in brokers.iter().filter(|broker| broker.address != survivor.address) {
        other.process.freeze().unwrap();
    }
    let partitions = vec![ListOffsetsPartition { timestamp: -1, ..Default::default() }];
    let topics = vec![ListOffsetsTopic { name: TOPIC.into(), partitions }];
    let list_offsets = ListOffsetsRequest { replica_id: -1, topics, ..Default::default() };
    let topics = vec![CreatableTopic {
        name: TOPIC.into(),
        num_partitions: 1,
        replication_factor: 1,
        ..Default::default()
    }];
    let create = CreateTopicsRequest { topics, timeout_ms: 1000, validate_only: true };
    // The topic exists, so CreateTopics fails for that reason until the broker doubts that it is still the controller.
    eventually(|| {
        let offsets = send_request_on(&mut stream, 7, &list_offsets).expect("the connection stays open");
        let code = offsets.topics[0].partitions[0].error_code;
        assert!(code.is_ok() || code.is_retriable(), "{offsets:?}");
        let created = send_request_on(&mut stream, 7, &create).expect("the connection stays open");
        require(created.topics[0].error_code == ErrorCode::NOT_CONTROLLER, &created)
    });
}

#[test]
fn metadata_does_not_name_an_unresponsive_controller() {
    let (_cluster, brokers) = start();
    let controller_at =
        |broker: &Broker| send_request(broker, 9, &MetadataRequest::default()).unwrap().controller_id;
    let controller = eventually(|| {
        let named: Vec<_> = brokers.iter().map(controller_at).collect();
        require(named.iter().all(|id| *id == named[0]), &named).map(|()| named[0])
    });
    let follower_id = controller % 3 + 1;
    let follower = &brokers[follower_id as usize - 1];
    // Without a majority the follower can't become the controller, so it names itself only in place of the frozen one.
    for other in brokers.iter().filter(|broker| broker.address != follower.address) {
        other.process.freeze().unwrap();
    }
    eventually(|| {
        let named = controller_at(follower);
        require(named == follower_id, &named)
    });
}
