//! Tests of a broker that returns with a disk that lacks its last writes, or some of its files.

use std::{fs, process::Command};

use klamm_testing::{Broker, Launched, Signal, wait_until};

use super::{Cluster, count_records};

#[test]
fn rolled_back_disk_catches_up() {
    let cluster = Cluster::new(3);
    let mut brokers = cluster.bootstrap(3);
    let mut victim = brokers.remove(2);
    // The victim acknowledges every record, and the shard's leader outlives it.
    brokers[0].run("klamm cluster drain 3 && klamm topic create numbers -p 1 -c min.insync.replicas=3");
    let produce =
        |broker: &Broker, number: usize| broker.run(&format!("echo {number} | klamm produce numbers -q"));
    produce(&brokers[0], 1);
    let (data, copy, intact) = (cluster.data(2), cluster.folder.file("copy"), cluster.folder.file("intact"));
    // Peers learn the length of a disk's log every five seconds. If that falls after the copy, they refuse it, which is correct too.
    for attempt in 1.. {
        victim.process.freeze().unwrap();
        assert!(Command::new("cp").arg("-r").args([&data, &copy]).status().unwrap().success());
        victim.process.signal(Signal::CONT).unwrap();
        produce(&brokers[0], 2);
        drop(victim);
        fs::rename(&data, &intact).unwrap();
        fs::rename(&copy, &data).unwrap();
        if let Ok(_restarted) = cluster.launch(2, &[]).try_ready() {
            // This write needs the rolled-back replica, and so does the quorum afterwards.
            produce(&brokers[0], 3);
            brokers.truncate(1);
            assert_eq!(count_records(&brokers[0]), 3);
            return;
        }
        assert!(attempt < 10 && cluster.log().matches("is an old copy").count() >= attempt);
        fs::remove_dir_all(&data).unwrap();
        fs::rename(&intact, &data).unwrap();
        victim = cluster.serve(2, &[]);
    }
}

/// A single broker has no peer that could notice the loss, and would found a new cluster over the remaining files.
#[test]
fn directory_with_a_missing_part_is_refused() {
    let cluster = Cluster::new(1);
    cluster.bootstrap(1)[0].run("seq 1 20 | klamm produce numbers -q");
    for part in ["identity", "values", "log"] {
        let (path, away) = (cluster.data(0).join("replicas").join(part), cluster.folder.file("away"));
        fs::rename(&path, &away).unwrap();
        // The first attempt must leave nothing that lets the second one pass.
        for _ in 0..2 {
            let logged = cluster.log().len();
            assert!(cluster.launch(0, &["--bootstrap-expect", "1"]).try_ready().is_err(), "{part}");
            assert!(cluster.log()[logged..].contains(&format!("{part} is missing")), "{part}");
        }
        // Opening the store creates an empty directory for the log.
        let _ = fs::remove_dir_all(&path);
        fs::rename(&away, &path).unwrap();
    }
    assert_eq!(count_records(&cluster.serve(0, &[])), 20);
}

#[test]
fn missing_value_files_are_restored_without_a_read() {
    let cluster = Cluster::new(3);
    // Erasure moves the values into files of their own.
    let flags = ["--bootstrap-expect", "3", "-c", "klamm.erase.interval.ms=1000"];
    let mut brokers = [0, 1, 2].map(|index| cluster.launch(index, &flags)).map(Launched::ready).map(Some);
    brokers[0].as_ref().unwrap().run("seq 1 20 | klamm produce numbers -q");
    let replicas = cluster.data(2).join("replicas");
    let files =
        || Vec::from_iter(fs::read_dir(replicas.join("values")).unwrap().map(|file| file.unwrap().path()));
    wait_until("there are value files", || !files().is_empty());
    let head = super::head_slot(&replicas.join("log"));
    wait_until("a snapshot refers to them", || {
        brokers[0].as_ref().unwrap().run("echo 1 | klamm produce numbers -q");
        super::head_slot(&replicas.join("log")) > head
    });
    brokers[2] = None;
    files().iter().for_each(|file| fs::remove_file(file).unwrap());
    let restarted = cluster.serve(2, &[]);
    // No client reads the list of a group's founders.
    wait_until("the values are repaired", || {
        cluster
            .log()
            .lines()
            .any(|line| line.contains("has lost or damaged a value") && line.contains("founders/"))
    });
    assert_eq!(count_records(&restarted), 20);
}
