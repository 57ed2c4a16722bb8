//! Tests of a partition shard, mostly on the in-memory store, and their shared helpers.

mod compacting;
mod competing;
mod durability;
mod entries;
mod erasing;
mod fetching;
mod following;
mod forking;
mod full;
mod journal;
mod lifecycle;
mod lifetimes;
mod many_segments;
mod merging;
mod multipart;
mod read_replica;
mod reading;
mod remote;
mod retained;
mod retention;
mod transactions;

use std::sync::Arc;

use klamm_env::Env;
use klamm_model::{Epoch, PartitionId, ShardId, TopicId};
use klamm_partition::{Command, Produce, ProduceError, Produced, Reply};
use klamm_records::{
    BatchBuilder, Codec, Compression, Limits, RecordIter, ValidBatch, batches, single, validate,
};
use klamm_store::{ShardStore, flatten, memory::MemoryStore};

use crate::{Ack, PartitionView, Partitions, PartitionsView, Shard, ShardConfig, ShardError};

const SHARD: ShardId = ShardId(1);
const TOPIC: TopicId = TopicId([7; 16]);

/// A running partition shard, with the view that its readers use.
struct RunningShard {
    shard: Shard<klamm_partition::Partitions>,
    partitions: Arc<Partitions>,
    epoch: Epoch,
}

fn partition(index: i32) -> PartitionId {
    PartitionId { topic: TOPIC, index }
}

fn config(file_bytes: u64) -> ShardConfig {
    ShardConfig {
        shard: SHARD,
        broker: 1,
        file_bytes,
        epoch_above: Epoch(0),
        only_at: None,
        exits_when_replaced: false,
        recent_writes: crate::RecentWrites::default(),
        permit: crate::TakeoverPermit::default(),
        evidence: Default::default(),
        sweep_grace: Default::default(),
    }
}

fn memory_store() -> ShardStore {
    MemoryStore::open(SHARD)
}

/// Like [`serve`], for an owner that combines no segments.
async fn serve_without_combining(store: &ShardStore, file_bytes: u64) -> RunningShard {
    let (partitions, mut view) = Partitions::new(Arc::clone(&store.segments), 0);
    view.postpones_combining = true;
    start(Env::os(), store, file_bytes, partitions, view).await
}

async fn serve(store: &ShardStore, file_bytes: u64, tail_bytes: usize) -> RunningShard {
    serve_in(Env::os(), store, file_bytes, tail_bytes).await
}

async fn serve_in(env: Env, store: &ShardStore, file_bytes: u64, tail_bytes: usize) -> RunningShard {
    let (partitions, view) = Partitions::new(Arc::clone(&store.segments), tail_bytes);
    start(env, store, file_bytes, partitions, view).await
}

async fn start(
    env: Env,
    store: &ShardStore,
    file_bytes: u64,
    partitions: Arc<Partitions>,
    view: PartitionsView,
) -> RunningShard {
    let shard = Shard::start(env, store.clone(), config(file_bytes), view);
    let epoch = shard.ready().await.expect("the shard serves");
    RunningShard { shard, partitions, epoch }
}

/// Builds a batch of one record. `producer` is the producer id and sequence number.
fn batch(value: &str, timestamp: i64, producer: Option<(i64, i32)>) -> ValidBatch {
    let mut builder = BatchBuilder::new(Compression::of(Codec::None));
    if let Some((id, sequence)) = producer {
        builder = builder.producer(id, 0, sequence);
    }
    builder.push(timestamp, None, Some(value.as_bytes()), &[]);
    validate(single(&builder.build().unwrap()).unwrap(), &Limits::client(1 << 22)).unwrap()
}

fn produce(index: i32, batch: ValidBatch) -> Command {
    Command::Produce(Produce {
        partition: partition(index),
        batch,
        append_time: false,
        producer_expiration_ms: i64::MAX,
        foreign_producer: false,
        admits: klamm_partition::Admits::All,
        transaction: None,
    })
}

impl RunningShard {
    async fn create(&self, partitions: i32) {
        let partitions = (0..partitions).map(|index| (index, 0, i64::MAX)).collect();
        self.shard
            .submit_one(Command::Create { topic: TOPIC, partitions, forgotten_below: 0 })
            .await
            .unwrap();
    }

    async fn send(
        &self,
        index: i32,
        batch: ValidBatch,
    ) -> Result<Result<Produced, ProduceError>, ShardError> {
        let mut replies = self.shard.submit(vec![produce(index, batch)], Ack::Durable).await?;
        // Sealing starts at the timer's next tick. A writer that outran the timer would leave one large file, and no segments.
        tokio::time::sleep(std::time::Duration::ZERO).await;
        match replies.pop() {
            Some(Reply::Produced(result)) => Ok(result),
            other => panic!("{other:?}"),
        }
    }

    async fn write(&self, index: i32, value: &str) -> i64 {
        self.send(index, batch(value, 0, None)).await.unwrap().unwrap().base_offset
    }

    fn view(&self, index: i32) -> Arc<PartitionView> {
        self.partitions.get(partition(index)).expect("the partition is published")
    }

    /// Reads all values from offset `from` on, a few batches at a time.
    async fn values(&self, index: i32, mut from: i64) -> Vec<String> {
        let (view, mut values) = (self.view(index), Vec::new());
        loop {
            let fetched = self.partitions.read(&view, from, 3000, true).await.unwrap();
            if fetched.bytes == 0 {
                return values;
            }
            for raw in batches(&flatten(fetched.pieces)) {
                let raw = raw.unwrap();
                for record in RecordIter::new(&raw.payload(), raw.header().record_count) {
                    values.push(String::from_utf8_lossy(record.unwrap().value.unwrap()).into_owned());
                }
                from = raw.header().next_offset();
            }
        }
    }
}

/// Polls until `done` returns true, and panics if that takes too long.
async fn eventually(mut done: impl AsyncFnMut() -> bool) {
    for _ in 0..20_000 {
        if done().await {
            return;
        }
        tokio::time::sleep(std::time::Duration::from_millis(1)).await;
    }
    panic!("the condition was not met in time");
}
