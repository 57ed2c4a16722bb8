//! Tests of a shard whose segments are in a remote store. A replaced owner must delete nothing that its successor needs.

use std::sync::{Arc, atomic::Ordering};

use klamm_partition::Command;
use klamm_store::{
    Blobs as _, Keep, Pace, ShardStore,
    memory::{MemoryBlobs, MemoryStore},
};
use klamm_store_blobs::BlockCache;
use tokio::sync::Semaphore;

use super::{SHARD, eventually, journal::GatedJournal, partition, serve};
use crate::inspect_partitions;

/// The stores that all brokers share.
#[derive(Default)]
struct RemoteStores {
    journal: Arc<MemoryStore>,
    blobs: Arc<MemoryBlobs>,
}

impl RemoteStores {
    /// Opens one broker's handle to the stores.
    fn open(&self) -> ShardStore {
        let (log, index) = (Arc::clone(&self.blobs) as _, Arc::clone(&self.blobs) as _);
        let cache = BlockCache::new(1 << 20);
        klamm_store_blobs::open(SHARD, Arc::clone(&self.journal) as _, log, index, cache, Pace::LOCAL)
    }

    /// Like `open`, but journal files are sealed after `file_entries_max` entries.
    fn sealed_after(&self, file_entries_max: u64) -> ShardStore {
        ShardStore { pace: Pace { file_entries_max, ..Pace::LOCAL }, ..self.open() }
    }

    async fn segments(&self) -> usize {
        self.blobs.list("shard-0001/segments").await.unwrap().len()
    }
}

#[tokio::test(start_paused = true)]
async fn late_trim_by_replaced_owner_does_not_affect_its_successor() {
    let remote = RemoteStores::default();
    let (store, mut written) = (remote.open(), 0);
    let running = serve(&store, 1000, 0).await;
    running.create(1).await;
    eventually(async || {
        running.write(0, &"x".repeat(500)).await;
        written += 1;
        store.journal.head().await.unwrap().is_some() && remote.segments().await > 12
    })
    .await;
    running.shard.stop().await;
    // An owner with a larger file size merges the small segments. The checkpoint that lists the result is not the head yet.
    let inner = remote.open();
    let journal = Arc::new(GatedJournal { trims: Semaphore::new(0), ..GatedJournal::over(&inner.journal) });
    let first = serve(&ShardStore { journal: Arc::clone(&journal) as _, ..inner.clone() }, 50_000, 0).await;
    let is_merged = async || inner.segments.list().await.unwrap().iter().any(|info| info.id.generation > 0);
    eventually(is_merged).await;
    while journal.trims_requested.load(Ordering::Relaxed) == 0 {
        first.write(0, &"x".repeat(20_000)).await;
        written += 1;
    }
    let before = remote.segments().await;
    let second = serve(&remote.open(), 1000, 0).await;
    // The first owner does not know that it was replaced. It makes its checkpoint the head, and deletes the small segments.
    journal.trims.add_permits(100);
    eventually(async || remote.segments().await < before).await;
    assert_eq!(second.values(0, 0).await.len(), written);
}

#[tokio::test(start_paused = true)]
async fn entry_limit_bounds_the_journal_after_the_checkpoint() {
    let remote = RemoteStores::default();
    let store = remote.sealed_after(20);
    let running = serve(&store, 1 << 30, 0).await;
    running.create(1).await;
    eventually(async || {
        running.write(0, "x").await;
        remote.segments().await > 3
    })
    .await;
    let (head, tail) = (store.journal.head().await.unwrap().unwrap(), store.journal.tail().await.unwrap());
    let behind = tail.next.slot.0 - head.slot.0;
    assert!(behind < 60, "{behind} entries are behind the checkpoint");
}

#[tokio::test(start_paused = true)]
async fn damaged_records_are_read_from_the_other_copy() {
    let remote = RemoteStores::default();
    let far = Arc::new(MemoryBlobs::default());
    let near = || Arc::clone(&remote.blobs) as _;
    let (journal, cache) = (Arc::clone(&remote.journal) as _, BlockCache::new(1 << 20));
    let far_end = Arc::clone(&far) as _;
    let store = klamm_store_blobs::open_tiered(SHARD, journal, near(), far_end, near(), cache, Pace::LOCAL);
    let running = serve(&store, 1000, 0).await;
    running.create(1).await;
    let mut written = Vec::new();
    while remote.segments().await < 3 {
        written.push(written.len().to_string());
        running.write(0, &written[written.len() - 1]).await;
    }
    let all = |_| Some(Keep { since_ms: None, bytes: None });
    running.partitions.tier([7; 16], &all).await.unwrap();
    let names = far.list("shard-0001/segments").await.unwrap();
    assert!(names.len() >= 3, "all are there");
    for name in names.into_iter().map(|info| info.name) {
        let mut bytes = remote.blobs.get(&name).await.unwrap().expect("it stays near").to_vec();
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        remote.blobs.delete(std::slice::from_ref(&name)).await.unwrap();
        remote.blobs.put(&name, vec![bytes.into()]).await.unwrap();
    }
    assert_eq!(running.values(0, 0).await, written);
}

#[tokio::test(start_paused = true)]
async fn only_segments_with_live_records_are_reported_missing() {
    let remote = RemoteStores::default();
    let running = serve(&remote.open(), 1 << 20, 0).await;
    running.create(1).await;
    for value in ["deleted", "live"] {
        running.write(0, value).await;
        assert!(running.shard.checkpoint().await);
    }
    running.shard.submit_one(Command::MoveLogStart { partition: partition(0), to: Some(1) }).await.unwrap();
    eventually(async || remote.segments().await == 1).await;
    let missing = async || {
        inspect_partitions(&remote.open(), crate::Evidence::default()).await.unwrap().storage.missing
    };
    assert_eq!(missing().await, Vec::<String>::new());
    let lost = [remote.blobs.list("shard-0001/segments").await.unwrap().remove(0).name];
    remote.blobs.delete(&lost).await.unwrap();
    assert_eq!(missing().await, lost);
}
