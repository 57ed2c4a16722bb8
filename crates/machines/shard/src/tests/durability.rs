//! Tests that no reply is released before its entry is durable, and that a fenced owner acknowledges nothing more.

use std::{
    sync::Arc,
    task::{Context, Poll, Wake, Waker},
    time::Duration,
};

use futures_util::FutureExt as _;
use klamm_env::Env;
use klamm_model::{Epoch, Slot};
use klamm_partition::Command;
use klamm_store::{Claim, Item, Journal, Nonce, ShardStore, StorageError, acquire};
use parking_lot::Mutex;
use tokio::{sync::Semaphore, time::timeout};

use super::{SHARD, TOPIC, config, journal::GatedJournal, memory_store, produce, serve};
use crate::{Ack, Image, Shard, ShardError, ShardState, tests::batch};

/// Creates a store that reports its first entry with records as durable, and each later one only when the test adds a permit.
fn gated() -> (ShardStore, Arc<GatedJournal>) {
    gated_after(Duration::ZERO)
}

fn gated_after(write_time: Duration) -> (ShardStore, Arc<GatedJournal>) {
    let store = memory_store();
    let gate = Arc::new(GatedJournal {
        appends: Semaphore::new(1),
        write_time,
        ..GatedJournal::over(&store.journal)
    });
    (ShardStore { journal: Arc::clone(&gate) as Arc<dyn Journal>, ..store }, gate)
}

const SHORT_WAIT: Duration = Duration::from_millis(30);

#[tokio::test]
async fn replies_and_reads_wait_for_durability() {
    let (store, gate) = gated();
    let running = serve(&store, 1 << 30, 1 << 20).await;
    running.create(1).await; // uses the only permit

    let first = running.send(0, batch("a", 0, Some((1, 0))));
    tokio::pin!(first);
    assert!(timeout(SHORT_WAIT, &mut first).await.is_err(), "not durable");
    assert_eq!(running.view(0).watermarks().high_watermark, 0, "not shown");
    // A duplicate and a rejection depend on state that is not durable yet, so their replies wait too.
    let duplicate = running.send(0, batch("a", 0, Some((1, 0))));
    let refused = running.send(0, batch("z", 0, Some((1, 9))));
    tokio::pin!(duplicate, refused);
    assert!(timeout(SHORT_WAIT, &mut duplicate).await.is_err());
    assert!(timeout(SHORT_WAIT, &mut refused).await.is_err());
    gate.appends.add_permits(1);
    assert_eq!(first.await.unwrap().unwrap().base_offset, 0);
    assert_eq!(duplicate.await.unwrap().unwrap().base_offset, 0);
    assert!(refused.await.unwrap().is_err());
    assert_eq!(running.view(0).watermarks().high_watermark, 1);
}

#[tokio::test]
async fn written_ack_does_not_wait_for_durability() {
    // The write is delayed, so that no other event wakes the shard when it completes.
    let (store, _gate) = gated_after(SHORT_WAIT);
    let running = serve(&store, 1 << 30, 1 << 20).await;
    running.create(1).await;
    let replies = running.shard.submit(vec![produce(0, batch("a", 0, None))], Ack::Written);
    assert!(
        timeout(Duration::from_secs(30), replies).await.expect("acks=1 does not wait for the sync").is_ok()
    );
    assert_eq!(running.view(0).watermarks().high_watermark, 0, "readers see what is durable only");
}

#[tokio::test]
async fn appends_are_pipelined() {
    let (store, gate) = gated();
    let running = serve(&store, 1 << 30, 1 << 20).await;
    running.create(1).await;
    let sends: Vec<_> = (0..10).map(|i| running.send(0, batch(&format!("{i}"), 0, None))).collect();
    let all = futures_util::future::join_all(sends);
    tokio::pin!(all);
    assert!(timeout(SHORT_WAIT, &mut all).await.is_err());
    gate.appends.add_permits(100);
    let offsets: Vec<_> = all.await.into_iter().map(|sent| sent.unwrap().unwrap().base_offset).collect();
    assert_eq!(offsets, (0..10).collect::<Vec<_>>());
}

/// Takes the shard over as another broker, and returns the new epoch.
async fn fence(store: &ShardStore) -> Epoch {
    let nonce = Nonce(Env::os().entropy.bytes16());
    let claim = Claim { shard: SHARD, writer: 2, nonce, time_ms: 0, epoch_above: Epoch(0), only_at: None };
    acquire(&*store.journal, claim).await.unwrap().epoch
}

#[tokio::test]
async fn a_fenced_owner_acknowledges_nothing_and_loads_again() {
    let store = memory_store();
    let running = serve(&store, 1 << 30, 1 << 20).await;
    running.create(1).await;
    running.write(0, "mine").await;
    assert_eq!(fence(&store).await, Epoch(2));
    assert_eq!(running.send(0, batch("lost", 0, None)).await, Err(ShardError::NotServing));
    // The fenced owner takes the shard back, and has exactly the acknowledged records.
    super::eventually(async || running.send(0, batch("later", 0, None)).await.is_ok()).await;
    let values = running.values(0, 0).await;
    assert_eq!(values[0], "mine");
    assert!(!values.contains(&"lost".to_owned()));
    assert!(running.view(0).epoch_of(1).unwrap() > Epoch(2));
}

/// A waker that records the shard's state at the moment when a waiting request is woken.
struct StateRecorder {
    shard: Shard<klamm_partition::Partitions>,
    state_at_wake: Mutex<Option<ShardState>>,
}

impl Wake for StateRecorder {
    fn wake(self: Arc<Self>) {
        self.state_at_wake.lock().get_or_insert(self.shard.state());
    }
}

/// Otherwise a caller would see the shard as still serving, and would retry without waiting for the reloaded state.
#[tokio::test]
async fn lost_request_reports_shard_as_loading() {
    let store = memory_store();
    let running = serve(&store, 1 << 30, 1 << 20).await;
    running.create(1).await;
    fence(&store).await;
    let recorder = Arc::new(StateRecorder { shard: running.shard.clone(), state_at_wake: Mutex::new(None) });
    let mut lost = running.send(0, batch("lost", 0, None)).boxed();
    let waker = Waker::from(Arc::clone(&recorder));
    assert!(lost.poll_unpin(&mut Context::from_waker(&waker)).is_pending());
    super::eventually(async || recorder.state_at_wake.lock().is_some()).await;
    assert_eq!(*recorder.state_at_wake.lock(), Some(ShardState::Loading));
    assert_eq!(lost.poll_unpin(&mut Context::from_waker(&waker)), Poll::Ready(Err(ShardError::NotServing)));
}

#[tokio::test]
async fn halts_and_reports_damage_found_on_reload() {
    let (store, gate) = gated();
    let running = serve(&store, 1 << 30, 1 << 20).await;
    running.create(1).await;
    fence(&store).await;
    *gate.read_error.lock() = Some(StorageError::Damaged(Item::Slot(Slot(0)), "a flipped bit".to_owned()));
    assert_eq!(running.send(0, batch("lost", 0, None)).await, Err(ShardError::NotServing));
    let halt = timeout(Duration::from_secs(30), running.shard.halted()).await.expect("the shard halts");
    assert!(halt.to_string().contains("a flipped bit"), "{halt}");
    assert_eq!(halt.fault(), Some(klamm_store::Fault::Damaged));
    assert_eq!(running.send(0, batch("later", 0, None)).await, Err(ShardError::NotServing));
    running.shard.stop().await;
}

#[tokio::test]
async fn image_keeps_its_state_during_a_reload() {
    let (store, gate) = gated();
    let (image, view) = Image::<klamm_partition::Partitions>::new();
    let shard = Shard::start(Env::os(), store.clone(), config(1 << 30), view);
    shard.ready().await.unwrap();
    let create =
        |index| Command::Create { topic: TOPIC, partitions: vec![(index, 0, i64::MAX)], forgotten_below: 0 };
    shard.submit_one(create(0)).await.unwrap(); // uses the only permit
    let partitions = || image.load().iter().count();
    assert_eq!(partitions(), 1);
    fence(&store).await;
    *gate.read_error.lock() = Some(StorageError::no_response("no answer"));
    assert_eq!(shard.submit_one(create(1)).await.err(), Some(ShardError::NotServing));
    super::eventually(async || shard.state() == ShardState::Loading).await;
    tokio::time::sleep(SHORT_WAIT).await;
    assert_eq!(partitions(), 1, "it loads, and readers see what was durable");
    *gate.read_error.lock() = None;
    gate.appends.add_permits(100);
    super::eventually(async || shard.submit_one(create(2)).await.is_ok()).await;
    assert_eq!(partitions(), 2);
}

#[tokio::test]
async fn a_request_whose_caller_is_gone_is_not_written() {
    let running = serve(&memory_store(), 1 << 20, 1 << 20).await;
    running.create(1).await;
    let submit = |value| {
        running.shard.submit_revocable(
            vec![produce(0, batch(value, 0, None))],
            Ack::Durable,
            0,
            crate::Patience::None,
        )
    };
    // The first poll queues the request, and the shard's task does not run before the future is dropped.
    assert!(futures_util::FutureExt::now_or_never(submit("withdrawn")).is_none());
    submit("awaited").await.unwrap();
    assert_eq!(running.values(0, 0).await, ["awaited"]);
}
