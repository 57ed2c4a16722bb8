//! Tests an idempotent producer's pipelined batches while their shard fails over to this broker.

use futures_util::{FutureExt as _, future::BoxFuture};

use super::*;
use crate::NoAclAuthorizer;

const NOT_LEADER: ErrorCode = ErrorCode::NOT_LEADER_OR_FOLLOWER;

struct Connection {
    session: Session,
    local_shards: LocalShards,
    id: ShardId,
    shard: PartitionShard,
}

impl Connection {
    async fn open() -> Self {
        let local_shards = Stores::default().start().await;
        let broker = broker(local_shards.clone(), Arc::new(NoAclAuthorizer)).await;
        broker.controller.change_topic(TOPIC, new_topic(StorageClass::Disk, 1)).await.unwrap();
        let id = local_shards.image.load().topic(TOPIC).unwrap().partitions[0].shard;
        let address = SocketAddr::from(([127, 0, 0, 1], 9092));
        let session = Session::open(broker, Arc::default(), address, address);
        Self { session, id, shard: local_shards.shard(id).unwrap(), local_shards }
    }

    fn serve(&self, is_served: bool) {
        self.local_shards.set_shard(self.id, is_served.then_some(&self.shard));
    }

    /// Produces a batch with this sequence number. The future returns its base offset.
    fn send(&mut self, sequence: i32) -> BoxFuture<'static, Result<i64, ErrorCode>> {
        let (_, pending) = self.session.call(frame(9, &two_records(-1, Some((77, 0, sequence)))));
        let outcome = pending.map(|answer| {
            let ResponseAction::Frame(segments) = answer else { panic!("{answer:?}") };
            let bytes = segments.concat();
            let response = read::<ProduceRequest>(9, &bytes);
            let partition = &response.responses[0].partition_responses[0];
            if partition.error_code.is_ok() { Ok(partition.base_offset) } else { Err(partition.error_code) }
        });
        outcome.boxed()
    }
}

#[tokio::test]
async fn batches_after_a_rejected_batch_get_a_retriable_error() {
    // If an earlier batch is stored, the partition would report a sequence gap. If none is, it would append out of order.
    for is_stored in [true, false] {
        let mut connection = Connection::open().await;
        if is_stored {
            assert_eq!(connection.send(0).await, Ok(0));
        }
        for sequence in [0, 2, 4, 6] {
            connection.serve(sequence >= 4);
            assert_eq!(connection.send(sequence).await, Err(NOT_LEADER), "{sequence}");
        }
        for sequence in [0, 2, 4, 6, 8] {
            assert_eq!(connection.send(sequence).await, Ok(sequence.into()));
        }
        assert_eq!(connection.send(12).await, Err(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER));
    }
}

#[tokio::test(start_paused = true)]
async fn requests_are_held_in_order_while_their_shard_loads() {
    let mut connection = Connection::open().await;
    let cluster = connection.local_shards.cluster().unwrap();
    cluster.submit_one(Command::Assign(vec![(connection.id, 1)])).await.unwrap();
    connection.serve(false);
    let mut first = connection.send(0);
    assert_eq!((&mut first).now_or_never(), None);
    connection.serve(true);
    let second = connection.send(2);
    assert_eq!(tokio::join!(second, first), (Ok(2), Ok(0)));
    connection.serve(false);
    assert_eq!(connection.send(4).await, Err(NOT_LEADER), "the shard never finishes loading");
}
