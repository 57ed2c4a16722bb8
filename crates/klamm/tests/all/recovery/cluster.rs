//! `klamm cluster recover` rebuilds a cluster from one of its disks.

use std::fs;

use klamm::Env;
use klamm_store_raft::Operator;
use klamm_testing::{Broker, wait_until};

use super::{DiskCluster, WorkDir, committed, create_on_all, section};
use crate::common::stores::{FILL, consume_numbers_from};

/// Waits until all disks are members, and have all their replicas.
fn wait_until_settled(disks: &DiskCluster<'_>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let operator = runtime.block_on(async { Operator::new(Env::os(), disks.peers.clone(), "") });
    wait_until("all replicas", || {
        runtime.block_on(async {
            let are_members = operator.disks().await.is_ok_and(|all| all.len() == disks.peers.len());
            are_members && operator.is_settled().await == Ok(true)
        })
    });
}

/// Freezes all brokers before it kills them, so that none starts a failover in between.
pub(super) fn kill_together(brokers: Vec<Broker>) {
    brokers.iter().for_each(|broker| broker.process.freeze().unwrap());
    drop(brokers);
}

fn check_old_disk_refused(disks: &DiskCluster<'_>, id: usize) {
    let error = disks.work_dir.refusal("old", disks.launch(id, "old"));
    assert!(error.contains("the cluster was recovered without this disk"), "{error}");
}

#[test]
fn one_disk_of_three_becomes_a_cluster_of_three_again() {
    let work_dir = WorkDir::new();
    let disks = DiskCluster::new(&work_dir, 3);
    let brokers = disks.start(&[1, 2, 3]);
    create_on_all(&brokers[0], "numbers", 6);
    create_on_all(&brokers[0], "filler", 1);
    brokers[0].run(
        "seq 1 3 | klamm produce few -q && klamm group reset billing --topic few --to offset 2 --execute",
    );
    brokers[0].run("seq 1 300 | klamm produce numbers -q --batch-bytes 100");
    // Write enough data that the disks have snapshots, segments and a trimmed log.
    brokers[0].run(FILL);
    brokers[0].run("seq 301 600 | klamm produce numbers -q --batch-bytes 100");
    kill_together(brokers);
    fs::rename(work_dir.path("data-1"), work_dir.path("old")).unwrap();
    fs::remove_dir_all(work_dir.path("data-3")).unwrap();

    let alone = disks.launch(2, "data-2");
    wait_until("the advice", || work_dir.log("data-2").contains("`klamm cluster recover`"));
    assert!(work_dir.klamm("cluster recover --data data-2 --yes").unwrap_err().contains("is in use"));
    drop(alone);
    let before = work_dir.files("data-2");
    assert!(work_dir.klamm("storage salvage --data data-2 --yes").unwrap_err().contains("replace-disk"));
    assert!(work_dir.klamm("cluster recover --data data-2").unwrap_err().contains("add --yes"));
    let planned = work_dir.klamm("cluster recover --data data-2 --dry-run").unwrap();
    assert!(work_dir.files("data-2") == before, "the folder changed without a confirmation");

    let report = work_dir.klamm("cluster recover --data data-2 --yes").unwrap();
    assert!(report.starts_with(&planned) && section(&report, "Lost").is_empty(), "{report}");
    assert!(report.contains("few-0: any records from offset 3 on"), "{report}");
    let (after, kept) = (work_dir.files("data-2"), work_dir.files("data-2/recover-1"));
    assert!(
        before.iter().all(|(name, bytes)| after.get(name) == Some(bytes) || kept.get(name) == Some(bytes))
    );
    assert!(work_dir.klamm("cluster recover --data data-2 --yes").unwrap().starts_with("nothing to recover"));

    let survivor = disks.start(&[2]).remove(0);
    assert_eq!(consume_numbers_from(&survivor, "numbers"), Vec::from_iter(1..=600));
    assert_eq!(survivor.run("klamm consume filler -e 2> /dev/null | wc -l").trim(), "4000");
    assert_eq!(committed(&survivor, "billing", "few"), 2);
    assert_eq!(survivor.run("klamm cluster brokers").lines().count(), 2, "a heading, and one broker");
    survivor.run("seq 4 6 | klamm produce few -q");
    check_old_disk_refused(&disks, 1);

    let joined = disks.start(&[1, 3]);
    wait_until_settled(&disks);
    joined[0].run("seq 601 900 | klamm produce numbers -q --batch-bytes 100");
    drop(survivor);
    check_old_disk_refused(&disks, 2);
    assert_eq!(consume_numbers_from(&joined[1], "numbers"), Vec::from_iter(1..=900));
    assert_eq!(consume_numbers_from(&joined[0], "few"), Vec::from_iter(1..=6));
}

#[test]
fn partitions_that_the_disk_lacks_are_reported_and_start_empty() {
    let work_dir = WorkDir::new();
    let disks = DiskCluster::new(&work_dir, 4);
    let brokers = disks.start(&[1, 2, 3, 4]);
    let write = |add: u32| {
        format!(
            "for p in $(seq 0 7); do echo $((p + {add})) | klamm produce numbers -q -p $p || exit 1; done"
        )
    };
    brokers[0].run("klamm topic create numbers -p 8");
    brokers[0].run(&write(0));
    wait_until_settled(&disks);
    kill_together(brokers);

    // Each shard is on three of the four disks.
    let lacks = |id: &usize| {
        work_dir
            .klamm(&format!("cluster recover --data data-{id} --dry-run"))
            .is_ok_and(|report| report.contains(": all records"))
    };
    let id = (1..=4).find(lacks).expect("some disk lacks a partition");
    let report = work_dir.klamm(&format!("cluster recover --data data-{id} --yes")).unwrap();
    assert!(report.contains("this disk has no replica"), "{report}");
    // A record is acknowledged once two replicas have it, so the surviving replica may lack it.
    let left: Vec<_> = (0..8)
        .filter(|partition| report.contains(&format!("numbers-{partition}: any records from offset 1 on")))
        .collect();

    let survivor = disks.start(&[id]).remove(0);
    survivor.run(&write(100));
    assert_eq!(
        consume_numbers_from(&survivor, "numbers"),
        Vec::from_iter(left.into_iter().chain(100..108)),
        "{report}"
    );
    let read = survivor.run("klamm consume numbers --group readers --from-beginning -c 8 2> /dev/null");
    assert_eq!(read.lines().count(), 8);
}

/// Returns true if a disk has a one-page piece table: a count, 25 bytes for each piece, and a CRC.
fn has_piece_table(work_dir: &WorkDir, data: &str) -> bool {
    let files = work_dir.list(&format!("{data}/replicas/values"), ".value");
    // A file may have been deleted since it was listed.
    files.iter().filter_map(|path| fs::read(path).ok()).any(|bytes| {
        bytes
            .first_chunk::<4>()
            .is_some_and(|count| bytes.len() == 8 + 25 * u32::from_be_bytes(*count) as usize)
    })
}

#[test]
fn a_disk_with_piece_tables_is_recovered() {
    let work_dir = WorkDir::new();
    let disks = DiskCluster::new(&work_dir, 3);
    let brokers = disks.start(&[1, 2, 3]);
    create_on_all(&brokers[0], "numbers", 1);
    // Fill ten files of the shared log, so that the first segments are moved out of it.
    brokers[0].run("seq -f %01000g 1 10000 | klamm produce numbers -q --batch-bytes 16000");
    wait_until("a piece table", || has_piece_table(&work_dir, "data-2"));
    brokers[0].run("seq 10001 10100 | klamm produce numbers -q");
    kill_together(brokers);

    let report = work_dir.klamm("cluster recover --data data-2 --yes").unwrap();
    assert!(section(&report, "Lost").is_empty(), "{report}");
    let survivor = disks.start(&[2]).remove(0);
    survivor.run("seq 10101 10200 | klamm produce numbers -q");
    assert!(
        consume_numbers_from(&survivor, "numbers") == Vec::from_iter(1..=10200),
        "records are missing\n{report}"
    );
    assert!(has_piece_table(&work_dir, "data-2"));
}
