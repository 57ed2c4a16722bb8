//! What readers see of transactions, wherever the batches lie.

use klamm_partition::{Reply, TransactionEnd};

use super::*;
use crate::ReadLimits;

/// One record of a producer's transaction. The producer's id is its number, too.
async fn write(served: &Served, producer: i64, sequence: i32) -> i64 {
    let mut builder = BatchBuilder::new(Compression::of(Codec::None));
    builder = builder.producer(producer, 0, sequence).transactional();
    builder.push(0, None, Some(&[b'x'; 100]), &[]);
    let batch = validate(single(&builder.build().unwrap()).unwrap(), &Limits::client(1 << 20)).unwrap();
    let Command::Produce(produce) = produce(0, batch) else { panic!("it is a batch") };
    let produce = Produce { transaction: Some(producer as u64), ..produce };
    match served.shard.submit_one(Command::Produce(produce)).await.unwrap() {
        Reply::Produced(result) => result.unwrap().base_offset,
        other => panic!("{other:?}"),
    }
}

async fn end(served: &Served, producer_id: i64, commit: bool) {
    let number = Some(producer_id as u64);
    let ending = TransactionEnd { producer_id, producer_epoch: 0, number, commit, coordinator_epoch: 1 };
    let reply = served.shard.submit_one(Command::End { partition: partition(0), ending }).await.unwrap();
    assert!(matches!(reply, Reply::Ended(Ok(()))));
}

/// Where a reader of committed records gets to, and which aborted producers it is told of on its way.
async fn committed(served: &Served) -> (i64, Vec<i64>) {
    let (view, mut at, mut aborted) = (served.view(0), 0, Vec::new());
    let end = view.watermarks().last_stable_offset;
    loop {
        let room = ReadLimits { end, ..ReadLimits::from(400) };
        let fetched = served.partitions.read(&view, at, room, true).await.unwrap();
        if fetched.bytes == 0 {
            return (at, aborted);
        }
        let told = view.transactions().aborted(at, fetched.end);
        aborted.extend(told.iter().map(|aborted| aborted.producer));
        aborted.dedup();
        at = fetched.end;
    }
}

#[tokio::test]
async fn readers_stop_before_what_is_undecided() {
    // In memory, in the journal's files, and in segments.
    for (file_bytes, tail_bytes) in [(1 << 30, 1 << 20), (1 << 30, 0), (700, 0)] {
        let store = memory();
        let served = serve(&store, file_bytes, tail_bytes).await;
        served.create(1).await;
        served.write(0, "before").await;
        assert_eq!(write(&served, 1, 0).await, 1);
        assert_eq!(write(&served, 2, 0).await, 2);
        for sequence in 1..20 {
            write(&served, 2, sequence).await;
        }
        assert_eq!(committed(&served).await, (1, vec![]));
        end(&served, 1, true).await;
        assert_eq!(committed(&served).await, (2, vec![]));
        served.shard.stop().await;

        let served = serve(&store, file_bytes, tail_bytes).await;
        assert_eq!(committed(&served).await, (2, vec![]));
        assert_eq!(served.view(0).open_transaction(2).unwrap().number, 2);
        end(&served, 2, false).await;
        let at_end = served.view(0).watermarks().high_watermark;
        assert_eq!(committed(&served).await, (at_end, vec![2]));
        served.shard.stop().await;

        let served = serve(&store, file_bytes, tail_bytes).await;
        assert_eq!(committed(&served).await, (at_end, vec![2]));
    }
}
