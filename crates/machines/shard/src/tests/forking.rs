//! A randomized test: partitions are forked, moved between two shards and deleted, while segments are sealed, merged and deleted. Every
//! partition must have its expected records at all times.

use std::collections::BTreeMap;

use klamm_model::{Offset, PartitionId, TopicId};
use klamm_partition::{Command, Fork, Move, MoveState, MoveStep, Produce, Reply};
use klamm_records::{DecompressCap, Limits, ValidBatch, batches, validate};
use klamm_store::{ShardStore, flatten};
use klamm_testing::TempDir;

use super::{RunningShard, batch, memory_store, merging, serve};
use crate::{Ack, TimestampQuery};

const FILE_BYTES: u64 = 64 << 10;

/// The model of one partition: its shard, its log start offset, and its values from there on.
#[derive(Clone, Default)]
struct ExpectedLog {
    shard: usize,
    start: Offset,
    values: Vec<String>,
}

impl ExpectedLog {
    fn end(&self) -> Offset {
        self.start + self.values.len() as Offset
    }
}

struct Scenario {
    stores: [ShardStore; 2],
    shards: Vec<RunningShard>,
    logs: BTreeMap<PartitionId, ExpectedLog>,
    /// The last number that was used for a topic id. It also numbers the moves.
    next: u64,
    rng_state: u64,
}

fn id(number: u64) -> PartitionId {
    PartitionId { topic: TopicId(u128::from(number).to_be_bytes()), index: 0 }
}

impl Scenario {
    async fn new(stores: [ShardStore; 2]) -> Self {
        let mut scenario = Self {
            stores,
            shards: Vec::new(),
            logs: BTreeMap::new(),
            next: 1,
            rng_state: std::env::var("DICE").map_or(7, |d| d.parse().unwrap()),
        };
        scenario.start().await;
        for shard in [0, 0, 0, 1] {
            let partition = scenario.new_partition_id();
            let create = Command::Create {
                topic: partition.topic,
                partitions: vec![(0, 0, i64::MAX)],
                forgotten_below: 0,
            };
            scenario.shards[shard].shard.submit_one(create).await.unwrap();
            scenario.logs.insert(partition, ExpectedLog { shard, ..ExpectedLog::default() });
        }
        scenario
    }

    async fn start(&mut self) {
        for store in &self.stores {
            self.shards.push(serve(store, FILE_BYTES, 20_000).await);
        }
    }

    async fn restart(&mut self) {
        for running in self.shards.drain(..) {
            running.shard.stop().await;
        }
        self.start().await;
    }

    fn new_partition_id(&mut self) -> PartitionId {
        self.next += 1;
        id(self.next)
    }

    fn random_below(&mut self, bound: usize) -> usize {
        merging::next_random(&mut self.rng_state, bound as u64) as usize
    }

    fn random_partition(&mut self) -> PartitionId {
        let at = self.random_below(self.logs.len());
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
            admits: klamm_partition::Admits::All,
            transaction: None,
        });
        let reply = self.shards[log.shard].shard.submit_one(command).await.unwrap();
        assert!(matches!(reply, Reply::Produced(Ok(produced)) if produced.base_offset == log.end()));
        log.values.push(value);
    }

    async fn fork(&mut self, source: PartitionId) {
        let (partition, log) = (self.new_partition_id(), self.logs[&source].clone());
        let count = self.random_below(log.values.len() + 1);
        let end = log.start + count as Offset;
        let fork = Fork { source, partition, end, reserved_end: i64::MAX, forgotten_below: 0 };
        self.shards[log.shard].shard.submit_one(Command::Fork(fork)).await.unwrap();
        self.logs.insert(partition, ExpectedLog { values: log.values[..count].to_vec(), ..log });
    }

    async fn delete_random_prefix(&mut self, partition: PartitionId) {
        let count = self.logs[&partition].values.len();
        let gone = self.random_below(count + 1);
        let log = self.logs.get_mut(&partition).unwrap();
        log.values.drain(..gone);
        log.start += gone as Offset;
        let command = Command::MoveLogStart { partition, to: Some(log.start) };
        self.shards[log.shard].shard.submit_one(command).await.unwrap();
    }

    async fn drop_topic(&mut self, partition: PartitionId) {
        let log = self.logs.remove(&partition).unwrap();
        self.shards[log.shard].shard.submit_one(Command::Drop { topic: partition.topic }).await.unwrap();
    }

    async fn step(&self, shard: usize, partition: PartitionId, step: MoveStep) -> Option<MoveState> {
        let command = Command::Move(Move { partition, number: self.next, step });
        match self.shards[shard].shard.submit_one(command).await.unwrap() {
            Reply::MoveState(state) => state,
            other => panic!("{other:?}"),
        }
    }

    async fn move_to_other_shard(&mut self, partition: PartitionId) {
        let from = self.logs[&partition].shard;
        let (to, stored_id) = (1 - from, self.new_partition_id());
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
            let running = &self.shards[log.shard];
            let view = running.partitions.get(*partition).unwrap();
            let marks = view.watermarks();
            assert_eq!((marks.log_start, marks.high_watermark), (log.start, log.end()), "{partition}");
            let values = merging::values(running, &view, log.start).await;
            assert!(values == log.values, "{partition}: {} of {} values", values.len(), log.values.len());
            let find = async |query| {
                let found = running.partitions.find_by_time(&view, query, DecompressCap::default()).await;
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

async fn run_scenario(stores: [ShardStore; 2]) {
    let mut scenario = Scenario::new(stores).await;
    for round in 0..1500 {
        let partition = scenario.random_partition();
        match scenario.random_below(60) {
            0..=1 if scenario.logs.len() < 9 => scenario.fork(partition).await,
            2 => scenario.delete_random_prefix(partition).await,
            3 if scenario.logs.len() > 3 => scenario.drop_topic(partition).await,
            4 => scenario.move_to_other_shard(partition).await,
            5 if round % 4 == 0 => scenario.restart().await,
            6 => scenario.check().await,
            _ => scenario.write(partition).await,
        }
    }
    scenario.check().await;
    scenario.restart().await;
    scenario.check().await;
    // After all topics are deleted, the stores must free their space.
    for partition in scenario.logs.keys().copied().collect::<Vec<_>>() {
        scenario.drop_topic(partition).await;
    }
    for (running, store) in scenario.shards.iter().zip(&scenario.stores) {
        let partition = PartitionId { topic: super::TOPIC, index: 0 };
        running.create(1).await;
        for _ in 0..3 * FILE_BYTES / 5000 {
            running.write(partition.index, &"y".repeat(5000)).await;
        }
        running.shard.submit_one(Command::Drop { topic: partition.topic }).await.unwrap();
        merging::wait_until_idle(running, store).await;
        let bytes = running.partitions.segment_metrics().bytes;
        assert!(bytes < 3 * FILE_BYTES, "{bytes} bytes are left");
    }
}

#[tokio::test]
async fn random_forks_and_moves_in_memory() {
    run_scenario([memory_store(), memory_store()]).await;
}

#[tokio::test]
async fn random_forks_and_moves_on_disk() {
    let folders = [TempDir::fast(), TempDir::fast()];
    let (first, second) = (merging::open(&folders[0]).await, merging::open(&folders[1]).await);
    run_scenario([first.store, second.store]).await;
    first.files.close().await;
    second.files.close().await;
}
