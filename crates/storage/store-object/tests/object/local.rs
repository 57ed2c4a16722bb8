//! Tests of `LocalFileSystem`: a process that exits in the middle of a put leaves no visible object.

use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use bytes::Bytes;
use klamm_model::{Epoch, Slot};
use klamm_store::{Driver, Key, Listing, Name, PutError, Written};
use klamm_store_object::{ObjectDriver, open, remove_interrupted_puts};
use klamm_testing::TempDir;
use object_store::{
    ObjectStoreExt as _,
    memory::InMemory,
    throttle::{ThrottleConfig, ThrottledStore},
};
use tokio::time::sleep;

use super::client;

const NAME: Name = Name::Entry(Key { epoch: Epoch(1), slot: Slot(2) });

#[tokio::test]
async fn interrupted_put_is_invisible() {
    let folder = TempDir::new();
    let entries = folder.file("cluster/shard-7/entry/00000001");
    std::fs::create_dir_all(&entries).unwrap();
    for staged in ["0000000000000002#1", "0000000000000002#2", "0000000000000003#1"] {
        std::fs::write(entries.join(staged), b"cut sho").unwrap();
    }
    let driver = client(folder.path());
    assert_eq!(driver.get(NAME).await.unwrap(), None);
    assert_eq!(driver.list(Listing::EntriesBelow(Slot(9))).await.unwrap(), []);
    driver.put(NAME, vec![Bytes::from("whole")], Written::ignore()).await.unwrap();
    assert_eq!(driver.get(NAME).await.unwrap(), Some(vec![Bytes::from("whole")]));
    assert_eq!(driver.list(Listing::EntriesBelow(Slot(9))).await.unwrap(), [NAME]);
}

fn create_file(folder: &TempDir, name: &str) -> PathBuf {
    let path = folder.path().join(name);
    std::fs::create_dir_all(path.parent().unwrap()).unwrap();
    std::fs::write(&path, b"cut sho").unwrap();
    path
}

#[tokio::test]
async fn the_check_removes_old_probes_of_other_processes() {
    let folder = TempDir::new();
    let [old, recent, foreign] =
        ["check/a/first", "check/b/first", "check/c/notes"].map(|name| create_file(&folder, name));
    for path in [&old, &foreign] {
        std::fs::File::open(path).unwrap().set_modified(UNIX_EPOCH).unwrap();
    }
    open(&format!("file://{}", folder.path().display()), &BTreeMap::new()).unwrap().check().await.unwrap();
    assert_eq!([old, recent, foreign].map(|path| path.exists()), [false, true, true]);
}

#[tokio::test(start_paused = true)]
async fn abandoned_staging_files_are_removed() {
    let folder = TempDir::new();
    let abandoned = ["blob/shard-0001/segments/a#1", "shard/1/entry/00000001/b#12", "slatedb/c/wal/d.sst#1"]
        .map(|name| create_file(&folder, name));
    let others = ["blob/shard-0001/segments/a", "blob/e#", "blob/f#1x", "notes#1", "foreign/g#1"]
        .map(|name| create_file(&folder, name));
    let growing = create_file(&folder, "blob/shard-0001/segments/h#1");
    let store = open(&format!("file://{}", folder.path().display()), &BTreeMap::new()).unwrap();
    store.check().await.unwrap();

    sleep(Duration::from_secs(50)).await;
    assert!(abandoned.iter().all(|path| path.exists()), "their puts may still be running");
    std::fs::write(&growing, b"cut short no more").unwrap();
    let recent = create_file(&folder, "blob/shard-0001/segments/i#1");

    sleep(Duration::from_secs(20)).await;
    assert!(!abandoned.iter().any(|path| path.exists()));
    assert!(growing.exists() && recent.exists());

    sleep(Duration::from_secs(11 * 60)).await;
    assert!(!growing.exists() && !recent.exists(), "the next sweep finds them idle");
    assert!(others.iter().all(|path| path.exists()));
}

#[tokio::test]
async fn commands_remove_only_old_staging_files() {
    let folder = TempDir::new();
    let files = ["own/parts/a#1", "own/parts/a", "foreign/b#1", "own/parts/c#1"]
        .map(|name| create_file(&folder, name));
    for old in &files[..3] {
        std::fs::File::options().write(true).open(old).unwrap().set_modified(UNIX_EPOCH).unwrap();
    }
    remove_interrupted_puts(&format!("file://{}", folder.path().display()), "own").await.unwrap();
    assert_eq!(files.map(|path| path.exists()), [false, true, true, true]);
}

#[tokio::test]
async fn foreign_objects_are_not_listed() {
    let store = Arc::new(InMemory::new());
    for foreign in ["p/entry/00000001/readme", "p/entry/1/1", "p/head/latest", "px/head/0000000000000001"] {
        store.put(&foreign.into(), "any".into()).await.unwrap();
    }
    let driver = ObjectDriver::new(store, "p".into());
    driver.put(NAME, vec![], Written::ignore()).await.unwrap();
    for (listing, names) in [
        (Listing::EntriesBelow(Slot(u64::MAX)), &[NAME][..]),
        (Listing::EntriesFrom(Key { epoch: Epoch(1), slot: Slot(0) }), &[NAME]),
        (Listing::Heads, &[]),
    ] {
        assert_eq!(driver.list(listing).await.unwrap(), names);
    }
}

#[tokio::test(start_paused = true)]
async fn every_call_has_a_deadline() {
    let slow = Duration::from_secs(3600);
    let config = ThrottleConfig {
        wait_put_per_call: slow,
        wait_get_per_call: slow,
        wait_list_per_call: slow,
        wait_delete_per_call: slow,
        ..ThrottleConfig::default()
    };
    let store = Arc::new(ThrottledStore::new(InMemory::new(), config));
    let driver = ObjectDriver::new(store, "p".into()).with_deadline(Duration::from_secs(2));
    let put = driver.put(NAME, vec![Bytes::from("slow")], Written::ignore()).await;
    assert!(matches!(put, Err(PutError::Unknown(_))), "{put:?}");
    assert!(driver.get(NAME).await.is_err());
    assert!(driver.list(Listing::Heads).await.is_err());
    assert!(driver.delete(&[NAME]).await.is_err());
}
