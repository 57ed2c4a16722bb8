//! Long-term retention of backups: locked and encrypted buckets, pruning, and sources that have lost records.

use std::{fs, sync::mpsc};

use klamm_testing::{
    free_address,
    http_mock::{HttpMock, Reply},
    wait_until,
};

use super::{BackupFixture, assert_same, delete_records, fails, in_memory, json};
use crate::common::stores::FILL;

#[test]
fn puts_have_a_checksum_and_the_requested_encryption() {
    let (sender, puts) = mpsc::channel();
    let bucket = HttpMock::new(move |request| match request.method.as_str() {
        "PUT" => {
            let names =
                ["checksum-sha256", "server-side-encryption", "server-side-encryption-aws-kms-key-id"];
            sender.send(names.map(|name| request.header(&format!("x-amz-{name}")).to_owned())).unwrap();
            Reply::Status(200, String::new())
        }
        _ => Reply::Status(200, "<ListBucketResult></ListBucketResult>".to_owned()),
    });
    let source = in_memory();
    source.run("seq 10 | klamm produce orders -q");
    let create = |parameters: &str| {
        let url = format!("s3://locked/backups?endpoint={}{parameters}", bucket.url());
        format!("AWS_ACCESS_KEY_ID=id AWS_SECRET_ACCESS_KEY=secret klamm backup create '{url}'")
    };
    for (parameters, expected) in [
        ("", (true, "", "")),
        ("&sse_kms_key_id=alias/backups", (true, "aws:kms", "alias/backups")),
        ("&sse=AES256&checksum=none", (false, "AES256", "")),
    ] {
        source.run(&create(parameters));
        let puts: Vec<_> = puts.try_iter().collect();
        assert_eq!(puts.len(), 2, "a part and the manifest");
        for [checksum, encryption, key] in &puts {
            assert_eq!((!checksum.is_empty(), encryption.as_str(), key.as_str()), expected);
        }
    }
    fails(&source, &create("&sse=kms"), &["aws:kms"]);
    fails(&source, &create("&checksum=md5"), &["sha256"]);
}

#[test]
fn pruning_deletes_only_the_parts_that_no_kept_backup_has() {
    let (fixture, source) = (BackupFixture::new(), in_memory());
    let mut ids = Vec::new();
    for round in 0..3 {
        source.run("seq 10 | klamm produce orders -q");
        delete_records(&source, "orders", round * 5);
        ids.push(fixture.back_up(&source)["id"].clone());
    }
    let prune = |flags: &str| json(&source, &format!("klamm backup prune {} {flags}", fixture.archive));
    fails(&source, &format!("klamm backup prune {}", fixture.archive), &["--keep-last"]);
    assert_eq!(prune("--keep-last 1 --keep-within 365d")["kept"], 3);
    assert_eq!(prune("--keep-last 1 --dry-run")["deleted"].as_array().unwrap()[..], ids[..2]);
    assert_eq!((fixture.files("manifests").len(), fixture.files("parts").len()), (3, 3));
    assert_eq!(prune("--keep-last 2")["freed_bytes"], 0, "the second backup has the first part too");

    let manifests = fixture.files("manifests");
    let newest = fs::read(&manifests[1]).unwrap();
    fs::write(&manifests[1], &newest[1..]).unwrap();
    fails(&source, &format!("klamm backup prune {} --keep-last 1", fixture.archive), &["checksum"]);
    fs::write(&manifests[1], newest).unwrap();

    // Simulate a prune that was killed after it had moved a manifest.
    let moved = manifests[0].to_str().unwrap().replace("/manifests/", "/pruning/");
    fs::create_dir_all(moved.rsplit_once('/').unwrap().0).unwrap();
    fs::rename(&manifests[0], moved).unwrap();
    assert_ne!(prune("--keep-last 5")["freed_bytes"], 0);
    assert_eq!(["manifests", "parts", "pruning"].map(|folder| fixture.files(folder).len()), [1, 2, 0]);
    let target = in_memory();
    fixture.restore(&target, "");
    assert_same(&source, &target, "orders", 20);
}

#[test]
fn a_backup_does_not_build_on_parts_that_are_being_pruned() {
    let (fixture, source) = (BackupFixture::new(), in_memory());
    source.run("seq 10 | klamm produce orders -q");
    fixture.back_up(&source);
    let manifest = fixture.files("manifests").remove(0);
    let moved = manifest.to_str().unwrap().replace("/manifests/", "/pruning/");
    fs::create_dir_all(moved.rsplit_once('/').unwrap().0).unwrap();
    fs::rename(&manifest, &moved).unwrap();
    fails(&source, &format!("klamm backup create {}", fixture.archive), &["klamm backup prune"]);
    assert_eq!(fixture.files("manifests").len(), 0);
    // A prune keeps the newest backup, so this archive looks like one whose listing is short.
    let prune = format!("klamm backup prune {} --keep-last 1", fixture.archive);
    fails(&source, &prune, &["no part was deleted"]);
    fs::rename(&moved, &manifest).unwrap();
    fixture.back_up(&source);
    fs::rename(&manifest, &moved).unwrap();
    source.run(&prune);
    assert_eq!(fixture.files("pruning").len(), 0);
    source.run(&format!("klamm backup verify {}", fixture.archive));
}

#[test]
fn a_lost_segment_fails_the_backup_and_degrades_health() {
    let fixture = BackupFixture::new();
    let source = fixture.broker("source", "");
    let segments = || {
        let mut files = Vec::new();
        super::walk(&fixture.folder.file("source/shard-0001/journal"), &mut files);
        files.retain(|file| file.extension().is_some_and(|extension| extension == "log"));
        files.sort();
        files
    };
    wait_until("several sealed segments", || {
        source.run(FILL);
        segments().len() > 5
    });
    drop(source);
    fs::remove_file(&segments()[1]).unwrap();
    // A broker starts only if it has no record of the deletions, as after an upgrade.
    fs::remove_file(fixture.folder.file("source/shard-0001/journal/deleted-slots.tmp")).unwrap();
    let http = free_address();
    let source = fixture.broker("source", &format!("--http {http}"));
    let create = format!("klamm backup create {}", fixture.archive);
    fails(&source, &create, &["filler[0] has lost the offsets", "salvage"]);
    assert_eq!(fixture.files("manifests").len(), 0);
    // Moving the topic would hide the gap, so the move must not complete.
    fails(&source, "timeout 2 klamm topic move filler --class memory", &[]);
    fails(&source, "klamm cluster check", &["filler", "lost", "1 finding"]);
    let overview = || source.run(&format!("curl -s --noproxy '*' {http}/api/v1/overview"));
    assert!(overview().contains("degraded") && overview().contains("filler[0] has lost"), "{}", overview());

    let end: i64 = source.run("klamm consume filler -o -1 -e -f '%o' 2> /dev/null").parse().unwrap();
    delete_records(&source, "filler", end);
    source.run(&create);
    assert!(!overview().contains("records_lost"), "{}", overview());
}
