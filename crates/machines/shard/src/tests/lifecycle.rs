//! Tests of restarts, checkpoints and deletions.

use std::{sync::Arc, time::Duration};

use klamm_env::Env;
use klamm_model::{Epoch, Slot};
use klamm_partition::{Command, ProduceError, SequenceError};
use klamm_store::{
    Claim, Entry, EntryKind, Head, Header, Nonce, ShardStore, StorageError, Written, acquire, entry::crc32c,
};

use super::{SHARD, TOPIC, config, eventually, journal::GatedJournal, memory_store, partition, serve};
use crate::{
    Partitions, Shard, ShardConfig, ShardState,
    checkpoint::{Checkpoint, Chunk},
    tests::batch,
};

#[tokio::test]
async fn records_survive_restarts() {
    let store = memory_store();
    let mut expected = Vec::new();
    for start in 0..5 {
        let running = serve(&store, 3000, 2000).await;
        assert_eq!(running.epoch.0, start + 1, "each owner has a new epoch");
        running.create(1).await;
        for number in 0..30 {
            let value = format!("{start}-{number}-{}", "x".repeat(100));
            assert_eq!(running.write(0, &value).await, expected.len() as i64);
            expected.push(value);
        }
        assert_eq!(running.values(0, 0).await, expected);
        running.shard.stop().await;
    }
    assert!(store.journal.head().await.unwrap().is_some(), "checkpoints were made");
    let running = serve(&store, 3000, 0).await;
    assert_eq!(running.values(0, 0).await, expected);
    assert_eq!(running.view(0).watermarks().high_watermark, 150);
    assert_eq!(running.view(0).epoch_of(0).unwrap().0, 1);
    assert_eq!(running.view(0).epoch_of(149).unwrap().0, 5);
}

#[tokio::test]
async fn producers_are_remembered_over_checkpoints_and_restarts() {
    let store = memory_store();
    let running = serve(&store, 1000, 0).await;
    running.create(1).await;
    for sequence in 0..20 {
        let value = format!("{sequence:0>100}");
        running.send(0, batch(&value, 0, Some((5, sequence)))).await.unwrap().unwrap();
    }
    eventually(async || store.journal.head().await.unwrap().is_some()).await;
    running.shard.stop().await;
    let running = serve(&store, 1000, 0).await;
    let duplicate = running.send(0, batch(&format!("{:0>100}", 18), 0, Some((5, 18)))).await.unwrap();
    assert_eq!(duplicate.unwrap().base_offset, 18);
    let gap = running.send(0, batch("gap", 0, Some((5, 21)))).await.unwrap();
    assert_eq!(gap, Err(ProduceError::Sequence(SequenceError::OutOfOrder { expected: 20, got: 21 })));
    assert_eq!(running.view(0).watermarks().high_watermark, 20);
}

#[tokio::test]
async fn dropping_a_topic_frees_its_segments() {
    let store = memory_store();
    let running = serve(&store, 2000, 0).await;
    running.create(1).await;
    for number in 0..200 {
        running.write(0, &format!("{number:0>100}")).await;
    }
    eventually(async || store.segments.list().await.unwrap().len() > 1).await;
    let view = running.view(0);
    running.shard.submit_one(Command::Drop { topic: TOPIC }).await.unwrap();
    // Wait for sealing: the file may have batches of the deleted topic, and this test, unlike a real cluster, reuses the topic id.
    eventually(async || store.segments.unsealed().is_empty()).await;
    assert!(running.partitions.get(partition(0)).is_none());
    assert_eq!(running.partitions.read(&view, 0, 1, true).await.err(), Some(crate::ReadError::Dropped));
    assert_eq!(running.send(0, batch("v", 0, None)).await.unwrap(), Err(ProduceError::UnknownPartition));
    // Segments below the head are deleted at once, and the others after the next checkpoints.
    running.create(1).await;
    eventually(async || {
        running.write(0, &"y".repeat(100)).await;
        let live = store.segments.list().await.unwrap();
        live.iter().all(|info| info.extents.iter().all(|extent| extent.last_offset < 200)) && live.len() <= 6
    })
    .await;
    assert_eq!(running.values(0, 0).await.len(), running.view(0).watermarks().high_watermark as usize);
}

/// A snapshot store that fails every `put`, so that a sealed file never gets its checkpoint.
struct FailingSnapshots;

#[async_trait::async_trait]
impl klamm_store::Snapshots for FailingSnapshots {
    async fn put(&self, name: &str, _: bytes::Bytes) -> Result<(), klamm_store::StorageError> {
        Err(klamm_store::StorageError::of_chunk(name, "no"))
    }
    async fn get(&self, name: &str) -> Result<bytes::Bytes, klamm_store::StorageError> {
        Err(klamm_store::StorageError::of_chunk(name, "no"))
    }
    async fn list(&self) -> Result<Vec<String>, klamm_store::StorageError> {
        Ok(Vec::new())
    }
    async fn delete(&self, _: &str) -> Result<(), klamm_store::StorageError> {
        Ok(())
    }
}

#[tokio::test]
async fn crash_between_seal_and_checkpoint_loses_nothing() {
    let store = memory_store();
    let broken =
        klamm_store::ShardStore { snapshots: std::sync::Arc::new(FailingSnapshots), ..store.clone() };
    let running = serve(&broken, 2000, 0).await;
    running.create(1).await;
    let expected: Vec<String> = (0..30).map(|number| format!("{number:0>100}")).collect();
    for value in &expected {
        running.write(0, value).await;
    }
    eventually(async || store.segments.list().await.unwrap().len() == 1).await;
    running.shard.stop().await;
    assert!(store.journal.head().await.unwrap().is_none());

    let running = serve(&store, 2000, 0).await;
    assert_eq!(running.values(0, 0).await, expected);
    for value in &expected {
        running.write(0, value).await;
    }
    eventually(async || {
        running.write(0, "more").await;
        store.journal.head().await.unwrap().is_some()
    })
    .await;
    assert_eq!(running.values(0, 0).await[..60], [&expected[..], &expected[..]].concat());
}

/// Creates a store with a sealed file, followed by a checkpoint of this `epoch` whose chunk does not match the replayed state.
async fn store_with_mismatched_checkpoint(epoch: Epoch) -> ShardStore {
    let store = memory_store();
    let broken = ShardStore { snapshots: Arc::new(FailingSnapshots), ..store.clone() };
    let running = serve(&broken, 2000, 0).await;
    running.create(1).await;
    for number in 0..30 {
        running.write(0, &format!("{number:0>100}")).await;
    }
    eventually(async || store.segments.list().await.unwrap().len() == 1).await;
    running.shard.stop().await;
    let slot = store.segments.list().await.unwrap()[0].slots.end;
    let claim = Claim {
        shard: SHARD,
        writer: 2,
        nonce: Nonce([9; 16]),
        time_ms: 0,
        epoch_above: Epoch(0),
        only_at: None,
    };
    let owner = acquire(&*store.journal, claim).await.unwrap();
    let chunks = vec![Chunk { hash: 7, saved_at: slot }];
    let payload = vec![Checkpoint { slot, epoch, chunks, segments: Vec::new() }.encode()];
    let header = Header {
        kind: EntryKind::Checkpoint,
        shard: SHARD,
        key: owner.next,
        epoch: owner.epoch,
        writer: 2,
        nonce: owner.nonce,
        previous: owner.hash,
        durable: owner.next.slot,
        time_ms: 0,
        payload_bytes: payload[0].len() as u32,
        payload_crc: crc32c([&payload[0][..]]),
    };
    store.journal.append(Entry { header, payload }, Written::ignore()).await.unwrap();
    store
}

#[tokio::test]
async fn a_checkpoint_that_differs_from_the_replayed_state_halts_the_shard() {
    let store = store_with_mismatched_checkpoint(Epoch(2)).await;
    let (_, view) = Partitions::new(Arc::clone(&store.segments), 0);
    let shard = Shard::start(Env::os(), store, config(2000), view);
    let message = shard.ready().await.expect_err("it halts").to_string();
    assert!(message.contains("differs from the state"), "{message}");
    // A version 1 checkpoint is not compared with the replayed state.
    let running = serve(&store_with_mismatched_checkpoint(Epoch(0)).await, 2000, 0).await;
    assert_eq!(running.values(0, 0).await.len(), 30);
}

#[tokio::test]
async fn halts_if_head_and_checkpoint_have_different_slots() {
    let store = memory_store();
    let running = serve(&store, 1 << 30, 0).await;
    running.create(1).await;
    running.shard.stop().await;
    let next_key = store.journal.tail().await.unwrap().next;
    let claim = Claim {
        shard: SHARD,
        writer: 2,
        nonce: Nonce([9; 16]),
        time_ms: 0,
        epoch_above: Epoch(0),
        only_at: None,
    };
    let hash = acquire(&*store.journal, claim).await.unwrap().hash;
    let checkpoint =
        Checkpoint { slot: Slot(0), epoch: Epoch(1), chunks: Vec::new(), segments: Vec::new() }.encode();
    let head = Head { slot: next_key.slot, key_epoch: next_key.epoch, hash, checkpoint };
    store.journal.trim(head).await.unwrap();
    let (_, view) = Partitions::new(Arc::clone(&store.segments), 0);
    let shard = Shard::start(Env::os(), store, config(1 << 30), view);
    let message = shard.ready().await.expect_err("it halts").to_string();
    assert!(message.contains("of other slots"), "{message}");
}

/// Starts a shard whose loads fail until the test makes its journal readable.
fn start_unloadable_shard() -> (Shard<klamm_partition::Partitions>, Arc<GatedJournal>) {
    let store = memory_store();
    let journal = Arc::new(GatedJournal::over(&store.journal));
    *journal.read_error.lock() = Some(StorageError::no_response("no answer"));
    let (_, view) = Partitions::new(Arc::clone(&store.segments), 0);
    let store = ShardStore { journal: Arc::clone(&journal) as _, ..store };
    (Shard::start(Env::os(), store, config(1 << 30), view), journal)
}

#[tokio::test(start_paused = true)]
async fn failed_loads_back_off_and_recover_within_a_minute() {
    let (shard, journal) = start_unloadable_shard();
    tokio::time::sleep(Duration::from_secs(600)).await;
    *journal.read_error.lock() = None;
    let epoch = tokio::time::timeout(Duration::from_secs(60), shard.ready()).await.expect("soon").unwrap();
    assert!((10..40).contains(&epoch.0), "each attempt uses one epoch: {epoch:?}");
}

#[tokio::test(start_paused = true)]
async fn stops_loading_when_all_handles_are_dropped() {
    let (shard, gated) = start_unloadable_shard();
    let journal = Arc::downgrade(&gated);
    drop(gated);
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert!(journal.upgrade().is_some(), "it tries again");
    drop(shard);
    tokio::time::sleep(Duration::from_secs(120)).await;
    assert!(journal.upgrade().is_none(), "the store is released");
}

#[tokio::test]
async fn records_before_the_log_start_are_gone() {
    let store = memory_store();
    let running = serve(&store, 2000, 0).await;
    running.create(1).await;
    for number in 0..60 {
        running.send(0, batch(&format!("{number:0>100}"), 1000 - number, None)).await.unwrap().unwrap();
    }
    eventually(async || store.segments.list().await.unwrap().len() > 1).await;
    let moved = running
        .shard
        .submit_one(Command::MoveLogStart { partition: partition(0), to: Some(50) })
        .await
        .unwrap();
    assert!(matches!(moved, klamm_partition::Reply::Moved(Ok(50))));
    let check = async |running: &super::RunningShard| {
        let view = running.view(0);
        assert_eq!((view.watermarks().log_start, view.watermarks().high_watermark), (50, 60));
        let below = running.partitions.read(&view, 49, 100, true).await;
        assert_eq!(below.err(), Some(crate::ReadError::OutOfRange));
        assert_eq!(running.values(0, 50).await.len(), 10);
        let query = crate::TimestampQuery::Max;
        let found =
            running.partitions.find_by_time(&view, query, klamm_records::DecompressCap::default()).await;
        assert_eq!(found.unwrap().unwrap().0.offset, 50);
    };
    check(&running).await;
    eventually(async || {
        let infos = store.segments.list().await.unwrap();
        infos.iter().all(|info| info.extents.iter().all(|extent| extent.last_offset >= 50))
    })
    .await;
    running.shard.stop().await;
    check(&serve(&store, 2000, 0).await).await;
}

#[tokio::test]
async fn conditional_takeover_fails_if_another_broker_has_written() {
    let store = memory_store();
    let seen = store.journal.tail().await.unwrap().next.slot;
    let running = serve(&store, 1 << 30, 0).await;
    let (_, view) = Partitions::new(Arc::clone(&store.segments), 0);
    let late = ShardConfig { only_at: Some(seen), ..config(1 << 30) };
    let shard = Shard::start(Env::os(), store, late, view);
    shard.ready().await.expect_err("it has an owner");
    assert_eq!(shard.state(), ShardState::Replaced);
    running.create(1).await;
}

#[tokio::test(start_paused = true)]
async fn takeover_waits_for_its_permit() {
    let store = memory_store();
    let running = serve(&store, 1 << 30, 0).await;
    let (_, view) = Partitions::new(Arc::clone(&store.segments), 0);
    let (permit, is_permitted) = tokio::sync::watch::channel(false);
    let config = ShardConfig {
        permit: crate::TakeoverPermit::when(move || *is_permitted.borrow()),
        ..config(1 << 30)
    };
    let shard = Shard::start(Env::os(), store.clone(), config, view);
    tokio::time::sleep(Duration::from_secs(10)).await;
    running.create(1).await;
    assert_eq!((running.shard.state(), shard.state()), (ShardState::Serving(Epoch(1)), ShardState::Loading));
    permit.send_replace(true);
    assert_eq!(shard.ready().await, Ok(Epoch(2)));
}
