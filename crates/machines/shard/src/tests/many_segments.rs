//! Tests of a partition with more segments than one page of extents holds: results are exact, and only the necessary indexes are read.

use std::{collections::BTreeSet, ops::Range, sync::Arc, time::Duration};

use bytes::Bytes;
use klamm_partition::Command;
use klamm_records::DecompressCap;
use klamm_store::{
    BlobInfo, Blobs, Keep, Pace, ShardStore, StorageError, Value,
    memory::{MemoryBlobs, MemoryStore},
};
use klamm_store_blobs::BlockCache;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::{
    RunningShard, SHARD, batch, eventually,
    journal::GatedJournal,
    memory_store, partition, produce,
    read_replica::{checkpoint, reader},
    serve,
};
use crate::{Ack, ReadReplica, TimestampQuery};

const SEGMENTS: i64 = 150;
/// A file size at which segments of one batch are too large to be joined.
const FILE_BYTES: u64 = 1500;

/// A blob store that records which indexes, segments and snapshot chunks are read.
#[derive(Default)]
struct RecordingBlobs {
    /// A shard reads the index of an extent with one batch only from a local store.
    is_local: bool,
    inner: MemoryBlobs,
    indexes: Mutex<BTreeSet<String>>,
    parts: Mutex<BTreeSet<String>>,
    chunks: Mutex<BTreeSet<String>>,
}

impl RecordingBlobs {
    /// Returns the number of distinct indexes that were read since the last call.
    fn take_index_loads(&self) -> usize {
        std::mem::take(&mut *self.indexes.lock()).len()
    }

    /// Returns the number of distinct snapshot chunks that were read since the last call.
    fn take_chunk_loads(&self) -> usize {
        std::mem::take(&mut *self.chunks.lock()).len()
    }
}

#[async_trait::async_trait]
impl Blobs for RecordingBlobs {
    async fn put(&self, name: &str, value: Value) -> Result<(), StorageError> {
        self.inner.put(name, value).await
    }
    async fn get(&self, name: &str) -> Result<Option<Bytes>, StorageError> {
        self.get_range(name, 0..u64::MAX).await
    }
    async fn get_range(&self, name: &str, range: Range<u64>) -> Result<Option<Bytes>, StorageError> {
        if name.contains("/indexes/") {
            self.indexes.lock().insert(name.to_owned());
        }
        if name.contains("/segments/") {
            self.parts.lock().insert(name.to_owned());
        }
        if name.contains("/snapshots/") {
            self.chunks.lock().insert(name.to_owned());
        }
        self.inner.get_range(name, range).await
    }
    fn is_local(&self, _: &str) -> bool {
        self.is_local
    }
    async fn list(&self, folder: &str) -> Result<Vec<BlobInfo>, StorageError> {
        self.inner.list(folder).await
    }
    async fn delete(&self, names: &[String]) -> Result<(), StorageError> {
        self.inner.delete(names).await
    }
}

/// Opens one broker's handle to the shared stores, with an empty cache.
fn open(journal: &Arc<MemoryStore>, blobs: &Arc<RecordingBlobs>) -> ShardStore {
    let (log, index) = (Arc::clone(blobs) as Arc<dyn Blobs>, Arc::clone(blobs) as Arc<dyn Blobs>);
    klamm_store_blobs::open(
        SHARD,
        Arc::clone(journal) as _,
        log,
        index,
        BlockCache::new(1 << 20),
        Pace::LOCAL,
    )
}

fn value(number: i64) -> String {
    format!("{number:0>200}")
}

#[tokio::test(start_paused = true)]
async fn look_ups_read_only_the_indexes_that_they_need() {
    let (journal, blobs) =
        (Arc::<MemoryStore>::default(), Arc::new(RecordingBlobs { is_local: true, ..Default::default() }));
    let running = serve(&open(&journal, &blobs), FILE_BYTES, 0).await;
    running.create(1).await;
    for number in 0..SEGMENTS {
        running.send(0, batch(&value(number), number * 10, None)).await.unwrap().unwrap();
        assert!(running.shard.checkpoint().await);
    }
    running.shard.stop().await;
    blobs.take_index_loads();

    let running = serve(&open(&journal, &blobs), FILE_BYTES, 0).await;
    let (view, batch_bytes) = (running.view(0), batch(&value(0), 0, None).bytes().len() as u64);
    assert_eq!(view.bytes(), SEGMENTS as u64 * batch_bytes);
    assert_eq!(view.dirty_stats().dirty_bytes, view.bytes());
    assert_eq!(view.available_bytes(10, 140, u64::MAX), 130 * batch_bytes);
    assert_eq!(blobs.take_index_loads(), 0, "a start and sizes need no index");

    for (query, offset) in [(TimestampQuery::AtOrAfter(995), 100), (TimestampQuery::Max, SEGMENTS - 1)] {
        let found = running.partitions.find_by_time(&view, query, DecompressCap::default()).await.unwrap();
        assert_eq!(found.map(|(found, _)| found.offset), Some(offset));
        assert_eq!(blobs.take_index_loads(), 1, "{query:?}");
    }
    let keep = Keep { since_ms: Some(700), bytes: None };
    assert_eq!(running.partitions.retention_start_offset(&view, &keep).await, Ok(70));
    assert_eq!(blobs.take_index_loads(), 2, "those at the old start and at the new one");

    running.shard.submit_one(Command::MoveLogStart { partition: partition(0), to: Some(30) }).await.unwrap();
    assert_eq!(view.bytes(), (SEGMENTS as u64 - 30) * batch_bytes);
    running.shard.stop().await;

    // An owner with a larger file size merges the segments, across the boundaries of extent pages.
    let running = serve(&open(&journal, &blobs), 100_000, 0).await;
    eventually(async || running.partitions.segment_metrics().merged_bytes > 0).await;
    assert_eq!(running.values(0, 30).await, (30..SEGMENTS).map(value).collect::<Vec<_>>());
    assert_eq!(running.view(0).bytes(), (SEGMENTS as u64 - 30) * batch_bytes);
}

#[tokio::test(start_paused = true)]
async fn prefetches_the_next_segment_for_large_reads() {
    for (batch_bytes, loads) in [(1000, 1), (600_000, 2)] {
        let (journal, blobs) = (Arc::<MemoryStore>::default(), Arc::<RecordingBlobs>::default());
        let (log, index) = (Arc::clone(&blobs) as _, Arc::clone(&blobs) as _);
        let store =
            klamm_store_blobs::open(SHARD, journal, log, index, BlockCache::new(64 << 20), Pace::LOCAL);
        let running = serve(&store, 4 << 20, 0).await;
        running.create(1).await;
        for _ in 0..3 {
            for _ in 0..3 {
                running.write(0, &"x".repeat(batch_bytes)).await;
            }
            assert!(running.shard.checkpoint().await);
        }
        assert_eq!(running.partitions.read(&running.view(0), 0, 1, true).await.unwrap().end, 1);
        tokio::time::sleep(Duration::from_millis(10)).await;
        assert_eq!((blobs.take_index_loads(), blobs.parts.lock().len()), (loads, loads), "{batch_bytes}");
    }
}

/// Writes 120 batches of 1 kB to four partitions in turn, with time for sealing. Returns how many segments and extents that adds.
async fn write_round_robin(running: &RunningShard, store: &ShardStore) -> (usize, usize) {
    let count = async || {
        assert!(running.shard.checkpoint().await);
        let segments = store.segments.list().await.unwrap();
        (segments.len(), segments.iter().map(|info| info.extents.len()).sum::<usize>())
    };
    let before = count().await;
    for number in 0..120 {
        running.write(number % 4, &format!("{number:0>1000}")).await;
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let after = count().await;
    (after.0 - before.0, after.1 - before.1)
}

#[tokio::test(start_paused = true)]
async fn a_large_local_shard_keeps_fewer_extents_for_the_same_records() {
    for (store, grows) in [(memory_store(), true), (open(&Arc::default(), &Arc::default()), false)] {
        let running = super::serve_without_combining(&store, 1000).await;
        running.create(5).await;
        // Write 256 times the largest size to which these files can grow, so that the shard counts as large.
        for _ in 0..8 {
            running.write(4, &"x".repeat(512 << 10)).await;
        }
        let (segments, extents) = write_round_robin(&running, &store).await;
        if grows {
            assert!((7..=14).contains(&segments) && extents <= 56, "{segments}, {extents}");
        } else {
            assert_eq!(extents, 120);
        }

        running
            .shard
            .submit_one(Command::MoveLogStart { partition: partition(4), to: Some(8) })
            .await
            .unwrap();
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(write_round_robin(&running, &store).await.1, 120, "a small shard has small files again");
        running.shard.stop().await;

        let running = serve(&store, 1000, 0).await;
        let expected = (0..240).step_by(4).map(|number| format!("{:0>1000}", number % 120));
        assert_eq!(running.values(0, 0).await, expected.collect::<Vec<_>>());
    }
}

#[tokio::test(start_paused = true)]
async fn a_read_replica_loads_only_the_chunks_that_changed() {
    // With this number of partitions, a chunk of the manifest holds 14 segments.
    const PARTITIONS: i32 = 1000;
    const ROUNDS: usize = 30;
    let (entries, blobs) = (Arc::<MemoryStore>::default(), Arc::<RecordingBlobs>::default());
    let store = open(&entries, &blobs);
    let journal =
        Arc::new(GatedJournal { trims: Semaphore::new(ROUNDS), ..GatedJournal::over(&store.journal) });
    let owner =
        serve(&ShardStore { journal: Arc::clone(&journal) as _, ..store.clone() }, 512 << 10, 0).await;
    owner.create(PARTITIONS).await;
    let write = async |round: usize| {
        let one = batch(&round.to_string(), 0, None);
        let commands = (0..PARTITIONS).map(|index| produce(index, one.clone())).collect();
        owner.shard.submit(commands, Ack::Durable).await.unwrap();
    };
    for round in 0..ROUNDS {
        write(round).await;
        assert!(owner.shard.checkpoint().await);
    }
    let replica_store = open(&entries, &blobs);
    let mut replica = ReadReplica::load(replica_store.clone(), 0).await.unwrap();
    assert!(blobs.take_chunk_loads() > 3, "those of the state, and three or more of the manifest");

    write(ROUNDS).await;
    checkpoint(&owner, &journal, &mut replica).await;
    assert_eq!(blobs.take_chunk_loads(), 1);

    // Delete the oldest segments, which shifts the boundaries of the chunks.
    let commands =
        (0..PARTITIONS).map(|index| Command::MoveLogStart { partition: partition(index), to: Some(2) });
    owner.shard.submit(commands.collect(), Ack::Durable).await.unwrap();
    eventually(async || store.segments.list_except(&[]).await.unwrap().len() == ROUNDS - 1).await;
    write(ROUNDS + 1).await;
    checkpoint(&owner, &journal, &mut replica).await;
    assert!(replica_store.segments.list().await.unwrap() == store.segments.list().await.unwrap());
    let (follower, expected) = (reader(&replica), (2..ROUNDS + 2).map(|round| round.to_string()));
    assert_eq!(follower.values(PARTITIONS - 1, 2).await, expected.collect::<Vec<_>>());
    assert_eq!(follower.view(0).bytes(), owner.view(0).bytes());
}
