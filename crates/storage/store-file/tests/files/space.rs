//! Tests a store's disk usage: small at first, larger under load, and small again after the load stops.

use std::{os::unix::fs::MetadataExt as _, sync::Arc, time::Duration};

use klamm_model::Slot;
use klamm_store::Segments;
use klamm_store_file::{FileStore, OpenedStore, Options};
use tokio::sync::Semaphore;

use crate::{
    faults::{open, poll_once, wait_for_spare},
    temp::{SHARD, Temp, disk, entry, keys, no_fatal, put},
};

const MIB: u64 = 1 << 20;
/// The most disk space that an idle store may use in addition to its entries.
const IDLE_BYTES_MAX: u64 = MIB + (64 << 10);

/// Returns the disk space that the journal's files occupy.
fn allocated(temp: &Temp) -> u64 {
    let files = std::fs::read_dir(temp.path().join("journal")).unwrap();
    files.map(|file| file.unwrap().metadata().unwrap().blocks() * 512).sum()
}

async fn open_with(temp: &Temp, file_bytes: u64) -> OpenedStore {
    let options = Options { file_bytes, ..Options::default() };
    FileStore::open(disk(), temp.path(), SHARD, options, no_fatal()).await.unwrap()
}

/// Lets the store sit idle for a minute. With Tokio's clock paused, this takes no real time.
async fn idle() {
    tokio::time::sleep(Duration::from_secs(60)).await;
}

#[tokio::test(start_paused = true)]
async fn new_store_preallocates_little() {
    let temp = Temp::new();
    for slot in 0..3 {
        let opened = open_with(&temp, 64 * MIB).await;
        put(&opened.files, &entry(1, slot, b"x")).await.unwrap();
        idle().await;
        assert!(allocated(&temp) <= IDLE_BYTES_MAX, "{} bytes, after {slot} restarts", allocated(&temp));
        opened.files.close().await;
    }
}

/// Opens a store with files of 16 MiB, and writes 12 MiB to it.
async fn open_and_load(temp: &Temp) -> OpenedStore {
    let opened = open_with(temp, 16 * MIB).await;
    for slot in 0..12 {
        put(&opened.files, &entry(1, slot, &vec![slot as u8; MIB as usize])).await.unwrap();
    }
    tokio::time::sleep(Duration::from_millis(1)).await;
    opened
}

#[tokio::test(start_paused = true)]
async fn preallocation_grows_and_shrinks_with_the_load() {
    let temp = Temp::fast();
    let opened = open_and_load(&temp).await;
    let busy = allocated(&temp);
    assert!(busy > 20 * MIB, "the next file is there before it is needed: {busy}");
    idle().await;
    let left = allocated(&temp);
    assert!(left <= 12 * MIB + IDLE_BYTES_MAX, "{left}");
    put(&opened.files, &entry(1, 12, &vec![12; 3 * MIB as usize])).await.unwrap();
    opened.files.close().await;
    let opened = open_with(&temp, 16 * MIB).await;
    assert_eq!((keys(&opened.files).await.len(), opened.report.gaps.len()), (13, 0));
    opened.files.close().await;
}

#[tokio::test(start_paused = true)]
async fn preallocation_of_a_killed_process_is_released() {
    let temp = Temp::fast();
    drop(open_and_load(&temp).await);
    assert!(allocated(&temp) > 20 * MIB);
    let opened = open_with(&temp, 16 * MIB).await;
    idle().await;
    let left = allocated(&temp);
    assert!(left <= 12 * MIB + IDLE_BYTES_MAX, "{left}");
    opened.files.close().await;
}

#[tokio::test]
async fn roll_waits_for_a_resize() {
    let temp = Temp::new();
    let (opened, faults, _) = open(&temp).await;
    let store = &opened.files;
    wait_for_spare(&faults).await;
    let gate = Arc::new(Semaphore::new(0));
    *faults.allocation_gate.lock() = Some(Arc::clone(&gate));
    put(store, &entry(1, 1, &[1; 50_000])).await.unwrap();
    let mut roll = Box::pin(store.roll(Slot(2)));
    assert!(poll_once(&mut roll).await.is_none(), "the file is being made longer");
    gate.add_permits(100);
    roll.await.unwrap();
    store.seal(Slot(0)..Slot(2), Vec::new()).await.unwrap();
    opened.files.close().await;
    let opened = temp.open().await;
    assert_eq!((opened.report.files, opened.report.sealed), (2, 1));
    opened.files.close().await;
}

#[tokio::test]
async fn make_room_allocates_space_or_detects_a_full_disk() {
    let temp = Temp::new();
    let (opened, faults, messages) = open(&temp).await;
    let store = &opened.files;
    wait_for_spare(&faults).await;
    assert!(store.make_room(1000).is_none(), "there is enough");
    store.make_room(500_000).expect("the file is shorter").await;
    assert!(store.make_room(500_000).is_none() && store.room() > 500_000);
    faults.full.store(true, std::sync::atomic::Ordering::Relaxed);
    store.make_room(5_000_000).expect("nothing is known of a full disk").await;
    let room = store.room();
    assert!((500_000..5_000_000).contains(&room), "{room}");
    put(store, &entry(1, 1, &vec![1; room as usize - 96])).await.expect("there is room");
    assert!(messages.lock().is_empty(), "nothing of it is fatal");
    opened.files.close().await;
}
