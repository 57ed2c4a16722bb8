//! Topics with one, three and five replicas on the brokers' own disks.

use std::fs;

use klamm::Env;
use klamm_store_raft::Operator;
use klamm_testing::{Signal, command};
use serde_json::Value;

use super::{Cluster, ready};
use crate::{
    KLAMM,
    common::stores::{Broker, LIMIT, all, await_leaders, eventually},
};

/// A cluster, and its brokers by their positions; a broker's id is one more.
fn start(count: usize) -> (Cluster, Vec<Option<Broker>>) {
    let (cluster, expect) = (Cluster::new(count), count.to_string());
    let begin = ["--bootstrap-expect", expect.as_str()];
    let waiting: Vec<_> = (0..count).map(|number| cluster.launch(number, &begin)).collect();
    let brokers: Vec<_> = waiting.into_iter().map(|process| Some(ready(process))).collect();
    first(&brokers).await_broker_ids(count);
    (cluster, brokers)
}

fn first(brokers: &[Option<Broker>]) -> &Broker {
    brokers.iter().flatten().next().expect("one runs")
}

fn json(broker: &Broker, arguments: &str) -> Value {
    serde_json::from_str(&broker.run(&format!("klamm {arguments} -o json || true"))).unwrap_or_default()
}

/// Waits until each partition of a topic has so many replicas, all in sync.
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

/// Creates `numbers`, whose partition N has the numbers from 10 N to 10 N + 9. Returns the leaders.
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
fn a_single_replica_waits_for_its_broker_until_it_gets_more() {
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
    // The other topics go on, and those with one replica can be deleted and created.
    first(&brokers).run("echo two | klamm produce plain -q && klamm topic delete forked");
    first(&brokers).run("klamm topic create later -p 3 --replicas 1 && seq 1 9 | klamm produce later -q");
    await_leaderless(first(&brokers), offline);
    brokers[down] = Some(cluster.serve(down, &[]));
    await_leaderless(first(&brokers), 0);
    assert_eq!(all(first(&brokers)), (0..30).collect::<Vec<u32>>());

    first(&brokers).run("klamm topic alter numbers -c klamm.replication.factor=3");
    await_replicas(first(&brokers), "numbers", 3);
    brokers[down] = None;
    assert_eq!(all(first(&brokers)), (0..30).collect::<Vec<u32>>());
}

#[test]
fn single_replicas_leave_a_removed_broker() {
    let (cluster, mut brokers) = start(4);
    let leaver = fill(first(&brokers), 4, 1)[3];
    let told = cluster.change(&["remove", &leaver.to_string()]);
    assert!(told.contains("has left"), "{told}");
    brokers[position(leaver)] = None;
    await_leaderless(first(&brokers), 0);
    await_replicas(first(&brokers), "numbers", 1);
    assert_eq!(all(first(&brokers)), (0..40).collect::<Vec<u32>>());
}

#[test]
fn single_replicas_of_a_replaced_disk_begin_again() {
    let (cluster, mut brokers) = start(3);
    let leaders = fill(first(&brokers), 3, 1);
    // Broker 1 is the only seed, so it would not find the others with an empty disk.
    let index = leaders.iter().position(|leader| *leader != 1).expect("the partitions are spread");
    let (lost, id) = (position(leaders[index]), leaders[index].to_string());
    brokers[lost] = None;
    let mut remove = command(KLAMM);
    let refused = remove
        .args(["cluster", "remove", id.as_str(), "--seeds", cluster.places.join(",").as_str()])
        .output();
    let told = String::from_utf8_lossy(&refused.expect("it starts").stderr).into_owned();
    assert!(told.contains("has the only replica"), "{told}");

    fs::remove_dir_all(cluster.data(lost)).expect("it goes");
    let again = cluster.launch(lost, &[]);
    cluster.change(&["replace-disk", &id]);
    brokers[lost] = Some(ready(again));
    await_leaders(first(&brokers), |now| {
        now.iter().all(|leader| *leader > 0) && now[index] != leaders[index]
    });
    first(&brokers).run(&format!("echo 99 | klamm produce numbers -q -p {index}"));
    let kept = (0..30u32).filter(|number| leaders[*number as usize / 10] != leaders[index]);
    assert_eq!(all(first(&brokers)), kept.chain([99]).collect::<Vec<u32>>());
    assert!(cluster.log().contains("they begin again at offset 0"));
}

#[test]
fn five_replicas_outlast_two_brokers() {
    let (cluster, mut brokers) = start(5);
    fill(first(&brokers), 5, 5);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let operator = runtime.block_on(async { Operator::new(Env::os(), cluster.places.clone(), "") });
    eventually(|| match runtime.block_on(operator.is_settled()) {
        Ok(true) => Ok(()),
        other => Err(format!("the replicas are not settled: {other:?}")),
    });

    brokers[0] = None;
    brokers[1] = None;
    let left = first(&brokers);
    await_leaders(left, |leaders| leaders.iter().all(|leader| *leader > 2));
    left.run("seq 50 99 | klamm produce numbers -q --batch-bytes 100");
    assert_eq!(all(left), (0..100).collect::<Vec<u32>>());
}
