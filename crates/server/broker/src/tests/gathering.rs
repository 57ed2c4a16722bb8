//! Tests that a journal batches small requests together, without limiting the throughput of large ones.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use futures_util::{StreamExt as _, stream};
use klamm_env::{Clock, Env};
use klamm_model::{ShardId, StorageClass};
use klamm_protocol::ProduceRequest;
use klamm_records::{BatchBuilder, Codec, Compression};
use klamm_store::{
    Blobs, Pace,
    memory::{MemoryBlobs, MemoryStore},
};
use klamm_store_blobs::BlockCache;
use tokio::time::Instant;

use super::{Stores, TOPIC, broker, frame, new_topic, read, two_records};
use crate::{NoAclAuthorizer, ResponseAction, Session, Tunables};

/// A clock that follows Tokio's paused time.
struct PausedClock(Instant);

impl Clock for PausedClock {
    fn wall_ms(&self) -> i64 {
        0
    }

    fn monotonic(&self) -> Duration {
        self.0.elapsed()
    }
}

/// Returns the simulated time that an idempotent producer needs for 30 requests, with five in flight.
async fn time_to_produce(request_bytes: usize, pace: Pace, write_interval: Duration) -> Duration {
    let remote = |id| {
        let (journal, cache) = (Arc::new(MemoryStore::default()), BlockCache::new(1 << 20));
        let blobs: Arc<dyn Blobs> = Arc::new(MemoryBlobs::default());
        (id, klamm_store_blobs::open(id, journal, Arc::clone(&blobs), blobs, cache, pace))
    };
    let mut stores = Stores((0..4).map(ShardId).map(remote).collect());
    #[expect(clippy::disallowed_methods, reason = "this is the clock")]
    let clock: Arc<dyn Clock> = Arc::new(PausedClock(Instant::now()));
    let env = Env { clock: Arc::clone(&clock), ..Env::os() };
    let broker = broker(stores.start_in(env).await, Arc::new(NoAclAuthorizer)).await;
    broker.configs.set_tunables(Tunables { write_interval: Some(write_interval), ..Tunables::default() });
    broker.controller.change_topic(TOPIC, new_topic(StorageClass::Disk, 1)).await.unwrap();
    let address = |port| SocketAddr::from(([127, 0, 0, 1], port));
    let mut session = Session::open(broker, Arc::default(), address(9092), address(50_000));
    let (started, value) = (clock.monotonic(), vec![7; request_bytes]);
    let requests = stream::iter(0..30).map(|sequence| {
        let mut batch = BatchBuilder::new(Compression::of(Codec::None)).producer(9, 0, sequence);
        batch.push(0, None, Some(&value), &[]);
        let mut request = two_records(-1, None);
        request.topic_data[0].partition_data[0].records = Some(batch.build().unwrap().into());
        session.call(frame(9, &request)).1
    });
    for response in requests.buffered(5).collect::<Vec<_>>().await {
        let ResponseAction::Frame(segments) = response else { panic!("no response") };
        let frame = segments.concat();
        assert!(read::<ProduceRequest<'_>>(9, &frame).responses[0].partition_responses[0].error_code.is_ok());
    }
    clock.monotonic() - started
}

#[tokio::test(start_paused = true)]
async fn a_producer_with_full_requests_does_not_wait_for_the_interval() {
    assert!(time_to_produce(1_000_000, Pace::OBJECT, Duration::ZERO).await <= Pace::OBJECT.interval);
}

#[tokio::test(start_paused = true)]
async fn smaller_requests_wait_to_be_batched() {
    assert!(time_to_produce(400_000, Pace::OBJECT, Duration::ZERO).await >= 4 * Pace::OBJECT.interval);
}

#[tokio::test(start_paused = true)]
async fn write_interval_delays_only_small_requests() {
    let interval = Duration::from_millis(10);
    // The first five requests do not wait, and each further five take one interval.
    let paced = time_to_produce(100, Pace::DATABASE, interval).await;
    assert!((4 * interval..=6 * interval).contains(&paced), "{paced:?}");
    assert_eq!(time_to_produce(100_000, Pace::DATABASE, interval).await, Duration::ZERO);
    assert_eq!(time_to_produce(100, Pace::DATABASE, Duration::ZERO).await, Duration::ZERO);
}
