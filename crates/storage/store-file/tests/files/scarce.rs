//! Tests running out of space or file descriptors at the worst moments: at the first write of a new file, and ahead of a queued roll.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use klamm_model::Slot;
use klamm_store::{Driver, Item, Name, PutError, SegmentId, Segments, Snapshots, StorageError, Written};
use tokio::sync::Semaphore;

use crate::{
    faults::{open, poll_once, reopen, wait_for_spare},
    temp::{Temp, entry, get, key, keys, put},
};

/// Makes the first write after a roll fail. Checks that the error is fatal, and that all acknowledged entries survive a restart.
async fn check_failed_first_write(inject_fault: impl FnOnce(&crate::faults::Faults)) {
    let temp = Temp::new();
    let (opened, faults, messages) = open(&temp).await;
    let store = &opened.files;
    wait_for_spare(&faults).await;
    inject_fault(&faults);
    store.roll(Slot(1)).await.expect("there was a spare");
    let mut acknowledged = vec![(1, 0)];
    for slot in [1, 2] {
        if put(store, &entry(1, slot, &[7; 500])).await.is_ok() {
            acknowledged.push((1, slot));
        }
    }
    opened.files.close().await;
    let opened = temp.open().await;
    for (epoch, slot) in acknowledged {
        assert!(get(&opened.files, key(epoch, slot)).await.is_some(), "slot {slot} was acknowledged");
    }
    put(&opened.files, &entry(2, 9, b"it goes on")).await.unwrap();
    opened.files.close().await;
    let messages = messages.lock();
    assert!(matches!(&messages[..], [one] if one.contains("cannot make")), "{messages:?}");
}

#[tokio::test]
async fn failed_rename_of_a_new_file_is_fatal() {
    for number in [23, 24, 28] {
        check_failed_first_write(|faults| faults.rename_error.store(number, Ordering::Relaxed)).await;
    }
}

#[tokio::test]
async fn the_writes_around_a_roll_wait_for_space() {
    for (bytes, is_before_roll) in [(1, false), (32, false), (100, false), (100, true)] {
        let temp = Temp::new();
        let (opened, faults, messages) = open(&temp).await;
        let store = &opened.files;
        wait_for_spare(&faults).await;
        faults.write_full_after.store(bytes, Ordering::Relaxed);
        let (first, second) = (entry(1, 1, &[7; 500]), entry(1, 2, &[8; 500]));
        let mut first = Box::pin(put(store, &first));
        if is_before_roll {
            assert!(poll_once(&mut first).await.is_none());
        }
        store.roll(Slot(1 + u64::from(is_before_roll))).await.expect("there was a spare");
        first.await.expect("the write is retried");
        put(store, &second).await.unwrap();
        assert_eq!(*messages.lock(), [""; 0]);
        opened.files.close().await;
        let opened = temp.open().await;
        assert_eq!((keys(&opened.files).await, opened.report.torn_bytes), (vec![(1, 0), (1, 1), (1, 2)], 0));
        opened.files.close().await;
    }
}

/// Linux's error numbers.
const EIO: i32 = 5;
const EMFILE: i32 = 24;

#[tokio::test]
async fn a_directory_that_cannot_be_read_is_damage() {
    let temp = Temp::new();
    let (opened, ..) = open(&temp).await;
    opened.files.roll(Slot(1)).await.unwrap();
    let info = opened.files.seal(Slot(0)..Slot(1), Vec::new()).await.unwrap();
    opened.files.close().await;
    let (opened, faults) = reopen(&temp).await;
    faults.open_error.store(EMFILE, Ordering::Relaxed);
    let scarce = Segments::list(&*opened.files).await;
    assert!(matches!(&scarce, Err(StorageError::Unavailable(what)) if what.contains(".log")), "{scarce:?}");
    let is_damage = async || {
        let list = Segments::list(&*opened.files).await;
        let named = |id: &SegmentId, what: &String| *id == info.id && what.contains(".log");
        assert!(
            matches!(&list, Err(StorageError::Damaged(Item::Segment(id), what)) if named(id, what)),
            "{list:?}"
        );
    };
    faults.open_error.store(EIO, Ordering::Relaxed);
    is_damage().await;
    faults.open_error.store(0, Ordering::Relaxed);
    faults.read_error.store(EIO, Ordering::Relaxed);
    is_damage().await;
    faults.read_error.store(0, Ordering::Relaxed);
    assert_eq!(Segments::list(&*opened.files).await.unwrap(), [info]);
    opened.files.close().await;
}

#[tokio::test]
async fn a_snapshot_that_cannot_be_opened_now_is_neither_damaged_nor_missing() {
    let temp = Temp::new();
    let (opened, faults, _) = open(&temp).await;
    let store: &dyn Snapshots = &*opened.files;
    store.put("chunk", "bytes".into()).await.unwrap();
    faults.open_error.store(EMFILE, Ordering::Relaxed);
    let scarce = store.get("chunk").await;
    assert!(
        matches!(&scarce, Err(StorageError::Unavailable(what)) if what.starts_with("snapshot chunk chunk:")),
        "{scarce:?}"
    );
    faults.open_error.store(EIO, Ordering::Relaxed);
    let damaged = store.get("chunk").await;
    assert!(
        matches!(&damaged, Err(StorageError::Damaged(Item::Chunk(name), _)) if name == "chunk"),
        "{damaged:?}"
    );
    faults.open_error.store(0, Ordering::Relaxed);
    assert_eq!(store.get("chunk").await.unwrap(), "bytes");
    assert_eq!(store.get("other").await, Err(StorageError::Absent(Item::Chunk("other".to_owned()))));
    opened.files.close().await;
}

/// Checks that, after the put of slot `first + 1` and the roll behind it were rejected, a new entry at that slot lands in the file `first`,
/// and the next one in a new file.
async fn check_entries_land_in_the_right_files(store: &klamm_store_file::FileStore, temp: &Temp, first: u64) {
    let slot = first + 1;
    put(store, &entry(2, slot, b"takeover")).await.unwrap();
    // A store that has just found the disk full rejects the roll immediately, and retries the allocation in the background.
    let rolls = async {
        while let Err(error) = store.roll(Slot(slot + 1)).await {
            assert!(matches!(error, StorageError::Full(_)), "{error:?}");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(20), rolls).await.expect("there is space again");
    put(store, &entry(2, slot + 1, b"next")).await.unwrap();
    assert_eq!(store.unsealed().last(), Some(&(Slot(first)..Slot(slot + 1))));
    for (slot, file) in [(slot, first), (slot + 1, slot + 1)] {
        let (path, ..) = temp.find(key(2, slot)).expect("it is written");
        assert!(path.ends_with(format!("{file:020}.log")), "slot {slot} is in {}", path.display());
    }
}

#[tokio::test]
async fn a_roll_behind_a_put_that_found_no_space_is_refused_with_it() {
    let temp = Temp::new();
    let (opened, faults, messages) = open(&temp).await;
    let store = &opened.files;
    wait_for_spare(&faults).await;
    let (large, behind) = (entry(1, 1, &[1; 100_000]), entry(1, 2, b"behind"));
    // Growing the file fails, even after the spare file was deleted for it. Later allocations succeed.
    faults.allocation_failures.store(3, Ordering::Relaxed);
    let mut refused = Box::pin(put(store, &large));
    assert!(poll_once(&mut refused).await.is_none());
    let mut roll = Box::pin(store.roll(Slot(2)));
    assert!(poll_once(&mut roll).await.is_none());
    let mut last = Box::pin(put(store, &behind));
    assert!(poll_once(&mut last).await.is_none());
    assert!(matches!(refused.await, Err(PutError::Refused(_))));
    let roll = roll.await;
    assert!(matches!(roll, Err(StorageError::Unavailable(_))), "{roll:?}");
    assert!(matches!(last.await, Err(PutError::Refused(_))), "its slot would be after a hole");
    check_entries_land_in_the_right_files(store, &temp, 0).await;
    assert!(messages.lock().is_empty(), "nothing of it is fatal");
    opened.files.close().await;
    let opened = temp.open().await;
    assert_eq!(keys(&opened.files).await, [(1, 0), (2, 1), (2, 2)]);
    opened.files.close().await;
}

#[tokio::test]
async fn roll_queued_behind_a_partial_write_is_refused() {
    let temp = Temp::new();
    let (opened, faults, messages) = open(&temp).await;
    let store = &opened.files;
    wait_for_spare(&faults).await;
    let gate = Arc::new(Semaphore::new(0));
    *faults.allocation_gate.lock() = Some(Arc::clone(&gate));
    store.roll(Slot(1)).await.expect("there was a spare");
    put(store, &entry(1, 1, b"x")).await.unwrap();
    faults.write_full_after.store(50, Ordering::Relaxed);
    let broken = entry(1, 2, &[1; 300]);
    let mut refused = Box::pin(put(store, &broken));
    assert!(poll_once(&mut refused).await.is_none());
    let mut roll = Box::pin(store.roll(Slot(3)));
    assert!(poll_once(&mut roll).await.is_none(), "it waits for the next file");
    assert!(matches!(refused.await, Err(PutError::Refused(_))));
    gate.add_permits(100);
    let roll = roll.await;
    assert!(roll.is_err(), "{roll:?}");
    check_entries_land_in_the_right_files(store, &temp, 1).await;
    assert!(messages.lock().is_empty(), "nothing of it is fatal");
    opened.files.close().await;
}

/// The caller may request the roll before it has seen that the write failed.
#[tokio::test]
async fn roll_right_after_a_partial_write_is_refused() {
    let temp = Temp::new();
    let (opened, faults, messages) = open(&temp).await;
    let store = &opened.files;
    wait_for_spare(&faults).await;
    faults.write_full_after.store(50, Ordering::Relaxed);
    let refused = put(store, &entry(1, 1, &[1; 300])).await;
    assert!(matches!(refused, Err(PutError::Refused(_))), "{refused:?}");
    let roll = store.roll(Slot(4)).await;
    assert!(matches!(roll, Err(StorageError::Unavailable(_))), "{roll:?}");
    check_entries_land_in_the_right_files(store, &temp, 0).await;
    assert!(messages.lock().is_empty(), "nothing of it is fatal");
    opened.files.close().await;
}

#[tokio::test]
async fn a_roll_right_after_a_put_that_found_no_space_is_refused_though_there_is_space_again() {
    let temp = Temp::new();
    let (opened, faults, messages) = open(&temp).await;
    let store = &opened.files;
    wait_for_spare(&faults).await;
    faults.allocation_failures.store(3, Ordering::Relaxed);
    let refused = put(store, &entry(1, 1, &[1; 100_000])).await;
    assert!(matches!(refused, Err(PutError::Refused(_))), "{refused:?}");
    let rolls = async {
        loop {
            match store.roll(Slot(2)).await {
                Err(StorageError::Full(_)) => tokio::time::sleep(Duration::from_millis(5)).await,
                roll => return roll,
            }
        }
    };
    let roll = tokio::time::timeout(Duration::from_secs(20), rolls).await.expect("there is space again");
    assert!(matches!(roll, Err(StorageError::Unavailable(_))), "{roll:?}");
    check_entries_land_in_the_right_files(store, &temp, 0).await;
    assert!(messages.lock().is_empty(), "nothing of it is fatal");
    opened.files.close().await;
}

#[tokio::test]
async fn sync_on_a_full_disk_restores_the_end_of_the_entries() {
    let temp = Temp::new();
    let (opened, faults, messages) = open(&temp).await;
    let store = &opened.files;
    wait_for_spare(&faults).await;
    faults.sync_full.store(true, Ordering::Relaxed);
    let (written, notification) = Written::channel(); // waiting for the write makes the sync a separate call
    let refused =
        Driver::put(&**store, Name::Entry(key(1, 1)), entry(1, 1, &[1; 300]).encode(), written).await;
    assert!(matches!(refused, Err(PutError::Refused(_))), "{refused:?}");
    notification.await.expect("it was written");
    store.roll(Slot(1)).await.unwrap();
    store.seal(Slot(0)..Slot(1), Vec::new()).await.unwrap();
    put(store, &entry(2, 1, b"takeover")).await.unwrap();
    assert!(messages.lock().is_empty(), "nothing of it is fatal");
    opened.files.close().await;
    let opened = temp.open().await;
    assert_eq!((&opened.report.gaps, opened.report.torn_bytes), (&vec![], 0));
    assert_eq!(keys(&opened.files).await, [(1, 0), (2, 1)]);
    opened.files.close().await;
}

#[tokio::test]
async fn staged_entries_can_be_aborted_while_the_file_grows() {
    let temp = Temp::new();
    let (opened, faults, messages) = open(&temp).await;
    let store = &opened.files;
    wait_for_spare(&faults).await;
    let gate = Arc::new(Semaphore::new(0));
    *faults.allocation_gate.lock() = Some(Arc::clone(&gate));
    faults.write_full_after.store(50, Ordering::Relaxed);
    let (broken, large) = (entry(1, 1, &[1; 300]), entry(1, 2, &[2; 100_000]));
    let mut refused = Box::pin(put(store, &broken));
    assert!(poll_once(&mut refused).await.is_none());
    let mut behind = Box::pin(put(store, &large));
    assert!(poll_once(&mut behind).await.is_none(), "it waits for a longer file");
    assert!(matches!(refused.await, Err(PutError::Refused(_))));
    assert!(matches!(behind.await, Err(PutError::Refused(_))), "its slot would be after a hole");
    let mut roll = Box::pin(store.roll(Slot(1)));
    assert!(poll_once(&mut roll).await.is_none(), "the file is being resized");
    gate.add_permits(100);
    roll.await.unwrap();
    put(store, &entry(1, 1, b"x")).await.unwrap();
    assert!(messages.lock().is_empty(), "nothing of it is fatal");
    opened.files.close().await;
    let opened = temp.open().await;
    assert_eq!((keys(&opened.files).await.len(), opened.report.torn_bytes), (2, 0));
    opened.files.close().await;
}
