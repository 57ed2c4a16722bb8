//! The queue's producers: a plain one for each partition, and in some runs one with transactions.
//!
//! No batch is sent twice. One without a response may be in the log, but the group does not have to deliver it.

use futures_util::{future::join_all, join};
use klamm_checker::{ShareEvent, Value};
use klamm_protocol::{
    EndTxnRequest, InitProducerIdRequest, ProduceRequest,
    produce::{PartitionProduceData, TopicProduceData},
};
use klamm_records::{BatchBuilder, Codec, Compression};

use super::{Queue, TOPIC, records};
use crate::{
    client::{Client, Lost},
    guide::Guide,
};

const TRANSACTIONAL_ID: &str = "filler";
/// The writer of plain records. Each transaction is a writer of its own.
const PLAIN: u32 = 0;
/// How many keys the records of a compacted queue share. The other records have keys of their own, and stay.
const SHARED_KEYS: u64 = 3;

/// The offsets and values of the records that the group must deliver.
type Written = Vec<(i64, Value)>;

/// Fills the queue until the faults are over.
pub(super) async fn run(queue: &Queue, mut guide: Guide) {
    let plain: Vec<_> = (0..queue.shape.partitions)
        .map(|index| Producer::new(queue, guide.another(format!("filler{index}"))).fill(index))
        .collect();
    let transacting = async move {
        if queue.shape.has_transactions {
            Producer::new(queue, guide).transact().await;
        }
    };
    join!(join_all(plain), transacting);
    queue.is_full.set(true);
}

struct Producer<'a> {
    queue: &'a Queue,
    guide: Guide,
    writer: u32,
    /// How many records it has sent.
    sent: u32,
    /// The producer id and epoch of its transaction.
    identity: Option<(i64, i16)>,
}

impl<'a> Producer<'a> {
    fn new(queue: &'a Queue, guide: Guide) -> Self {
        Self { queue, guide, writer: PLAIN, sent: 0, identity: None }
    }

    async fn fill(mut self, index: i32) {
        while self.queue.has_faults() {
            let mut client = self.guide.leader(TOPIC, index).await;
            while self.queue.has_faults() {
                let Some(written) = self.write(&mut client, index).await else { break };
                self.queue.produced(index, written);
                self.guide.pause(300).await;
            }
            self.guide.pause(100).await;
        }
    }

    /// Each transaction has an epoch of its own, whose beginning aborts what the one before has left open.
    async fn transact(mut self) {
        loop {
            let mut coordinator = self.guide.transactions(TRANSACTIONAL_ID).await;
            self.identity = self.or_lost(begin(&mut coordinator).await);
            if let Some(identity) = self.identity {
                if !self.queue.has_faults() {
                    return;
                }
                self.transaction(&mut coordinator, identity).await;
            }
            self.guide.pause(200).await;
        }
    }

    /// Writes one batch to each of some partitions, and commits, aborts or is abandoned.
    async fn transaction(&mut self, coordinator: &mut Client, identity: (i64, i16)) {
        self.writer += 1;
        let first = self.guide.rng.within(0..self.queue.parts.len() as u64) as i32;
        let (mut batches, mut commits) = (Vec::new(), !self.guide.rng.one_in(3));
        for index in (first..self.queue.shape.partitions).take(2) {
            let mut client = self.guide.leader(TOPIC, index).await;
            match self.write(&mut client, index).await {
                Some(written) => batches.push((index, written)),
                None => commits = false,
            }
        }
        self.guide.pause(200).await;
        if !commits {
            self.queue.record(ShareEvent::Aborted { writer: self.writer });
            self.guide.log.count("work: aborted transactions in a queue", 1);
            if self.guide.rng.one_in(2) {
                return;
            }
        }
        let has_ended = self.or_lost(end(coordinator, identity, commits).await).is_some();
        if has_ended && commits {
            for (index, written) in batches {
                self.queue.produced(index, written);
            }
        }
    }

    /// Sends a batch; None unless it is acknowledged.
    async fn write(&mut self, client: &mut Client, index: i32) -> Option<Written> {
        let mut batch = BatchBuilder::new(Compression::of(Codec::None));
        if let Some((id, epoch)) = self.identity {
            batch = batch.producer(id, epoch, 0).transactional();
        }
        let mut staying = Written::new();
        for delta in 0..self.guide.rng.within(1..12) as i64 {
            let value = Value { writer: self.writer, number: self.sent };
            self.sent += 1;
            let key = if self.queue.shape.is_compacted && self.guide.rng.one_in(2) {
                self.guide.rng.within(0..SHARED_KEYS).to_string().into_bytes()
            } else {
                staying.push((delta, value));
                value.to_bytes().to_vec()
            };
            let bytes = records::encode(self.queue.part(index), value);
            batch.push(0, Some(key.as_slice()), Some(bytes.as_slice()), &[]);
        }
        let partition =
            PartitionProduceData { index, records: Some(batch.build().expect("it is small").into()) };
        let topic =
            TopicProduceData { name: TOPIC.into(), partition_data: vec![partition], ..Default::default() };
        let request = ProduceRequest {
            transactional_id: self.identity.is_some().then(|| TRANSACTIONAL_ID.into()),
            acks: -1,
            timeout_ms: 1000,
            topic_data: vec![topic],
        };
        let base = self.or_lost(produce(client, &request).await)?;
        Some(staying.into_iter().map(|(delta, value)| (base + delta, value)).collect())
    }

    fn or_lost<T>(&self, result: Result<Option<T>, Lost>) -> Option<T> {
        result.unwrap_or_else(|lost| {
            self.queue.lost(&lost);
            None
        })
    }
}

/// The batch's offset. In version 12 a batch adds its partition to the transaction (KIP-890).
async fn produce(client: &mut Client, request: &ProduceRequest<'_>) -> Result<Option<i64>, Lost> {
    let reply = client.call(12, request).await?;
    let response = reply.decode::<ProduceRequest<'_>>()?;
    let partition = response.responses.first().and_then(|topic| topic.partition_responses.first());
    let partition = partition.ok_or_else(|| Lost::BadResponse("not one partition".to_owned()))?;
    Ok(partition.error_code.is_ok().then_some(partition.base_offset))
}

/// The producer id with a new epoch.
async fn begin(coordinator: &mut Client) -> Result<Option<(i64, i16)>, Lost> {
    let request = InitProducerIdRequest {
        transactional_id: Some(TRANSACTIONAL_ID.into()),
        transaction_timeout_ms: 20_000,
        producer_id: -1,
        producer_epoch: -1,
    };
    let reply = coordinator.call(4, &request).await?;
    let response = reply.decode::<InitProducerIdRequest<'_>>()?;
    Ok(response.error_code.is_ok().then_some((response.producer_id, response.producer_epoch)))
}

/// Some if the coordinator has confirmed the end.
async fn end(coordinator: &mut Client, identity: (i64, i16), committed: bool) -> Result<Option<()>, Lost> {
    let (producer_id, producer_epoch) = identity;
    let request =
        EndTxnRequest { transactional_id: TRANSACTIONAL_ID.into(), producer_id, producer_epoch, committed };
    let reply = coordinator.call(5, &request).await?;
    let response = reply.decode::<EndTxnRequest<'_>>()?;
    Ok(response.error_code.is_ok().then_some(()))
}
