//! Tests of a remote shard whose topics differ in their lifetimes and rates, and of checkpoints beside many idle producers.

use std::{collections::BTreeMap, time::Duration};

use klamm_model::FormatLevel;
use klamm_store::{Blobs, Lifetime, Lifetimes, Pace, Segments as _, memory::MemoryBlobs};
use klamm_store_blobs::{BlockCache, RemoteShard, shard_store};

use super::{multipart::parse_batch, *};

const FILE_BYTES: u64 = 64 << 10;
const SHORT_LIVED: PartitionId = PartitionId { topic: TopicId([8; 16]), index: 0 };

#[derive(Default)]
struct RemoteStores {
    journal: Arc<MemoryStore>,
    blobs: Arc<MemoryBlobs>,
}

impl RemoteStores {
    /// Below the oldest served level, it writes as the releases of that level did: without parts by lifetime, or pages of producers.
    async fn serve(&self, level: FormatLevel) -> (RunningShard, Arc<RemoteShard>) {
        let lifetimes = Lifetimes::new(FILE_BYTES);
        if level >= FormatLevel::OLDEST_SERVED {
            lifetimes.set_lookup(|topic| Some(Lifetime::new(None, (topic != TOPIC).then_some(1), false)));
        }
        let (journal, blobs) = (Arc::clone(&self.journal) as _, Arc::clone(&self.blobs) as Arc<dyn Blobs>);
        let remote = RemoteShard::new(SHARD, journal, Arc::clone(&blobs), blobs, BlockCache::new(1 << 20));
        let remote = Arc::new(remote.with_lifetimes(Arc::new(lifetimes)));
        let store = shard_store(Arc::clone(&remote), Pace::LOCAL);
        let (partitions, view) = Partitions::new(Arc::clone(&store.segments), 0);
        (
            start(Env::os(), &store, FILE_BYTES, partitions, view.with_format_level(move || level)).await,
            remote,
        )
    }

    /// Returns the size of each blob in a folder.
    async fn sizes(&self, folder: &str) -> BTreeMap<String, u64> {
        let all = self.blobs.list(&format!("shard-0001/{folder}")).await.unwrap();
        all.into_iter().map(|info| (info.name, info.bytes)).collect()
    }

    /// Returns the total size of the blobs in a folder that `before` lacks.
    async fn new_bytes(&self, folder: &str, before: &BTreeMap<String, u64>) -> u64 {
        self.sizes(folder)
            .await
            .iter()
            .filter(|(name, _)| !before.contains_key(*name))
            .map(|(_, bytes)| bytes)
            .sum()
    }
}

/// Writes a segment for each round, with one batch of each topic.
async fn fill(running: &RunningShard, rounds: usize, [long_bytes, short_bytes]: [usize; 2]) -> Vec<String> {
    running.create(1).await;
    let create =
        Command::Create { topic: SHORT_LIVED.topic, partitions: vec![(0, 0, i64::MAX)], forgotten_below: 0 };
    running.shard.submit_one(create).await.unwrap();
    let values: Vec<_> = (0..rounds).map(|round| format!("{round:0>long_bytes$}")).collect();
    for value in &values {
        let Command::Produce(short) = produce(0, batch(&"s".repeat(short_bytes), 0, None)) else { panic!() };
        running
            .shard
            .submit_one(Command::Produce(Produce { partition: SHORT_LIVED, ..short }))
            .await
            .unwrap();
        running.write(0, value).await;
        assert!(running.shard.checkpoint().await);
    }
    settle(running).await;
    values
}

async fn settle(running: &RunningShard) {
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(running.shard.checkpoint().await);
    tokio::time::sleep(Duration::from_secs(1)).await;
}

#[tokio::test(start_paused = true)]
async fn an_expiring_topic_copies_no_other() {
    for (level, is_copied) in [(FormatLevel(3), true), (FormatLevel::NEWEST, false)] {
        let stores = RemoteStores::default();
        let (running, _) = stores.serve(level).await;
        let values = fill(&running, 6, [10_000, 30_000]).await;
        let before = stores.sizes("segments").await;
        running.shard.submit_one(Command::MoveLogStart { partition: SHORT_LIVED, to: None }).await.unwrap();
        settle(&running).await;
        assert!(stores.sizes("segments").await.values().sum::<u64>() < 6 * 15_000);
        assert_eq!(stores.new_bytes("segments", &before).await > 0, is_copied);
        running.shard.stop().await;
        assert_eq!(stores.serve(level).await.0.values(0, 0).await, values);
    }
}

#[tokio::test(start_paused = true)]
async fn small_parts_are_joined_with_their_segments() {
    let stores = RemoteStores::default();
    let (running, _) = stores.serve(FormatLevel::NEWEST).await;
    let values = fill(&running, 16, [100, 2000]).await;
    let small = stores.sizes("segments").await.into_values().filter(|bytes| *bytes < 1000);
    assert!(small.count() <= 8);
    assert_eq!(running.values(0, 0).await, values);
}

#[tokio::test(start_paused = true)]
async fn batches_are_found_in_their_parts_without_an_index() {
    for (short_bytes, expected_runs) in [(30_000, 2), (10_000, 0)] {
        let stores = RemoteStores::default();
        let (running, remote) = stores.serve(FormatLevel::NEWEST).await;
        fill(&running, 1, [10_000, short_bytes]).await;
        stores.blobs.delete(&Vec::from_iter(stores.sizes("indexes").await.into_keys())).await.unwrap();
        let scan = remote.scan_segment(remote.list().await.unwrap()[0].id, parse_batch).await.unwrap();
        assert_eq!((scan.runs.len(), scan.faults.len()), (expected_runs, 1), "twins can't be told apart");
        assert!(scan.runs.iter().all(|(id, run)| (*id == SHORT_LIVED) == (run[0].bytes > 20_000)));
    }
}

#[tokio::test(start_paused = true)]
async fn the_only_batch_of_an_extent_is_read_without_its_index() {
    let stores = RemoteStores::default();
    let (running, _) = stores.serve(FormatLevel(3)).await;
    let values = fill(&running, 5, [10, 30_000]).await;
    running.shard.stop().await;
    stores.blobs.delete(&Vec::from_iter(stores.sizes("indexes").await.into_keys())).await.unwrap();
    let (running, _) = stores.serve(FormatLevel(3)).await;
    assert_eq!(running.values(0, 0).await, values);
    let short_lived = running.partitions.get(SHORT_LIVED).unwrap();
    assert!(running.partitions.read(&short_lived, 4, 1, true).await.unwrap().bytes > 30_000);
}

#[tokio::test(start_paused = true)]
async fn a_checkpoint_saves_only_the_producers_that_changed() {
    const PARTITIONS: i32 = 20;
    let first_batches = |id| (0..PARTITIONS).map(move |index| produce(index, batch("", 0, Some((id, 0)))));
    let stores = RemoteStores::default();
    let (running, _) = stores.serve(FormatLevel(3)).await;
    running.create(PARTITIONS).await;
    running.shard.submit((0..3000).flat_map(first_batches).collect(), Ack::Durable).await.unwrap();
    settle(&running).await;
    running.shard.stop().await;

    let (running, _) = stores.serve(FormatLevel::NEWEST).await;
    for index in 0..PARTITIONS {
        running
            .shard
            .submit_one(Command::MoveLogStart { partition: partition(index), to: None })
            .await
            .unwrap();
    }
    settle(&running).await;
    let before = stores.sizes("snapshots").await;
    running.shard.submit(first_batches(3000).collect(), Ack::Durable).await.unwrap();
    assert!(running.shard.checkpoint().await);
    let (written, total) = (stores.new_bytes("snapshots", &before).await, before.values().sum::<u64>());
    assert!(total > 3_000_000 && written < total / 2, "{written} of {total}");
    running.shard.stop().await;

    let (running, _) = stores.serve(FormatLevel::NEWEST).await;
    for id in [0, 1500, 3000] {
        let retry = running.send(7, batch("", 0, Some((id, 0)))).await.unwrap();
        assert_eq!(retry.unwrap().base_offset, id, "it is a duplicate");
    }
}
