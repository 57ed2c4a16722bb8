//! Tests that the size of entries is limited, and that a small retained slice does not keep its whole frame in memory.

use klamm_model::Slot;
use klamm_partition::{ProduceError, Reply};
use klamm_records::{BatchBuilder, Codec, Compression, Limits, ValidBatch, single, validate};
use klamm_store::EntryKind;

use super::{batch, memory_store, produce, serve};
use crate::Ack;

fn is_produced(reply: &Reply) -> bool {
    matches!(reply, Reply::Produced(Ok(_)))
}

#[tokio::test]
async fn splits_a_large_request_into_several_entries() {
    let store = memory_store();
    let running = serve(&store, 1 << 30, 1 << 20).await;
    running.create(2).await;
    let before = running.shard.durable();
    let commands = |from: i32| {
        let values = (from..from + 20).map(|i| (i, format!("{i}").repeat(500_000)));
        values.map(|(i, value)| produce(i % 2, batch(&value, 0, Some((1, i / 2))))).collect()
    };
    for (ack, from) in [(Ack::Durable, 0), (Ack::Written, 20)] {
        let replies = running.shard.submit(commands(from), ack).await.unwrap();
        assert!(replies.len() == 20 && replies.iter().all(is_produced), "{replies:?}");
    }
    running.shard.wait_until_durable().await.unwrap();
    assert!(running.shard.durable() >= Slot(before.0 + 8), "{:?} after {before:?}", running.shard.durable());
    let entries = store.journal.read(Slot(0), usize::MAX).await.unwrap();
    let records = entries.iter().filter(|entry| entry.header.kind == EntryKind::Records);
    let largest = records.map(|entry| entry.header.payload_bytes).max().unwrap();
    assert!(largest < 6 << 20, "an entry of {largest} bytes");

    // After a reload the state is the same, so each producer continues after its last batch.
    let values = [running.values(0, 0).await, running.values(1, 0).await];
    running.shard.stop().await;
    let reloaded = serve(&store, 1 << 30, 1 << 20).await;
    assert_eq!([reloaded.values(0, 0).await, reloaded.values(1, 0).await], values);
    assert_eq!(reloaded.send(0, batch("next", 0, Some((1, 20)))).await.unwrap().unwrap().base_offset, 20);
}

#[tokio::test]
async fn rejects_a_batch_too_large_for_an_entry() {
    let running = serve(&memory_store(), 1 << 30, 1 << 20).await;
    running.create(1).await;
    let mut builder = BatchBuilder::new(Compression::of(Codec::None));
    builder.push(0, None, Some(&vec![0; 253 << 20]), &[]);
    let large: ValidBatch = validate(single(&builder.build().unwrap()).unwrap(), &Limits::broker()).unwrap();
    let commands = vec![produce(0, batch("a", 0, None)), produce(0, large), produce(0, batch("b", 0, None))];
    let replies = running.shard.submit(commands, Ack::Durable).await.unwrap();
    assert!(is_produced(&replies[0]) && is_produced(&replies[2]), "{replies:?}");
    assert!(matches!(replies[1], Reply::Produced(Err(ProduceError::TooLarge))), "{replies:?}");
    assert_eq!(running.values(0, 0).await, ["a", "b"]);
    assert_eq!(running.shard.ready().await, Ok(running.epoch), "it was not loaded again");
}

#[tokio::test]
async fn a_small_part_of_a_frame_is_copied_out_of_it() {
    let running = serve(&memory_store(), 1 << 30, 1 << 20).await;
    running.create(2).await;
    let value = "x".repeat(3000);
    let (other, unknown) = (Some(1), Some(9));
    // The request has one or two batches of 3,000 bytes. The second may be for a partition that does not exist.
    for (pinned_bytes, second_partition, is_shared) in [
        (0, None, true),
        (6000, None, true),
        (7000, None, false),
        (7000, other, true),
        (7000, unknown, false),
    ] {
        let first_batch = batch(&value, 0, None);
        let addresses = first_batch.bytes().as_ptr_range();
        let second = second_partition.map(|partition| produce(partition, batch(&value, 0, None)));
        let commands = [produce(0, first_batch.clone())].into_iter().chain(second).collect();
        let before = running.view(0).watermarks().high_watermark;
        let replies = running.shard.submit_shared(commands, Ack::Durable, pinned_bytes).await.unwrap();
        assert!(
            is_produced(&replies[0])
                && second_partition.is_none_or(|_| is_produced(&replies[1]) == (second_partition == other))
        );
        let fetched = running.partitions.read(&running.view(0), before, usize::MAX, true).await.unwrap();
        let shares = fetched.pieces.iter().any(|piece| addresses.contains(&piece.as_ptr()));
        assert_eq!(shares, is_shared, "{pinned_bytes} {second_partition:?}");
    }
}
