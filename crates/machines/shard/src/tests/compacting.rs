//! Tests of compaction, which rewrites segments without the superseded records of each key. Readers and other partitions are not affected.

use std::time::Duration;

use klamm_partition::{Compaction, Fork, KeyOffsetMap};

use super::*;

pub(super) fn keyed_batch(key: &str, value: usize) -> ValidBatch {
    let mut builder = BatchBuilder::new(Compression::of(Codec::None));
    let value = format!("{value}{}", "x".repeat(100));
    builder.push(0, Some(key.as_bytes()), Some(value.as_bytes()), &[]);
    validate(single(&builder.build().unwrap()).unwrap(), &Limits::client(1 << 20)).unwrap()
}

/// Reads a partition, and returns the offsets of all its records.
pub(super) async fn offsets(running: &RunningShard, index: i32) -> Vec<i64> {
    let (view, mut from, mut offsets) = (running.view(index), 0, Vec::new());
    loop {
        let fetched = running.partitions.read(&view, from, 1000, true).await.unwrap();
        if fetched.bytes == 0 {
            return offsets;
        }
        for raw in batches(&flatten(fetched.pieces)) {
            let raw = raw.unwrap();
            for record in RecordIter::new(&raw.payload(), raw.header().record_count) {
                offsets.push(record.unwrap().offset(raw.header()));
            }
        }
        from = fetched.end;
    }
}

/// Compacts the sealed part of partition 0, and returns the end of the compacted offsets.
pub(super) async fn compact(running: &RunningShard) -> i64 {
    let (view, mut last) = (running.view(0), KeyOffsetMap::new([1, 2], 1000));
    let stats = view.dirty_stats();
    let mut at = stats.compacted;
    while at < stats.sealed_end {
        let fetched = running.partitions.read(&view, at, 1, true).await.unwrap();
        let raw = single(&flatten(fetched.pieces)).unwrap();
        assert_eq!(
            last.add_batch(&validate(raw, &Limits::broker()).unwrap(), &view.transactions()),
            Ok(true)
        );
        at = fetched.end;
    }
    let rules = Compaction::new(last, &view.transactions(), at, 0, 0);
    let plan = running.partitions.plan_compaction(&view, Arc::new(rules)).await.unwrap();
    let mut receiver = running.partitions.compact(vec![(partition(0), plan)]);
    let compacted = loop {
        tokio::select! {
            result = &mut receiver => break result.unwrap(),
            () = tokio::time::sleep(Duration::from_millis(1)) => running.shard.wait_until_durable().await.unwrap(),
        }
    };
    let [(_, until)] = compacted[..] else { panic!("{compacted:?}") };
    running.shard.submit_one(Command::Compacted { partition: partition(0), until }).await.unwrap();
    until
}

#[tokio::test]
async fn the_last_record_of_each_key_is_read() {
    for tail_bytes in [0, 1 << 20] {
        let store = memory_store();
        let running = serve(&store, 1500, tail_bytes).await;
        running.create(2).await;
        for number in 0..60 {
            running.send(0, keyed_batch(["a", "b", "c"][number % 3], number)).await.unwrap().unwrap();
            running.write(1, "another").await;
        }
        eventually(async || running.view(0).dirty_stats().sealed_end > 50).await;
        let until = compact(&running).await;
        assert!(until > 40, "{until}");
        let stats = running.view(0).dirty_stats();
        assert_eq!(stats.compacted, until);
        assert!(stats.clean_bytes < 6000, "{stats:?}");
        running.shard.stop().await;

        let running = serve(&store, 1500, 0).await;
        assert_eq!(offsets(&running, 0).await, (until - 3..60).collect::<Vec<_>>());
        assert_eq!(offsets(&running, 1).await, (0..60).collect::<Vec<_>>());
        assert_eq!(running.view(0).dirty_stats().compacted, until);
        // The new records are compacted together with those that survived the last compaction.
        running.send(0, keyed_batch("a", 60)).await.unwrap().unwrap();
        for _ in 0..60 {
            running.write(1, "another").await;
        }
        eventually(async || running.view(0).dirty_stats().sealed_end == 61).await;
        eventually(async || compact(&running).await == 61).await;
        assert_eq!(offsets(&running, 0).await, [58, 59, 60]);
    }
}

/// Starts a shard with a compacted segment that has records at offsets 1 and 9, and a gap between them.
async fn serve_with_gap(store: &ShardStore) -> RunningShard {
    let running = serve(store, 1 << 20, 0).await;
    running.create(2).await;
    running.write(1, &"another".repeat(10_000)).await;
    for number in 0..10 {
        running.send(0, keyed_batch(if number == 1 { "b" } else { "a" }, number)).await.unwrap().unwrap();
    }
    assert!(running.shard.checkpoint().await);
    assert_eq!(compact(&running).await, 10);
    running
}

async fn delete_before(running: &RunningShard, index: i32, offset: i64) {
    running
        .shard
        .submit_one(Command::MoveLogStart { partition: partition(index), to: Some(offset) })
        .await
        .unwrap();
}

async fn fork(running: &RunningShard, index: i32, end: i64) {
    let fork = Fork {
        source: partition(0),
        partition: partition(index),
        end,
        reserved_end: i64::MAX,
        forgotten_below: 0,
    };
    running.shard.submit_one(Command::Fork(fork)).await.unwrap();
}

async fn erase(running: &RunningShard) -> usize {
    running.partitions.erase(&running.shard).await.unwrap()
}

#[tokio::test]
async fn unchanged_segments_are_not_rewritten() {
    let store = memory_store();
    let running = serve_with_gap(&store).await;
    running.send(0, keyed_batch("new", 10)).await.unwrap().unwrap();
    assert!(running.shard.checkpoint().await);
    let before = store.segments.list().await.unwrap();
    assert_eq!((compact(&running).await, erase(&running).await), (11, 0));
    assert_eq!(store.segments.list().await.unwrap(), before);
}

#[tokio::test]
async fn a_log_that_begins_in_a_gap_is_merged() {
    let running = serve_with_gap(&memory_store()).await;
    delete_before(&running, 0, 5).await;
    assert_eq!((erase(&running).await, erase(&running).await), (1, 0));
    assert_eq!(running.values(0, 5).await.len(), 1);
}

#[tokio::test]
async fn a_fork_that_ends_in_a_gap_is_read_and_merged() {
    for (start, inherited) in [(0, 1), (5, 0)] {
        let store = memory_store();
        let running = serve_with_gap(&store).await;
        fork(&running, 2, 9).await;
        delete_before(&running, 2, start).await;
        running.write(2, "own").await;
        assert_eq!(running.values(2, start).await.len(), inherited + 1);
        delete_before(&running, 0, 10).await;
        assert_eq!(erase(&running).await, 1);
        assert_eq!(running.values(2, start).await.len(), inherited + 1);
        running.shard.stop().await;
        assert_eq!(serve(&store, 1 << 20, 0).await.values(2, start).await.len(), inherited + 1);
    }
}

#[tokio::test]
async fn a_topic_deleted_before_sealing_is_erased_after_a_restart() {
    let (store, topic) = (memory_store(), TopicId([8; 16]));
    let running = serve(&store, 1 << 20, 0).await;
    running.create(2).await;
    running.write(0, "deleted").await;
    running.write(1, &"inherited".repeat(10_000)).await;
    let fork_id = PartitionId { topic, index: 0 };
    let fork =
        Fork { source: partition(1), partition: fork_id, end: 1, reserved_end: i64::MAX, forgotten_below: 0 };
    running.shard.submit_one(Command::Fork(fork)).await.unwrap();
    running.shard.submit_one(Command::Drop { topic: TOPIC }).await.unwrap();
    assert!(running.shard.checkpoint().await);
    running.shard.stop().await;
    let running = serve(&store, 1 << 20, 0).await;
    assert_eq!((erase(&running).await, erase(&running).await), (1, 0));
}

#[tokio::test]
async fn the_largest_timestamp_is_that_of_a_kept_record() {
    let running = serve_with_gap(&memory_store()).await;
    let (view, query) = (running.view(0), crate::TimestampQuery::Max);
    let found = running.partitions.find_by_time(&view, query, Default::default()).await.unwrap();
    assert_eq!(found.map(|(found, _)| found.offset), Some(1));
}

#[tokio::test]
async fn retention_skips_the_gap_at_the_end_of_a_fork() {
    let running = serve_with_gap(&memory_store()).await;
    fork(&running, 2, 9).await;
    running.write(2, "own").await;
    delete_before(&running, 2, 2).await;
    let nothing = crate::Keep { since_ms: Some(i64::MAX), bytes: None };
    for start in [9, 10] {
        assert_eq!(
            running.partitions.retention_start_offset(&running.view(2), &nothing).await.unwrap(),
            start
        );
        delete_before(&running, 2, start).await;
    }
}

#[tokio::test]
async fn merge_may_span_a_gap_extent_that_a_fork_removed() {
    let store = memory_store();
    let running = serve(&store, 1 << 20, 0).await;
    running.create(2).await;
    for keys in ["z", "baaaaaaaa"] {
        running.write(1, &"another".repeat(10_000)).await;
        for key in keys.chars() {
            running.send(0, keyed_batch(&key.to_string(), 0)).await.unwrap().unwrap();
        }
        assert!(running.shard.checkpoint().await);
    }
    assert_eq!(compact(&running).await, 10);
    fork(&running, 2, 9).await;
    fork(&running, 3, 1).await;
    delete_before(&running, 0, 5).await;
    delete_before(&running, 2, 5).await;
    assert_eq!(erase(&running).await, 1);
    // Both segments are mostly garbage now, so they are merged into one.
    delete_before(&running, 1, 2).await;
    let is_merged = |extent: &klamm_store::Extent| (extent.base_offset, extent.last_offset) == (0, 9);
    eventually(async || {
        store.segments.list().await.unwrap().iter().flat_map(|info| &info.extents).any(is_merged)
    })
    .await;
    running.write(2, "own").await;
    assert_eq!(running.values(2, 5).await, ["own"]);
    delete_before(&running, 0, 10).await;
    erase(&running).await;
    assert_eq!(offsets(&running, 3).await, [0]);
}
