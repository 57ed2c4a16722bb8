//! Tests that data written by a later release is rejected as newer, not as corrupt, and is left unchanged.

use std::{fs, path::Path};

use bytes::Bytes;
use klamm_model::{Epoch, ShardId, Slot};
use klamm_store::{
    Driver, Entry, EntryKind, Header, Key, Listing, Name, Written,
    entry::{HEADER_BYTES, crc32c},
    flatten,
};
use klamm_testing::{not_run, servers::environment};

use super::{AT_PREVIOUS_LEVEL, Site, UP_TO_PREVIOUS_LEVEL, files, wait_for_text};
use crate::common::stores::{Servers, consume_numbers};

const FIRST_FILE: &str = "journal/00000000000000000000.log";
const FILE_HEADER_BYTES: usize = 32;

/// A function that modifies a file to look as if a later release had written it.
type FileEdit = fn(&Path);

/// Returns the journal entry that follows `last`, holding a record with a tag that no release uses.
fn unknown_record(last: &Header) -> Entry {
    let payload = Bytes::from_static(&[200]);
    let header = Header {
        kind: EntryKind::Records,
        key: Key { epoch: last.epoch, slot: last.key.slot.next() },
        previous: last.hash(),
        payload_bytes: 1,
        payload_crc: crc32c([&payload[..]]),
        ..*last
    };
    Entry { header, payload: vec![payload] }
}

/// Returns the encoded `unknown_record` entry, with the header byte at offset `at` set to `value` and the checksum recomputed.
fn with_header_byte(last: &Header, at: usize, value: u8) -> Vec<u8> {
    let mut bytes = unknown_record(last).encode().concat();
    bytes[at] = value;
    let crc = crc32c([&bytes[..HEADER_BYTES - 4]]);
    bytes[HEADER_BYTES - 4..HEADER_BYTES].copy_from_slice(&crc.to_be_bytes());
    bytes
}

/// Appends an entry to a journal file. Returns the file's new contents, which end with that entry.
fn append(path: &Path, entry: impl FnOnce(&Header) -> Vec<u8>) -> Vec<u8> {
    let mut bytes = fs::read(path).unwrap();
    let (mut end, mut last) = (FILE_HEADER_BYTES, None);
    while let Ok(header) = Header::decode(&bytes[end..]) {
        end += HEADER_BYTES + header.payload_bytes as usize;
        last = Some(header);
    }
    bytes.truncate(end);
    bytes.extend(entry(&last.expect("the file has entries")));
    fs::write(path, &bytes).unwrap();
    bytes
}

/// Asserts that each simulated newer file makes startup fail without modifying the data directory, and that the records are intact once the
/// file is restored.
fn check_data_directory(site: &Site, journal: &str) {
    let broker = site.start(1, "");
    broker.run("seq 1 3 | klamm produce numbers -q");
    broker.stop();
    let changes: [(&str, FileEdit); 3] = [
        ("format", |path| fs::write(path, "klamm data format 7\n").unwrap()),
        (journal, |path| drop(append(path, |last| with_header_byte(last, 4, 2)))),
        (journal, |path| drop(append(path, |last| with_header_byte(last, 5, 9)))),
    ];
    for (name, change) in changes {
        let path = site.data(1).join(name);
        let original = fs::read(&path).unwrap();
        change(&path);
        let before = files(site.data(1));
        site.check_start_fails_on_newer_data(1, "");
        assert!(files(site.data(1)) == before, "the folder has changed after a newer {name}");
        fs::write(&path, original).unwrap();
    }
    assert_eq!(consume_numbers(&site.start(1, "")), [1, 2, 3]);
}

#[test]
fn rejects_newer_data_in_a_data_directory() {
    let (site, journal) = (Site::new(""), format!("shard-0000/{FIRST_FILE}"));
    check_data_directory(&site, &journal);
    // Compare only the prefix: the broker appends its Takeover entry before it replays the records.
    let path = site.data(1).join(journal);
    let written = append(&path, |last| unknown_record(last).encode().concat());
    site.check_start_fails_on_newer_data(1, "");
    assert!(fs::read(path).unwrap().starts_with(&written));
}

#[test]
fn rejects_newer_data_in_replica_files() {
    let site = Site::replicated(1);
    check_data_directory(&site, &format!("replicas/log/{FIRST_FILE}"));
    let path = site.data(1).join("replicas/identity");
    let mut identity = fs::read(&path).unwrap();
    identity[0] += 1;
    fs::write(&path, &identity).unwrap();
    site.check_start_fails_on_newer_data(1, "");
    assert_eq!(fs::read(path).unwrap(), identity);
}

async fn entries(driver: &dyn Driver) -> Vec<Name> {
    driver.list(Listing::EntriesFrom(Key { epoch: Epoch(0), slot: Slot(0) })).await.unwrap()
}

/// Appends a record as the controller of a later release would. Retries if the real controller takes the slot first.
async fn append_unknown_record(driver: &dyn Driver) {
    for _ in 0..100 {
        let last = entries(driver).await.into_iter().max().expect("the journal has entries");
        let last = flatten(driver.get(last).await.unwrap().expect("it is not trimmed"));
        let entry = unknown_record(&Header::decode(&last).unwrap());
        if driver.put(Name::Entry(entry.header.key), entry.encode(), Written::ignore()).await.is_ok() {
            return;
        }
    }
    panic!("the controller took every slot");
}

#[test]
#[ignore = "needs storage servers: ./test main"]
fn follower_stops_on_newer_data_in_an_object_store() {
    let (mut servers, mut site) = (Servers::default(), Site::new(""));
    let url = match servers.url("s3", 0, &site.folder) {
        Ok(url) => url,
        Err(reason) => return not_run(&format!("newer data in S3: {reason}")),
    };
    site.flags = format!("--store {url}");
    let controller = site.start(1, AT_PREVIOUS_LEVEL);
    drop(site.start(2, UP_TO_PREVIOUS_LEVEL));
    wait_for_text("broker 2 is fenced", || controller.run("! klamm cluster upgrade 2>&1"));
    let output = controller.run("klamm cluster upgrade --unregister 2");
    assert!(output.contains("raised from 4 to 5"), "{output}");
    site.check_start_fails_on_newer_data(2, UP_TO_PREVIOUS_LEVEL);

    let follower = site.start(3, "");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let driver = runtime.block_on(async {
        let driver = klamm_store_object::open(&url, &environment()).unwrap().driver(ShardId::CLUSTER);
        append_unknown_record(&*driver).await;
        driver
    });
    // The follower reads the store as soon as the controller reports new entries or stops responding.
    drop(controller);
    site.check_exits_on_newer_data(3, follower.process);
    let before = runtime.block_on(entries(&*driver));
    site.check_start_fails_on_newer_data(1, "");
    assert_eq!(runtime.block_on(entries(&*driver)), before);
}
