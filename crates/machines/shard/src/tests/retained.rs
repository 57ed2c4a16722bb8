//! Tests of a remote shard whose large journal entries stay as parts of its segments.

use std::{
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    time::Duration,
};

use klamm_model::Slot;
use klamm_store::{
    Blobs as _, Driver, Key, Listing, Name, Pace, PutError, StorageError, Value, Written,
    memory::MemoryBlobs, value_bytes,
};
use klamm_store_blobs::BlockCache;

use super::{read_replica::reader, *};
use crate::{ReadReplica, inspect_partitions};

const MIB: usize = 1 << 20;

#[derive(Default)]
struct Bucket {
    journal: MemoryStore,
    blobs: Arc<MemoryBlobs>,
    listed_names: AtomicUsize,
    gets: AtomicUsize,
}

#[async_trait::async_trait]
impl Driver for Bucket {
    async fn put(&self, name: Name, value: Value, written: Written) -> Result<(), PutError> {
        self.journal.put(name, vec![flatten(value)], written).await
    }

    async fn get(&self, name: Name) -> Result<Option<Value>, StorageError> {
        self.gets.fetch_add(1, Relaxed);
        self.journal.get(name).await
    }

    async fn list(&self, listing: Listing) -> Result<Vec<Name>, StorageError> {
        let names = self.journal.list(listing).await?;
        self.listed_names.fetch_add(names.len(), Relaxed);
        Ok(names)
    }

    async fn delete(&self, names: &[Name]) -> Result<(), StorageError> {
        self.journal.delete(names).await
    }

    fn can_retain(&self, _: Key) -> bool {
        true
    }
}

impl Bucket {
    async fn with_owner() -> (Arc<Self>, RunningShard) {
        let bucket = Arc::<Self>::default();
        let owner = bucket.serve().await;
        owner.create(2).await;
        (bucket, owner)
    }

    fn open(self: &Arc<Self>) -> ShardStore {
        let (log, index) = (Arc::clone(&self.blobs) as _, Arc::clone(&self.blobs) as _);
        klamm_store_blobs::open(
            SHARD,
            Arc::clone(self) as _,
            log,
            index,
            BlockCache::new(128 << 20),
            Pace::OBJECT,
        )
    }

    async fn serve(self: &Arc<Self>) -> RunningShard {
        serve(&self.open(), 64 << 20, 0).await
    }

    async fn large_entries(&self) -> Vec<(Name, Value)> {
        let mut entries = Vec::new();
        for name in self.journal.list(Listing::EntriesBelow(Slot(u64::MAX))).await.unwrap() {
            entries.push((name, self.get(name).await.unwrap().unwrap()));
        }
        entries.retain(|(_, entry)| value_bytes(entry) > MIB);
        entries
    }

    /// Returns the number of large entries, and the whole mebibytes in the blobs of segments.
    async fn retained_and_copied(&self) -> (usize, usize) {
        let blobs = self.blobs.list("shard-0001/segments").await.unwrap();
        (self.large_entries().await.len(), blobs.iter().map(|blob| blob.bytes as usize).sum::<usize>() / MIB)
    }
}

/// Writes one entry with a batch for each of these partitions. The values consist of `letter`.
async fn write_entry(owner: &RunningShard, letter: &str, bytes: usize, partitions: &[i32]) {
    let batch = batch(&letter.repeat(bytes), 0, None);
    let commands = partitions.iter().map(|index| produce(*index, batch.clone())).collect();
    owner.shard.submit(commands, Ack::Durable).await.unwrap();
}

async fn write_large_entry(owner: &RunningShard, letter: &str) {
    write_entry(owner, letter, MIB, &[1, 0, 0, 1]).await;
}

async fn letters(shard: &RunningShard, index: i32, from: i64) -> String {
    shard.values(index, from).await.iter().map(|value| &value[..1]).collect()
}

async fn settle(owner: &RunningShard) {
    for _ in 0..2 {
        assert!(owner.shard.checkpoint().await);
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

async fn delete_before(owner: &RunningShard, index: i32, offset: i64) {
    let command = Command::MoveLogStart { partition: partition(index), to: Some(offset) };
    owner.shard.submit_one(command).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn large_entries_are_stored_once_and_read_by_later_owners_and_replicas() {
    let (bucket, owner) = Bucket::with_owner().await;
    for (small, large) in [("a", "B"), ("c", "D")] {
        owner.write(0, small).await;
        write_large_entry(&owner, large).await;
    }
    settle(&owner).await;
    owner.shard.stop().await;
    let owner = bucket.serve().await;
    settle(&owner).await;
    assert_eq!(bucket.retained_and_copied().await, (2, 0));
    let replica = ReadReplica::load(bucket.open(), 0).await.unwrap();
    for shard in [&owner, &reader(&replica)] {
        assert_eq!([letters(shard, 0, 0).await, letters(shard, 1, 0).await], ["aBBcDD", "BBDD"]);
    }
    assert_eq!(owner.partitions.read(&owner.view(0), 1, 8 * MIB, true).await.unwrap().end, 3);

    let missing = async || {
        inspect_partitions(&bucket.open(), crate::Evidence::default()).await.unwrap().storage.missing
    };
    assert!(missing().await.is_empty());
    bucket.delete(&[bucket.large_entries().await[0].0]).await.unwrap();
    assert_eq!(missing().await, ["shard/1/entry/00000001/0000000000000003"]);
}

#[tokio::test(start_paused = true)]
async fn small_and_interleaved_entries_are_copied() {
    let (bucket, owner) = Bucket::with_owner().await;
    write_entry(&owner, "a", MIB, &[0; 3]).await;
    write_entry(&owner, "b", MIB / 16, &[0, 1].repeat(32)).await;
    write_entry(&owner, "c", MIB / 16, &[0; 64]).await;
    settle(&owner).await;
    assert_eq!(bucket.retained_and_copied().await, (1, 7));
    assert_eq!(letters(&owner, 0, 0).await, "a".repeat(3) + &"b".repeat(32) + &"c".repeat(64));
}

#[tokio::test(start_paused = true)]
async fn deleted_records_leave_retained_entries() {
    for is_sealed_first in [false, true] {
        let (bucket, owner) = Bucket::with_owner().await;
        for (small, large) in [("a", "B"), ("c", "D"), ("e", "F")] {
            owner.write(0, small).await;
            write_large_entry(&owner, large).await;
        }
        if is_sealed_first {
            settle(&owner).await;
        }
        delete_before(&owner, 1, 1).await;
        owner.partitions.erase(&owner.shard).await.unwrap();
        settle(&owner).await;
        assert_eq!(bucket.retained_and_copied().await, (2, 3));
        assert_eq!([letters(&owner, 0, 0).await, letters(&owner, 1, 1).await], ["aBBcDDeFF", "BDDFF"]);

        delete_before(&owner, 0, 9).await;
        delete_before(&owner, 1, 6).await;
        settle(&owner).await;
        assert_eq!(bucket.retained_and_copied().await, (0, 0));
    }
}

#[tokio::test(start_paused = true)]
async fn trims_do_not_list_the_retained_entries() {
    let (bucket, owner) = Bucket::with_owner().await;
    for _ in 0..12 {
        write_large_entry(&owner, "A").await;
    }
    settle(&owner).await;
    bucket.listed_names.store(0, Relaxed);
    assert!(owner.shard.checkpoint().await);
    assert!(bucket.listed_names.load(Relaxed) < 12);
}

#[tokio::test(start_paused = true)]
async fn next_owner_deletes_leftovers_among_retained_entries_but_no_takeover() {
    let (bucket, owner) = Bucket::with_owner().await;
    write_entry(&owner, "a", MIB, &[0; 2]).await;
    let (name, entry) = bucket.large_entries().await.remove(0);
    write_large_entry(&owner, "B").await;
    settle(&owner).await;
    owner.shard.stop().await;
    // A crash in the middle of a trim has the same result.
    bucket.put(name, entry, Written::ignore()).await.unwrap();
    settle(&bucket.serve().await).await;
    assert_eq!(bucket.retained_and_copied().await, (1, 2));
    assert!(bucket.get(Name::Entry(Key { epoch: Epoch(0), slot: Slot(0) })).await.unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn sequential_reader_makes_about_one_get_for_each_entry() {
    let (bucket, owner) = Bucket::with_owner().await;
    for _ in 0..8 {
        write_entry(&owner, "A", MIB, &[0; 5]).await;
    }
    settle(&owner).await;
    bucket.gets.store(0, Relaxed);
    for offset in 0..40 {
        assert_eq!(owner.partitions.read(&owner.view(0), offset, 0, true).await.unwrap().end, offset + 1);
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    assert!((8..=10).contains(&bucket.gets.load(Relaxed)), "{:?}", bucket.gets);
}
