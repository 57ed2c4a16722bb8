//! Tests of two clusters without secrets, one of which has a broker at an address that the other one has used.

use klamm_testing::{command, wait_until};

use super::{Cluster, KLAMM, LIMIT, count_records};
use crate::stores::cluster::await_broker_ids;

#[test]
fn remove_changes_only_the_cluster_of_its_seeds() {
    let (first, mut second) = (Cluster::new(3), Cluster::new(2));
    let (mut first_brokers, mut second_brokers) = (first.bootstrap(3), second.bootstrap(2));
    // This gives the first cluster the higher membership version.
    first.cluster_command(&["remove", "3"]);
    first_brokers.truncate(2);
    second_brokers.truncate(1);
    second.peer_addresses[1].clone_from(&first.peer_addresses[2]);
    let mut moved = second.serve(1, &[]);
    wait_until("the first cluster calls the reused address", || {
        second.log().contains("belongs to another cluster")
    });

    let both = first.peer_addresses.join(",");
    let output = command(KLAMM).args(["cluster", "remove", "2", "--seeds", &both]).output().unwrap();
    let printed = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && printed.contains("belong to different clusters"), "{printed}");

    second.cluster_command(&["remove", "2"]);
    assert!(moved.process.wait(LIMIT).is_some());
    assert!(!first.log().contains("change=remove broker=2"));
    assert_eq!(await_broker_ids(&first_brokers[1], 2), [1, 2]);
}

#[test]
fn empty_broker_at_a_reused_address_joins_the_cluster_of_its_seed() {
    let (first, mut second) = (Cluster::new(3), Cluster::new(4));
    let mut first_brokers = first.bootstrap(3);
    first_brokers.truncate(2);
    second.peer_addresses[3].clone_from(&first.peer_addresses[2]);
    let waiting = second.launch(3, &[]);
    wait_until("it listens", || std::net::TcpStream::connect(&second.peer_addresses[3]).is_ok());
    // A restart polls all members' addresses, while the empty broker's own seed is still down.
    first_brokers.truncate(1);
    let _restarted = first.serve(1, &[]);

    let seed = second.serve(0, &["--bootstrap-expect", "2"]);
    seed.run("seq 1 20 | klamm produce numbers -q");
    assert_eq!(count_records(&waiting.ready()), 20);
    assert_eq!(await_broker_ids(&seed, 2), [1, 4]);
}

#[test]
fn only_seed_finds_its_cluster_after_losing_its_disk() {
    let cluster = Cluster::new(3);
    let mut brokers = cluster.bootstrap(3);
    brokers.remove(0).run("seq 1 20 | klamm produce numbers -q");
    std::fs::remove_dir_all(cluster.data(0)).unwrap();
    cluster.cluster_command(&["replace-disk", "1", "--no-wait"]);
    assert_eq!(count_records(&cluster.serve(0, &[])), 20);
}
