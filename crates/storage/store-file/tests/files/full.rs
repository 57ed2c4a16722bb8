//! Tests a disk that is really full, using a small tmpfs. Skipped where mounting is not allowed.

use std::{path::Path, process::Command, time::Duration};

use klamm_model::Slot;
use klamm_store::{PutError, SegmentId, Segments};
use klamm_store_file::{FileStore, Options};

use crate::temp::{SHARD, Temp, disk, entry, keys, no_fatal, put, put_head};

struct Mount<'a>(&'a Path);

impl Drop for Mount<'_> {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(self.0).status();
    }
}

/// The most polls while waiting for free capacity. It usually returns in tens of milliseconds, but can take more than a second on a busy
/// machine.
const POLLS_MAX: u32 = 160;
/// The number of entries that must fit. Until they are written, the test waits much longer for free capacity.
const ENTRIES_MIN: u64 = 36;

#[tokio::test]
#[ignore = "needs root: ./test main"]
async fn full_tmpfs_rejects_puts_until_space_is_freed() {
    let temp = Temp::new();
    let mounted = Command::new("mount")
        .args(["-t", "tmpfs", "-o", "size=5m", "tmpfs"])
        .arg(temp.path())
        .output()
        .is_ok_and(|output| output.status.success());
    if !mounted {
        klamm_testing::not_run("a tmpfs can't be mounted");
        return;
    }
    let mount = Mount(temp.path());
    let options = Options { file_bytes: 1 << 20, ..Options::default() };
    let open = || FileStore::open(disk(), temp.path(), SHARD, options.clone(), no_fatal());
    let opened = open().await.unwrap();
    let store = &opened.files;
    // Put entries of 100 KiB, eight per file, until the disk is full.
    let (mut slot, mut rolled) = (0, 0);
    loop {
        if store.active_bytes() > 800 << 10 && store.roll(Slot(slot)).await.is_ok() {
            store.seal(Slot(rolled)..Slot(slot), Vec::new()).await.unwrap();
            rolled = slot;
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
        let mut waits = 0;
        // The preallocated space of a sealed file becomes available after a short delay.
        let waits_max = if slot < ENTRIES_MIN { 10 * POLLS_MAX } else { POLLS_MAX };
        while store.room() < 101 << 10 && waits < waits_max {
            tokio::time::sleep(Duration::from_millis(25)).await;
            waits += 1;
        }
        if waits == waits_max {
            break;
        }
        put(store, &entry(1, slot, &[5; 100 << 10])).await.expect("there was room");
        slot += 1;
        assert!(slot < 100, "the disk is never full");
    }
    assert!(slot >= ENTRIES_MIN, "{slot} entries fit");
    put(store, &entry(1, slot, &[6; 60 << 10])).await.expect("the reserve");
    slot += 1;
    let refused = put(store, &entry(1, slot, &[7; 2 << 20])).await;
    assert!(
        matches!(&refused, Err(PutError::Refused(reason)) if reason.contains("cannot make the journal file longer"))
    );
    // Delete the first file. The store must then regain capacity by itself.
    put_head(store, rolled).await.unwrap();
    Segments::delete(&**store, SegmentId::sealed(Slot(0))).await.unwrap();
    let mut tries = 0;
    while store.room() < 200 << 10 {
        tries += 1;
        assert!(tries < 600, "room does not come back: {}", store.room());
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    put(store, &entry(1, slot, &[8; 100 << 10])).await.unwrap();
    let before = keys(store).await;
    opened.files.close().await;
    let opened = open().await.unwrap();
    let from_head: Vec<_> = before.into_iter().filter(|(_, slot)| *slot >= rolled).collect();
    assert_eq!(keys(&opened.files).await, from_head);
    opened.files.close().await;
    drop(mount);
}
