//! Segments are rewritten without old records of their keys. Readers and other partitions notice nothing.

use std::time::Duration;

use klamm_partition::{Compaction, Fork, LastOffsets};

use super::*;

pub(super) fn keyed(key: &str, value: usize) -> ValidBatch {
    let mut builder = BatchBuilder::new(Compression::of(Codec::None));
    let value = format!("{value}{}", "x".repeat(100));
    builder.push(0, Some(key.as_bytes()), Some(value.as_bytes()), &[]);
    validate(single(&builder.build().unwrap()).unwrap(), &Limits::client(1 << 20)).unwrap()
}

/// The offsets of all records.
pub(super) async fn offsets(served: &Served, index: i32) -> Vec<i64> {
    let (view, mut from, mut offsets) = (served.view(index), 0, Vec::new());
    loop {
        let fetched = served.partitions.read(&view, from, 1000, true).await.unwrap();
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

/// Compacts all that is in segments; gives up to where.
pub(super) async fn compact(served: &Served) -> i64 {
    let (view, mut last) = (served.view(0), LastOffsets::new([1, 2], 1000));
    let dirt = view.dirty_stats();
    let mut at = dirt.compacted;
    while at < dirt.sealed_end {
        let fetched = served.partitions.read(&view, at, 1, true).await.unwrap();
        let raw = single(&flatten(fetched.pieces)).unwrap();
        assert_eq!(
            last.add_batch(&validate(raw, &Limits::broker()).unwrap(), &view.transactions()),
            Ok(true)
        );
        at = fetched.end;
    }
    let rules = Compaction::new(last, &view.transactions(), at, 0, 0);
    let plan = served.partitions.plan_compaction(&view, Arc::new(rules)).await.unwrap();
    let mut told = served.partitions.compact(vec![(partition(0), plan)]);
    let compacted = loop {
        tokio::select! {
            told = &mut told => break told.unwrap(),
            () = tokio::time::sleep(Duration::from_millis(1)) => served.shard.wait_until_durable().await.unwrap(),
        }
    };
    let [(_, until)] = compacted[..] else { panic!("{compacted:?}") };
    served.shard.submit_one(Command::Compacted { partition: partition(0), until }).await.unwrap();
    until
}

#[tokio::test]
async fn the_last_record_of_each_key_is_read() {
    for tail_bytes in [0, 1 << 20] {
        let store = memory();
        let served = serve(&store, 1500, tail_bytes).await;
        served.create(2).await;
        for number in 0..60 {
            served.send(0, keyed(["a", "b", "c"][number % 3], number)).await.unwrap().unwrap();
            served.write(1, "another").await;
        }
        eventually(async || served.view(0).dirty_stats().sealed_end > 50).await;
        let until = compact(&served).await;
        assert!(until > 40, "{until}");
        let dirt = served.view(0).dirty_stats();
        assert_eq!(dirt.compacted, until);
        assert!(dirt.clean_bytes < 6000, "{dirt:?}");
        served.shard.stop().await;

        let served = serve(&store, 1500, 0).await;
        assert_eq!(offsets(&served, 0).await, (until - 3..60).collect::<Vec<_>>());
        assert_eq!(offsets(&served, 1).await, (0..60).collect::<Vec<_>>());
        assert_eq!(served.view(0).dirty_stats().compacted, until);
        // What came since the last time is compacted with what stayed then.
        served.send(0, keyed("a", 60)).await.unwrap().unwrap();
        for _ in 0..60 {
            served.write(1, "another").await;
        }
        eventually(async || served.view(0).dirty_stats().sealed_end == 61).await;
        eventually(async || compact(&served).await == 61).await;
        assert_eq!(offsets(&served, 0).await, [58, 59, 60]);
    }
}

/// A compacted segment with records at offsets 1 and 9, and a gap between them.
async fn with_gap(store: &ShardStore) -> Served {
    let served = serve(store, 1 << 20, 0).await;
    served.create(2).await;
    served.write(1, &"another".repeat(10_000)).await;
    for number in 0..10 {
        served.send(0, keyed(if number == 1 { "b" } else { "a" }, number)).await.unwrap().unwrap();
    }
    assert!(served.shard.checkpoint().await);
    assert_eq!(compact(&served).await, 10);
    served
}

async fn delete_before(served: &Served, index: i32, offset: i64) {
    served
        .shard
        .submit_one(Command::MoveLogStart { partition: partition(index), to: Some(offset) })
        .await
        .unwrap();
}

async fn fork(served: &Served, index: i32, end: i64) {
    let fork = Fork {
        source: partition(0),
        partition: partition(index),
        end,
        reserved_end: i64::MAX,
        forgotten_below: 0,
    };
    served.shard.submit_one(Command::Fork(fork)).await.unwrap();
}

async fn erase(served: &Served) -> usize {
    served.partitions.erase(&served.shard).await.unwrap()
}

#[tokio::test]
async fn unchanged_segments_are_not_rewritten() {
    let store = memory();
    let served = with_gap(&store).await;
    served.send(0, keyed("new", 10)).await.unwrap().unwrap();
    assert!(served.shard.checkpoint().await);
    let before = store.segments.list().await.unwrap();
    assert_eq!((compact(&served).await, erase(&served).await), (11, 0));
    assert_eq!(store.segments.list().await.unwrap(), before);
}

#[tokio::test]
async fn a_log_that_begins_in_a_gap_is_merged() {
    let served = with_gap(&memory()).await;
    delete_before(&served, 0, 5).await;
    assert_eq!((erase(&served).await, erase(&served).await), (1, 0));
    assert_eq!(served.values(0, 5).await.len(), 1);
}

#[tokio::test]
async fn a_fork_that_ends_in_a_gap_is_read_and_merged() {
    for (start, inherited) in [(0, 1), (5, 0)] {
        let store = memory();
        let served = with_gap(&store).await;
        fork(&served, 2, 9).await;
        delete_before(&served, 2, start).await;
        served.write(2, "own").await;
        assert_eq!(served.values(2, start).await.len(), inherited + 1);
        delete_before(&served, 0, 10).await;
        assert_eq!(erase(&served).await, 1);
        assert_eq!(served.values(2, start).await.len(), inherited + 1);
        served.shard.stop().await;
        assert_eq!(serve(&store, 1 << 20, 0).await.values(2, start).await.len(), inherited + 1);
    }
}

#[tokio::test]
async fn a_topic_deleted_before_sealing_is_erased_after_a_restart() {
    let (store, topic) = (memory(), TopicId([8; 16]));
    let served = serve(&store, 1 << 20, 0).await;
    served.create(2).await;
    served.write(0, "deleted").await;
    served.write(1, &"inherited".repeat(10_000)).await;
    let heir = PartitionId { topic, index: 0 };
    let fork =
        Fork { source: partition(1), partition: heir, end: 1, reserved_end: i64::MAX, forgotten_below: 0 };
    served.shard.submit_one(Command::Fork(fork)).await.unwrap();
    served.shard.submit_one(Command::Drop { topic: TOPIC }).await.unwrap();
    assert!(served.shard.checkpoint().await);
    served.shard.stop().await;
    let served = serve(&store, 1 << 20, 0).await;
    assert_eq!((erase(&served).await, erase(&served).await), (1, 0));
}

#[tokio::test]
async fn the_largest_timestamp_is_that_of_a_kept_record() {
    let served = with_gap(&memory()).await;
    let (view, query) = (served.view(0), crate::TimestampQuery::Max);
    let found = served.partitions.find_by_time(&view, query, Default::default()).await.unwrap();
    assert_eq!(found.map(|(found, _)| found.offset), Some(1));
}

#[tokio::test]
async fn retention_passes_the_gap_at_the_end_of_a_fork() {
    let served = with_gap(&memory()).await;
    fork(&served, 2, 9).await;
    served.write(2, "own").await;
    delete_before(&served, 2, 2).await;
    let nothing = crate::Keep { since_ms: Some(i64::MAX), bytes: None };
    for start in [9, 10] {
        assert_eq!(served.partitions.retention_start_offset(&served.view(2), &nothing).await.unwrap(), start);
        delete_before(&served, 2, start).await;
    }
}

#[tokio::test]
async fn a_merge_may_span_a_gap_that_a_fork_has_forgotten() {
    let store = memory();
    let served = serve(&store, 1 << 20, 0).await;
    served.create(2).await;
    for keys in ["z", "baaaaaaaa"] {
        served.write(1, &"another".repeat(10_000)).await;
        for key in keys.chars() {
            served.send(0, keyed(&key.to_string(), 0)).await.unwrap().unwrap();
        }
        assert!(served.shard.checkpoint().await);
    }
    assert_eq!(compact(&served).await, 10);
    fork(&served, 2, 9).await;
    fork(&served, 3, 1).await;
    delete_before(&served, 0, 5).await;
    delete_before(&served, 2, 5).await;
    assert_eq!(erase(&served).await, 1);
    // Both segments are mostly garbage now, and become one.
    delete_before(&served, 1, 2).await;
    let is_merged = |extent: &klamm_store::Extent| (extent.base_offset, extent.last_offset) == (0, 9);
    eventually(async || {
        store.segments.list().await.unwrap().iter().flat_map(|info| &info.extents).any(is_merged)
    })
    .await;
    served.write(2, "own").await;
    assert_eq!(served.values(2, 5).await, ["own"]);
    delete_before(&served, 0, 10).await;
    erase(&served).await;
    assert_eq!(offsets(&served, 3).await, [0]);
}
