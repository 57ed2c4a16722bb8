//! Partitions are forked, move between two shards and go, while segments are sealed, merged and deleted. Each has its records
//! all the time.

use std::collections::BTreeMap;

use klamm_model::{Offset, PartitionId, TopicId};
use klamm_partition::{Command, Fork, Move, MoveState, MoveStep, Produce, Reply};
use klamm_records::{DecompressCap, Limits, ValidBatch, batches, validate};
use klamm_store::{ShardStore, flatten};
use klamm_testing::TempDir;

use super::{Served, batch, memory, merging, serve};
use crate::{Ack, TimestampQuery};

const FILE_BYTES: u64 = 64 << 10;

/// The records of a partition from its log's start on, and in which shard it is.
#[derive(Clone, Default)]
struct Log {
    shard: usize,
    start: Offset,
    values: Vec<String>,
}

impl Log {
    fn end(&self) -> Offset {
        self.start + self.values.len() as Offset
    }
}

struct Story {
    stores: [ShardStore; 2],
    shards: Vec<Served>,
    logs: BTreeMap<PartitionId, Log>,
    /// Numbers for topics.
    next: u64,
    dice: u64,
}

fn id(number: u64) -> PartitionId {
    PartitionId { topic: TopicId(u128::from(number).to_be_bytes()), index: 0 }
}

impl Story {
    async fn begin(stores: [ShardStore; 2]) -> Self {
        let mut story = Self {
            stores,
            shards: Vec::new(),
            logs: BTreeMap::new(),
            next: 1,
            dice: std::env::var("DICE").map_or(7, |d| d.parse().unwrap()),
        };
        story.start().await;
        for shard in [0, 0, 0, 1] {
            let partition = story.fresh();
            let create = Command::Create {
                topic: partition.topic,
                partitions: vec![(0, 0, i64::MAX)],
                forgotten_below: 0,
            };
            story.shards[shard].shard.submit_one(create).await.unwrap();
            story.logs.insert(partition, Log { shard, ..Log::default() });
        }
        story
    }

    async fn start(&mut self) {
        for store in &self.stores {
            self.shards.push(serve(store, FILE_BYTES, 20_000).await);
        }
    }

    async fn restart(&mut self) {
        for served in self.shards.drain(..) {
            served.shard.stop().await;
        }
        self.start().await;
    }

    fn fresh(&mut self) -> PartitionId {
        self.next += 1;
        id(self.next)
    }

    fn dice(&mut self, bound: usize) -> usize {
        merging::dice(&mut self.dice, bound as u64) as usize
    }

    fn any(&mut self) -> PartitionId {
        let at = self.dice(self.logs.len());
        *self.logs.keys().nth(at).unwrap()
    }

    async fn write(&mut self, partition: PartitionId) {
        let log = self.logs.get_mut(&partition).unwrap();
        let value = format!("{} {} {}", partition.topic, log.end(), "x".repeat(700));
        let command = Command::Produce(Produce {
            partition,
            batch: batch(&value, log.end(), None),
            append_time: false,
            producer_expiration_ms: i64::MAX,
            foreign_producer: false,
            transaction: None,
        });
        let reply = self.shards[log.shard].shard.submit_one(command).await.unwrap();
        assert!(matches!(reply, Reply::Produced(Ok(produced)) if produced.base_offset == log.end()));
        log.values.push(value);
    }

    async fn fork(&mut self, source: PartitionId) {
        let (partition, log) = (self.fresh(), self.logs[&source].clone());
        let count = self.dice(log.values.len() + 1);
        let end = log.start + count as Offset;
        let fork = Fork { source, partition, end, reserved_end: i64::MAX, forgotten_below: 0 };
        self.shards[log.shard].shard.submit_one(Command::Fork(fork)).await.unwrap();
        self.logs.insert(partition, Log { values: log.values[..count].to_vec(), ..log });
    }

    async fn cut(&mut self, partition: PartitionId) {
        let count = self.logs[&partition].values.len();
        let gone = self.dice(count + 1);
        let log = self.logs.get_mut(&partition).unwrap();
        log.values.drain(..gone);
        log.start += gone as Offset;
        let command = Command::MoveLogStart { partition, to: Some(log.start) };
        self.shards[log.shard].shard.submit_one(command).await.unwrap();
    }

    async fn drop(&mut self, partition: PartitionId) {
        let log = self.logs.remove(&partition).unwrap();
        self.shards[log.shard].shard.submit_one(Command::Drop { topic: partition.topic }).await.unwrap();
    }

    async fn step(&self, shard: usize, partition: PartitionId, step: MoveStep) -> Option<MoveState> {
        let command = Command::Move(Move { partition, number: self.next, step });
        match self.shards[shard].shard.submit_one(command).await.unwrap() {
            Reply::MoveState(standing) => standing,
            other => panic!("{other:?}"),
        }
    }

    async fn relocate(&mut self, partition: PartitionId) {
        let from = self.logs[&partition].shard;
        let (to, stored_id) = (1 - from, self.fresh());
        let left = self.step(from, partition, MoveStep::Leave).await.unwrap();
        let copied = self.batches(partition).await;
        let start = copied.first().map_or(left.partition.next_offset, |batch| batch.header().base_offset);
        self.step(to, partition, MoveStep::Arrive { stored_id, start }).await.unwrap();
        let number = self.next;
        let import = |batch| Command::Move(Move { partition, number, step: MoveStep::Import(batch) });
        let imports = copied.into_iter().map(import);
        for reply in self.shards[to].shard.submit(imports.collect(), Ack::Durable).await.unwrap() {
            assert!(matches!(reply, Reply::Imported));
        }
        self.step(to, partition, MoveStep::Serve { from: left, reserved_end: i64::MAX }).await.unwrap();
        self.step(from, partition, MoveStep::Forget).await;
        self.logs.get_mut(&partition).unwrap().shard = to;
    }

    async fn batches(&self, partition: PartitionId) -> Vec<ValidBatch> {
        let log = &self.logs[&partition];
        let partitions = &self.shards[log.shard].partitions;
        let (view, mut from, mut all) = (partitions.get(partition).unwrap(), log.start, Vec::new());
        while from < log.end() {
            let fetched = partitions.read(&view, from, 10_000, true).await.unwrap();
            for raw in batches(&flatten(fetched.pieces)) {
                all.push(validate(raw.unwrap(), &Limits::broker()).unwrap());
            }
            from = all.last().unwrap().header().next_offset();
        }
        all
    }

    async fn check(&self) {
        for (partition, log) in &self.logs {
            let served = &self.shards[log.shard];
            let view = served.partitions.get(*partition).unwrap();
            let marks = view.watermarks();
            assert_eq!((marks.log_start, marks.high_watermark), (log.start, log.end()), "{partition}");
            let values = merging::values(served, &view, log.start).await;
            assert!(values == log.values, "{partition}: {} of {} values", values.len(), log.values.len());
            let find = async |query| {
                let found = served.partitions.find_by_time(&view, query, DecompressCap::default()).await;
                found.unwrap().map(|(found, _)| found.offset)
            };
            let last = (log.start < log.end()).then(|| log.end() - 1);
            assert_eq!(find(TimestampQuery::Max).await, last, "{partition}");
            assert_eq!(find(TimestampQuery::AtOrAfter(log.end())).await, None, "{partition}");
            let middle = (log.start + log.end()) / 2;
            assert_eq!(find(TimestampQuery::AtOrAfter(middle)).await, last.map(|_| middle), "{partition}");
        }
    }
}

async fn story(stores: [ShardStore; 2]) {
    let mut story = Story::begin(stores).await;
    for round in 0..1500 {
        let partition = story.any();
        match story.dice(60) {
            0..=1 if story.logs.len() < 9 => story.fork(partition).await,
            2 => story.cut(partition).await,
            3 if story.logs.len() > 3 => story.drop(partition).await,
            4 => story.relocate(partition).await,
            5 if round % 4 == 0 => story.restart().await,
            6 => story.check().await,
            _ => story.write(partition).await,
        }
    }
    story.check().await;
    story.restart().await;
    story.check().await;
    // Nothing stays of what is gone.
    for partition in story.logs.keys().copied().collect::<Vec<_>>() {
        story.drop(partition).await;
    }
    for (served, store) in story.shards.iter().zip(&story.stores) {
        let partition = PartitionId { topic: super::TOPIC, index: 0 };
        served.create(1).await;
        for _ in 0..3 * FILE_BYTES / 5000 {
            served.write(partition.index, &"y".repeat(5000)).await;
        }
        served.shard.submit_one(Command::Drop { topic: partition.topic }).await.unwrap();
        merging::quiet(served, store).await;
        let bytes = served.partitions.segment_metrics().bytes;
        assert!(bytes < 3 * FILE_BYTES, "{bytes} bytes are left");
    }
}

#[tokio::test]
async fn in_memory() {
    story([memory(), memory()]).await;
}

#[tokio::test]
async fn in_files() {
    let folders = [TempDir::fast(), TempDir::fast()];
    let (first, second) = (merging::open(&folders[0]).await, merging::open(&folders[1]).await);
    story([first.store, second.store]).await;
    first.files.close().await;
    second.files.close().await;
}
