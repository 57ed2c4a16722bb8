//! Tests that readers see the same data whether it comes from the tail, unsealed files or segments.

use std::time::Duration;

use klamm_records::DecompressCap;

use super::{eventually, memory_store, serve};
use crate::{ReadError, ReadLimits, TimestampQuery, Waiter, tests::batch};

fn value(number: usize) -> String {
    format!("{number:0>200}")
}

#[tokio::test]
async fn tail_journal_and_segments_return_the_same_data() {
    let expected: Vec<String> = (0..200).map(value).collect();
    // With a large tail, reads come from memory. Without one, they come from a single unsealed file, or mostly from segments.
    for (file_bytes, tail_bytes) in [(1 << 30, 1 << 20), (1 << 30, 0), (4000, 0), (4000, 5000)] {
        let store = memory_store();
        let running = serve(&store, file_bytes, tail_bytes).await;
        running.create(2).await;
        for value in &expected {
            running.write(0, value).await;
            running.write(1, "other").await;
        }
        assert_eq!(running.values(0, 0).await, expected, "{file_bytes} {tail_bytes}");
        assert_eq!(running.values(0, 150).await, expected[150..]);
        if file_bytes == 4000 {
            eventually(async || store.segments.list().await.unwrap().len() > 3).await;
            assert_eq!(running.values(0, 0).await, expected);
            assert_eq!(running.values(1, 190).await.len(), 10);
        }
    }
}

#[tokio::test]
async fn first_batch_is_returned_complete_or_not_at_all() {
    let running = serve(&memory_store(), 1 << 30, 1 << 20).await;
    running.create(1).await;
    running.write(0, &value(1)).await;
    let view = running.view(0);
    assert!(running.partitions.read(&view, 0, 10, true).await.unwrap().bytes > 10);
    assert_eq!(running.partitions.read(&view, 0, 10, false).await.unwrap().bytes, 0);
    assert_eq!(running.partitions.read(&view, 1, 10, true).await.unwrap().bytes, 0, "at the end");
    assert_eq!(running.partitions.read(&view, 2, 10, true).await.err(), Some(ReadError::OutOfRange));
    assert_eq!(running.partitions.read(&view, -1, 10, true).await.err(), Some(ReadError::OutOfRange));
}

#[tokio::test]
async fn stored_bytes_have_their_own_limit() {
    for (file_bytes, tail_bytes) in [(1 << 30, 1 << 20), (1 << 30, 0), (3000, 0)] {
        let running = serve(&memory_store(), file_bytes, tail_bytes).await;
        running.create(1).await;
        for number in 0..20 {
            running.write(0, &value(number)).await;
        }
        let view = running.view(0);
        let read = async |stored_bytes, at_least_one| {
            let limits = ReadLimits { stored_bytes, ..ReadLimits::from(1500) };
            let fetched = running.partitions.read(&view, 0, limits, at_least_one).await.unwrap();
            assert_eq!(fetched.stored_bytes, if tail_bytes == 0 { fetched.bytes } else { 0 });
            fetched.pieces.len()
        };
        let one = running.partitions.read(&view, 0, 1, true).await.unwrap().bytes;
        let all = 1500 / one;
        let few = if tail_bytes == 0 { [all, 2, 1, 1, 0] } else { [all; 5] };
        assert_eq!(read(1 << 20, true).await, few[0]);
        assert_eq!(read(one * 3 - 1, true).await, few[1]);
        assert_eq!(read(1, true).await, few[2]);
        assert_eq!(read(0, true).await, few[3]);
        assert_eq!(read(0, false).await, few[4]);
    }
}

#[tokio::test]
async fn records_are_found_by_time() {
    for file_bytes in [1 << 30, 1000] {
        let store = memory_store();
        let running = serve(&store, file_bytes, 0).await;
        running.create(1).await;
        for (number, time) in [10, 30, 20, 50, 40].into_iter().enumerate() {
            running.send(0, batch(&value(number), time, None)).await.unwrap().unwrap();
        }
        let view = running.view(0);
        let find = async |query| {
            let found =
                running.partitions.find_by_time(&view, query, DecompressCap::default()).await.unwrap();
            found.map(|(found, _)| (found.offset, found.timestamp))
        };
        assert_eq!(find(TimestampQuery::AtOrAfter(0)).await, Some((0, 10)));
        assert_eq!(find(TimestampQuery::AtOrAfter(11)).await, Some((1, 30)));
        assert_eq!(find(TimestampQuery::AtOrAfter(31)).await, Some((3, 50)));
        assert_eq!(find(TimestampQuery::AtOrAfter(51)).await, None);
        assert_eq!(find(TimestampQuery::Max).await, Some((3, 50)));
    }
}

#[tokio::test]
async fn wakes_waiters_on_new_records() {
    let running = serve(&memory_store(), 1 << 30, 1 << 20).await;
    running.create(2).await;
    let mut waiter = Waiter::default();
    waiter.watch(running.view(0));
    running.write(1, "elsewhere").await;
    assert!(tokio::time::timeout(Duration::from_millis(20), waiter.changed()).await.is_err());
    let (woken, _) = tokio::join!(waiter.changed(), running.write(0, "here"));
    assert_eq!(woken, ());
    assert_eq!(
        running.view(0).available_bytes(0, i64::MAX, 1),
        running.view(0).available_bytes(0, i64::MAX, u64::MAX)
    );
    assert_eq!(running.view(0).available_bytes(1, i64::MAX, 1), 0);
}
