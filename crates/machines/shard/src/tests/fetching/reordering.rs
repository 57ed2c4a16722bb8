//! Tests of reordering: which segments are sorted by partition, and how many disk reads a partition takes afterwards.

use std::time::Duration;

use klamm_model::PartitionId;
use klamm_testing::TempDir;

use super::{DiskReads, PARTITIONS, ROUNDS, counts, fetch, on_disk, read_all, value};
use crate::{Keep, Reorderer, tests::RunningShard};

const AGE: Duration = Duration::from_secs(3600);
/// No test fills a file, so each checkpoint seals one segment.
const FILE_BYTES: u64 = 16 << 20;
const UNLIMITED: Keep = Keep { since_ms: None, bytes: None };

/// Runs a new reorderer at the times zero and `now`, until no segment is due. Returns the generations of the segments.
async fn reorder(running: &RunningShard, now: Duration, keep: Keep) -> Vec<u32> {
    let (mut reorderer, keep) = (Reorderer::new(AGE), move |_: PartitionId| Some(keep));
    for now in [Duration::ZERO, now] {
        while reorderer.step(&running.shard, &running.partitions, now, &keep).await {}
    }
    let segments = running.partitions.segment_store().list().await.unwrap();
    segments.iter().map(|info| info.id.generation).collect()
}

#[tokio::test]
async fn reordered_partition_is_one_read_of_its_own_bytes() {
    let folder = TempDir::fast();
    let (running, reads) = on_disk(&folder, FILE_BYTES, ROUNDS).await;
    assert!(running.shard.checkpoint().await);
    for (now, generation, ranges) in [(AGE / 2, 0, ROUNDS), (AGE, 1, 1), (2 * AGE, 1, 1)] {
        assert_eq!(reorder(&running, now, UNLIMITED).await, [generation]);
        *reads.lock() = DiskReads::default();
        let fetched = fetch(&running, &[0], usize::MAX, 1 << 20).await.remove(0).unwrap();
        assert_eq!(fetched.pieces.len(), ROUNDS);
        let counted = std::mem::take(&mut *reads.lock());
        assert_eq!((counted.calls, counted.ranges, counted.bytes), (1, ranges, fetched.bytes));
    }
    let all = fetch(&running, &[0; PARTITIONS], usize::MAX, 1 << 20).await;
    assert_eq!(counts(&all)[..2], [Some(ROUNDS); 2], "partitions are filled in order");
    read_all(&running).await;
}

#[tokio::test]
async fn segment_that_expires_soon_is_not_reordered() {
    let folder = TempDir::fast();
    let (running, _) = on_disk(&folder, FILE_BYTES, ROUNDS).await;
    assert!(running.shard.checkpoint().await);
    assert_eq!(reorder(&running, AGE, Keep { since_ms: Some(1), bytes: None }).await, [0]);
    assert_eq!(reorder(&running, AGE, Keep { since_ms: None, bytes: Some(0) }).await, [0]);
    assert_eq!(reorder(&running, AGE, Keep { since_ms: Some(0), bytes: Some(1) }).await, [1]);
}

#[tokio::test]
async fn a_scattered_read_of_cold_data_has_skipped_segments_judged_again() {
    let folder = TempDir::fast();
    let (running, _) = on_disk(&folder, FILE_BYTES, ROUNDS).await;
    assert!(running.shard.checkpoint().await);
    let (mut reorderer, partitions) = (Reorderer::new(AGE), &*running.partitions);
    fetch(&running, &[0], usize::MAX, 1 << 20).await;
    assert!(!reorderer.is_replayed(partitions, Duration::ZERO), "the data is not cold");
    for now in [Duration::ZERO, AGE] {
        while reorderer.step(&running.shard, partitions, now, &|_| None).await {}
    }
    read_all(&running).await;
    assert!(!reorderer.is_replayed(partitions, AGE), "a consumer of all partitions reads in order");
    fetch(&running, &[0], usize::MAX, 1 << 20).await;
    assert!(reorderer.is_replayed(partitions, AGE));
    while reorderer.step(&running.shard, partitions, AGE, &|_| Some(UNLIMITED)).await {}
    assert_eq!(partitions.segment_store().list().await.unwrap()[0].id.generation, 1);
    assert!(!reorderer.is_replayed(partitions, 26 * AGE));
}

#[tokio::test]
async fn large_or_adjacent_batches_are_not_reordered() {
    let folder = TempDir::fast();
    let (running, _) = on_disk(&folder, FILE_BYTES, 0).await;
    for number in 0..24 {
        running.write(number % 4, &"x".repeat(70_000)).await;
    }
    assert!(running.shard.checkpoint().await);
    for number in 0..24 {
        running.write(number / 6, &value(0, 0)).await;
    }
    assert!(running.shard.checkpoint().await);
    assert_eq!(reorder(&running, AGE, UNLIMITED).await, [0, 0]);
}

#[tokio::test]
async fn damaged_segment_is_not_reordered() {
    let folder = TempDir::fast();
    let (running, reads) = on_disk(&folder, FILE_BYTES, ROUNDS).await;
    assert!(running.shard.checkpoint().await);
    reads.lock().damaged = Some("<partition 5, round 3>");
    assert_eq!(reorder(&running, AGE, UNLIMITED).await, [0]);
    *reads.lock() = DiskReads::default();
    assert_eq!(reorder(&running, AGE, UNLIMITED).await, [0]);
    assert_eq!(reads.lock().calls, 0, "the segment is not read again");
    read_all(&running).await;
}
