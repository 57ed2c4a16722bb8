//! Tests of topics with one, three and five replicas on the brokers' own disks.

use std::fs;

use klamm::Env;
use klamm_store_raft::Operator;
use klamm_testing::{Broker, Launched, Signal, command, eventually};
use serde_json::Value;

use super::Cluster;
use crate::{
    KLAMM,
    common::stores::{LIMIT, await_leaders, consume_numbers},
    stores::cluster::await_broker_ids,
};

/// Starts a cluster of `count` brokers. The broker at index N of the result has the id N + 1.
fn start(count: usize) -> (Cluster, Vec<Option<Broker>>) {
    let (cluster, expect) = (Cluster::new(count), count.to_string());
    let flags = ["--bootstrap-expect", expect.as_str()];
    let waiting: Vec<_> = (0..count).map(|number| cluster.launch(number, &flags)).collect();
    let brokers: Vec<_> = waiting.into_iter().map(Launched::ready).map(Some).collect();
    await_broker_ids(first(&brokers), count);
    (cluster, brokers)
}

fn first(brokers: &[Option<Broker>]) -> &Broker {
    brokers.iter().flatten().next().expect("one runs")
}

fn json(broker: &Broker, arguments: &str) -> Value {
    serde_json::from_str(&broker.run(&format!("klamm {arguments} -o json || true"))).unwrap_or_default()
}

/// Waits until each partition of a topic has `count` replicas, all in sync.
fn await_replicas(broker: &Broker, topic: &str, count: usize) {
    eventually(|| {
        let topics = json(broker, &format!("topic describe {topic}"));
        let has_count = |list: &Value| list.as_array().is_some_and(|ids| ids.len() == count);
        let is_right = |partition: &Value| has_count(&partition["replicas"]) && has_count(&partition["isr"]);
        match topics[0]["partitions"].as_array() {
            Some(partitions) if partitions.iter().all(is_right) => Ok(()),
            _ => Err(format!("not {count} replicas: {topics}")),
        }
    });
}

fn await_leaderless(broker: &Broker, count: usize) {
    eventually(|| {
        let status = json(broker, "cluster status");
        match status[0]["leaderless"].as_u64() == Some(count as u64) {
            true => Ok(()),
            false => Err(format!("not {count} partitions without a leader: {status}")),
        }
    });
}

/// Creates the topic `numbers`, and writes the numbers 10 N to 10 N + 9 to its partition N. Returns the partitions' leaders.
fn fill(broker: &Broker, partitions: usize, replicas: usize) -> Vec<i64> {
    broker.run(&format!("klamm topic create numbers -p {partitions} --replicas {replicas}"));
    await_replicas(broker, "numbers", replicas);
    for index in 0..partitions {
        broker.run(&format!("seq {} {} | klamm produce numbers -q -p {index}", 10 * index, 10 * index + 9));
    }
    await_leaders(broker, |leaders| leaders.iter().all(|leader| *leader > 0))
}

fn position(id: i64) -> usize {
    usize::try_from(id - 1).expect("an id")
}

#[test]
fn single_replica_is_offline_without_its_broker_until_the_factor_is_raised() {
    let (cluster, mut brokers) = start(3);
    let leaders = fill(first(&brokers), 3, 1);
    first(&brokers).run("klamm topic create two --replicas 2 && klamm topic create plain");
    first(&brokers).run("! klamm topic create torn --replicas 1 -c klamm.replication.factor=3");
    first(&brokers).run("echo one | klamm produce implicit -q && klamm topic fork numbers forked");
    for (topic, count) in [("two", 3), ("plain", 3), ("implicit", 3), ("forked", 1)] {
        await_replicas(first(&brokers), topic, count);
    }

    let down = position(leaders[0]);
    let offline = leaders.iter().filter(|leader| **leader == leaders[0]).count();
    let mut stopped = brokers[down].take().expect("it runs").process;
    stopped.signal(Signal::TERM).expect("it runs");
    assert!(stopped.wait(LIMIT).expect("it ends").success());
    await_leaderless(first(&brokers), 2 * offline);
    // The other topics stay available, and single-replica topics can still be deleted and created.
    first(&brokers).run("echo two | klamm produce plain -q && klamm topic delete forked");
    first(&brokers).run("klamm topic create later -p 3 --replicas 1 && seq 1 9 | klamm produce later -q");
    await_leaderless(first(&brokers), offline);
    brokers[down] = Some(cluster.serve(down, &[]));
    await_leaderless(first(&brokers), 0);
    assert_eq!(consume_numbers(first(&brokers)), (0..30).collect::<Vec<u32>>());

    first(&brokers).run("klamm topic alter numbers -c klamm.replication.factor=3");
    await_replicas(first(&brokers), "numbers", 3);
    brokers[down] = None;
    assert_eq!(consume_numbers(first(&brokers)), (0..30).collect::<Vec<u32>>());
}

#[test]
fn single_replicas_move_off_a_removed_broker() {
    let (cluster, mut brokers) = start(4);
    let removed_id = fill(first(&brokers), 4, 1)[3];
    let printed = cluster.cluster_command(&["remove", &removed_id.to_string()]);
    assert!(printed.contains("has left"), "{printed}");
    brokers[position(removed_id)] = None;
    await_leaderless(first(&brokers), 0);
    await_replicas(first(&brokers), "numbers", 1);
    assert_eq!(consume_numbers(first(&brokers)), (0..40).collect::<Vec<u32>>());
}

#[test]
fn single_replicas_on_a_replaced_disk_restart_empty() {
    let (cluster, mut brokers) = start(3);
    let leaders = fill(first(&brokers), 3, 1);
    // Avoid broker 1: it is the only seed, so with an empty disk it would not find its peers.
    let index = leaders.iter().position(|leader| *leader != 1).expect("the partitions are spread");
    let (lost, id) = (position(leaders[index]), leaders[index].to_string());
    brokers[lost] = None;
    let mut remove = command(KLAMM);
    let refused = remove
        .args(["cluster", "remove", id.as_str(), "--seeds", cluster.peer_addresses.join(",").as_str()])
        .output();
    let printed = String::from_utf8_lossy(&refused.expect("it starts").stderr).into_owned();
    assert!(printed.contains("has the only replica"), "{printed}");

    fs::remove_dir_all(cluster.data(lost)).expect("it goes");
    let restarted = cluster.launch(lost, &[]);
    cluster.cluster_command(&["replace-disk", &id]);
    brokers[lost] = Some(restarted.ready());
    await_leaders(first(&brokers), |now| {
        now.iter().all(|leader| *leader > 0) && now[index] != leaders[index]
    });
    first(&brokers).run(&format!("echo 99 | klamm produce numbers -q -p {index}"));
    let kept = (0..30u32).filter(|number| leaders[*number as usize / 10] != leaders[index]);
    assert_eq!(consume_numbers(first(&brokers)), kept.chain([99]).collect::<Vec<u32>>());
    assert!(cluster.log().contains("they begin again at offset 0"));
}

#[test]
fn five_replicas_survive_the_loss_of_two_brokers() {
    let (cluster, mut brokers) = start(5);
    fill(first(&brokers), 5, 5);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let operator = runtime.block_on(async { Operator::new(Env::os(), cluster.peer_addresses.clone(), "") });
    eventually(|| match runtime.block_on(operator.is_settled()) {
        Ok(true) => Ok(()),
        other => Err(format!("the replicas are not settled: {other:?}")),
    });

    brokers[0] = None;
    brokers[1] = None;
    let left = first(&brokers);
    await_leaders(left, |leaders| leaders.iter().all(|leader| *leader > 2));
    left.run("seq 50 99 | klamm produce numbers -q --batch-bytes 100");
    assert_eq!(consume_numbers(left), (0..100).collect::<Vec<u32>>());
}
