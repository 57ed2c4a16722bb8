//! Manual assignments and the replication factor in responses, on clusters.

use std::thread;

use klamm_conformance::{Raw, Server, batch, not_run, run_klamm};
use klamm_protocol::alter_partition_reassignments::{ReassignablePartition, ReassignableTopic};
use klamm_protocol::create_partitions::{CreatePartitionsAssignment, CreatePartitionsTopic};
use klamm_protocol::create_topics::{CreatableReplicaAssignment, CreatableTopic, CreatableTopicResult};
use klamm_protocol::{
    AlterPartitionReassignmentsRequest, CreatePartitionsRequest, CreateTopicsRequest, ErrorCode,
    ListPartitionReassignmentsRequest,
};
use klamm_testing::{eventually, free_address, servers};

use crate::configs::{DELETE, TOPIC, change, describe};

/// Brokers with the ids from 1 on, once each of them leads a partition.
fn start(count: usize, arguments: &[&str]) -> Vec<Server> {
    let start = |id: usize| {
        let node = format!("node.id={id}");
        Server::start(&[arguments, &["-c", node.as_str()][..]].concat())
    };
    let brokers: Vec<Server> = thread::scope(|scope| {
        let starting: Vec<_> = (1..=count).map(|id| scope.spawn(move || start(id))).collect();
        starting.into_iter().map(|broker| broker.join().expect("it starts")).collect()
    });
    let (mut raw, mut probes) = (Raw::connect(brokers[0].addr()), 0);
    eventually(|| {
        probes += 1;
        let name = format!("probe-{probes}");
        create(&mut raw, counted(&name, count as i32, -1), false);
        let mut leaders: Vec<_> = raw.topic(&name).partitions.iter().map(|one| one.leader_id).collect();
        leaders.sort_unstable();
        if leaders.iter().copied().eq(1..=count as i32) {
            Ok(())
        } else {
            Err(format!("leaders {leaders:?}"))
        }
    });
    brokers
}

pub(crate) fn on_disks(count: usize) -> Vec<Server> {
    let peers: Vec<_> = (0..count).map(|_| free_address()).collect();
    start(count, &["--cluster", peers.join(",").as_str()])
}

fn counted(name: &str, num_partitions: i32, replication_factor: i16) -> CreatableTopic<'_> {
    CreatableTopic { name: name.into(), num_partitions, replication_factor, ..Default::default() }
}

/// The request names the last partition first.
fn assigned<'a>(name: &'a str, lists: &[Vec<i32>]) -> CreatableTopic<'a> {
    let list = |(index, brokers): (usize, &Vec<i32>)| CreatableReplicaAssignment {
        partition_index: index as i32,
        broker_ids: brokers.clone(),
    };
    CreatableTopic {
        assignments: lists.iter().enumerate().rev().map(list).collect(),
        ..counted(name, -1, -1)
    }
}

fn create(raw: &mut Raw, topic: CreatableTopic<'_>, validate_only: bool) -> CreatableTopicResult<'static> {
    let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 10_000, validate_only };
    raw.call(7, &request).topics.remove(0)
}

fn grow(raw: &mut Raw, name: &str, count: i32, lists: &[Vec<i32>]) -> ErrorCode {
    let lists = lists.iter().map(|brokers| CreatePartitionsAssignment { broker_ids: brokers.clone() });
    let topic = CreatePartitionsTopic { name: name.into(), count, assignments: Some(lists.collect()) };
    let request = CreatePartitionsRequest { topics: vec![topic], timeout_ms: 10_000, validate_only: false };
    raw.call(3, &request).results[0].error_code
}

/// Waits until Metadata has these replicas, and the first of each list leads.
fn await_replicas(raw: &mut Raw, name: &str, lists: &[Vec<i32>]) {
    let wanted: Vec<_> = lists.iter().map(|list| (list[0], list.clone())).collect();
    eventually(|| {
        let partitions = raw.topic(name).partitions;
        let found: Vec<_> = partitions.into_iter().map(|one| (one.leader_id, one.replica_nodes)).collect();
        if found == wanted { Ok(()) } else { Err(format!("leaders and replicas are {found:?}")) }
    });
}

fn obeys_assignments(brokers: &[Server]) {
    let mut raw = Raw::connect(brokers[1].addr());
    for (name, factor, validate_only) in [("three", 3, true), ("three", 3, false), ("default", -1, false)] {
        let made = create(&mut raw, counted(name, 1, factor), validate_only);
        assert_eq!((made.error_code, made.replication_factor), (ErrorCode::NONE, 3), "{name}");
    }
    assert_eq!(raw.topic("default").partitions[0].replica_nodes.len(), 3);

    let lists = [vec![3, 2, 1], vec![3, 1, 2], vec![2, 3, 1], vec![1, 3, 2], vec![3, 2, 1]];
    let made = create(&mut raw, assigned("placed", &lists[..3]), false);
    assert_eq!((made.error_code, made.replication_factor), (ErrorCode::NONE, 3));
    await_replicas(&mut raw, "placed", &lists[..3]);
    let uneven = [vec![1, 2, 3], vec![2]];
    assert_eq!(grow(&mut raw, "placed", 5, &uneven), ErrorCode::INVALID_REPLICA_ASSIGNMENT);
    assert_eq!(
        create(&mut raw, assigned("uneven", &uneven), false).error_code,
        ErrorCode::INVALID_REPLICA_ASSIGNMENT
    );
    assert_eq!(grow(&mut raw, "placed", 5, &lists[3..]), ErrorCode::NONE);
    await_replicas(&mut raw, "placed", &lists);
}

#[test]
fn assignments_are_obeyed_on_own_disks() {
    obeys_assignments(&on_disks(3));
}

/// A record that is acquired and released five times is not delivered again.
#[test]
fn a_share_consumer_with_a_count_uses_up_no_deliveries_at_other_leaders() {
    let brokers = on_disks(3);
    let klamm = |words: &[&str]| {
        let output = run_klamm(&[words, &["-b", brokers[0].addr()]].concat(), &[]).expect_success("klamm");
        String::from_utf8(output).expect("it is text")
    };
    let (mut raw, lists) = (Raw::connect(brokers[0].addr()), [vec![1, 2, 3], vec![2, 3, 1], vec![3, 1, 2]]);
    assert_eq!(create(&mut raw, assigned("jobs", &lists), false).error_code, ErrorCode::NONE);
    await_replicas(&mut raw, "jobs", &lists);
    let mut wanted = Vec::new();
    for (index, broker) in (0..).zip(&brokers) {
        let values = [0, 1, 2].map(|offset| format!("{index}-{offset}"));
        let mut leader = Raw::connect(broker.addr());
        eventually(|| match leader.produce("jobs", index, batch(&values)).error_code {
            ErrorCode::NONE => Ok(()),
            code => Err(format!("{code:?}")),
        });
        wanted.extend(values.map(|value| value + "\n"));
    }
    klamm(&["group", "reset", "w", "--share", "-t", "jobs", "--to", "earliest", "--execute"]);
    let mut read: Vec<_> =
        wanted.iter().map(|_| klamm(&["consume", "jobs", "--share-group", "w", "-c", "1"])).collect();
    read.sort();
    assert_eq!(read, wanted);
}

#[test]
#[ignore = "needs Redis: ./test main"]
fn assignments_are_obeyed_over_a_shared_store() {
    match servers::Server::redis(&[]) {
        Ok(redis) => obeys_assignments(&start(3, &["--store", redis.url().as_str()])),
        Err(why) => not_run(&format!("assignments over redis: {why}")),
    }
}

/// Reassigns the first partitions of a topic, one for each list.
fn reassign(
    raw: &mut Raw,
    name: &str,
    lists: &[Vec<i32>],
    allow_replication_factor_change: bool,
) -> ErrorCode {
    let partition = |(partition_index, list): (i32, &Vec<i32>)| ReassignablePartition {
        partition_index,
        replicas: Some(list.clone()),
    };
    let topics =
        vec![ReassignableTopic { name: name.into(), partitions: (0..).zip(lists).map(partition).collect() }];
    let request =
        AlterPartitionReassignmentsRequest { topics, allow_replication_factor_change, ..Default::default() };
    raw.call(1, &request).responses[0].partitions[0].error_code
}

#[test]
fn reassignment_raises_the_replication_factor_and_never_lowers_it() {
    let brokers = on_disks(3);
    let mut raw = Raw::connect(brokers[1].addr());
    assert_eq!(create(&mut raw, assigned("orders", &[vec![2], vec![3]]), false).error_code, ErrorCode::NONE);
    eventually(|| match raw.produce("orders", 0, batch(&["kept"])).error_code {
        ErrorCode::NONE => Ok(()),
        code => Err(format!("{code:?}")),
    });
    let (three, one) = ([vec![3, 2, 1], vec![1, 3, 2]], [vec![2], vec![1]]);
    assert_eq!(reassign(&mut raw, "orders", &three, false), ErrorCode::INVALID_REPLICATION_FACTOR);
    // Some tools reassign a topic in batches. The first batch raises the factor, and the second still chooses its leaders.
    assert_eq!(reassign(&mut raw, "orders", &three[..1], true), ErrorCode::NONE);
    assert_eq!(reassign(&mut raw, "orders", &three, true), ErrorCode::NONE);
    await_replicas(&mut raw, "orders", &three);

    assert_eq!(reassign(&mut raw, "orders", &one, true), ErrorCode::NONE);
    eventually(|| {
        let partitions = raw.topic("orders").partitions;
        let found: Vec<_> =
            partitions.iter().map(|partition| (partition.leader_id, partition.isr_nodes.len())).collect();
        if found == [(2, 3), (1, 3)] {
            Ok(())
        } else {
            Err(format!("leaders and in-sync replicas: {found:?}"))
        }
    });
    eventually(|| match raw.offset("orders", 0, -1, -1).offset {
        1.. => Ok(()),
        end => Err(format!("the end offset is {end}")),
    });
}

#[test]
fn replication_factor_is_not_a_topic_override() {
    const FACTOR: &str = "klamm.replication.factor";
    let brokers = on_disks(3);
    let klamm = |words: &[&str]| {
        let output = run_klamm(&[words, &["-b", brokers[0].addr()]].concat(), &[]).expect_success("klamm");
        String::from_utf8(output).expect("it is text")
    };
    let mut raw = Raw::connect(brokers[0].addr());
    assert_eq!(create(&mut raw, assigned("single", &[vec![2]]), false).error_code, ErrorCode::NONE);
    await_replicas(&mut raw, "single", &[vec![2]]);
    let configs = describe(&mut raw, 4, TOPIC, "single", None).configs;
    assert!(configs.iter().all(|config| config.config_source != 1), "{configs:?}");
    assert_eq!(change(&mut raw, "single", &[(FACTOR, DELETE, None)]).0, ErrorCode::INVALID_CONFIG);

    // Klamm's own tools still show the key, and can reset it.
    assert!(klamm(&["topic", "describe", "single"]).contains(FACTOR));
    klamm(&["topic", "alter", "single", "--delete-config", FACTOR]);
    eventually(|| match raw.topic("single").partitions[0].isr_nodes.len() {
        3 => Ok(()),
        count => Err(format!("{count} replicas are in sync")),
    });
}

#[test]
fn lists_of_one_broker_give_single_replicas() {
    let brokers = on_disks(3);
    let mut raw = Raw::connect(brokers[0].addr());
    for (factor, replicas) in [(1, 1), (2, 3)] {
        assert_eq!(create(&mut raw, counted("checked", 1, factor), true).replication_factor, replicas);
    }
    let made = create(&mut raw, assigned("single", &[vec![2], vec![3]]), false);
    assert_eq!((made.error_code, made.replication_factor), (ErrorCode::NONE, 1));
    assert_eq!(grow(&mut raw, "single", 3, &[vec![1, 2]]), ErrorCode::INVALID_REPLICA_ASSIGNMENT);
    assert_eq!(grow(&mut raw, "single", 3, &[vec![2]]), ErrorCode::NONE);
    await_replicas(&mut raw, "single", &[vec![2], vec![3], vec![2]]);

    assert_eq!(reassign(&mut raw, "single", &[vec![1]], false), ErrorCode::NONE);
    await_replicas(&mut raw, "single", &[vec![1], vec![3], vec![2]]);

    assert_eq!(create(&mut raw, counted("three", 1, 3), false).error_code, ErrorCode::NONE);
    assert_eq!(grow(&mut raw, "three", 2, &[vec![1]]), ErrorCode::INVALID_REPLICA_ASSIGNMENT);
    assert_eq!(reassign(&mut raw, "three", &[vec![2]], true), ErrorCode::NONE);
    await_replicas(&mut raw, "three", &[vec![2, 1, 3]]);
}

#[test]
fn broker_that_is_down_gets_no_new_partition_but_can_be_a_target() {
    let mut brokers = on_disks(3);
    let mut raw = Raw::connect(brokers[0].addr());
    assert_eq!(create(&mut raw, assigned("single", &[vec![1], vec![3]]), false).error_code, ErrorCode::NONE);
    await_replicas(&mut raw, "single", &[vec![1], vec![3]]);
    brokers[2].terminate();
    eventually(|| match create(&mut raw, assigned("refused", &[vec![3]]), true).error_code {
        ErrorCode::INVALID_REPLICA_ASSIGNMENT => Ok(()),
        code => Err(format!("{code:?}")),
    });
    assert_eq!(grow(&mut raw, "single", 3, &[vec![3]]), ErrorCode::INVALID_REPLICA_ASSIGNMENT);

    assert_eq!(reassign(&mut raw, "single", &[vec![3]], false), ErrorCode::NONE);
    let listed = raw.call(0, &ListPartitionReassignmentsRequest::default());
    let moving = &listed.topics[0].partitions[0];
    assert_eq!(moving.replicas, [3, 1]);
    assert_eq!(
        (moving.adding_replicas.as_slice(), moving.removing_replicas.as_slice()),
        (&[3][..], &[1][..])
    );
}
