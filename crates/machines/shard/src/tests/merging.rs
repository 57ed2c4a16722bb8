//! Tests of merging, which rewrites the live data that deletions and retention left in segments. It must free disk space and change nothing
//! else.

use std::{
    collections::BTreeMap,
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering},
    },
    time::Duration,
};

use klamm_env::{Disk, OpenMode, OsDisk};
use klamm_model::{Offset, PartitionId, Slot, TopicId};
use klamm_partition::{Command, Produce, Reply};
use klamm_records::{RecordIter, batches};
use klamm_store::{
    BatchAt, Extent, Merge, MergeKind, SegmentId, SegmentInfo, Segments, ShardStore, StorageError, Value,
    flatten,
};
use klamm_store_file::{FileStore, OpenedStore, Options};
use klamm_testing::TempDir;
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};

use super::{RunningShard, SHARD, batch, eventually, memory_store, serve};
use crate::{Ack, PartitionView, TimestampQuery};

const FILE_BYTES: u64 = 256 << 10;

pub(super) async fn open(folder: &TempDir) -> OpenedStore {
    let options = Options { file_bytes: FILE_BYTES, ..Options::default() };
    let fatal = Arc::new(|message| panic!("nothing is fatal here: {message}"));
    FileStore::open(Arc::new(OsDisk::default()), folder.path(), SHARD, options, fatal).await.unwrap()
}

fn id(topic: u8, index: i32) -> PartitionId {
    PartitionId { topic: TopicId([topic; 16]), index }
}

/// The expected log start offset and log end offset of each partition.
type Model = BTreeMap<PartitionId, (Offset, Offset)>;

fn value(partition: PartitionId, offset: Offset) -> String {
    let size = 500 + (offset as usize * 131 + partition.index as usize * 37) % 1200;
    format!("{}/{}/{offset}/{}", partition.topic.0[0], partition.index, "x".repeat(size))
}

async fn create(running: &RunningShard, model: &mut Model, topic: u8, partitions: i32) {
    let indexes = (0..partitions).map(|index| (index, 0, i64::MAX)).collect();
    let topic_id = TopicId([topic; 16]);
    running
        .shard
        .submit_one(Command::Create { topic: topic_id, partitions: indexes, forgotten_below: 0 })
        .await
        .unwrap();
    model.extend((0..partitions).map(|index| (id(topic, index), (0, 0))));
}

async fn drop_topic(running: &RunningShard, model: &mut Model, topic: u8) {
    running.shard.submit_one(Command::Drop { topic: TopicId([topic; 16]) }).await.unwrap();
    model.retain(|partition, _| partition.topic.0[0] != topic);
}

/// Writes the next record to each of these partitions, and returns the total size of the batches.
async fn write(running: &RunningShard, model: &mut Model, partitions: &[PartitionId]) -> u64 {
    let (mut commands, mut bytes) = (Vec::new(), 0);
    for partition in partitions {
        let next = &mut model.get_mut(partition).unwrap().1;
        let batch = batch(&value(*partition, *next), *next, None);
        bytes += batch.bytes().len() as u64;
        commands.push(Command::Produce(Produce {
            partition: *partition,
            batch,
            append_time: false,
            producer_expiration_ms: i64::MAX,
            foreign_producer: false,
            admits: klamm_partition::Admits::All,
            transaction: None,
        }));
        *next += 1;
    }
    for reply in running.shard.submit(commands, Ack::Durable).await.unwrap() {
        assert!(matches!(reply, Reply::Produced(Ok(_))), "{reply:?}");
    }
    bytes
}

async fn move_log_start(running: &RunningShard, model: &mut Model, partition: PartitionId, to: Offset) {
    let reply = running.shard.submit_one(Command::MoveLogStart { partition, to: Some(to) }).await.unwrap();
    assert!(matches!(reply, Reply::Moved(Ok(_))), "{reply:?}");
    model.get_mut(&partition).unwrap().0 = to;
}

pub(super) async fn values(running: &RunningShard, view: &PartitionView, mut from: Offset) -> Vec<String> {
    let mut values = Vec::new();
    loop {
        let fetched = running.partitions.read(view, from, 64 << 10, true).await.unwrap();
        if fetched.bytes == 0 {
            return values;
        }
        for raw in batches(&flatten(fetched.pieces)) {
            let raw = raw.unwrap();
            for record in RecordIter::new(&raw.payload(), raw.header().record_count) {
                values.push(String::from_utf8_lossy(record.unwrap().value.unwrap()).into_owned());
            }
            from = raw.header().next_offset();
        }
    }
}

/// Asserts that the shard has exactly the records of the model.
async fn check(running: &RunningShard, model: &Model) {
    for (partition, (log_start, end)) in model {
        let view = running.partitions.get(*partition).expect("it is there");
        let marks = view.watermarks();
        assert_eq!((marks.log_start, marks.high_watermark), (*log_start, *end), "{partition}");
        let expected: Vec<_> = (*log_start..*end).map(|offset| value(*partition, offset)).collect();
        assert!(values(running, &view, *log_start).await == expected, "{partition}");
        let middle = (log_start + end) / 2;
        let cap = klamm_records::DecompressCap::default();
        let query = TimestampQuery::AtOrAfter(middle);
        let found = running.partitions.find_by_time(&view, query, cap).await.unwrap();
        assert_eq!(found.map(|(found, _)| found.offset), (middle < *end).then_some(middle), "{partition}");
    }
}

/// Returns the size of all segments, and the exact size of the live batches in them. Returns None if a segment was deleted during the
/// count.
async fn measure(store: &ShardStore, model: &Model) -> Option<(u64, u64)> {
    let (mut bytes, mut live) = (0, 0);
    for info in store.segments.list().await.unwrap() {
        bytes += info.bytes;
        for extent in &info.extents {
            let Some((log_start, _)) = model.get(&extent.partition) else { continue };
            match store.segments.index(info.id, extent).await {
                Ok(batches) => {
                    let needed = batches.iter().filter(|batch| batch.last_offset >= *log_start);
                    live += needed.map(|batch| u64::from(batch.bytes)).sum::<u64>();
                }
                Err(StorageError::Absent(_)) => return None,
                Err(error) => panic!("{error}"),
            }
        }
    }
    Some((bytes, live))
}

/// Waits until the shard's background work has finished.
pub(super) async fn wait_until_idle(running: &RunningShard, store: &ShardStore) {
    let mut last: (Vec<SegmentInfo>, _) = (Vec::new(), None);
    let mut same = 0;
    for _ in 0..600 {
        tokio::time::sleep(Duration::from_millis(100)).await;
        let now = (store.segments.list().await.unwrap(), Some(running.partitions.segment_metrics()));
        let idle = store.segments.unsealed().is_empty() && store.segments.replaced().is_empty();
        same = if now == last && idle { same + 1 } else { 0 };
        if same == 10 {
            return;
        }
        last = now;
    }
    panic!("the background work does not finish");
}

/// Returns a pseudorandom number below `bound`, from a deterministic generator.
pub(super) fn next_random(state: &mut u64, bound: u64) -> u64 {
    *state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
    (*state >> 33) % bound
}

#[tokio::test]
async fn mixed_retention_keeps_the_disk_free() {
    let folder = TempDir::fast();
    let opened = open(&folder).await;
    let running = serve(&opened.store, FILE_BYTES, 64 << 10).await;
    let (mut model, mut seed, mut produced) = (Model::new(), 1, 0);
    // Topic 1 retains all records, topic 2 the last 30, and topic 3 the last 400. The other topics are created and deleted.
    for topic in 1..=3 {
        create(&running, &mut model, topic, 3).await;
    }
    let (mut oldest, mut newest) = (10, 10);
    for round in 0..900_u64 {
        if round.is_multiple_of(60) {
            create(&running, &mut model, newest, 2).await;
            newest += 1;
            if newest - oldest > 3 {
                drop_topic(&running, &mut model, oldest).await;
                oldest += 1;
            }
        }
        let known: Vec<_> = model.keys().copied().collect();
        let some: Vec<_> =
            (0..16).map(|_| known[next_random(&mut seed, known.len() as u64) as usize]).collect();
        produced += write(&running, &mut model, &some).await;
        if round.is_multiple_of(5) {
            for (topic, kept) in [(2, 30), (3, 400)] {
                let partition = id(topic, next_random(&mut seed, 3) as i32);
                let (log_start, end) = model[&partition];
                if end - kept > log_start {
                    move_log_start(&running, &mut model, partition, end - kept).await;
                }
            }
        }
        if round.is_multiple_of(150) {
            check(&running, &model).await;
        }
    }
    wait_until_idle(&running, &opened.store).await;
    let (bytes, live) = measure(&opened.store, &model).await.expect("no background work is running");
    let metrics = running.partitions.segment_metrics();
    let (amplification, rewritten) =
        (bytes as f64 / live as f64, metrics.merged_bytes as f64 / produced as f64);
    println!(
        "{produced} bytes produced, {bytes} in {} segments, {live} live: space amplification {amplification:.3}, \
         rewritten {rewritten:.3} of what was produced",
        metrics.segments
    );
    assert!(produced > 40 * FILE_BYTES && metrics.merged_bytes > 0 && live > 8 * FILE_BYTES);
    assert!(amplification < 1.5, "{bytes} bytes for {live}");
    assert!(rewritten < 2.0, "{} of {produced} were rewritten", metrics.merged_bytes);
    assert_eq!(metrics.bytes, bytes);
    assert!(metrics.live_bytes.abs_diff(live) * 20 < live, "an estimate: {metrics:?}, {live}");
    check(&running, &model).await;
    for _ in 0..2 {
        running.shard.stop().await;
        opened.files.close().await;
        let opened = open(&folder).await;
        let running = serve(&opened.store, FILE_BYTES, 0).await;
        check(&running, &model).await;
        wait_until_idle(&running, &opened.store).await;
        let (bytes, live) = measure(&opened.store, &model).await.expect("no background work is running");
        assert!(bytes < live * 3 / 2, "{bytes} bytes for {live}");
        write(&running, &mut model, &[id(1, 0), id(3, 2)]).await;
        check(&running, &model).await;
        running.shard.stop().await;
        opened.files.close().await;
    }
}

#[tokio::test]
async fn merges_do_not_affect_concurrent_readers() {
    let store = memory_store();
    let running = Arc::new(serve(&store, 20_000, 0).await);
    let mut model = Model::new();
    create(&running, &mut model, 1, 1).await;
    create(&running, &mut model, 2, 1).await;
    let retained = id(1, 0);
    for _ in 0..20 {
        write(&running, &mut model, &[retained]).await;
    }
    let (stop, stopped) = tokio::sync::watch::channel(false);
    let reader = tokio::spawn({
        let running = Arc::clone(&running);
        async move {
            let view = running.partitions.get(retained).unwrap();
            let mut reads = 0;
            while !*stopped.borrow() {
                let read = values(&running, &view, 0).await;
                for (offset, read) in (0..).zip(&read) {
                    assert!(*read == value(retained, offset));
                }
                assert!(read.len() >= 20);
                let cap = klamm_records::DecompressCap::default();
                let found = running.partitions.find_by_time(&view, TimestampQuery::AtOrAfter(10), cap).await;
                assert_eq!(found.unwrap().unwrap().0.offset, 10);
                reads += 1;
                tokio::task::yield_now().await;
            }
            reads
        }
    });
    for round in 0..300 {
        write(&running, &mut model, &[id(2, 0), id(2, 0), retained]).await;
        if round % 10 == 9 {
            let end = model[&id(2, 0)].1;
            move_log_start(&running, &mut model, id(2, 0), end - 1).await;
        }
    }
    eventually(async || running.partitions.segment_metrics().merged_bytes > 100_000).await;
    let _ = stop.send(true);
    assert!(reader.await.unwrap() > 10);
    check(&running, &model).await;
}

/// Fills several sealed segments with topic 1, which the tests keep, and topic 2, which they delete.
async fn fill_two_topics(running: &RunningShard, store: &ShardStore, model: &mut Model) {
    create(running, model, 1, 1).await;
    create(running, model, 2, 2).await;
    for _ in 0..150 {
        write(running, model, &[id(1, 0), id(2, 0), id(2, 1)]).await;
    }
    wait_until_idle(running, store).await;
}

#[tokio::test]
async fn damaged_segment_is_not_merged_and_affects_only_its_batch() {
    let folder = TempDir::fast();
    let opened = open(&folder).await;
    let running = serve(&opened.store, 32 << 10, 0).await;
    let mut model = Model::new();
    fill_two_topics(&running, &opened.store, &mut model).await;
    let segments = &opened.store.segments;
    let before = segments.list().await.unwrap();
    assert!(before.len() > 6, "{}", before.len());
    let bad = &before[3];
    let extent = bad.extents.iter().find(|extent| extent.partition == id(1, 0)).unwrap();
    let batch = segments.index(bad.id, extent).await.unwrap()[1];
    let klamm_store::Place::Segment { position, .. } = batch.place else { panic!("{batch:?}") };
    let path = folder.file(&format!("journal/{:020}.log", bad.id.first.0));
    let file = Disk::open(&OsDisk::default(), &path, OpenMode::Write).await.unwrap();
    file.write_at(position + 200, &mut [std::io::IoSlice::new(b"?")]).unwrap();

    drop_topic(&running, &mut model, 2).await;
    // Write until the last file with the deleted topic is trimmed.
    for _ in 0..60 {
        write(&running, &mut model, &[id(1, 0)]).await;
    }
    wait_until_idle(&running, &opened.store).await;
    let after = segments.list().await.unwrap();
    assert!(after.contains(bad), "its other batches are there to be read");
    assert!(
        after.iter().filter(|info| info.id.generation > 0).count() >= 2,
        "those before and behind it are merged"
    );
    let view = running.partitions.get(id(1, 0)).unwrap();
    for offset in 0..model[&id(1, 0)].1 {
        let read = running.partitions.read(&view, offset, 1, true).await;
        assert_eq!(read.is_ok(), offset != batch.base_offset, "offset {offset}: {:?}", read.err());
    }
}

/// A segment store wrapper that lets a test limit the free space, fail merges and deletions, and delay or alter listings.
pub(super) struct FaultySegments {
    inner: Arc<dyn Segments>,
    pub(super) room: AtomicU64,
    pub(super) room_owed: AtomicU64,
    /// If true, rolling to a new file fails for lack of space.
    pub(super) fails_rolls: AtomicBool,
    failures_left: AtomicU32,
    /// If set, the next listing reports the segment that ends at the first slot as ending at the second, as if another owner had sealed it.
    pub(super) end_override: Mutex<Option<(Slot, Slot)>>,
    /// Each listing takes one of these permits before it runs.
    pub(super) lists: Semaphore,
    pub(super) list_started: Notify,
}

impl FaultySegments {
    /// Wraps a store's segments. No fault is active at first.
    pub(super) fn over(store: ShardStore) -> (ShardStore, Arc<Self>) {
        let faulty = Arc::new(Self {
            inner: store.segments,
            room: u64::MAX.into(),
            room_owed: u64::MAX.into(),
            fails_rolls: false.into(),
            failures_left: 0.into(),
            end_override: Mutex::new(None),
            lists: Semaphore::new(Semaphore::MAX_PERMITS / 2),
            list_started: Notify::new(),
        });
        (ShardStore { segments: Arc::clone(&faulty) as Arc<dyn Segments>, ..store }, faulty)
    }

    fn inject_failure(&self) -> Result<(), StorageError> {
        let left =
            self.failures_left.try_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1));
        left.map_or(Ok(()), |_| Err(StorageError::no_response("no space")))
    }
}

#[async_trait::async_trait]
impl Segments for FaultySegments {
    fn active_bytes(&self) -> u64 {
        self.inner.active_bytes()
    }
    fn room(&self) -> u64 {
        self.inner.room().min(self.room.load(Ordering::Relaxed))
    }
    fn room_owed(&self) -> u64 {
        self.inner.room_owed().min(self.room_owed.load(Ordering::Relaxed))
    }
    async fn roll(&self, at: Slot) -> Result<(), StorageError> {
        if self.fails_rolls.load(Ordering::Relaxed) {
            return Err(StorageError::Full("no next file".to_owned()));
        }
        self.inner.roll(at).await
    }
    fn unsealed(&self) -> Vec<Range<Slot>> {
        self.inner.unsealed()
    }
    async fn seal(
        &self,
        slots: Range<Slot>,
        batches: Vec<(PartitionId, BatchAt)>,
    ) -> Result<SegmentInfo, StorageError> {
        self.inner.seal(slots, batches).await
    }
    async fn list_except(
        &self,
        skipped: &[SegmentId],
    ) -> Result<Vec<klamm_store::CompressedSegment>, StorageError> {
        self.list_started.notify_one();
        self.lists.acquire().await.expect("never closed").forget();
        let mut list = self.inner.list_except(skipped).await?;
        if let Some((end, reported_end)) = self.end_override.lock().take() {
            let info = list.iter_mut().find(|info| info.slots.end == end).expect("a segment ends there");
            info.slots.end = reported_end;
        }
        Ok(list)
    }
    async fn index(&self, id: SegmentId, extent: &Extent) -> Result<Vec<BatchAt>, StorageError> {
        self.inner.index(id, extent).await
    }
    async fn read(&self, batches: &[BatchAt]) -> Result<Vec<Value>, StorageError> {
        self.inner.read(batches).await
    }
    fn is_interleaved(&self) -> bool {
        self.inner.is_interleaved()
    }
    async fn merge(&self, merge: &Merge, kind: MergeKind) -> Result<Option<SegmentInfo>, StorageError> {
        self.inject_failure()?;
        self.inner.merge(merge, kind).await
    }
    fn replaced(&self) -> Vec<SegmentId> {
        self.inner.replaced()
    }
    async fn delete(&self, id: SegmentId) -> Result<(), StorageError> {
        self.inject_failure()?;
        self.inner.delete(id).await
    }
}

#[tokio::test(start_paused = true)]
async fn retries_failed_merges_and_deletions() {
    let (store, faulty) = FaultySegments::over(memory_store());
    let running = serve(&store, 32 << 10, 0).await;
    let mut model = Model::new();
    fill_two_topics(&running, &store, &mut model).await;
    let before = store.segments.list().await.unwrap().len();
    faulty.failures_left.store(5, Ordering::Relaxed);
    drop_topic(&running, &mut model, 2).await;
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(faulty.failures_left.load(Ordering::Relaxed), 0);
    let after = store.segments.list().await.unwrap();
    assert!(after.len() < before, "{after:?}");
    assert!(store.segments.replaced().is_empty() && running.partitions.segment_metrics().merged_bytes > 0);
    check(&running, &model).await;
}
