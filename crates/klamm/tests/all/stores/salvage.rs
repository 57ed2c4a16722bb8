//! `klamm storage salvage` on remote stores: every record is either readable at its offset afterwards, or named in the report.

use std::{fs, path::Path};

use klamm_testing::{not_run, servers::Server};

use super::accidents::{RECORDS, copy, entries, fill, fill_bucket, refusal, run, start_s3};
use crate::common::stores::{consume_numbers_from, start_over};

/// Returns the offsets that a report does not give up.
fn kept_offsets(report: &str) -> Vec<u32> {
    let mut kept = Vec::from_iter(0..RECORDS);
    for line in report.lines().filter_map(|line| line.trim().strip_prefix("numbers-0: ")) {
        match line.split([' ', ',']).filter_map(|word| word.parse().ok()).collect::<Vec<u32>>()[..] {
            [first, last] => kept.retain(|offset| !(first..=last).contains(offset)),
            [end] => kept.retain(|offset| *offset < end),
            _ => panic!("{line}"),
        }
    }
    kept
}

/// Salvages the stores, and returns the number of records that are left.
fn check_salvage(stores: &[String; 3]) -> usize {
    run("storage salvage --dry-run", stores).unwrap();
    run("storage check", stores).expect_err("a dry run repairs nothing");
    let report = run("storage salvage --yes", stores).unwrap();
    run("storage check", stores).expect(&report);
    assert_eq!(run("storage salvage", stores).unwrap(), "nothing to salvage\n", "{report}");
    let broker = start_over(stores).unwrap();
    assert!(run("storage salvage", stores).unwrap_err().contains("is running"));
    broker.run("echo 9999 | klamm produce numbers -q");
    drop(broker);
    let (kept, read) = (kept_offsets(&report), consume_numbers_from(&start_over(stores).unwrap(), "numbers"));
    assert!(
        kept.iter().map(|offset| offset + 1).chain([9999]).eq(read.iter().copied()),
        "{} are read: {report}",
        read.len()
    );
    kept.len()
}

/// Removes a folder of objects, or with `/first` its first object.
fn remove(root: &Path, part: &str) {
    let path =
        part.strip_suffix("/first").map_or(root.join(part), |folder| entries(&root.join(folder)).remove(0));
    fs::remove_dir_all(path).unwrap();
}

#[test]
#[ignore = "needs an object store: ./test main"]
fn shards_in_a_bucket_are_rebuilt() {
    let Some(server) = start_s3() else { return };
    assert_eq!(run("storage salvage", &fill_bucket(&server)).unwrap(), "nothing to salvage\n");
    let cases: [(&[&str], _); _] = [
        (&["shard/1/head"], 3500..=3500),
        (&["blob/shard-0001/snapshots"], 3500..=3500),
        (&["blob/shard-0001/indexes/first"], 3500..=3500),
        (&["shard/0"], 3500..=3500),
        (&["shard/3"], 3500..=3500),
        (&["shard/1"], 2000..=3500),
        (&["shard/1", "blob/bundles", "blob/shard-0001/snapshots"], 2000..=3500),
        (&["blob/shard-0001/segments/first"], 1500..=2500),
        (&["shard/1", "blob/bundles", "blob/shard-0001"], 0..=0),
    ];
    for (number, (parts, expected)) in cases.into_iter().enumerate() {
        println!("without {parts:?}");
        let (stores, root) = copy(&server, &format!("copy{number}"));
        parts.iter().for_each(|part| remove(&root, part));
        let kept = check_salvage(&stores);
        assert!(expected.contains(&kept), "{kept}");
    }
}

#[test]
#[ignore = "needs PostgreSQL: ./test main"]
fn shard_in_a_database_is_rebuilt() {
    let server = match Server::postgres(&[]) {
        Ok(server) => server,
        Err(reason) => return not_run(&reason),
    };
    let stores = [(); 3].map(|()| server.url());
    fill(&stores).stop();
    server.sql("DELETE FROM klamm.journal WHERE shard = 1").unwrap();
    assert!(refusal(&stores).contains("its journal is missing"));
    assert!(check_salvage(&stores) >= 1000);
}
