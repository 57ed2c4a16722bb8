//! Producers with transactional ids. Each transaction writes to several partitions and commits an offset. Then each must be seen as
//! a whole or not at all, by readers of committed records and by the group.

use std::{cell::RefCell, collections::BTreeMap, rc::Rc, time::Duration};

use klamm_checker::{Event, Part, Txn, TxnEvent};
use klamm_protocol::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, CreateTopicsRequest, EndTxnRequest, ErrorCode,
    InitProducerIdRequest, ProduceRequest, TxnOffsetCommitRequest,
    add_partitions_to_txn::AddPartitionsToTxnTopic,
    create_topics::{CreatableTopic, CreatableTopicConfig},
    produce::{PartitionProduceData, TopicProduceData},
    txn_offset_commit::{TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic},
};
use klamm_records::{BatchBuilder, Codec, Compression};

use crate::{
    client::{Client, Lost},
    guide::Guide,
    model::Shared,
};

/// The topic that transactions write to.
pub(super) const TOPIC: &str = "x";
/// A request that gets no response is sent so often.
const TRIES: usize = 3;

/// The group of a worker's offsets.
pub(super) fn group(worker: u32) -> String {
    format!("xg{worker}")
}

/// Creates the topic, however long it takes.
pub(super) async fn create(guide: &mut Guide, partitions: i32) {
    loop {
        let mut client = guide.any().await;
        let topic = CreatableTopic {
            name: TOPIC.into(),
            num_partitions: partitions,
            replication_factor: -1,
            // The records are very old by their timestamps.
            configs: vec![CreatableTopicConfig { name: "retention.ms".into(), value: Some("-1".into()) }],
            ..Default::default()
        };
        let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 30_000, ..Default::default() };
        if let Ok(reply) = client.call(7, &request).await
            && let Ok(response) = reply.decode::<CreateTopicsRequest<'_>>()
            && matches!(response.topics[0].error_code, ErrorCode::NONE | ErrorCode::TOPIC_ALREADY_EXISTS)
        {
            return;
        }
        guide.pause(100).await;
    }
}

/// A worker with a transactional id of its own.
pub(super) struct Transactor {
    pub(super) guide: Guide,
    pub(super) model: Shared,
    pub(super) worker: u32,
    /// The checker's numbers of the topic's partitions.
    pub(super) parts: Vec<Part>,
    pub(super) until_ms: u64,
    /// Whether it speaks `transaction.version` 2 (KIP-890).
    pub(super) is_new: bool,
}

/// The worker's producer id and epoch, and the next sequence of each partition.
#[derive(Debug, Clone, Default)]
struct Identity {
    producer: (i64, i16),
    sequences: BTreeMap<i32, i32>,
}

impl Transactor {
    fn id(&self) -> String {
        format!("xw{}", self.worker)
    }

    /// Until the faults are over. In the end nothing is left open.
    pub(super) async fn run(mut self) {
        let (mut number, mut before) = (0, None);
        while self.guide.log.millis() < self.until_ms {
            let mut me = self.begin(before.take()).await;
            let old = me.clone();
            loop {
                number += 1;
                if !self.transact(&mut me, number).await || self.guide.log.millis() >= self.until_ms {
                    break;
                }
            }
            // Clients go on after an error, or they crash and come back.
            before = self.guide.rng.one_in(2).then_some(me.producer);
            if self.guide.rng.one_in(3) {
                let me = self.begin(before.take()).await;
                self.write_late(old, me.producer).await;
                before = Some(me.producer);
            }
        }
        self.begin(None).await;
    }

    /// Takes the transactional id over, however long it takes.
    async fn begin(&mut self, mut was: Option<(i64, i16)>) -> Identity {
        loop {
            let (producer_id, producer_epoch) = was.unwrap_or((-1, -1));
            let request = InitProducerIdRequest {
                transactional_id: Some(self.id().into()),
                transaction_timeout_ms: 20_000,
                producer_id,
                producer_epoch,
            };
            let mut client = self.guide.transactions(&self.id()).await;
            if let Ok(reply) = client.call(4, &request).await
                && let Ok(result) = reply.decode::<InitProducerIdRequest<'_>>()
            {
                match result.error_code {
                    ErrorCode::NONE => {
                        let producer = (result.producer_id, result.producer_epoch);
                        return Identity { producer, sequences: BTreeMap::new() };
                    }
                    // It can't go on as who it was: its transaction took too long, or a response was lost.
                    ErrorCode::PRODUCER_FENCED => was = None,
                    _ => {}
                }
            }
            self.guide.pause(100).await;
        }
    }

    /// One transaction. Whether the worker may go on as it is.
    async fn transact(&mut self, me: &mut Identity, number: u32) -> bool {
        let (of, mut records) = (Txn { writer: self.worker, number }, 0);
        for _ in 0..self.guide.rng.within(1..5) {
            let partition = self.partition();
            let count = self.guide.rng.within(1..6) as u32;
            if !self.is_new && !self.add(me, partition).await {
                return false;
            }
            if !self.write(me, number, partition, count).await {
                return false;
            }
            records += u64::from(count);
            self.record(TxnEvent::Sent { of, part: self.parts[partition as usize], count });
            self.guide.pause(20).await;
        }
        if self.guide.rng.one_in(2) {
            if !self.commit_offset(me, number).await {
                return false;
            }
            self.record(TxnEvent::Offset { of, group: group(self.worker) });
        }
        let commits = !self.guide.rng.one_in(4);
        if commits {
            self.record(TxnEvent::CommitInvoke { of });
        }
        let is_over = self.end(me, commits).await;
        if is_over && commits {
            self.record(TxnEvent::CommitOk { of });
            self.model.borrow_mut().operations += records + 1;
        }
        is_over
    }

    fn record(&self, event: TxnEvent) {
        self.model.borrow_mut().record(Event::Txn(event));
    }

    fn partition(&mut self) -> i32 {
        self.guide.rng.within(0..self.parts.len() as u64) as i32
    }

    /// Retries a few times, as clients do. Returns `None` without a response that lets the worker continue.
    async fn call<R: klamm_protocol::Request>(
        &mut self,
        of: Destination,
        version: i16,
        request: &R,
        code: impl Fn(&R::Response<'_>) -> ErrorCode,
    ) -> Option<ErrorCode> {
        for _ in 0..TRIES {
            let mut client = match of {
                Destination::Leader(partition) => self.guide.leader(TOPIC, partition).await,
                Destination::Transactions => self.guide.transactions(&self.id()).await,
                Destination::Group => self.guide.coordinator(&group(self.worker)).await,
            };
            match call_once(&mut client, version, request, &code).await {
                Ok(code) if code.is_retriable() => {}
                Ok(code) => return Some(code),
                Err(lost) => self.model.borrow_mut().lost(&self.guide.name, &lost),
            }
            self.guide.pause(60).await;
        }
        None
    }

    async fn add(&mut self, me: &Identity, partition: i32) -> bool {
        let topic = AddPartitionsToTxnTopic { name: TOPIC.into(), partitions: vec![partition] };
        let request = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: self.id().into(),
            v3_and_below_producer_id: me.producer.0,
            v3_and_below_producer_epoch: me.producer.1,
            v3_and_below_topics: vec![topic],
            ..Default::default()
        };
        let result = self.call(Destination::Transactions, 3, &request, |result| {
            result.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code
        });
        result.await == Some(ErrorCode::NONE)
    }

    fn batch(&self, me: &Identity, number: u32, partition: i32, count: u32) -> ProduceRequest<'static> {
        let sequence = me.sequences.get(&partition).copied().unwrap_or(0);
        let (id, epoch) = me.producer;
        let mut batch =
            BatchBuilder::new(Compression::of(Codec::None)).producer(id, epoch, sequence).transactional();
        let value = Txn { writer: self.worker, number }.to_bytes();
        (0..count).for_each(|_| batch.push(0, None, Some(&value), &[]));
        let records = Some(batch.build().expect("it is small").into());
        let topic = TopicProduceData {
            name: TOPIC.into(),
            partition_data: vec![PartitionProduceData { index: partition, records }],
            ..Default::default()
        };
        ProduceRequest {
            transactional_id: Some(self.id().into()),
            acks: -1,
            timeout_ms: 1000,
            topic_data: vec![topic],
        }
    }

    fn produce_version(&self) -> i16 {
        if self.is_new { 12 } else { 9 }
    }

    async fn write(&mut self, me: &mut Identity, number: u32, partition: i32, count: u32) -> bool {
        let request = self.batch(me, number, partition, count);
        let version = self.produce_version();
        let result = self.call(Destination::Leader(partition), version, &request, produced).await;
        *me.sequences.entry(partition).or_default() += count as i32;
        result == Some(ErrorCode::NONE)
    }

    /// A request of who the worker was comes late. It must have no effect.
    async fn write_late(&mut self, old: Identity, now: (i64, i16)) {
        if old.producer == now {
            return;
        }
        let partition = self.partition();
        let request = self.batch(&old, 0, partition, 1);
        let version = self.produce_version();
        if self.call(Destination::Leader(partition), version, &request, produced).await
            == Some(ErrorCode::NONE)
        {
            let what = format!("{}: {:?} wrote after {now:?} had begun", self.id(), old.producer);
            self.model.borrow_mut().refuse(what);
        }
    }

    async fn commit_offset(&mut self, me: &Identity, number: u32) -> bool {
        let (producer_id, producer_epoch) = me.producer;
        if !self.is_new {
            let request = AddOffsetsToTxnRequest {
                transactional_id: self.id().into(),
                producer_id,
                producer_epoch,
                group_id: group(self.worker).into(),
            };
            if self.call(Destination::Transactions, 3, &request, |result| result.error_code).await
                != Some(ErrorCode::NONE)
            {
                return false;
            }
        }
        let partition =
            TxnOffsetCommitRequestPartition { committed_offset: number.into(), ..Default::default() };
        let topic = TxnOffsetCommitRequestTopic {
            name: TOPIC.into(),
            partitions: vec![partition],
            ..Default::default()
        };
        let request = TxnOffsetCommitRequest {
            transactional_id: self.id().into(),
            group_id: group(self.worker).into(),
            producer_id,
            producer_epoch,
            generation_id: -1,
            topics: vec![topic],
            ..Default::default()
        };
        let version = if self.is_new { 5 } else { 3 };
        let result = self
            .call(Destination::Group, version, &request, |result| result.topics[0].partitions[0].error_code);
        result.await == Some(ErrorCode::NONE)
    }

    async fn end(&mut self, me: &mut Identity, commits: bool) -> bool {
        let request = EndTxnRequest {
            transactional_id: self.id().into(),
            producer_id: me.producer.0,
            producer_epoch: me.producer.1,
            committed: commits,
        };
        let next = Rc::new(RefCell::new(me.producer));
        let result = {
            let next = Rc::clone(&next);
            self.call(Destination::Transactions, if self.is_new { 5 } else { 3 }, &request, move |result| {
                if result.error_code.is_ok() && result.producer_id >= 0 {
                    *next.borrow_mut() = (result.producer_id, result.producer_epoch);
                }
                result.error_code
            })
            .await
        };
        if result != Some(ErrorCode::NONE) {
            return false;
        }
        if self.is_new {
            *me = Identity { producer: *next.borrow(), sequences: BTreeMap::new() };
        }
        true
    }
}

/// Whom a request is for.
#[derive(Debug, Clone, Copy)]
enum Destination {
    Leader(i32),
    Transactions,
    Group,
}

fn produced(result: &klamm_protocol::ProduceResponse<'_>) -> ErrorCode {
    result.responses[0].partition_responses[0].error_code
}

async fn call_once<R: klamm_protocol::Request>(
    client: &mut Client,
    version: i16,
    request: &R,
    code: impl Fn(&R::Response<'_>) -> ErrorCode,
) -> Result<ErrorCode, Lost> {
    let reply = client.call(version, request).await?;
    Ok(code(&reply.decode::<R>()?))
}

/// Waits a moment for others.
pub(super) async fn moment() {
    tokio::time::sleep(Duration::from_millis(20)).await;
}
