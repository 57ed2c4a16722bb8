//! Tests of competing owners on a shared store. A shard must be loadable, whatever a replaced owner still does.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use async_trait::async_trait;
use bytes::Bytes;
use klamm_env::Env;
use klamm_model::Slot;
use klamm_partition::{ProduceError, SequenceError};
use klamm_store::{
    Carrier, Head, Journal as _, Pace, ShardStore, Snapshots, StorageError, memory::MemoryStore,
};
use tokio::sync::{Notify, Semaphore};

use super::{
    RunningShard, SHARD, batch, config, eventually, full::sealed_without_head, journal::GatedJournal,
    merging::FaultySegments, serve,
};
use crate::{Partitions, Shard, ShardError, ShardState};

type PartitionShard = Shard<klamm_partition::Partitions>;

/// Opens one broker's handle to a store that several brokers share.
pub(super) fn shared_store(store: &Arc<MemoryStore>) -> ShardStore {
    ShardStore {
        journal: Arc::new(Carrier::new(Arc::clone(store), SHARD)),
        segments: Arc::clone(store) as _,
        snapshots: Arc::clone(store) as _,
        pace: Pace::LOCAL,
        is_shared: true,
        replication: None,
    }
}

/// A snapshot store whose `get` calls notify the test, wait for a permit, and can be made to fail.
struct GatedSnapshots {
    inner: Arc<MemoryStore>,
    /// The number of upcoming `get` calls that fail.
    failures: AtomicU32,
    get_started: Notify,
    get_permits: Semaphore,
}

impl GatedSnapshots {
    fn new(inner: &Arc<MemoryStore>, failures: u32, get_permits: usize) -> Arc<Self> {
        let (failures, get_permits) = (failures.into(), Semaphore::new(get_permits));
        Arc::new(Self { inner: Arc::clone(inner), failures, get_started: Notify::new(), get_permits })
    }
}

#[async_trait]
impl Snapshots for GatedSnapshots {
    async fn put(&self, name: &str, bytes: Bytes) -> Result<(), StorageError> {
        self.inner.put(name, bytes).await
    }
    async fn get(&self, name: &str) -> Result<Bytes, StorageError> {
        self.get_started.notify_one();
        self.get_permits.acquire().await.expect("never closed").forget();
        let fail = |left: u32| left.checked_sub(1);
        if self.failures.try_update(Ordering::Relaxed, Ordering::Relaxed, fail).is_ok() {
            return Err(StorageError::of_chunk(name, "503"));
        }
        Snapshots::get(&*self.inner, name).await
    }
    async fn list(&self) -> Result<Vec<String>, StorageError> {
        Snapshots::list(&*self.inner).await
    }
    async fn delete(&self, name: &str) -> Result<(), StorageError> {
        Snapshots::delete(&*self.inner, name).await
    }
}

#[tokio::test(start_paused = true)]
async fn transient_snapshot_errors_do_not_halt_the_shard() {
    let memory_store = Arc::new(MemoryStore::default());
    let written = write_until_checkpoint(&memory_store).await;
    let snapshots = GatedSnapshots::new(&memory_store, 3, 100);
    let store = ShardStore { snapshots: snapshots as _, ..shared_store(&memory_store) };
    let reloaded = serve(&store, 1000, 0).await;
    assert_eq!(reloaded.values(0, 0).await.len(), written);
}

#[tokio::test(start_paused = true)]
async fn replaced_owner_does_not_report_sequence_errors() {
    let memory_store = Arc::new(MemoryStore::default());
    let old = serve(&shared_store(&memory_store), 1000, 0).await;
    old.create(1).await;
    let sent = |sequence| batch("x", 0, Some((7, sequence)));
    old.send(0, sent(0)).await.unwrap().unwrap();
    let new = serve(&shared_store(&memory_store), 1000, 0).await;
    new.send(0, sent(1)).await.unwrap().unwrap();
    assert_eq!(new.shard.prove_ownership().await, Ok(()));
    // By the old owner's stale state, this batch would be out of sequence.
    assert_eq!(old.send(0, sent(2)).await, Err(ShardError::NotServing));
    let gap = SequenceError::OutOfOrder { expected: 2, got: 5 };
    eventually(
        async || matches!(old.send(0, sent(5)).await, Ok(Err(ProduceError::Sequence(found))) if found == gap),
    )
    .await;
}

#[tokio::test(start_paused = true)]
async fn replaced_owner_fails_the_ownership_proof() {
    let memory_store = Arc::new(MemoryStore::default());
    let old = serve(&shared_store(&memory_store), 1000, 0).await;
    assert_eq!(old.shard.prove_ownership().await, Ok(()));
    let _new = serve(&shared_store(&memory_store), 1000, 0).await;
    assert_eq!(old.shard.wait_until_durable().await, Ok(()), "it does not know yet");
    assert_eq!(old.shard.prove_ownership().await, Err(ShardError::NotServing));
}

/// An owner whose first checkpoint is the journal's head, and whose trim to a second checkpoint is blocked.
struct BlockedTrim {
    _owner: RunningShard,
    journal: Arc<GatedJournal>,
    head: Head,
    /// The number of records that the owner wrote.
    written: usize,
}

impl BlockedTrim {
    async fn over(memory_store: &Arc<MemoryStore>) -> Self {
        let inner = shared_store(memory_store).journal;
        let journal = Arc::new(GatedJournal { trims: Semaphore::new(1), ..GatedJournal::over(&inner) });
        let store = ShardStore { journal: Arc::clone(&journal) as _, ..shared_store(memory_store) };
        let owner = serve(&store, 1000, 0).await;
        owner.create(2).await;
        let mut written = 0;
        eventually(async || {
            owner.write(0, &"x".repeat(200)).await;
            written += 1;
            journal.trims_requested.load(Ordering::Relaxed) == 2
        })
        .await;
        let head = inner.head().await.unwrap().expect("the first checkpoint's");
        Self { _owner: owner, journal, head, written }
    }

    async fn move_head(&self) {
        self.journal.trims.add_permits(100);
        eventually(async || self.journal.head().await.unwrap().as_ref() != Some(&self.head)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_checkpoint_that_is_replaced_while_it_is_loaded_is_no_damage() {
    let memory_store = Arc::new(MemoryStore::default());
    let first = BlockedTrim::over(&memory_store).await;
    // The second owner reads the old head, and blocks while it loads that snapshot.
    let snapshots = GatedSnapshots::new(&memory_store, 0, 0);
    let store = ShardStore { snapshots: Arc::clone(&snapshots) as _, ..shared_store(&memory_store) };
    let loading = tokio::spawn(async move { serve(&store, 1000, 0).await });
    snapshots.get_started.notified().await;
    // Meanwhile the first owner, unaware that it was replaced, trims the journal and deletes the old head's chunks.
    first.move_head().await;
    tokio::time::sleep(Duration::from_millis(10)).await;
    snapshots.get_permits.add_permits(1000);
    let second = loading.await.expect("it serves");
    assert_eq!(second.values(0, 0).await.len(), first.written);
}

/// Writes records until the journal has a head, stops the shard, and returns the number of records.
async fn write_until_checkpoint(memory_store: &Arc<MemoryStore>) -> usize {
    let running = serve(&shared_store(memory_store), 1000, 0).await;
    running.create(1).await;
    let (journal, mut written) = (shared_store(memory_store).journal, 0);
    eventually(async || {
        running.write(0, &"x".repeat(200)).await;
        written += 1;
        journal.head().await.unwrap().is_some()
    })
    .await;
    running.shard.stop().await;
    written
}

#[tokio::test(start_paused = true)]
async fn reloads_if_a_segment_spans_a_replaced_head() {
    let memory_store = Arc::new(MemoryStore::default());
    let first = BlockedTrim::over(&memory_store).await;
    // The second owner has loaded that head's snapshot. Before it lists the segments, the first owner moves the head.
    let (store, segments) = FaultySegments::over(shared_store(&memory_store));
    segments.lists.forget_permits(Semaphore::MAX_PERMITS);
    *segments.end_override.lock() = Some((first.head.slot, first.head.slot.next()));
    let loading = tokio::spawn(async move { serve(&store, 1000, 0).await });
    segments.list_started.notified().await;
    first.move_head().await;
    segments.lists.add_permits(1000);
    let second = loading.await.expect("it serves");
    assert_eq!(*segments.end_override.lock(), None, "it was listed");
    assert_eq!(second.values(0, 0).await.len(), first.written);
}

#[tokio::test(start_paused = true)]
async fn halts_if_a_segment_spans_the_current_head() {
    let memory_store = Arc::new(MemoryStore::default());
    write_until_checkpoint(&memory_store).await;
    let journal = shared_store(&memory_store).journal;
    let head = journal.head().await.unwrap().expect("it is there").slot;
    let next = journal.tail().await.unwrap().next.slot;
    let (store, segments) = FaultySegments::over(shared_store(&memory_store));
    *segments.end_override.lock() = Some((head, head.next()));
    let (end, message) = (head.next(), halt_message(&store).await);
    assert_eq!(
        message,
        format!("segment 0 is damaged: it ends at slot {end}, over the head marker of slot {head}")
    );
    assert_eq!(journal.tail().await.unwrap().next.slot, next.next(), "one Takeover");
}

#[tokio::test(start_paused = true)]
async fn halts_if_a_segment_ends_beyond_the_journal() {
    let (store, _, running) = sealed_without_head(u32::MAX).await;
    running.shard.stop().await;
    let end = store.segments.list().await.unwrap()[0].slots.end;
    let next = store.journal.tail().await.unwrap().next.slot;
    let (store, segments) = FaultySegments::over(store);
    *segments.end_override.lock() = Some((end, Slot(next.0 + 7)));
    let message =
        format!("segment 0 is damaged: it ends at slot {}, but the journal at {}", next.0 + 7, next.next());
    assert_eq!(halt_message(&store).await, message);
    assert_eq!(store.journal.tail().await.unwrap().next.slot, next.next(), "one Takeover");
}

/// Starts a shard that can't be loaded, and returns the message with which it halts.
async fn halt_message(store: &ShardStore) -> String {
    let (_, view) = Partitions::new(Arc::clone(&store.segments), 0);
    let shard = PartitionShard::start(Env::os(), store.clone(), config(1000), view);
    let ready = tokio::time::timeout(Duration::from_secs(600), shard.ready()).await;
    assert!(ready.expect("the shard halts in time").is_err());
    match shard.state() {
        ShardState::Halted(halt) => halt.to_string(),
        other => panic!("{other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn does_not_load_entries_of_a_successor() {
    let memory_store = Arc::new(MemoryStore::default());
    let written = write_until_checkpoint(&memory_store).await;
    // The second owner has written its Takeover. Before it reads the journal, a third owner takes over and writes.
    let snapshots = GatedSnapshots::new(&memory_store, 0, 0);
    let store = ShardStore { snapshots: Arc::clone(&snapshots) as _, ..shared_store(&memory_store) };
    let loading = tokio::spawn(async move { serve(&store, 1 << 20, 0).await });
    snapshots.get_started.notified().await;
    let third = serve(&shared_store(&memory_store), 1 << 20, 0).await;
    third.write(0, "the third's").await;
    snapshots.get_permits.add_permits(1000);
    let second = loading.await.expect("it loads");
    assert!(second.epoch < third.epoch);
    assert_eq!(second.values(0, 0).await.len(), written, "what it took over");
    assert!(second.send(0, batch("lost", 0, None)).await.is_err(), "it is fenced");
    eventually(async || second.send(0, batch("the second's", 0, None)).await.is_ok()).await;
    let values = second.values(0, 0).await;
    assert_eq!(values[written..], ["the third's", "the second's"]);
}

#[tokio::test(start_paused = true)]
async fn takes_over_again_if_a_successor_has_sealed_entries() {
    let memory_store = Arc::new(MemoryStore::default());
    let written = write_until_checkpoint(&memory_store).await;
    // The second owner has written its Takeover. Before it lists the segments, a third owner takes over, writes and seals.
    let (store, segments) = FaultySegments::over(shared_store(&memory_store));
    segments.lists.forget_permits(Semaphore::MAX_PERMITS);
    let loading = tokio::spawn(async move { serve(&store, 1 << 20, 0).await });
    segments.list_started.notified().await;
    let replaced = shared_store(&memory_store).journal.tail().await.unwrap().next.slot;
    let inner = shared_store(&memory_store).journal;
    let slow = Arc::new(GatedJournal { trims: Semaphore::new(0), ..GatedJournal::over(&inner) });
    let third = serve(&ShardStore { journal: slow as _, ..shared_store(&memory_store) }, 1000, 0).await;
    let (sealed, mut more) = (shared_store(&memory_store).segments, 0);
    eventually(async || {
        third.write(0, &"y".repeat(200)).await;
        more += 1;
        sealed.list().await.unwrap().last().is_some_and(|info| info.slots.end > replaced)
    })
    .await;
    segments.lists.add_permits(1000);
    // The second owner finds that it was replaced, and takes the shard over again.
    let second = loading.await.expect("it loads");
    assert!(second.epoch > third.epoch);
    assert_eq!(second.values(0, 0).await.len(), written + more);
    assert!(third.send(0, batch("lost", 0, None)).await.is_err(), "it is fenced");
}
