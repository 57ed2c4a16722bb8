//! Sends batches in rounds. Each round takes the oldest batch of each partition and sends to all leaders at once. Temporary errors are
//! retried.
//!
//! Invariant: a partition has at most one batch in flight. The next batch is sent only when the outcome of the previous one is known. A
//! transactional batch is sent only after its partition was added to the transaction. With a producer id, each partition has its own
//! sequence: a batch gets its sequence number when it is sent, so that rejected records leave no gap. After a batch whose outcome is
//! unknown, the partition continues in the producer's next epoch, from sequence 0 (KIP-360).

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
    refused::{RecordErrors, collect_record_errors, is_record_error, split_rejected_batch},
    transaction::{self, Transaction},
};

/// A command for the sender task. Commands are processed in order.
pub(crate) enum SenderCommand {
    /// Sends a batch.
    Batch(Ready),
    /// Replies once all earlier batches have been written or have failed.
    Flush(oneshot::Sender<()>),
    /// Commits a group's offsets, each with this metadata, as part of the transaction.
    Offsets(GroupMetadata, BTreeMap<TopicPartition, i64>, String, oneshot::Sender<Result<()>>),
    /// Commits the transaction if the flag is true, and otherwise aborts it.
    EndTransaction(bool, oneshot::Sender<Result<()>>),
}

/// The maximum size of the batches in one Produce request. Further batches wait for the next round.
const REQUEST_BYTES_MAX: usize = 16 << 20;
/// The number of attempts that fit in the client's timeout when a leader does not respond.
const ATTEMPTS_PER_TIMEOUT: u32 = 3;
/// The maximum number of unfinished batches that the sender holds. At this limit it stops reading its queue.
const UNFINISHED_BATCHES_MAX: usize = 64;

/// The sender's state for one partition.
#[derive(Default)]
struct PartitionState {
    /// The sequence number of the next batch.
    sequence: i32,
    /// The number of epoch bumps in this partition, which is added to the producer's epoch.
    epoch_bumps: i16,
    /// Whether all further batches fail, because an earlier one failed and `stops_at_failure` is set.
    has_failed: bool,
    in_flight: Option<InFlightBatch>,
    waiting: VecDeque<Batch>,
}

/// An encoded batch that is being sent. Every retry sends the same bytes.
struct InFlightBatch {
    bytes: Bytes,
    origins: Vec<Origin>,
    backoff: Backoff,
}

/// Reports the outcome of records: it updates the summary and calls the delivery callback.
pub(crate) struct DeliveryReporter {
    pub(crate) summary: Arc<Mutex<Summary>>,
    pub(crate) on_delivery: Box<dyn Fn(Delivery<'_>) + Send + Sync>,
}

impl DeliveryReporter {
    fn written(&self, tp: &TopicPartition, batch: &InFlightBatch, offset: i64) {
        {
            let mut summary = self.summary.lock();
            summary.records += batch.origins.len() as u64;
            summary.bytes += batch.bytes.len() as u64;
        }
        (self.on_delivery)(Delivery { of: tp, records: &batch.origins, outcome: Ok(offset) });
    }

    fn failed(&self, tp: &TopicPartition, origins: &[Origin], reason: &Error) {
        if !origins.is_empty() {
            self.summary.lock().failed += origins.len() as u64;
            (self.on_delivery)(Delivery { of: tp, records: origins, outcome: Err(reason) });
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
    partitions: BTreeMap<TopicPartition, PartitionState>,
    reporter: DeliveryReporter,
}

pub(crate) type PartitionBatches = Vec<(TopicPartition, Bytes)>;
/// The outcome of a batch: its partition, the offset of its first record or the error, and the per-record errors of a rejected batch. The
/// offset is -1 if the broker does not report it.
type BatchOutcome = (TopicPartition, Result<i64>, RecordErrors);

impl Sender {
    pub(crate) fn new(
        client: Client,
        options: &ProducerOptions,
        id: Option<ProducerId>,
        transaction: Option<Transaction>,
        reporter: DeliveryReporter,
    ) -> Self {
        let &ProducerOptions { acks, compression, stops_at_failure, .. } = options;
        let partitions = BTreeMap::new();
        Self { client, acks, compression, id, stops_at_failure, transaction, partitions, reporter }
    }

    /// Runs the sender until the queue is closed and every batch has an outcome.
    pub(crate) async fn run(mut self, mut queue: mpsc::Receiver<SenderCommand>) {
        loop {
            let mut command = None;
            while command.is_none() && self.unfinished_count() < UNFINISHED_BATCHES_MAX {
                let next = match self.unfinished_count() {
                    0 => queue.recv().await,
                    _ => queue.try_recv().ok(),
                };
                match next {
                    Some(SenderCommand::Batch(ready)) => self.enqueue(ready),
                    Some(other) => command = Some(other),
                    None if self.unfinished_count() == 0 => {
                        // Abort an uncommitted transaction, because it would block `read_committed` consumers.
                        if self.transaction.is_some() {
                            let _ = self.finish_transaction(false).await;
                        }
                        return;
                    }
                    None => break,
                }
            }
            self.send_produce_round().await;
            if let Some(command) = command {
                while self.unfinished_count() > 0 {
                    self.send_produce_round().await;
                }
                self.execute(command).await;
            }
        }
    }

    /// Executes a command that had to wait until all earlier batches had an outcome.
    async fn execute(&mut self, command: SenderCommand) {
        match command {
            SenderCommand::Batch(ready) => self.enqueue(ready),
            SenderCommand::Flush(reply) => _ = reply.send(()),
            SenderCommand::Offsets(group, offsets, metadata, reply) => {
                let result = match (&mut self.transaction, self.id) {
                    (Some(transaction), Some(producer)) => {
                        transaction.add_offsets(&self.client, producer, &group, &offsets, &metadata).await
                    }
                    _ => Err(not_transactional_error()),
                };
                _ = reply.send(result);
            }
            SenderCommand::EndTransaction(commits, reply) => {
                let is_reply_dropped = reply.send(self.finish_transaction(commits).await).is_err();
                if let Some(transaction) = self.transaction.as_mut().filter(|_| commits && is_reply_dropped) {
                    transaction.may_be_committed = true;
                }
            }
        }
    }

    async fn finish_transaction(&mut self, commits: bool) -> Result<()> {
        let failed = self.reporter.summary.lock().failed;
        let (Some(transaction), Some(before)) = (&mut self.transaction, self.id) else {
            return Err(not_transactional_error());
        };
        let mut producer = before;
        let ended = transaction.end(&self.client, &mut producer, failed, commits).await;
        if producer != before {
            self.id = Some(producer);
            self.partitions.clear();
        }
        ended
    }

    /// Adds the partitions of the in-flight batches to the transaction. If that fails, the batches of the new partitions fail.
    async fn add_partitions(&mut self) {
        let (Some(transaction), Some(producer)) = (&self.transaction, self.id) else { return };
        let is_new = |tp: &&TopicPartition| !transaction.added.contains(*tp);
        let new: Vec<_> = self.in_flight().map(|(tp, _)| tp).filter(is_new).cloned().collect();
        if new.is_empty() {
            return;
        }
        let added = self.client.add_partitions(&transaction.id, producer, &new).await;
        match added {
            Ok(()) => self.transaction.iter_mut().for_each(|one| one.added.extend(new.iter().cloned())),
            Err(error) => {
                for tp in new {
                    let batch = self.partitions.get_mut(&tp).and_then(|partition| partition.in_flight.take());
                    let origins = batch.map(|batch| batch.origins).unwrap_or_default();
                    self.reporter.failed(&tp, &origins, &error);
                }
            }
        }
    }

    /// Returns the number of batches that are queued or in flight.
    fn unfinished_count(&self) -> usize {
        self.partitions.values().map(|one| one.waiting.len() + usize::from(one.in_flight.is_some())).sum()
    }

    fn enqueue(&mut self, (tp, batch): Ready) {
        let partition = self.partitions.entry(tp).or_default();
        if partition.has_failed {
            self.reporter.summary.lock().failed += batch.origins.len() as u64;
        } else {
            partition.waiting.push_back(batch);
        }
    }

    async fn send_produce_round(&mut self) {
        let mut sends = JoinSet::new();
        self.prepare_next_batches();
        self.add_partitions().await;
        // An unresponsive leader may have been replaced, so an idempotent producer times out early and retries. Without a producer id a
        // retry could write duplicates, so the producer waits for the full timeout.
        let wait = if self.id.is_some() {
            self.client.timeout() / ATTEMPTS_PER_TIMEOUT
        } else {
            self.client.timeout()
        };
        let transactional_id =
            self.transaction.as_ref().map(|transaction| Arc::<str>::from(&*transaction.id));
        for (leader, partitions) in self.client.group_by_leader(self.in_flight().map(|(tp, _)| tp)) {
            let (mut bytes, mut batches) = (0, PartitionBatches::new());
            for tp in partitions {
                let Some(batch) = &self.partitions[tp].in_flight else { continue };
                if bytes > 0 && bytes + batch.bytes.len() > REQUEST_BYTES_MAX {
                    break;
                }
                bytes += batch.bytes.len();
                batches.push((tp.clone(), batch.bytes.clone()));
            }
            let options =
                ProduceOptions { acks: self.acks, transactional_id: transactional_id.clone(), wait };
            sends.spawn(send(self.client.clone(), leader, options, batches));
        }
        let mut delay = None;
        while let Some(outcomes) = sends.join_next().await {
            for outcome in outcomes.unwrap_or_default() {
                delay = delay.max(self.handle_outcome(outcome));
            }
        }
        if let Some(delay) = delay {
            tokio::time::sleep(delay).await;
            let mut topics: Vec<_> = self.in_flight().map(|(tp, _)| tp.topic.clone()).collect();
            topics.dedup();
            let _ = self.client.refresh(Some(&topics), false).await;
        }
    }

    fn in_flight(&self) -> impl Iterator<Item = (&TopicPartition, &InFlightBatch)> {
        self.partitions.iter().filter_map(|(tp, partition)| Some((tp, partition.in_flight.as_ref()?)))
    }

    /// Prepares the next batch of each partition that has none in flight: assigns its sequence number, and compresses it.
    fn prepare_next_batches(&mut self) {
        for (tp, partition) in &mut self.partitions {
            while partition.in_flight.is_none()
                && let Some(Batch { mut builder, origins }) = partition.waiting.pop_front()
            {
                if let Some(ProducerId { id, epoch }) = self.id {
                    builder =
                        builder.producer(id, epoch.saturating_add(partition.epoch_bumps), partition.sequence);
                    if self.transaction.is_some() {
                        builder = builder.transactional();
                    }
                }
                match builder.build() {
                    Ok(bytes) => {
                        let backoff = self.client.backoff();
                        partition.in_flight = Some(InFlightBatch { bytes, origins, backoff });
                    }
                    Err(error) => {
                        self.reporter.failed(
                            tp,
                            &origins,
                            &Error::Other(format!("a batch of {tp} can't be written: {error}")),
                        );
                    }
                }
            }
        }
    }

    /// Processes the outcome of a batch. Returns the backoff delay if the batch is to be retried.
    fn handle_outcome(&mut self, (tp, result, record_errors): BatchOutcome) -> Option<Duration> {
        let partition = self.partitions.get_mut(&tp)?;
        let mut batch = partition.in_flight.take()?;
        let error = match result {
            Ok(offset) => {
                partition.sequence = next_sequence(partition.sequence, batch.origins.len() as i32);
                self.reporter.written(&tp, &batch, offset);
                return None;
            }
            Err(error) => error,
        };
        if error.is_retriable() || matches!(error, Error::TimedOut { .. }) {
            let env = self.client.env();
            if let Some(delay) = batch.backoff.wait(env.clock.monotonic(), env.entropy.u64()) {
                partition.in_flight = Some(batch);
                return Some(delay);
            }
        }
        if is_record_error(&error)
            && let Ok(split) =
                split_rejected_batch(&batch.bytes, &batch.origins, &error, &record_errors, self.compression)
        {
            split
                .failed
                .into_iter()
                .for_each(|(origin, reason)| self.reporter.failed(&tp, &[origin], &reason));
            split.retry.into_iter().rev().for_each(|batch| partition.waiting.push_front(batch));
            return None;
        }
        if self.transaction.is_none() {
            (partition.epoch_bumps, partition.sequence) = (partition.epoch_bumps.saturating_add(1), 0);
        }
        if self.stops_at_failure {
            partition.has_failed = true;
            batch.origins.extend(partition.waiting.drain(..).flat_map(|batch| batch.origins));
        }
        self.reporter.failed(&tp, &batch.origins, &error);
        None
    }
}

fn not_transactional_error() -> Error {
    Error::Other("the producer has no transactional_id".to_owned())
}

/// The settings of a Produce request.
pub(crate) struct ProduceOptions {
    pub(crate) acks: Acks,
    pub(crate) transactional_id: Option<Arc<str>>,
    /// The time to wait for the response.
    pub(crate) wait: Duration,
}

async fn send(
    client: Client,
    leader: Option<i32>,
    options: ProduceOptions,
    batches: PartitionBatches,
) -> Vec<BatchOutcome> {
    let error = match try_send_produce(&client, leader, &options, &batches).await {
        Ok(outcomes) => return outcomes,
        Err(error) => error,
    };
    batches.into_iter().map(|(tp, _)| (tp, Err(error.clone()), RecordErrors::new())).collect()
}

#[klamm_env::boxed]
pub(crate) async fn try_send_produce(
    client: &Client,
    leader: Option<i32>,
    options: &ProduceOptions,
    batches: &PartitionBatches,
) -> Result<Vec<BatchOutcome>> {
    let ProduceOptions { acks, transactional_id, wait } = options;
    let Some(leader) = leader else {
        let what = "producing to a partition without a leader".to_owned();
        return Err(Error::Refused { what, code: ErrorCode::LEADER_NOT_AVAILABLE, message: None });
    };
    let metadata = client.known();
    let mut topic_data: Vec<TopicProduceData<'_>> = Vec::new();
    for (tp, bytes) in batches {
        if topic_data.last().is_none_or(|last| last.name != tp.topic) {
            let (name, topic_id) = (tp.topic.as_str().into(), metadata.id(&tp.topic));
            topic_data.push(TopicProduceData { name, topic_id, ..Default::default() });
        }
        let records = Some(Records::from(bytes.clone()));
        let partitions = &mut topic_data.last_mut().expect("it was pushed").partition_data;
        partitions.push(PartitionProduceData { index: tp.partition, records });
    }
    let timeout_ms = i32::try_from(client.timeout().as_millis()).unwrap_or(i32::MAX);
    let cap = transactional_id.as_ref().map_or(i16::MAX, |_| transaction::PRODUCE_VERSION_MAX);
    let transactional_id = transactional_id.as_deref().map(Into::into);
    let request = ProduceRequest { transactional_id, acks: acks.wire_value(), timeout_ms, topic_data };
    let connection = client.broker_connection(leader).await?;
    if *acks == Acks::None {
        connection.send_without_response(&request, *wait).await?;
        return Ok(batches.iter().map(|(tp, _)| (tp.clone(), Ok(-1), RecordErrors::new())).collect());
    }
    let raw_response = connection.request(&request, cap, *wait).await?;
    let mut outcomes: Vec<BatchOutcome> = Vec::new();
    for topic in raw_response.get()?.responses {
        let Some(name) = metadata.name(&topic.name, topic.topic_id) else { continue };
        for response in topic.partition_responses {
            let tp = TopicPartition::new(name, response.index);
            let result = match response.error_code {
                ErrorCode::DUPLICATE_SEQUENCE_NUMBER => Ok(-1),
                code => {
                    Error::check(code, response.error_message.as_deref(), || format!("producing to {tp}"))
                        .map(|()| response.base_offset)
                }
            };
            outcomes.push((tp, result, collect_record_errors(&response.record_errors)));
        }
    }
    for (tp, _) in batches
        .iter()
        .filter(|(tp, _)| !outcomes.iter().any(|(reported, ..)| reported == tp))
        .collect::<Vec<_>>()
    {
        let error = Error::Other(format!("the broker's response omits {tp}"));
        outcomes.push((tp.clone(), Err(error), RecordErrors::new()));
    }
    Ok(outcomes)
}
