//! Brokers of a cluster with several data directories lose one of them, and no record.

use std::fs;

use klamm_testing::{Broker, Launched, wait_until};

use super::{DiskCluster, WorkDir, cluster::kill_together, create_on_all, section};
use crate::common::{
    serve,
    stores::{FILL, consume_numbers_from},
};

const REBUILT: &str = "is copied again";

/// Starts broker N on `data-N`, and on `NAME-N` for each of the `further` names.
fn launch(disks: &DiskCluster<'_>, id: usize, further: &[&str]) -> Launched {
    let further = Vec::from_iter(further.iter().map(|name| format!("{name}-{id}"))).join(",");
    let flags = format!(
        "--cluster {} -c node.id={id} -c cluster.data.dirs={further} -c klamm.shards.per.broker=2",
        disks.peers.join(",")
    );
    disks.work_dir.launch_with(
        serve().http("--http"),
        &format!("data-{id}"),
        &Vec::from_iter(flags.split(' ')),
    )
}

fn start(disks: &DiskCluster<'_>, ids: &[usize], further: &[&str]) -> Vec<Broker> {
    let launched: Vec<_> = ids.iter().map(|id| launch(disks, *id, further)).collect();
    launched.into_iter().map(Launched::ready).collect()
}

/// Returns a running cluster with the numbers up to 300, in which both directories of each broker have records.
fn filled(work_dir: &WorkDir) -> (DiskCluster<'_>, Vec<Broker>) {
    let disks = DiskCluster::new(work_dir, 3);
    let brokers = start(&disks, &[1, 2, 3], &["more"]);
    create_on_all(&brokers[0], "numbers", 6);
    create_on_all(&brokers[0], "filler", 1);
    brokers[0].run("seq 1 300 | klamm produce numbers -q --batch-bytes 100");
    brokers[0].run(FILL);
    (disks, brokers)
}

fn has_text(work_dir: &WorkDir, directory: &str, text: &str) -> bool {
    work_dir
        .files(directory)
        .values()
        .any(|bytes| bytes.windows(text.len()).any(|window| window == text.as_bytes()))
}

/// Waits until the last broker, `id`, has rebuilt its replicas, so that the cluster can do without another one.
fn wait_until_rebuilt(work_dir: &WorkDir, brokers: &[Broker], id: usize) {
    wait_until("the rebuild", || work_dir.log(&format!("data-{id}")).contains(REBUILT));
    wait_until("the readiness", || brokers[brokers.len() - 1].get("/readyz") == "ok\n");
    wait_until("the copies", || {
        (1..=3).all(|other| brokers[0].succeeds(&format!("klamm cluster may-stop {other} --allow-outage")))
    });
}

#[test]
fn each_broker_in_turn_loses_a_directory() {
    let work_dir = WorkDir::new();
    let (disks, mut brokers) = filled(&work_dir);
    brokers[0].run("klamm topic alter numbers -c min.insync.replicas=2");
    // The first directory is replaced, the second one fails, and the third one leaves the configuration.
    let losses: [(&dyn Fn(), &[&str]); 3] = [
        (&|| fs::remove_dir_all(work_dir.path("data-1")).unwrap(), &["more"]),
        (&|| fs::remove_dir_all(work_dir.path("more-2/replicas/log")).unwrap(), &["more"]),
        (&|| (), &[]),
    ];
    for (id, (lose, further)) in (1..).zip(losses) {
        drop(brokers.remove(0));
        lose();
        brokers[0].run(&format!(
            "seq {} {} | klamm produce numbers -q --batch-bytes 100",
            201 + 100 * id,
            300 + 100 * id
        ));
        brokers.push(launch(&disks, id, further).ready());
        wait_until_rebuilt(&work_dir, &brokers, id);
    }
    assert!(work_dir.log("data-2").contains("a data directory has failed"));
    wait_until("the health", || brokers[0].get("/api/v1/overview").contains("directory_failed"));
    assert_eq!(consume_numbers_from(&brokers[0], "numbers"), Vec::from_iter(1..=600));

    // The directory that was left out returns with outdated replicas.
    kill_together(brokers);
    let brokers = start(&disks, &[1, 3], &["more"]);
    assert_eq!(consume_numbers_from(&brokers[1], "numbers"), Vec::from_iter(1..=600));
    assert_eq!(brokers[1].run("klamm consume filler -e 2> /dev/null | wc -l").trim(), "4000");
}

#[test]
fn a_directory_that_all_brokers_lack_can_return() {
    let work_dir = WorkDir::new();
    let (disks, brokers) = filled(&work_dir);
    kill_together(brokers);
    let launched = [1, 2, 3].map(|id| launch(&disks, id, &[]));
    wait_until("the waiting replicas", || {
        (1..=3).all(|id| work_dir.log(&format!("data-{id}")).contains("wait for it"))
    });
    drop(launched);
    let brokers = start(&disks, &[1, 2, 3], &["more"]);
    assert_eq!(consume_numbers_from(&brokers[0], "numbers"), Vec::from_iter(1..=300));
    assert!(!work_dir.log("data-1").contains(REBUILT));
    drop(brokers);

    fs::rename(work_dir.path("more-2"), work_dir.path("other-1")).unwrap();
    let error = work_dir.refusal("data-1", launch(&disks, 1, &["more", "other"]));
    assert!(error.contains("belong to different brokers"), "{error}");
    let error = work_dir.refusal("data-1", launch(&disks, 1, &["more", "more"]));
    assert!(error.contains("more-1 twice"), "{error}");
}

#[test]
fn a_cluster_is_recovered_from_all_directories_of_a_broker() {
    let work_dir = WorkDir::new();
    let (disks, brokers) = filled(&work_dir);
    wait_until("the copies", || brokers[0].succeeds("klamm cluster may-stop 1 --allow-outage"));
    kill_together(brokers);
    let error = work_dir.klamm("cluster recover --data data-2 --yes").unwrap_err();
    assert!(error.contains("has 2 data directories"), "{error}");
    let report = work_dir.klamm("cluster recover --data data-2 -c cluster.data.dirs=more-2 --yes").unwrap();
    assert!(section(&report, "Lost").is_empty(), "{report}");
    let survivor = start(&disks, &[2], &["more"]).remove(0);
    survivor.run("seq 301 400 | klamm produce numbers -q --batch-bytes 100");
    assert_eq!(consume_numbers_from(&survivor, "numbers"), Vec::from_iter(1..=400));
}

#[test]
fn a_broker_with_one_directory_gets_a_second() {
    let work_dir = WorkDir::new();
    let disks = DiskCluster::new(&work_dir, 3);
    let brokers = disks.start(&[1, 2, 3]);
    create_on_all(&brokers[0], "numbers", 3);
    brokers[0].run("seq 1 300 | klamm produce numbers -q --batch-bytes 100");
    kill_together(brokers);
    let brokers = start(&disks, &[1, 2, 3], &["more"]);
    create_on_all(&brokers[0], "more", 12);
    brokers[0].run("seq -f 'SECOND-%g' 300 | klamm produce more -q --batch-bytes 100");
    assert_eq!(consume_numbers_from(&brokers[0], "numbers"), Vec::from_iter(1..=300));
    wait_until("records in the second directory", || has_text(&work_dir, "more-1", "SECOND-"));
}

#[test]
fn a_broker_stops_when_a_directory_without_replicas_fails() {
    let work_dir = WorkDir::new();
    let (disks, mut brokers) = filled(&work_dir);
    // The broker may stop before the records are written.
    brokers[0].run("klamm topic alter numbers -c min.insync.replicas=2");
    drop(brokers.remove(0));
    let broker = launch(&disks, 1, &["more", "added"]).ready();
    fs::rename(work_dir.path("added-1"), work_dir.path("away")).unwrap();
    fs::write(work_dir.path("added-1"), "").unwrap();
    brokers[0].run("seq 301 400 | klamm produce numbers -q --batch-bytes 100");
    wait_until("the stop", || work_dir.log("data-1").contains("goes on without that directory"));
    drop(broker);
    let broker = launch(&disks, 1, &["more", "added"]).ready();
    assert!(work_dir.log("data-1").contains("a data directory has failed"));
    broker.run("klamm topic create single -p 3 --replicas 1 && seq 30 | klamm produce single -q");
    assert_eq!(consume_numbers_from(&broker, "numbers"), Vec::from_iter(1..=400));
}

#[test]
fn an_old_copy_of_one_directory_is_left_out() {
    let work_dir = WorkDir::new();
    let (disks, mut brokers) = filled(&work_dir);
    drop(brokers.remove(0));
    brokers[0].run(&format!(
        "cp -a {} {}",
        work_dir.path("more-1").display(),
        work_dir.path("old").display()
    ));
    brokers.push(launch(&disks, 1, &["more"]).ready());
    let table = || fs::read(work_dir.path("data-1/replicas/directories")).unwrap();
    for numbers in ["301 350", "351 400"] {
        let before = table();
        brokers[0].run(&format!("seq {numbers} | klamm produce numbers -q --batch-bytes 100"));
        wait_until("the record of the logs' ends", || table() != before);
    }
    drop(brokers.pop());
    fs::remove_dir_all(work_dir.path("more-1")).unwrap();
    fs::rename(work_dir.path("old"), work_dir.path("more-1")).unwrap();
    brokers.push(launch(&disks, 1, &["more"]).ready());
    assert!(work_dir.log("data-1").contains("more-1/replicas is an old copy"));
    wait_until_rebuilt(&work_dir, &brokers, 1);
    drop(brokers.remove(0));
    assert_eq!(consume_numbers_from(&brokers[1], "numbers"), Vec::from_iter(1..=400));
}

#[test]
fn a_broker_does_not_start_without_an_only_replica() {
    let work_dir = WorkDir::new();
    let disks = DiskCluster::new(&work_dir, 3);
    let mut brokers = start(&disks, &[1, 2, 3], &["more"]);
    brokers[0].run("klamm topic create single -p 3 --replicas 1");
    for partition in 0..3 {
        brokers[0].run(&format!("echo ONLY-COPY | klamm produce single -q -p {partition}"));
    }
    drop(brokers.remove(0));
    let holder =
        ["data-1", "more-1"].into_iter().find(|name| has_text(&work_dir, name, "ONLY-COPY")).unwrap();
    fs::rename(work_dir.path(holder), work_dir.path("away")).unwrap();
    let error = work_dir.refusal("data-1", launch(&disks, 1, &["more"]));
    assert!(error.contains("the only replica of shard"), "{error}");
    fs::remove_dir_all(work_dir.path(holder)).unwrap();
    fs::rename(work_dir.path("away"), work_dir.path(holder)).unwrap();
    let returned = launch(&disks, 1, &["more"]).ready();
    assert_eq!(returned.run("klamm consume single -e 2> /dev/null"), "ONLY-COPY\n".repeat(3));
}
