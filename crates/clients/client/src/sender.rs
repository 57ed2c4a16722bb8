//! Sends batches in rounds. Each round takes the oldest batch of each partition and sends to all leaders at
//! once. Temporary errors are retried.
//!
//! Invariant: a partition has at most one batch in flight. The next batch is sent only when the fate of the last one is
//! known. Batches in transactions are sent once their partitions take part. With a producer id, each partition has its own
//! sequence: a batch gets its number when it is sent, so that refused
//! records leave no gap. After a batch whose fate is unknown, the partition goes on in the producer's next epoch, from sequence 0 (KIP-360).

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use klamm_protocol::{
    ErrorCode, ProduceRequest, Records,
    produce::{PartitionProduceData, TopicProduceData},
};
use klamm_records::{Compression, next_sequence};
use parking_lot::Mutex;
use tokio::{
    sync::{mpsc, oneshot},
    task::JoinSet,
};

use crate::{
    Acks, Client, Delivery, Error, GroupMetadata, Origin, ProducerOptions, Result, Summary, TopicPartition,
    accumulator::{Batch, Ready},
    backoff::Backoff,
    producer_id::ProducerId,
    refused::{Named, is_for_records, named, take_apart},
    transaction::{self, Transaction},
};

/// What a sender is told, in order.
pub(crate) enum Work {
    /// To send a batch.
    Batch(Ready),
    /// To say when all before it has its fate.
    Settle(oneshot::Sender<()>),
    /// To commit offsets with the transaction.
    Offsets(GroupMetadata, BTreeMap<TopicPartition, i64>, oneshot::Sender<Result<()>>),
    /// To commit the transaction, or to abort it.
    End(bool, oneshot::Sender<Result<()>>),
}

/// Batches of one round's request, at most; above it they wait for the next round.
const REQUEST_BYTES_MAX: usize = 16 << 20;
/// How often a batch is sent to leaders that don't answer.
const TRIES: u32 = 3;
/// Batches that wait here.
const WAITING_MAX: usize = 64;

/// A partition that is written to.
#[derive(Default)]
struct Partition {
    /// The next batch's.
    sequence: i32,
    /// How many epochs later than the producer's first it is.
    epochs: i16,
    /// Whether its batches fail, since one before them did and that was asked for.
    lost: bool,
    under_way: Option<UnderWay>,
    waiting: VecDeque<Batch>,
}

/// A batch that was sent at least once: the same bytes each time.
struct UnderWay {
    bytes: Bytes,
    origins: Vec<Origin>,
    backoff: Backoff,
}

/// Where the fate of records is told.
pub(crate) struct Report {
    pub(crate) summary: Arc<Mutex<Summary>>,
    pub(crate) on_delivery: Box<dyn Fn(Delivery<'_>) + Send + Sync>,
}

impl Report {
    fn written(&self, of: &TopicPartition, batch: &UnderWay, offset: i64) {
        {
            let mut summary = self.summary.lock();
            summary.records += batch.origins.len() as u64;
            summary.bytes += batch.bytes.len() as u64;
        }
        (self.on_delivery)(Delivery { of, records: &batch.origins, outcome: Ok(offset) });
    }

    fn failed(&self, of: &TopicPartition, origins: &[Origin], why: &Error) {
        if !origins.is_empty() {
            self.summary.lock().failed += origins.len() as u64;
            (self.on_delivery)(Delivery { of, records: origins, outcome: Err(why) });
        }
    }
}

pub(crate) struct Sender {
    client: Client,
    acks: Acks,
    compression: Compression,
    id: Option<ProducerId>,
    stops_at_failure: bool,
    transaction: Option<Transaction>,
    partitions: BTreeMap<TopicPartition, Partition>,
    report: Report,
}

pub(crate) type Round = Vec<(TopicPartition, Bytes)>;
/// What became of a batch: the offset of its first record; -1 if the broker does not tell. And the records that the broker named when it refused it.
type Fate = (TopicPartition, Result<i64>, Named);

impl Sender {
    pub(crate) fn new(
        client: Client,
        options: &ProducerOptions,
        id: Option<ProducerId>,
        transaction: Option<Transaction>,
        report: Report,
    ) -> Self {
        let &ProducerOptions { acks, compression, stops_at_failure, .. } = options;
        let partitions = BTreeMap::new();
        Self { client, acks, compression, id, stops_at_failure, transaction, partitions, report }
    }

    /// Until the queue is closed and everything has its fate.
    pub(crate) async fn run(mut self, mut queue: mpsc::Receiver<Work>) {
        loop {
            let mut order = None;
            while order.is_none() && self.waiting() < WAITING_MAX {
                let next = match self.waiting() {
                    0 => queue.recv().await,
                    _ => queue.try_recv().ok(),
                };
                match next {
                    Some(Work::Batch(ready)) => self.take(ready),
                    Some(other) => order = Some(other),
                    None if self.waiting() == 0 => {
                        // What was not committed would hold up readers.
                        if self.transaction.is_some() {
                            let _ = self.end(false).await;
                        }
                        return;
                    }
                    None => break,
                }
            }
            self.round().await;
            if let Some(order) = order {
                while self.waiting() > 0 {
                    self.round().await;
                }
                self.obey(order).await;
            }
        }
    }

    /// Does what had to wait until all batches before it had their fate.
    async fn obey(&mut self, order: Work) {
        match order {
            Work::Batch(ready) => self.take(ready),
            Work::Settle(told) => _ = told.send(()),
            Work::Offsets(group, offsets, told) => {
                let done = match (&mut self.transaction, self.id) {
                    (Some(transaction), Some(producer)) => {
                        transaction.add_offsets(&self.client, producer, &group, &offsets).await
                    }
                    _ => Err(no_transactions()),
                };
                _ = told.send(done);
            }
            Work::End(commits, told) => {
                let is_unheard = told.send(self.end(commits).await).is_err();
                if let Some(transaction) = self.transaction.as_mut().filter(|_| commits && is_unheard) {
                    transaction.may_be_committed = true;
                }
            }
        }
    }

    async fn end(&mut self, commits: bool) -> Result<()> {
        let failed = self.report.summary.lock().failed;
        let (Some(transaction), Some(before)) = (&mut self.transaction, self.id) else {
            return Err(no_transactions());
        };
        let mut producer = before;
        let ended = transaction.end(&self.client, &mut producer, failed, commits).await;
        if producer != before {
            self.id = Some(producer);
            self.partitions.clear();
        }
        ended
    }

    /// Has the partitions of batches under way take part in the transaction.
    async fn add_partitions(&mut self) {
        let (Some(transaction), Some(producer)) = (&self.transaction, self.id) else { return };
        let is_new = |of: &&TopicPartition| !transaction.added.contains(*of);
        let new: Vec<_> = self.under_way().map(|(of, _)| of).filter(is_new).cloned().collect();
        if new.is_empty() {
            return;
        }
        let added = self.client.add_partitions(&transaction.id, producer, &new).await;
        match added {
            Ok(()) => self.transaction.iter_mut().for_each(|one| one.added.extend(new.iter().cloned())),
            Err(error) => {
                for of in new {
                    let batch = self.partitions.get_mut(&of).and_then(|partition| partition.under_way.take());
                    let origins = batch.map(|batch| batch.origins).unwrap_or_default();
                    self.report.failed(&of, &origins, &error);
                }
            }
        }
    }

    /// Batches without a fate.
    fn waiting(&self) -> usize {
        self.partitions.values().map(|one| one.waiting.len() + usize::from(one.under_way.is_some())).sum()
    }

    fn take(&mut self, (of, batch): Ready) {
        let partition = self.partitions.entry(of).or_default();
        if partition.lost {
            self.report.summary.lock().failed += batch.origins.len() as u64;
        } else {
            partition.waiting.push_back(batch);
        }
    }

    async fn round(&mut self) {
        let mut sends = JoinSet::new();
        self.prepare();
        self.add_partitions().await;
        // A silent leader may have a successor. Whoever can't repeat a batch safely waits for as long as it can.
        let wait = if self.id.is_some() { self.client.timeout() / TRIES } else { self.client.timeout() };
        let transactional_id =
            self.transaction.as_ref().map(|transaction| Arc::<str>::from(&*transaction.id));
        for (leader, partitions) in self.client.by_leader(self.under_way().map(|(of, _)| of)) {
            let (mut bytes, mut round) = (0, Round::new());
            for of in partitions {
                let Some(batch) = &self.partitions[of].under_way else { continue };
                if bytes > 0 && bytes + batch.bytes.len() > REQUEST_BYTES_MAX {
                    break;
                }
                bytes += batch.bytes.len();
                round.push((of.clone(), batch.bytes.clone()));
            }
            let how = How { acks: self.acks, transactional_id: transactional_id.clone(), wait };
            sends.spawn(send(self.client.clone(), leader, how, round));
        }
        let mut pause = None;
        while let Some(fates) = sends.join_next().await {
            for fate in fates.unwrap_or_default() {
                pause = pause.max(self.settle(fate));
            }
        }
        if let Some(pause) = pause {
            tokio::time::sleep(pause).await;
            let mut topics: Vec<_> = self.under_way().map(|(of, _)| of.topic.clone()).collect();
            topics.dedup();
            let _ = self.client.refresh(Some(&topics), false).await;
        }
    }

    fn under_way(&self) -> impl Iterator<Item = (&TopicPartition, &UnderWay)> {
        self.partitions.iter().filter_map(|(of, partition)| Some((of, partition.under_way.as_ref()?)))
    }

    /// Brings the next batch of each partition under way that has none: compresses it and gives it its sequence.
    fn prepare(&mut self) {
        for (of, partition) in &mut self.partitions {
            while partition.under_way.is_none()
                && let Some(Batch { mut builder, origins }) = partition.waiting.pop_front()
            {
                if let Some(ProducerId { id, epoch }) = self.id {
                    builder =
                        builder.producer(id, epoch.saturating_add(partition.epochs), partition.sequence);
                    if self.transaction.is_some() {
                        builder = builder.transactional();
                    }
                }
                match builder.build() {
                    Ok(bytes) => {
                        let backoff = self.client.backoff();
                        partition.under_way = Some(UnderWay { bytes, origins, backoff });
                    }
                    Err(error) => {
                        self.report.failed(
                            of,
                            &origins,
                            &Error::Other(format!("a batch of {of} can't be written: {error}")),
                        );
                    }
                }
            }
        }
    }

    /// Takes note of a batch's fate; gives a pause if it is to be tried again.
    fn settle(&mut self, (of, result, named): Fate) -> Option<Duration> {
        let partition = self.partitions.get_mut(&of)?;
        let mut batch = partition.under_way.take()?;
        let error = match result {
            Ok(offset) => {
                partition.sequence = next_sequence(partition.sequence, batch.origins.len() as i32);
                self.report.written(&of, &batch, offset);
                return None;
            }
            Err(error) => error,
        };
        if error.is_retriable() || matches!(error, Error::TimedOut { .. }) {
            let env = self.client.env();
            if let Some(pause) = batch.backoff.wait(env.clock.monotonic(), env.entropy.u64()) {
                partition.under_way = Some(batch);
                return Some(pause);
            }
        }
        if is_for_records(&error)
            && let Ok(parts) = take_apart(&batch.bytes, &batch.origins, &error, &named, self.compression)
        {
            parts.failed.into_iter().for_each(|(origin, why)| self.report.failed(&of, &[origin], &why));
            parts.again.into_iter().rev().for_each(|batch| partition.waiting.push_front(batch));
            return None;
        }
        if self.transaction.is_none() {
            (partition.epochs, partition.sequence) = (partition.epochs.saturating_add(1), 0);
        }
        if self.stops_at_failure {
            partition.lost = true;
            batch.origins.extend(partition.waiting.drain(..).flat_map(|batch| batch.origins));
        }
        self.report.failed(&of, &batch.origins, &error);
        None
    }
}

fn no_transactions() -> Error {
    Error::Other("the producer has no transactional_id".to_owned())
}

/// How batches are sent.
pub(crate) struct How {
    pub(crate) acks: Acks,
    pub(crate) transactional_id: Option<Arc<str>>,
    /// How long to wait for the answer.
    pub(crate) wait: Duration,
}

async fn send(client: Client, leader: Option<i32>, how: How, round: Round) -> Vec<Fate> {
    let error = match try_send(&client, leader, &how, &round).await {
        Ok(fate) => return fate,
        Err(error) => error,
    };
    round.into_iter().map(|(of, _)| (of, Err(error.clone()), Named::new())).collect()
}

#[klamm_env::boxed]
pub(crate) async fn try_send(
    client: &Client,
    leader: Option<i32>,
    how: &How,
    round: &Round,
) -> Result<Vec<Fate>> {
    let How { acks, transactional_id, wait } = how;
    let Some(leader) = leader else {
        let what = "producing to a partition without a leader".to_owned();
        return Err(Error::Refused { what, code: ErrorCode::LEADER_NOT_AVAILABLE, message: None });
    };
    let known = client.known();
    let mut topic_data: Vec<TopicProduceData<'_>> = Vec::new();
    for (of, bytes) in round {
        if topic_data.last().is_none_or(|last| last.name != of.topic) {
            let (name, topic_id) = (of.topic.as_str().into(), known.id(&of.topic));
            topic_data.push(TopicProduceData { name, topic_id, ..Default::default() });
        }
        let records = Some(Records::from(bytes.clone()));
        let partitions = &mut topic_data.last_mut().expect("it was pushed").partition_data;
        partitions.push(PartitionProduceData { index: of.partition, records });
    }
    let timeout_ms = i32::try_from(client.timeout().as_millis()).unwrap_or(i32::MAX);
    let cap = transactional_id.as_ref().map_or(i16::MAX, |_| transaction::PRODUCE);
    let transactional_id = transactional_id.as_deref().map(Into::into);
    let request = ProduceRequest { transactional_id, acks: acks.wire(), timeout_ms, topic_data };
    let connection = client.broker_connection(leader).await?;
    if *acks == Acks::None {
        connection.send_without_response(&request, *wait).await?;
        return Ok(round.iter().map(|(of, _)| (of.clone(), Ok(-1), Named::new())).collect());
    }
    let answer = connection.request(&request, cap, *wait).await?;
    let mut fate: Vec<Fate> = Vec::new();
    for topic in answer.get()?.responses {
        let Some(name) = known.name(&topic.name, topic.topic_id) else { continue };
        for told in topic.partition_responses {
            let of = TopicPartition::new(name, told.index);
            let result = match told.error_code {
                ErrorCode::DUPLICATE_SEQUENCE_NUMBER => Ok(-1),
                code => Error::check(code, told.error_message.as_deref(), || format!("producing to {of}"))
                    .map(|()| told.base_offset),
            };
            fate.push((of, result, named(&told.record_errors)));
        }
    }
    for (of, _) in
        round.iter().filter(|(of, _)| !fate.iter().any(|(told, ..)| told == of)).collect::<Vec<_>>()
    {
        let error = Error::Other(format!("the broker's response omits {of}"));
        fate.push((of.clone(), Err(error), Named::new()));
    }
    Ok(fate)
}
