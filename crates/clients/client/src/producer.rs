//! A producer. It collects records into batches, and a separate task sends the batches.
//!
//! Contract: the records of a partition arrive in order. Each arrives once if the broker supports idempotence (InitProducerId) and acks is
//! `All`; otherwise a retry may write a batch twice. A record that the broker rejects does not block other records. The outcome of each
//! record is reported as soon as it is known, and [`Producer::finish`] returns the totals. With a transactional id, records become visible
//! together, or not at all.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use klamm_env::Clock;
use klamm_protocol::{ApiKey, ErrorCode, InitProducerIdRequest};
use klamm_records::Compression;
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, mpsc, oneshot},
    task::JoinHandle,
};

use crate::{
    Client, Error, GroupMetadata, Origin, Record, Result, TopicPartition,
    accumulator::Accumulator,
    partitioner::{self, Sticky},
    producer_id::ProducerId,
    sender::{DeliveryReporter, Sender, SenderCommand},
    transaction::Transaction,
};

/// The acknowledgement that a record needs before it counts as written (`acks`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Acks {
    /// No acknowledgement: the broker sends no response.
    None,
    /// The leader acknowledges the write.
    Leader,
    /// All in-sync replicas acknowledge the write.
    #[default]
    All,
}

impl Acks {
    pub(crate) fn wire_value(self) -> i16 {
        match self {
            Self::None => 0,
            Self::Leader => 1,
            Self::All => -1,
        }
    }
}

/// The configuration of a `Producer`.
#[derive(Debug, Clone)]
pub struct ProducerOptions {
    /// The acknowledgement that a record needs.
    pub acks: Acks,
    /// The compression of batches.
    pub compression: Compression,
    /// Maps a key to one of `count` partitions. The default matches Java's producer.
    pub partitioner: fn(key: &[u8], count: usize) -> usize,
    /// The maximum uncompressed size of a batch.
    pub batch_bytes_max: usize,
    /// The time for which a batch waits for more records (`linger.ms`). If None, only full batches are sent without a flush.
    pub linger: Option<Duration>,
    /// Whether the broker may auto-create a missing topic.
    pub create: bool,
    /// Whether to produce idempotently, so that the broker detects retried batches. It applies only if the broker supports it.
    pub idempotent: bool,
    /// The id that identifies the producer across restarts (`transactional.id`). If set, records are written in transactions.
    pub transactional_id: Option<String>,
    /// The time after which the broker aborts an unfinished transaction.
    pub transaction_timeout: Duration,
    /// If true, once a batch fails, for example by timing out, all later records of its partition fail too, without delivery reports of
    /// their own. If false, each batch is attempted.
    pub stops_at_failure: bool,
}

impl Default for ProducerOptions {
    fn default() -> Self {
        Self {
            acks: Acks::All,
            compression: Compression::default(),
            partitioner: partitioner::of_key,
            batch_bytes_max: 512 << 10,
            linger: Some(Duration::from_millis(5)),
            create: true,
            idempotent: true,
            transactional_id: None,
            transaction_timeout: Duration::from_secs(60),
            stops_at_failure: false,
        }
    }
}

/// The totals of a producer's written and failed records.
#[derive(Debug, Clone, Default)]
pub struct Summary {
    /// The number of records that the broker accepted.
    pub records: u64,
    /// The compressed size of the accepted batches.
    pub bytes: u64,
    /// The number of records that failed.
    pub failed: u64,
}

/// The delivery report for records that were sent together.
#[derive(Debug, Clone, Copy)]
pub struct Delivery<'a> {
    /// The partition that the records were sent to.
    pub of: &'a TopicPartition,
    /// The origins of the records, as they were passed to [`Producer::send`].
    pub records: &'a [Origin],
    /// The offset of the first record, which the others follow consecutively, or the error. The offset is -1 if the broker does not report
    /// it.
    pub outcome: std::result::Result<i64, &'a Error>,
}

/// The capacity of the queue of closed batches that wait for the sender task.
const QUEUED_BATCHES_MAX: usize = 16;
/// The maximum total size of the open batches. Above it, all of them are closed and sent.
const OPEN_BATCHES_BYTES_MAX: usize = 32 << 20;

/// A producer that batches records, and sends the batches from a background task.
pub struct Producer {
    client: Client,
    options: ProducerOptions,
    partition_counts: BTreeMap<String, usize>,
    sticky: BTreeMap<String, Sticky>,
    open: Arc<OpenBatches>,
    work: mpsc::Sender<SenderCommand>,
    summary: Arc<Mutex<Summary>>,
    sender: JoinHandle<()>,
    _linger_task: Option<LingerTask>,
}

/// The open batches, with the signal that wakes the linger task when a record is added.
struct OpenBatches {
    batches: Mutex<Accumulator>,
    record_added: Notify,
}

/// The handle of the task that sends batches whose linger time has expired. Dropping it aborts the task.
struct LingerTask(JoinHandle<()>);

impl Drop for LingerTask {
    fn drop(&mut self) {
        self.0.abort();
    }
}

async fn run_linger_task(
    open: Arc<OpenBatches>,
    work: mpsc::Sender<SenderCommand>,
    clock: Arc<dyn Clock>,
    linger: Duration,
) {
    loop {
        let oldest = open.batches.lock().oldest();
        let Some(oldest) = oldest else {
            open.record_added.notified().await;
            continue;
        };
        let now = clock.monotonic();
        if now < oldest + linger {
            tokio::time::sleep(oldest + linger - now).await;
            continue;
        }
        let Ok(permit) = work.reserve().await else { return };
        // Queue the batch while holding the lock, so that a later batch of the partition can't overtake it.
        let mut batches = open.batches.lock();
        if let Some(batch) = batches.close_since(now - linger) {
            permit.send(SenderCommand::Batch(batch));
        }
    }
}

impl Producer {
    /// Starts a producer. `on_delivery` is called from the sender task.
    pub async fn start(
        client: Client,
        options: ProducerOptions,
        on_delivery: impl Fn(Delivery<'_>) + Send + Sync + 'static,
    ) -> Result<Self> {
        Self::spawn(client, options, Box::new(on_delivery)).await
    }

    #[klamm_env::boxed]
    async fn spawn(
        client: Client,
        options: ProducerOptions,
        on_delivery: Box<dyn Fn(Delivery<'_>) + Send + Sync>,
    ) -> Result<Self> {
        let is_idempotent = options.idempotent && options.acks == Acks::All;
        let timeout_ms = i32::try_from(options.transaction_timeout.as_millis()).unwrap_or(i32::MAX);
        let transaction = options.transactional_id.clone().map(|id| Transaction::new(id, timeout_ms));
        let id = if let Some(transaction) = &transaction {
            if !is_idempotent {
                return Err(Error::Other("transactions need acks=all and idempotence".to_owned()));
            }
            Some(client.init_transactional_producer(&transaction.id, timeout_ms, None).await?)
        } else if is_idempotent && client.serves(ApiKey::InitProducerId).await? {
            Some(init_producer_id(&client).await?)
        } else {
            None
        };
        let (work, queue) = mpsc::channel(QUEUED_BATCHES_MAX);
        let summary = Arc::<Mutex<Summary>>::default();
        let reporter = DeliveryReporter { summary: Arc::clone(&summary), on_delivery };
        let sender = Sender::new(client.clone(), &options, id, transaction, reporter);
        let sender = tokio::spawn(sender.run(queue));
        let batches = Mutex::new(Accumulator::new(options.compression, options.batch_bytes_max));
        let open = Arc::new(OpenBatches { batches, record_added: Notify::new() });
        let linger_task = options.linger.map(|time| {
            let clock = Arc::clone(&client.env().clock);
            LingerTask(tokio::spawn(run_linger_task(Arc::clone(&open), work.clone(), clock, time)))
        });
        let (partition_counts, sticky) = Default::default();
        Ok(Self {
            client,
            options,
            partition_counts,
            sticky,
            open,
            work,
            summary,
            sender,
            _linger_task: linger_task,
        })
    }

    /// Adds a record to its partition's batch, and waits while the send queue is full. Errors concern the topic or the partition; the
    /// record's own outcome is reported to `on_delivery`.
    pub async fn send(
        &mut self,
        topic: &str,
        partition: Option<i32>,
        record: &Record,
        origin: Origin,
    ) -> Result<()> {
        let count = self.partition_count(topic).await?;
        let partition = match (partition, &record.key) {
            (Some(partition), _) if usize::try_from(partition).is_ok_and(|partition| partition < count) => {
                partition as usize
            }
            (Some(partition), _) => {
                return Err(Error::NoPartition { topic: topic.to_owned(), partition, count });
            }
            (None, Some(key)) => (self.options.partitioner)(key, count) % count.max(1),
            (None, None) => self.sticky_partition(topic, count, record),
        };
        let tp = TopicPartition::new(topic, partition as i32);
        let record = &*record.with_time(self.client.env().clock.wall_ms());
        // Cancel safety: reserve queue capacity before taking the record, so that dropping this future loses nothing.
        let is_full = self.open.batches.lock().is_full(&tp, record);
        let permit = match is_full {
            true => Some(self.work.reserve().await.map_err(|_| sender_stopped_error())?),
            false => None,
        };
        let bytes = {
            let mut open = self.open.batches.lock();
            let full = open.push(&tp, record, origin, self.client.env().clock.monotonic());
            if let (Some(permit), Some(full)) = (permit, full) {
                permit.send(SenderCommand::Batch(full));
            }
            open.bytes()
        };
        self.open.record_added.notify_one();
        if bytes > OPEN_BATCHES_BYTES_MAX {
            self.close_all_batches().await?;
        }
        Ok(())
    }

    fn sticky_partition(&mut self, topic: &str, count: usize, record: &Record) -> usize {
        let env = self.client.env();
        let sticky = self.sticky.entry(topic.to_owned()).or_default();
        let partition = sticky.partition(count, env.entropy.u64());
        let (open, tp) = (self.open.batches.lock(), TopicPartition::new(topic, partition as i32));
        if !open.has(&tp) {
            // If this partition's previous batch was already closed, start the next batch in another partition.
            if !sticky.begin() {
                sticky.move_on(count, env.entropy.u64());
                sticky.begin();
            }
            return sticky.partition(count, 0);
        }
        if open.is_full(&tp, record) {
            sticky.move_on(count, env.entropy.u64());
        }
        // This record still goes to the old partition, where it closes the full batch.
        partition
    }

    async fn partition_count(&mut self, topic: &str) -> Result<usize> {
        if let Some(count) = self.partition_counts.get(topic) {
            return Ok(*count);
        }
        let count = self.client.topic(topic, self.options.create).await?.partitions.len();
        self.partition_counts.insert(topic.to_owned(), count);
        Ok(count)
    }

    /// Closes all open batches, and queues them for the sender task. Does not wait for the broker.
    async fn close_all_batches(&self) -> Result<()> {
        loop {
            let permit = self.work.reserve().await.map_err(|_| sender_stopped_error())?;
            let mut open = self.open.batches.lock();
            match open.close_one() {
                Some(batch) => permit.send(SenderCommand::Batch(batch)),
                None => return Ok(()),
            }
        }
    }

    /// Sends all records, and waits until each has been written or has failed.
    pub async fn flush(&mut self) -> Result<()> {
        self.run_command(SenderCommand::Flush).await
    }

    /// Commits the transaction: the records sent since the previous transaction become visible to `read_committed` consumers, all at once.
    ///
    /// # Errors
    /// Fails if one of the records was not written; the transaction can then only be aborted. Also fails if another producer has taken over
    /// the transactional id.
    pub async fn commit(&mut self) -> Result<()> {
        self.run_command(|reply| SenderCommand::EndTransaction(true, reply)).await?
    }

    /// Aborts the transaction: `read_committed` consumers never see its records.
    ///
    /// # Errors
    /// Fails if another producer has taken over the transactional id.
    pub async fn abort(&mut self) -> Result<()> {
        self.run_command(|reply| SenderCommand::EndTransaction(false, reply)).await?
    }

    /// Commits a group's offsets as part of the transaction (KIP-98), so that the consumed offsets and the produced records are committed
    /// atomically.
    ///
    /// # Errors
    /// Fails if the group has rebalanced in the meantime. Another member then reads these records again.
    pub async fn send_offsets(
        &mut self,
        group: GroupMetadata,
        offsets: BTreeMap<TopicPartition, i64>,
    ) -> Result<()> {
        self.run_command(|reply| SenderCommand::Offsets(group, offsets, String::new(), reply)).await?
    }

    /// Stores a text with the transaction, as the metadata of a group's offset in a partition. The offset is -1, so that the group shows no
    /// lag.
    pub async fn send_note(&mut self, group: &str, of: &TopicPartition, note: String) -> Result<()> {
        let (group, offsets) = (GroupMetadata::of(group), BTreeMap::from([(of.clone(), -1)]));
        self.run_command(|reply| SenderCommand::Offsets(group, offsets, note, reply)).await?
    }

    /// Queues all open batches and then a command for the sender task, and waits for the command's reply.
    async fn run_command<T>(&self, command: impl FnOnce(oneshot::Sender<T>) -> SenderCommand) -> Result<T> {
        self.close_all_batches().await?;
        let (reply, result) = oneshot::channel();
        self.work.send(command(reply)).await.map_err(|_| sender_stopped_error())?;
        result.await.map_err(|_| sender_stopped_error())
    }

    /// Returns the totals of the records that were written or have failed so far.
    pub fn so_far(&self) -> Summary {
        self.summary.lock().clone()
    }

    /// Sends all records, waits for their outcomes, and returns the totals.
    pub async fn finish(self) -> Result<Summary> {
        self.close_all_batches().await?;
        let Self { work, sender, summary, _linger_task: linger_task, .. } = self;
        drop((work, linger_task));
        sender.await.map_err(|error| Error::Other(format!("the sending task failed: {error}")))?;
        Ok(summary.lock().clone())
    }
}

fn sender_stopped_error() -> Error {
    Error::Other("the sending task has stopped".to_owned())
}

async fn init_producer_id(client: &Client) -> Result<ProducerId> {
    let mut backoff = client.backoff();
    loop {
        let request = InitProducerIdRequest {
            transactional_id: None,
            transaction_timeout_ms: i32::MAX,
            ..Default::default()
        };
        let what = "requesting a producer id";
        let attempt = async {
            let raw_response = client.send_to_any(&request).await?;
            let response = raw_response.get()?;
            Error::check(response.error_code, None, || what.to_owned())?;
            Ok(ProducerId { id: response.producer_id, epoch: response.producer_epoch })
        };
        match attempt.await {
            Ok(id) => return Ok(id),
            Err(error @ Error::Connect { .. }) => return Err(error),
            Err(error) if error.code() == Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) => return Err(error),
            Err(error) => client.sleep_before_retry(&mut backoff, what, error).await?,
        }
    }
}
