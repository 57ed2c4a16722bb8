//! Tests of how readers see transactions, wherever the batches are stored.

use klamm_partition::{Reply, TransactionEnd};

use super::*;
use crate::ReadLimits;

/// Writes one record in a producer's transaction. The producer id also serves as the transaction's number.
async fn write(running: &RunningShard, producer: i64, sequence: i32) -> i64 {
    let mut builder = BatchBuilder::new(Compression::of(Codec::None));
    builder = builder.producer(producer, 0, sequence).transactional();
    builder.push(0, None, Some(&[b'x'; 100]), &[]);
    let batch = validate(single(&builder.build().unwrap()).unwrap(), &Limits::client(1 << 20)).unwrap();
    let Command::Produce(produce) = produce(0, batch) else { panic!("it is a batch") };
    let produce = Produce { transaction: Some(producer as u64), ..produce };
    match running.shard.submit_one(Command::Produce(produce)).await.unwrap() {
        Reply::Produced(result) => result.unwrap().base_offset,
        other => panic!("{other:?}"),
    }
}

async fn end(running: &RunningShard, producer_id: i64, commit: bool) {
    let number = Some(producer_id as u64);
    let ending = TransactionEnd { producer_id, producer_epoch: 0, number, commit, coordinator_epoch: 1 };
    let reply = running.shard.submit_one(Command::End { partition: partition(0), ending }).await.unwrap();
    assert!(matches!(reply, Reply::Ended(Ok(()))));
}

/// Reads like a `read_committed` consumer. Returns the offset that it reaches, and the producers of the aborted transactions that it sees.
async fn read_committed(running: &RunningShard) -> (i64, Vec<i64>) {
    let (view, mut at, mut aborted) = (running.view(0), 0, Vec::new());
    let end = view.watermarks().last_stable_offset;
    loop {
        let limits = ReadLimits { end, ..ReadLimits::from(400) };
        let fetched = running.partitions.read(&view, at, limits, true).await.unwrap();
        if fetched.bytes == 0 {
            return (at, aborted);
        }
        let transactions = view.transactions().aborted(at, fetched.end);
        aborted.extend(transactions.iter().map(|aborted| aborted.producer));
        aborted.dedup();
        at = fetched.end;
    }
}

#[tokio::test]
async fn read_committed_stops_at_the_last_stable_offset() {
    // The batches are in memory, in the journal's files, or in segments.
    for (file_bytes, tail_bytes) in [(1 << 30, 1 << 20), (1 << 30, 0), (700, 0)] {
        let store = memory_store();
        let running = serve(&store, file_bytes, tail_bytes).await;
        running.create(1).await;
        running.write(0, "before").await;
        assert_eq!(write(&running, 1, 0).await, 1);
        assert_eq!(write(&running, 2, 0).await, 2);
        for sequence in 1..20 {
            write(&running, 2, sequence).await;
        }
        assert_eq!(read_committed(&running).await, (1, vec![]));
        end(&running, 1, true).await;
        assert_eq!(read_committed(&running).await, (2, vec![]));
        running.shard.stop().await;

        let running = serve(&store, file_bytes, tail_bytes).await;
        assert_eq!(read_committed(&running).await, (2, vec![]));
        assert_eq!(running.view(0).open_transaction(2).unwrap().number, 2);
        end(&running, 2, false).await;
        let at_end = running.view(0).watermarks().high_watermark;
        assert_eq!(read_committed(&running).await, (at_end, vec![2]));
        running.shard.stop().await;

        let running = serve(&store, file_bytes, tail_bytes).await;
        assert_eq!(read_committed(&running).await, (at_end, vec![2]));
    }
}
