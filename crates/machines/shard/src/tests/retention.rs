//! Tests of the log start offset that retention computes, wherever the batches are stored.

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

use super::{RunningShard, eventually, memory_store, merging::open, partition, serve, serve_in};
use crate::{Keep, TimestampQuery, tests::batch};

fn value(number: i64) -> String {
    format!("{number:0>200}")
}

impl RunningShard {
    async fn retention_start_offset(&self, since_ms: Option<i64>, bytes: Option<u64>) -> i64 {
        self.partitions.retention_start_offset(&self.view(0), &Keep { since_ms, bytes }).await.unwrap()
    }

    async fn move_log_start(&self, to: i64) {
        let moved =
            self.shard.submit_one(Command::MoveLogStart { partition: partition(0), to: Some(to) }).await;
        assert!(matches!(moved, Ok(Reply::Moved(Ok(start))) if start == to), "{moved:?}");
    }
}

#[tokio::test]
async fn retention_is_exact_to_a_batch_in_journal_and_segments() {
    for file_bytes in [1 << 30, 4000] {
        let store = memory_store();
        let running = serve(&store, file_bytes, 0).await;
        running.create(2).await;
        assert_eq!(running.retention_start_offset(Some(i64::MAX), Some(0)).await, 0, "an empty partition");
        for number in 0..100 {
            running.send(0, batch(&value(number), number, None)).await.unwrap().unwrap();
            running.write(1, "other").await;
        }
        if file_bytes == 4000 {
            eventually(async || store.segments.list().await.unwrap().len() > 3).await;
        }
        let size = running.view(0).bytes() / 100;
        for start in [0, 1, 7, 50, 98, 100] {
            assert_eq!(running.retention_start_offset(Some(start), None).await, start);
            let keep = (100 - start as u64) * size;
            assert_eq!(running.retention_start_offset(None, Some(keep)).await, start);
            assert_eq!(running.retention_start_offset(None, Some(keep.saturating_sub(1))).await, start);
            assert_eq!(running.retention_start_offset(Some(1), Some(keep)).await, start.max(1));
        }
        // Batches before the log start offset do not count, even in the segment that contains that offset.
        for start in [3, 5, 41] {
            running.move_log_start(start).await;
            assert_eq!(running.retention_start_offset(None, Some((100 - start as u64) * size)).await, start);
            assert_eq!(running.view(0).bytes(), (100 - start as u64) * size, "its index was read");
            assert_eq!(
                running.retention_start_offset(None, Some((90 - start as u64) * size)).await,
                start + 10
            );
            assert_eq!(running.retention_start_offset(Some(2), None).await, start, "never back");
            assert_eq!(running.retention_start_offset(Some(start + 1), None).await, start + 1);
        }
        running.move_log_start(100).await;
        assert_eq!(running.retention_start_offset(Some(i64::MAX), Some(0)).await, 100);
        running.send(0, batch("new", 5, None)).await.unwrap().unwrap();
        assert_eq!(running.retention_start_offset(Some(5), None).await, 100);
        assert_eq!(running.retention_start_offset(Some(6), None).await, 101);
    }
}

/// A clock whose wall time the test sets.
#[derive(Default)]
struct ManualClock(AtomicI64);

impl Clock for ManualClock {
    fn wall_ms(&self) -> i64 {
        self.0.load(Ordering::Relaxed)
    }

    fn monotonic(&self) -> Duration {
        Duration::ZERO
    }
}

impl RunningShard {
    /// Starts a shard whose partition 0 has 100 batches without timestamps, appended one millisecond apart.
    async fn without_timestamps(store: &ShardStore, file_bytes: u64) -> Self {
        let clock = Arc::new(ManualClock::default());
        let env = Env { clock: Arc::clone(&clock) as Arc<dyn Clock>, ..Env::os() };
        let running = serve_in(env, store, file_bytes, 0).await;
        running.create(2).await;
        for number in 0..100 {
            clock.0.store(number, Ordering::Relaxed);
            running.send(0, batch(&value(number), -1, None)).await.unwrap().unwrap();
            running.send(1, batch(&value(number).repeat(5), number, None)).await.unwrap().unwrap();
        }
        running
    }

    /// Asserts that each batch's age counts from its append, and that clients see no timestamp.
    async fn assert_ages_count_from_append(&self) {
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
async fn batches_without_timestamps_age_from_their_append() {
    for file_bytes in [1 << 30, 20_000] {
        let store = memory_store();
        let running = RunningShard::without_timestamps(&store, file_bytes).await;
        running.assert_ages_count_from_append().await;
        running.shard.stop().await;
        let running = serve(&store, file_bytes, 0).await;
        running.assert_ages_count_from_append().await;
        // A later batch with an older timestamp is retained until the batches before it expire.
        running.send(0, batch("old", 3, None)).await.unwrap().unwrap();
        assert_eq!(running.retention_start_offset(Some(50), None).await, 50);
        assert_eq!(running.retention_start_offset(Some(100), None).await, 101);
    }
}

#[tokio::test]
async fn append_time_survives_sealing_and_merging() {
    let folder = TempDir::fast();
    let opened = open(&folder).await;
    let running = RunningShard::without_timestamps(&opened.store, 20_000).await;
    eventually(async || opened.store.segments.unsealed().is_empty()).await;
    running.assert_ages_count_from_append().await;
    running.shard.submit_one(Command::MoveLogStart { partition: partition(1), to: None }).await.unwrap();
    eventually(async || running.partitions.segment_metrics().merged_bytes > 0).await;
    running.assert_ages_count_from_append().await;
    running.shard.stop().await;
    opened.files.close().await;
    let opened = open(&folder).await;
    assert!(opened.report.merged > 0, "{:?}", opened.report);
    serve(&opened.store, 20_000, 0).await.assert_ages_count_from_append().await;
}
