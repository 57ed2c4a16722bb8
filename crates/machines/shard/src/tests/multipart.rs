//! Tests of a large remote shard that combines its segments. No records are copied, and only the parts that change are rewritten.

use std::{
    collections::BTreeSet,
    ops::Range,
    sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    time::Duration,
};

use bytes::Bytes;
use klamm_store::{
    BlobInfo, Blobs, Keep, Pace, StorageError, Value,
    memory::{MemoryBlobs, MemoryStore},
};
use klamm_store_blobs::BlockCache;

use super::{
    compacting::{compact, keyed_batch, offsets},
    read_replica::{checkpoint, reader},
    *,
};
use crate::{ReadReplica, inspect_partitions};

const FILE_BYTES: u64 = 2000;
const ROUNDS: usize = 60;
/// The partition whose data makes the shard large enough for multipart segments of about 20 rounds.
const BALLAST_PARTITION: i32 = 2;

#[derive(Default)]
struct RemoteStores {
    journal: Arc<MemoryStore>,
    blobs: Arc<MemoryBlobs>,
    far: Option<Arc<MemoryBlobs>>,
}

impl RemoteStores {
    fn open(&self) -> ShardStore {
        let (journal, cache) = (Arc::clone(&self.journal) as _, BlockCache::new(1 << 20));
        let (log, index) = (Arc::clone(&self.blobs) as _, Arc::clone(&self.blobs) as _);
        match self.far.clone() {
            Some(far) => klamm_store_blobs::open_tiered(SHARD, journal, log, far, index, cache, Pace::LOCAL),
            None => klamm_store_blobs::open(SHARD, journal, log, index, cache, Pace::LOCAL),
        }
    }

    async fn names(&self, folder: &str) -> BTreeSet<String> {
        let all = self.blobs.list(&format!("shard-0001/{folder}")).await.unwrap();
        all.into_iter().map(|info| info.name).collect()
    }

    /// Writes one segment for each round, with a batch of partitions 0 and 1.  Nothing is combined yet.
    async fn fill(&self, key_of: impl Fn(usize) -> String) {
        let store = self.open();
        let running = serve_without_combining(&store, FILE_BYTES).await;
        running.create(3).await;
        running.write(BALLAST_PARTITION, &"x".repeat(1 << 20)).await;
        assert!(running.shard.checkpoint().await);
        for round in 0..ROUNDS {
            running.send(0, keyed_batch(&key_of(round), round)).await.unwrap().unwrap();
            running.write(1, &value(round)).await;
            assert!(running.shard.checkpoint().await);
        }
        settle(&running).await;
        assert_eq!(store.segments.list().await.unwrap().len(), ROUNDS + 1);
        running.shard.stop().await;
    }

    /// Starts an owner, and waits until it has combined the segments.
    async fn combine(&self) -> RunningShard {
        let running = serve(&self.open(), FILE_BYTES, 0).await;
        settle(&running).await;
        assert!(self.names("indexes").await.len() < ROUNDS / 2);
        running
    }

    async fn assert_nothing_is_missing_or_left_over(&self, running: RunningShard) {
        running.shard.stop().await;
        let store = self.open();
        let _next = serve(&store, FILE_BYTES, 0).await;
        let check = store.segments.check(&[]).await.unwrap();
        assert_eq!((check.missing, check.left_over), (vec![], vec![]));
    }
}

/// Lets the cleaner finish its jobs and delete the segments that it has replaced.
async fn settle(running: &RunningShard) {
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(running.shard.checkpoint().await);
    tokio::time::sleep(Duration::from_secs(1)).await;
}

fn value(round: usize) -> String {
    format!("{round:0>300}")
}

fn values(from: usize) -> Vec<String> {
    (from..ROUNDS).map(value).collect()
}

async fn delete_before(running: &RunningShard, index: i32, offset: i64) {
    running
        .shard
        .submit_one(Command::MoveLogStart { partition: partition(index), to: Some(offset) })
        .await
        .unwrap();
}

#[tokio::test(start_paused = true)]
async fn combining_copies_no_record() {
    let remote = RemoteStores::default();
    remote.fill(|round| round.to_string()).await;
    let parts = remote.names("segments").await;
    let running = remote.combine().await;
    assert_eq!(remote.names("segments").await, parts);
    assert_eq!(running.partitions.segment_metrics().merged_bytes, 0);
    running.shard.stop().await;

    let running = serve(&remote.open(), FILE_BYTES, 0).await;
    settle(&running).await;
    assert_eq!(running.values(1, 0).await, values(0), "after the next owner's sweep");
    let fetched = running.partitions.read(&running.view(1), 0, 1 << 20, true).await.unwrap();
    assert_eq!(fetched.end, 1, "a fetch stays in one part");
    remote.assert_nothing_is_missing_or_left_over(running).await;

    let lost = [parts.iter().nth(3).unwrap().clone()];
    remote.blobs.delete(&lost).await.unwrap();
    assert_eq!(
        inspect_partitions(&remote.open(), crate::Evidence::default()).await.unwrap().storage.missing,
        lost
    );
}

#[tokio::test(start_paused = true)]
async fn erasure_writes_only_the_parts_with_deleted_batches() {
    let remote = RemoteStores::default();
    remote.fill(|round| round.to_string()).await;
    let (running, before) = (remote.combine().await, remote.names("segments").await);
    delete_before(&running, 0, 2).await;
    delete_before(&running, 1, 6).await;
    assert_eq!(running.partitions.erase(&running.shard).await.unwrap(), 1);
    settle(&running).await;
    let after = remote.names("segments").await;
    assert_eq!(before.difference(&after).count(), 6);
    assert_eq!(
        after.difference(&before).count(),
        2,
        "four small remainders are joined, up to the size of a part"
    );
    for name in &after {
        let bytes = remote.blobs.get(name).await.unwrap().unwrap();
        let text = String::from_utf8_lossy(&bytes);
        assert!((1..6).all(|round| !text.contains(&value(round))), "{name}");
    }
    assert_eq!(running.values(1, 6).await, values(6));
    assert_eq!(running.values(0, 2).await.len(), ROUNDS - 2);

    for index in 0..2 {
        delete_before(&running, index, ROUNDS as i64).await;
    }
    settle(&running).await;
    assert_eq!(remote.names("segments").await.len(), 1, "the ballast");
    remote.assert_nothing_is_missing_or_left_over(running).await;
}

/// A blob store whose puts and deletions fail from the second put on, until `is_repaired` is set.
struct FailingBlobs {
    inner: Arc<MemoryBlobs>,
    puts: AtomicUsize,
    is_repaired: AtomicBool,
}

impl FailingBlobs {
    fn check(&self) -> Result<(), StorageError> {
        let is_up = self.puts.load(Relaxed) < 2 || self.is_repaired.load(Relaxed);
        if is_up { Ok(()) } else { Err(StorageError::Unavailable("an outage".to_owned())) }
    }
}

#[async_trait::async_trait]
impl Blobs for FailingBlobs {
    async fn put(&self, name: &str, value: Value) -> Result<(), StorageError> {
        self.puts.fetch_add(1, Relaxed);
        self.check()?;
        self.inner.put(name, value).await
    }
    async fn get(&self, name: &str) -> Result<Option<Bytes>, StorageError> {
        self.inner.get(name).await
    }
    async fn get_range(&self, name: &str, range: Range<u64>) -> Result<Option<Bytes>, StorageError> {
        self.inner.get_range(name, range).await
    }
    async fn list(&self, folder: &str) -> Result<Vec<BlobInfo>, StorageError> {
        self.inner.list(folder).await
    }
    async fn delete(&self, names: &[String]) -> Result<(), StorageError> {
        self.check()?;
        self.inner.delete(names).await
    }
}

#[tokio::test(start_paused = true)]
async fn a_merge_that_fails_leaves_no_copy_of_records() {
    let remote = RemoteStores::default();
    remote.fill(|round| round.to_string()).await;
    remote.combine().await.shard.stop().await;
    let (puts, is_repaired) = Default::default();
    let log = Arc::new(FailingBlobs { inner: Arc::clone(&remote.blobs), puts, is_repaired });
    let (journal, index) = (Arc::clone(&remote.journal) as _, Arc::clone(&remote.blobs) as _);
    let cache = BlockCache::new(1 << 20);
    let store = klamm_store_blobs::open(SHARD, journal, Arc::clone(&log) as _, index, cache, Pace::LOCAL);
    let running = serve(&store, FILE_BYTES, 0).await;
    delete_before(&running, 0, 10).await;
    assert!(running.partitions.erase(&running.shard).await.is_err());
    log.is_repaired.store(true, Relaxed);
    for index in 0..2 {
        delete_before(&running, index, ROUNDS as i64).await;
    }
    settle(&running).await;
    settle(&running).await;
    assert_eq!(remote.names("segments").await.len(), 1, "the ballast");
}

#[tokio::test(start_paused = true)]
async fn compaction_writes_only_the_parts_that_change() {
    let remote = RemoteStores::default();
    remote
        .fill(|round| if [5, 7, 50].contains(&round) { "same".to_owned() } else { round.to_string() })
        .await;
    let (running, before) = (remote.combine().await, remote.names("segments").await);
    assert_eq!(compact(&running).await, ROUNDS as i64);
    settle(&running).await;
    assert_eq!(before.difference(&remote.names("segments").await).count(), 2);
    running.shard.stop().await;

    let running = serve(&remote.open(), FILE_BYTES, 0).await;
    let expected: Vec<_> = (0..ROUNDS as i64).filter(|offset| ![5, 7].contains(offset)).collect();
    assert_eq!(offsets(&running, 0).await, expected);
    assert_eq!(running.values(1, 0).await, values(0));
}

#[tokio::test(start_paused = true)]
async fn parts_are_tiered_and_repaired_individually() {
    let far = Arc::new(MemoryBlobs::default());
    let remote = RemoteStores { far: Some(Arc::clone(&far)), ..RemoteStores::default() };
    remote.fill(|round| round.to_string()).await;
    let (running, parts) = (remote.combine().await, remote.names("segments").await);
    let all = |_| Some(Keep { since_ms: None, bytes: None });
    running.partitions.tier([7; 16], &all).await.unwrap();
    assert_eq!(far.list("shard-0001/segments").await.unwrap().len(), parts.len());

    let damaged = [parts.iter().nth(3).unwrap().clone()];
    let mut bytes = remote.blobs.get(&damaged[0]).await.unwrap().unwrap().to_vec();
    *bytes.last_mut().unwrap() ^= 1;
    remote.blobs.delete(&damaged).await.unwrap();
    remote.blobs.put(&damaged[0], vec![bytes.into()]).await.unwrap();
    assert_eq!(running.values(1, 0).await, values(0));
    assert_eq!(parts.difference(&remote.names("segments").await).collect::<Vec<_>>(), [&damaged[0]]);

    running.partitions.tier([7; 16], &|_| None).await.unwrap();
    assert_eq!(remote.names("segments").await, BTreeSet::new());
    assert_eq!(running.values(1, 0).await, values(0));
}

#[tokio::test(start_paused = true)]
async fn a_read_replica_follows_a_combination() {
    let remote = RemoteStores::default();
    remote.fill(|round| round.to_string()).await;
    let mut replica = ReadReplica::load(remote.open(), 0).await.unwrap();
    let store = remote.open();
    let trims = tokio::sync::Semaphore::new(0);
    let journal = Arc::new(journal::GatedJournal { trims, ..journal::GatedJournal::over(&store.journal) });
    let owner = serve(&ShardStore { journal: Arc::clone(&journal) as _, ..store }, FILE_BYTES, 0).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    checkpoint(&owner, &journal, &mut replica).await;
    eventually(async || remote.names("indexes").await.len() < ROUNDS / 2).await;
    let follower = reader(&replica);
    assert_eq!(follower.values(1, 0).await, values(0));
    assert_eq!(follower.view(1).bytes(), owner.view(1).bytes());
}

pub(super) fn parse_batch(bytes: &Bytes) -> Option<klamm_store::BatchAt> {
    let batch = validate(klamm_records::batches(bytes).next()?.ok()?, &Limits::broker()).ok()?;
    let header = batch.header();
    Some(klamm_store::BatchAt {
        base_offset: header.base_offset,
        last_offset: header.last_offset(),
        time: klamm_store::BatchTime::of(header.max_timestamp, 0),
        place: klamm_store::Place::Journal { key: crate::Evidence::default().end, at: 0 },
        bytes: header.batch_bytes() as u32,
    })
}

#[tokio::test(start_paused = true)]
async fn parts_are_found_and_repaired_without_a_manifest() {
    use klamm_store::Segments as _;
    let remote = RemoteStores::default();
    remote.fill(|round| round.to_string()).await;
    remote.combine().await.shard.stop().await;
    let lost = remote.names("segments").await.into_iter().nth(5).unwrap();
    remote.blobs.delete(&[lost]).await.unwrap();
    let (journal, blobs) = (Arc::new(MemoryStore::default()), Arc::clone(&remote.blobs) as Arc<dyn Blobs>);
    let shard = Arc::new(klamm_store_blobs::RemoteShard::new(
        SHARD,
        journal,
        Arc::clone(&blobs),
        blobs,
        BlockCache::new(1 << 20),
    ));
    assert!(shard.load_remaining_segments(Vec::new(), &|_| true, parse_batch).await.unwrap().1.is_empty());
    for expected_faults in [1, 0] {
        let (mut batches, mut faults) = (0, 0);
        for info in shard.list().await.unwrap() {
            let scan = shard.scan_segment(info.id, parse_batch).await.unwrap();
            batches += scan.runs.iter().map(|(_, run)| run.len()).sum::<usize>();
            faults += scan.faults.len();
            if !scan.faults.is_empty() {
                shard
                    .rewrite_segment((Some(info.id), info.slots), Vec::new(), Epoch(99), parse_batch)
                    .await
                    .unwrap();
            }
        }
        assert_eq!((batches, faults), (1 + 2 * (ROUNDS - 1), expected_faults));
    }
}

#[tokio::test(start_paused = true)]
async fn leftovers_stay_for_the_grace_period_unless_their_records_are_compacted() {
    let (remote, sweep_grace) = (RemoteStores::default(), Duration::from_secs(3600));
    remote.fill(|_| "key".to_owned()).await;
    let copy_of = |name: &String| format!("{}fffff", &name[..name.len() - 5]);
    let names = Vec::from_iter(remote.names("segments").await);
    let leftovers = [copy_of(&names[0]), copy_of(&names[5])];
    for name in &leftovers {
        remote.blobs.put(name, vec!["x".into()]).await.unwrap();
    }
    let are_left = async || {
        let names = remote.names("segments").await;
        leftovers.each_ref().map(|name| names.contains(name))
    };
    let store = remote.open();
    let (partitions, view) = Partitions::new(Arc::clone(&store.segments), 0);
    let shard = Shard::start(Env::os(), store, ShardConfig { sweep_grace, ..config(FILE_BYTES) }, view);
    let running = RunningShard { epoch: shard.ready().await.unwrap(), shard, partitions };
    settle(&running).await;
    assert_eq!(are_left().await, [true, true]);
    assert_eq!(compact(&running).await, ROUNDS as i64);
    assert_eq!(are_left().await, [true, false]);
    tokio::time::sleep(sweep_grace).await;
    assert_eq!(are_left().await, [false, false]);
}
