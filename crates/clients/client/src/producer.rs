//! A producer. It collects records into batches, and a separate task sends the batches.
//!
//! Contract: the records of a partition arrive in order. Each arrives once if the broker serves idempotence
//! (InitProducerId) and acks is `All`; otherwise a retry may write a batch twice. A record that the broker refuses holds up no
//! other. What became of records is reported when it is known, and [`Producer::finish`] counts them. With a transactional id, records become
//! visible together, or not at all.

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
    sender::{Report, Sender, Work},
    transaction::Transaction,
};

/// Whose confirmation a record needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Acks {
    /// Nobody's: the broker does not answer.
    None,
    /// The leader's.
    Leader,
    /// That of all replicas in sync.
    #[default]
    All,
}

impl Acks {
    pub(crate) fn wire(self) -> i16 {
        match self {
            Self::None => 0,
            Self::Leader => 1,
            Self::All => -1,
        }
    }
}

/// How a producer behaves.
#[derive(Debug, Clone)]
pub struct ProducerOptions {
    /// Whose confirmation a record needs.
    pub acks: Acks,
    /// How batches are compressed.
    pub compression: Compression,
    /// The partition of a key, of so many. By default as Java's producer chooses it.
    pub partitioner: fn(key: &[u8], count: usize) -> usize,
    /// A batch's size, uncompressed.
    pub batch_bytes_max: usize,
    /// How long a batch waits for more records. None if only full batches go out by themselves.
    pub linger: Option<Duration>,
    /// Whether the broker may make the topic.
    pub create: bool,
    /// Whether repeated batches are recognised, where the broker can.
    pub idempotent: bool,
    /// By this id, the broker knows the producer again when it comes back. Its records are written in transactions.
    pub transactional_id: Option<String>,
    /// The broker aborts a transaction that takes longer.
    pub transaction_timeout: Duration,
    /// Whether later records of a partition fail, too, without reports of their own, once a batch of it got no answer in time. Otherwise each is tried.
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

/// What became of the records.
#[derive(Debug, Clone, Default)]
pub struct Summary {
    /// Records that the broker took.
    pub records: u64,
    /// Bytes of their batches, compressed.
    pub bytes: u64,
    /// Records that it did not take.
    pub failed: u64,
}

/// What became of records that were sent together.
#[derive(Debug, Clone, Copy)]
pub struct Delivery<'a> {
    /// Their partition.
    pub of: &'a TopicPartition,
    /// As [`Producer::send`] was told.
    pub records: &'a [Origin],
    /// The offset of the first; the others follow it. -1 if the broker does not tell. Or why they were not written.
    pub outcome: std::result::Result<i64, &'a Error>,
}

/// Batches that wait to be sent.
const READY_MAX: usize = 16;
/// Bytes of open batches, all together.
const OPEN_BYTES_MAX: usize = 32 << 20;

/// A producer.
pub struct Producer {
    client: Client,
    options: ProducerOptions,
    counts: BTreeMap<String, usize>,
    sticky: BTreeMap<String, Sticky>,
    open: Arc<Open>,
    work: mpsc::Sender<Work>,
    summary: Arc<Mutex<Summary>>,
    sender: JoinHandle<()>,
    _lingering: Option<Lingering>,
}

/// Open batches, and word that there are some.
struct Open {
    batches: Mutex<Accumulator>,
    begun: Notify,
}

/// The task that sends batches that waited long enough; ends when it is dropped.
struct Lingering(JoinHandle<()>);

impl Drop for Lingering {
    fn drop(&mut self) {
        self.0.abort();
    }
}

async fn linger(open: Arc<Open>, work: mpsc::Sender<Work>, clock: Arc<dyn Clock>, linger: Duration) {
    loop {
        let oldest = open.batches.lock().oldest();
        let Some(oldest) = oldest else {
            open.begun.notified().await;
            continue;
        };
        let now = clock.monotonic();
        if now < oldest + linger {
            tokio::time::sleep(oldest + linger - now).await;
            continue;
        }
        let Ok(room) = work.reserve().await else { return };
        // Under the lock, so that a later batch of the partition can't overtake it.
        let mut batches = open.batches.lock();
        if let Some(batch) = batches.close_since(now - linger) {
            room.send(Work::Batch(batch));
        }
    }
}

impl Producer {
    /// Starts a producer; `on_delivery` is called from the task that sends.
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
        let wanted = options.idempotent && options.acks == Acks::All;
        let timeout_ms = i32::try_from(options.transaction_timeout.as_millis()).unwrap_or(i32::MAX);
        let transaction = options.transactional_id.clone().map(|id| Transaction::new(id, timeout_ms));
        let id = if let Some(transaction) = &transaction {
            if !wanted {
                return Err(Error::Other("transactions need acks=all and idempotence".to_owned()));
            }
            Some(client.transactional_producer(&transaction.id, timeout_ms, None).await?)
        } else if wanted && client.serves(ApiKey::InitProducerId).await? {
            Some(producer_id(&client).await?)
        } else {
            None
        };
        let (work, queue) = mpsc::channel(READY_MAX);
        let summary = Arc::<Mutex<Summary>>::default();
        let report = Report { summary: Arc::clone(&summary), on_delivery };
        let sender = Sender::new(client.clone(), &options, id, transaction, report);
        let sender = tokio::spawn(sender.run(queue));
        let batches = Mutex::new(Accumulator::new(options.compression, options.batch_bytes_max));
        let open = Arc::new(Open { batches, begun: Notify::new() });
        let lingering = options.linger.map(|time| {
            let clock = Arc::clone(&client.env().clock);
            Lingering(tokio::spawn(linger(Arc::clone(&open), work.clone(), clock, time)))
        });
        let (counts, sticky) = Default::default();
        Ok(Self { client, options, counts, sticky, open, work, summary, sender, _lingering: lingering })
    }

    /// Adds a record; waits while too much is under way. Errors are about the topic or the partition, not the record.
    pub async fn send(
        &mut self,
        topic: &str,
        partition: Option<i32>,
        record: &Record,
        origin: Origin,
    ) -> Result<()> {
        let count = self.count(topic).await?;
        let partition = match (partition, &record.key) {
            (Some(partition), _) if usize::try_from(partition).is_ok_and(|partition| partition < count) => {
                partition as usize
            }
            (Some(partition), _) => {
                return Err(Error::NoPartition { topic: topic.to_owned(), partition, count });
            }
            (None, Some(key)) => (self.options.partitioner)(key, count) % count.max(1),
            (None, None) => self.keyless(topic, count, record),
        };
        let of = TopicPartition::new(topic, partition as i32);
        let record = &*record.with_time(self.client.env().clock.wall_ms());
        // The record is taken only once there is room: who stops waiting for this call has not lost anything.
        let is_full = self.open.batches.lock().is_full(&of, record);
        let room = match is_full {
            true => Some(self.work.reserve().await.map_err(|_| ended())?),
            false => None,
        };
        let bytes = {
            let mut open = self.open.batches.lock();
            let full = open.push(&of, record, origin, self.client.env().clock.monotonic());
            if let (Some(room), Some(full)) = (room, full) {
                room.send(Work::Batch(full));
            }
            open.bytes()
        };
        self.open.begun.notify_one();
        if bytes > OPEN_BYTES_MAX {
            self.close_all().await?;
        }
        Ok(())
    }

    fn keyless(&mut self, topic: &str, count: usize, record: &Record) -> usize {
        let env = self.client.env();
        let sticky = self.sticky.entry(topic.to_owned()).or_default();
        let partition = sticky.partition(count, env.entropy.u64());
        let (open, of) = (self.open.batches.lock(), TopicPartition::new(topic, partition as i32));
        if !open.has(&of) {
            // If its last batch is on its way, the next one goes to another partition.
            if !sticky.begin() {
                sticky.move_on(count, env.entropy.u64());
                sticky.begin();
            }
            return sticky.partition(count, 0);
        }
        if open.is_full(&of, record) {
            sticky.move_on(count, env.entropy.u64());
        }
        // The record still closes the full batch.
        partition
    }

    async fn count(&mut self, topic: &str) -> Result<usize> {
        if let Some(count) = self.counts.get(topic) {
            return Ok(*count);
        }
        let count = self.client.topic(topic, self.options.create).await?.partitions.len();
        self.counts.insert(topic.to_owned(), count);
        Ok(count)
    }

    /// Sends what is open; does not wait for the broker.
    async fn close_all(&self) -> Result<()> {
        loop {
            let room = self.work.reserve().await.map_err(|_| ended())?;
            let mut open = self.open.batches.lock();
            match open.close_one() {
                Some(batch) => room.send(Work::Batch(batch)),
                None => return Ok(()),
            }
        }
    }

    /// Sends all records, and waits until their fate is known.
    pub async fn flush(&mut self) -> Result<()> {
        self.told(Work::Settle).await
    }

    /// Commits the transaction: the records since the last one become visible to readers of committed records, all at once.
    ///
    /// # Errors
    /// If one of them was not written: then the transaction can only be aborted. If another producer has the transactional id by now.
    pub async fn commit(&mut self) -> Result<()> {
        self.told(|told| Work::End(true, told)).await?
    }

    /// Aborts the transaction: readers of committed records never see its records.
    ///
    /// # Errors
    /// If another producer has the transactional id by now.
    pub async fn abort(&mut self) -> Result<()> {
        self.told(|told| Work::End(false, told)).await?
    }

    /// Commits offsets of a group with the transaction (KIP-98): what was read and what was written for it count together, or not at all.
    ///
    /// # Errors
    /// If the group has moved on meanwhile: then another member reads these records again.
    pub async fn send_offsets(
        &mut self,
        group: GroupMetadata,
        offsets: BTreeMap<TopicPartition, i64>,
    ) -> Result<()> {
        self.told(|told| Work::Offsets(group, offsets, told)).await?
    }

    /// Sends everything, then an order; waits for the answer.
    async fn told<T>(&self, order: impl FnOnce(oneshot::Sender<T>) -> Work) -> Result<T> {
        self.close_all().await?;
        let (told, answer) = oneshot::channel();
        self.work.send(order(told)).await.map_err(|_| ended())?;
        answer.await.map_err(|_| ended())
    }

    /// What became of the records so far.
    pub fn so_far(&self) -> Summary {
        self.summary.lock().clone()
    }

    /// Sends everything and waits for it.
    pub async fn finish(self) -> Result<Summary> {
        self.close_all().await?;
        let Self { work, sender, summary, _lingering: lingering, .. } = self;
        drop((work, lingering));
        sender.await.map_err(|error| Error::Other(format!("the sending task failed: {error}")))?;
        Ok(summary.lock().clone())
    }
}

fn ended() -> Error {
    Error::Other("the sending task has ended".to_owned())
}

async fn producer_id(client: &Client) -> Result<ProducerId> {
    let mut backoff = client.backoff();
    loop {
        let request = InitProducerIdRequest {
            transactional_id: None,
            transaction_timeout_ms: i32::MAX,
            ..Default::default()
        };
        let what = "asking for a producer id";
        let tried = async {
            let answer = client.send_to_any(&request).await?;
            let answer = answer.get()?;
            Error::check(answer.error_code, None, || what.to_owned())?;
            Ok(ProducerId { id: answer.producer_id, epoch: answer.producer_epoch })
        };
        match tried.await {
            Ok(id) => return Ok(id),
            Err(error @ Error::Connect { .. }) => return Err(error),
            Err(error) if error.code() == Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) => return Err(error),
            Err(error) => client.back_off(&mut backoff, what, error).await?,
        }
    }
}
