//! Where a log should begin, wherever its batches are stored.

use std::{
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
    time::Duration,
};

use klamm_env::{Clock, Env};
use klamm_partition::{Command, Reply};
use klamm_records::DecompressCap;
use klamm_store::ShardStore;
use klamm_testing::TempDir;

use super::{Served, eventually, memory, merging::open, partition, serve, serve_in};
use crate::{Keep, TimestampQuery, tests::batch};

fn value(number: i64) -> String {
    format!("{number:0>200}")
}

impl Served {
    async fn retention_start_offset(&self, since_ms: Option<i64>, bytes: Option<u64>) -> i64 {
        self.partitions.retention_start_offset(&self.view(0), &Keep { since_ms, bytes }).await.unwrap()
    }

    async fn begin_at(&self, to: i64) {
        let moved =
            self.shard.submit_one(Command::MoveLogStart { partition: partition(0), to: Some(to) }).await;
        assert!(matches!(moved, Ok(Reply::Moved(Ok(start))) if start == to), "{moved:?}");
    }
}

#[tokio::test]
async fn the_start_is_exact_to_a_batch_in_every_source() {
    for file_bytes in [1 << 30, 4000] {
        let store = memory();
        let served = serve(&store, file_bytes, 0).await;
        served.create(2).await;
        assert_eq!(served.retention_start_offset(Some(i64::MAX), Some(0)).await, 0, "an empty partition");
        for number in 0..100 {
            served.send(0, batch(&value(number), number, None)).await.unwrap().unwrap();
            served.write(1, "other").await;
        }
        if file_bytes == 4000 {
            eventually(async || store.segments.list().await.unwrap().len() > 3).await;
        }
        let size = served.view(0).bytes() / 100;
        for start in [0, 1, 7, 50, 98, 100] {
            assert_eq!(served.retention_start_offset(Some(start), None).await, start);
            let keep = (100 - start as u64) * size;
            assert_eq!(served.retention_start_offset(None, Some(keep)).await, start);
            assert_eq!(served.retention_start_offset(None, Some(keep.saturating_sub(1))).await, start);
            assert_eq!(served.retention_start_offset(Some(1), Some(keep)).await, start.max(1));
        }
        // What lies before the start does not count, also in the segment that it lies in.
        for start in [3, 5, 41] {
            served.begin_at(start).await;
            assert_eq!(served.retention_start_offset(None, Some((100 - start as u64) * size)).await, start);
            assert_eq!(served.view(0).bytes(), (100 - start as u64) * size, "its index was read");
            assert_eq!(
                served.retention_start_offset(None, Some((90 - start as u64) * size)).await,
                start + 10
            );
            assert_eq!(served.retention_start_offset(Some(2), None).await, start, "never back");
            assert_eq!(served.retention_start_offset(Some(start + 1), None).await, start + 1);
        }
        served.begin_at(100).await;
        assert_eq!(served.retention_start_offset(Some(i64::MAX), Some(0)).await, 100);
        served.send(0, batch("new", 5, None)).await.unwrap().unwrap();
        assert_eq!(served.retention_start_offset(Some(5), None).await, 100);
        assert_eq!(served.retention_start_offset(Some(6), None).await, 101);
    }
}

/// A clock that shows what the test set.
#[derive(Default)]
struct Hands(AtomicI64);

impl Clock for Hands {
    fn wall_ms(&self) -> i64 {
        self.0.load(Ordering::Relaxed)
    }

    fn monotonic(&self) -> Duration {
        Duration::ZERO
    }
}

impl Served {
    /// A shard whose partition 0 has 100 batches without timestamps, each appended a millisecond after the one before.
    async fn without_timestamps(store: &ShardStore, file_bytes: u64) -> Self {
        let clock = Arc::new(Hands::default());
        let env = Env { clock: Arc::clone(&clock) as Arc<dyn Clock>, ..Env::os() };
        let served = serve_in(env, store, file_bytes, 0).await;
        served.create(2).await;
        for number in 0..100 {
            clock.0.store(number, Ordering::Relaxed);
            served.send(0, batch(&value(number), -1, None)).await.unwrap().unwrap();
            served.send(1, batch(&value(number).repeat(5), number, None)).await.unwrap().unwrap();
        }
        served
    }

    /// Each of them ages from its append, and clients see no timestamp.
    async fn ages(&self) {
        for start in [0, 1, 7, 50, 98, 100] {
            assert_eq!(self.retention_start_offset(Some(start), None).await, start);
        }
        let view = self.view(0);
        let query = |query| self.partitions.find_by_time(&view, query, DecompressCap::default());
        let latest = query(TimestampQuery::Max).await.unwrap().unwrap().0;
        assert_eq!((latest.offset, latest.timestamp), (0, -1));
        assert_eq!(query(TimestampQuery::AtOrAfter(0)).await, Ok(None));
    }
}

#[tokio::test]
async fn without_timestamps_the_append_counts() {
    for file_bytes in [1 << 30, 20_000] {
        let store = memory();
        let served = Served::without_timestamps(&store, file_bytes).await;
        served.ages().await;
        served.shard.stop().await;
        let served = serve(&store, file_bytes, 0).await;
        served.ages().await;
        // One behind them that is older waits for them.
        served.send(0, batch("old", 3, None)).await.unwrap().unwrap();
        assert_eq!(served.retention_start_offset(Some(50), None).await, 50);
        assert_eq!(served.retention_start_offset(Some(100), None).await, 101);
    }
}

#[tokio::test]
async fn without_timestamps_the_append_counts_in_sealed_and_merged_files() {
    let folder = TempDir::fast();
    let opened = open(&folder).await;
    let served = Served::without_timestamps(&opened.store, 20_000).await;
    eventually(async || opened.store.segments.unsealed().is_empty()).await;
    served.ages().await;
    served.shard.submit_one(Command::MoveLogStart { partition: partition(1), to: None }).await.unwrap();
    eventually(async || served.partitions.segment_metrics().merged_bytes > 0).await;
    served.ages().await;
    served.shard.stop().await;
    opened.files.close().await;
    let opened = open(&folder).await;
    assert!(opened.report.merged > 0, "{:?}", opened.report);
    serve(&opened.store, 20_000, 0).await.ages().await;
}
