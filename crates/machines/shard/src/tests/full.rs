//! Tests that a full disk rejects only the commands that need space.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use klamm_model::Slot;
use klamm_partition::{Command, ProduceError, Reply, SequenceError};
use klamm_store::{EntryKind, Head, Journal, ShardStore, Snapshots, StorageError, flatten};

use super::{
    RunningShard, TOPIC, batch, eventually, journal::GatedJournal, memory_store, merging::FaultySegments,
    partition, produce, serve,
};
use crate::{Ack, ShardState, checkpoint::Checkpoint};

/// Creates a store that reports `free_bytes` of free space.
fn store_with_free_space(free_bytes: u64) -> (ShardStore, Arc<FaultySegments>) {
    let (store, segments) = FaultySegments::over(memory_store());
    segments.room.store(free_bytes, Ordering::Relaxed);
    (store, segments)
}

#[tokio::test]
async fn rejects_batches_after_one_that_did_not_fit() {
    let (store, _) = store_with_free_space(1000);
    let running = serve(&store, 1 << 30, 1 << 20).await;
    // A producer that may have been forgotten can start at any sequence. Its first batch is too large. If its second were accepted, the
    // first would be out of sequence forever.
    let create = Command::Create { topic: TOPIC, partitions: vec![(0, 0, i64::MAX)], forgotten_below: 2 };
    running.shard.submit_one(create).await.unwrap();
    let commands = vec![
        produce(0, batch(&"large".repeat(1000), 0, Some((1, 0)))),
        produce(0, batch("small", 0, Some((1, 1)))),
    ];
    let replies = running.shard.submit(commands, Ack::Durable).await.unwrap();
    assert!(
        replies.iter().all(|reply| matches!(reply, Reply::Produced(Err(ProduceError::Full)))),
        "{replies:?}"
    );
    running.send(0, batch("small", 0, Some((1, 0)))).await.unwrap().expect("there is room for it alone");
}

#[tokio::test]
async fn a_new_producers_second_batch_waits_for_its_first() {
    let (store, segments) = store_with_free_space(1000);
    let running = serve(&store, 1 << 30, 1 << 20).await;
    running.create(1).await;
    let large = || batch(&"large".repeat(1000), 0, Some((1, 0)));
    let small = || batch("small", 0, Some((1, 1)));
    // The two batches are in flight together, but the shard decides them in separate rounds.
    assert_eq!(running.send(0, large()).await.unwrap(), Err(ProduceError::Full));
    assert_eq!(running.send(0, small()).await.unwrap().map(|_| 0), out_of_order(0, 1));
    segments.room.store(u64::MAX, Ordering::Relaxed);
    assert_eq!(running.send(0, small()).await.unwrap().map(|_| 0), out_of_order(0, 1));
    running.send(0, large()).await.unwrap().unwrap();
    running.send(0, small()).await.unwrap().unwrap();
}

#[tokio::test]
async fn acknowledges_a_duplicate_on_a_full_disk() {
    let (store, segments) = store_with_free_space(u64::MAX);
    let running = serve(&store, 1 << 30, 1 << 20).await;
    running.create(1).await;
    // Suppose that the response to this batch is lost. The disk then has no space for a batch of its size, but enough for smaller ones.
    let large = || batch(&"large".repeat(1000), 0, Some((1, 0)));
    let written = running.send(0, large()).await.unwrap().unwrap();
    segments.room.store(1000, Ordering::Relaxed);
    for next in 1..=4 {
        // The duplicate needs no space. If it were rejected, it would drop out of the window while its successors are accepted.
        assert_eq!(
            running.send(0, large()).await.unwrap().map(|produced| produced.base_offset),
            Ok(written.base_offset)
        );
        running.send(0, batch("small", 0, Some((1, next)))).await.unwrap().expect("there is room for it");
    }
    let new = batch(&"large".repeat(1000), 0, Some((1, 5)));
    assert_eq!(running.send(0, new).await.unwrap(), Err(ProduceError::Full));
}

fn out_of_order(expected: i32, got: i32) -> Result<i64, ProduceError> {
    Err(ProduceError::Sequence(SequenceError::OutOfOrder { expected, got }))
}

#[tokio::test]
async fn reports_invalid_batches_on_a_full_disk() {
    let (store, segments) = store_with_free_space(u64::MAX);
    let running = serve(&store, 1 << 30, 1 << 20).await;
    running.create(1).await;
    running.send(0, batch("a", 0, Some((1, 0)))).await.unwrap().unwrap();
    segments.room.store(0, Ordering::Relaxed);
    let gap = running.send(0, batch("c", 0, Some((1, 2)))).await.unwrap();
    assert_eq!(gap.map(|_| 0), out_of_order(1, 2));
    let elsewhere = running.send(9, batch("b", 0, None)).await.unwrap();
    assert_eq!(elsewhere, Err(ProduceError::UnknownPartition));
    assert_eq!(running.send(0, batch("b", 0, Some((1, 1)))).await.unwrap(), Err(ProduceError::Full));
}

#[tokio::test]
async fn retries_a_roll_without_space_and_keeps_serving() {
    let (store, segments) = store_with_free_space(u64::MAX);
    let running = serve(&store, 4000, 0).await;
    running.create(1).await;
    segments.fails_rolls.store(true, Ordering::Relaxed);
    let values: Vec<_> = (0..20).map(|number| format!("{number}/{}", "x".repeat(500))).collect();
    for value in &values[..10] {
        running.write(0, value).await;
    }
    assert!(store.segments.active_bytes() > 4000, "a roll is due");
    assert_eq!(running.values(0, 0).await, values[..10], "readers go on");
    // Records can be deleted even on a disk without any free space.
    segments.room.store(0, Ordering::Relaxed);
    assert_eq!(running.send(0, batch("x", 0, None)).await.unwrap(), Err(ProduceError::Full));
    let deleted =
        running.shard.submit_one(Command::MoveLogStart { partition: partition(0), to: Some(5) }).await;
    assert!(matches!(deleted, Ok(Reply::Moved(Ok(5)))), "{deleted:?}");
    segments.room.store(u64::MAX, Ordering::Relaxed);
    segments.fails_rolls.store(false, Ordering::Relaxed);
    for value in &values[10..] {
        running.write(0, value).await;
    }
    assert_eq!(running.shard.state(), ShardState::Serving(running.epoch), "it never lost its journal");
    eventually(async || !store.segments.list().await.unwrap().is_empty()).await;
    assert_eq!(running.values(0, 5).await, values[5..]);
}

#[tokio::test]
async fn promised_work_is_limited_to_the_reserve() {
    let (store, segments) = store_with_free_space(0);
    segments.room_owed.store(400, Ordering::Relaxed);
    let running = serve(&store, 1 << 30, 0).await;
    let create = |indexes: std::ops::Range<i32>| Command::Create {
        topic: TOPIC,
        partitions: indexes.map(|index| (index, 0, i64::MAX)).collect(),
        forgotten_below: 0,
    };
    // The first command fits. The second does not, so the third, which is in the same entry, is rejected too.
    let commands = vec![create(0..10), create(10..20), create(20..21)];
    let replies = running.shard.submit(commands, Ack::Durable).await.unwrap();
    assert!(matches!(replies[..], [Reply::Done, Reply::Full, Reply::Full]), "{replies:?}");
    assert_eq!(running.shard.state(), ShardState::Serving(running.epoch));
    assert!(
        running.partitions.get(partition(9)).is_some() && running.partitions.get(partition(10)).is_none()
    );
    segments.room_owed.store(u64::MAX, Ordering::Relaxed);
    assert!(matches!(running.shard.submit_one(create(0..21)).await, Ok(Reply::Done)));
}

/// Starts a shard with one sealed file, on a journal whose next `failures` trims fail. The head must later move without a second file.
pub(super) async fn sealed_without_head(failures: u32) -> (ShardStore, Arc<GatedJournal>, RunningShard) {
    let memory_store = memory_store();
    let journal = Arc::new(GatedJournal {
        trim_failures_left: failures.into(),
        ..GatedJournal::over(&memory_store.journal)
    });
    let store = ShardStore { journal: Arc::clone(&journal) as Arc<dyn Journal>, ..memory_store };
    let running = serve(&store, 4000, 0).await;
    running.create(1).await;
    for _ in 0..10 {
        running.write(0, &"x".repeat(500)).await;
    }
    eventually(async || journal.trim_failures_left.load(Ordering::Relaxed) < failures).await;
    (store, journal, running)
}

#[tokio::test(start_paused = true)]
async fn free_space_cuts_the_load_backoff_short() {
    let (store, segments) = store_with_free_space(0);
    segments.room_owed.store(0, Ordering::Relaxed);
    let journal = Arc::new(GatedJournal::over(&store.journal));
    journal.full.store(true, Ordering::Relaxed);
    let store = ShardStore { journal: Arc::clone(&journal) as Arc<dyn Journal>, ..store };
    let loading = tokio::spawn(async move { serve(&store, 4000, 0).await });
    // Wait until the backoff is long, so that only the check for free space can trigger a prompt load.
    tokio::time::sleep(Duration::from_secs(65)).await;
    let tries = journal.failed_appends.load(Ordering::Relaxed);
    assert!((6..8).contains(&tries), "{tries} tries");
    journal.full.store(false, Ordering::Relaxed);
    segments.room_owed.store(1000, Ordering::Relaxed);
    let running = tokio::time::timeout(Duration::from_secs(2), loading).await;
    running.expect("there is space").expect("it serves");
}

/// A snapshot store that has space for only `remaining_puts` more chunks.
struct LimitedSnapshots {
    inner: Arc<dyn Snapshots>,
    remaining_puts: AtomicU32,
}

#[async_trait::async_trait]
impl Snapshots for LimitedSnapshots {
    async fn put(&self, name: &str, bytes: bytes::Bytes) -> Result<(), StorageError> {
        let fewer = |left: u32| left.checked_sub(1);
        match self.remaining_puts.try_update(Ordering::Relaxed, Ordering::Relaxed, fewer) {
            Ok(_) => self.inner.put(name, bytes).await,
            Err(_) => Err(StorageError::of_chunk(name, "no space")),
        }
    }
    async fn get(&self, name: &str) -> Result<bytes::Bytes, StorageError> {
        self.inner.get(name).await
    }
    async fn list(&self) -> Result<Vec<String>, StorageError> {
        self.inner.list().await
    }
    async fn delete(&self, name: &str) -> Result<(), StorageError> {
        self.inner.delete(name).await
    }
}

#[tokio::test(start_paused = true)]
async fn each_restart_sweeps_the_incomplete_snapshot() {
    let memory_store = memory_store();
    let snapshots =
        Arc::new(LimitedSnapshots { inner: Arc::clone(&memory_store.snapshots), remaining_puts: 2.into() });
    let store = ShardStore { snapshots: Arc::clone(&snapshots) as _, ..memory_store };
    let mut running = serve(&store, 4000, 0).await;
    running.create(2000).await;
    running.write(0, "first").await;
    for _ in 0..5 {
        eventually(async || snapshots.remaining_puts.load(Ordering::Relaxed) == 0).await;
        assert_eq!(store.snapshots.list().await.unwrap().len(), 2, "only two chunks fit");
        running.shard.stop().await;
        snapshots.remaining_puts.store(2, Ordering::Relaxed);
        running = serve(&store, 4000, 0).await;
    }
    snapshots.remaining_puts.store(1000, Ordering::Relaxed);
    wait_for_head(&store).await;
    running.shard.stop().await;
    assert!(store.snapshots.list().await.unwrap().len() > 2, "the snapshot is larger than the space was");
    assert_eq!(serve(&store, 4000, 0).await.values(0, 0).await, ["first"]);
}

/// Returns the head marker for the first checkpoint in the journal.
async fn first_checkpoint(store: &ShardStore) -> Head {
    let entries = store.journal.read(Slot(0), usize::MAX).await.unwrap();
    let entry =
        entries.iter().find(|entry| entry.header.kind == EntryKind::Checkpoint).expect("there is one");
    let checkpoint = Checkpoint::decode(flatten(entry.payload.clone())).unwrap();
    let at = &entries[checkpoint.slot.0 as usize].header;
    assert_eq!(at.key.slot, checkpoint.slot);
    Head { slot: checkpoint.slot, key_epoch: at.key.epoch, hash: at.hash(), checkpoint: checkpoint.encode() }
}

#[tokio::test(start_paused = true)]
async fn a_replaced_owner_may_make_its_checkpoint_the_head_late() {
    let (store, journal, running) = sealed_without_head(u32::MAX).await;
    running.shard.stop().await;
    let head = first_checkpoint(&store).await;
    let second = serve(&store, 1 << 30, 0).await;
    second.write(0, "more").await;
    tokio::time::sleep(Duration::from_secs(10)).await;
    second.shard.stop().await;
    journal.inner.trim(head.clone()).await.unwrap();
    assert_eq!(store.journal.head().await.unwrap(), Some(head));
    assert_eq!(serve(&store, 1 << 30, 0).await.values(0, 0).await.len(), 11);
}

async fn wait_for_head(store: &ShardStore) {
    eventually(async || store.journal.head().await.unwrap().is_some()).await;
}

#[tokio::test(start_paused = true)]
async fn a_head_that_had_no_space_is_written_later() {
    let (store, journal, running) = sealed_without_head(1).await;
    wait_for_head(&store).await;
    assert_eq!(journal.trim_failures_left.load(Ordering::Relaxed), 0);
    assert_eq!(running.values(0, 0).await.len(), 10);
}

#[tokio::test(start_paused = true)]
async fn a_head_that_had_no_space_is_written_after_a_restart() {
    let (store, journal, running) = sealed_without_head(u32::MAX).await;
    running.shard.stop().await;
    assert!(store.journal.head().await.unwrap().is_none());
    journal.trim_failures_left.store(0, Ordering::Relaxed);
    let running = serve(&store, 1 << 30, 0).await;
    wait_for_head(&store).await;
    assert_eq!(running.values(0, 0).await.len(), 10);
    running.write(0, "it goes on").await;
    running.shard.stop().await;
    assert_eq!(serve(&store, 1 << 30, 0).await.values(0, 0).await.len(), 11);
}
