//! A broker process. For each shard, it has the real shard runtime, partition machine, journal, segments and
//! snapshots. A plain service takes the place of Kafka's protocol.
//!
//! Only the journal of a shard decides who owns the shard. A [`Gate`] only controls when a process tries. At
//! its start and after it was fenced, a process waits for a permit, as it would wait for the metadata to
//! assign the shard.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use async_trait::async_trait;
use bytes::Bytes;
use klamm_env::Env;
use klamm_model::{Epoch, FormatLevel, PartitionId, ShardId, Slot};
use klamm_partition::{Command, Partitions as Machine, Reply};
use klamm_shard::{Ack, Partitions, ReadError as Unread, Shard, ShardConfig, ShardState};
use klamm_store::{
    AppendError, Blobs, Entry, EntryKind, Head, Journal, Pace, ShardStore, StorageError, Tail, Written,
    flatten,
};
use klamm_store_blobs::BlockCache;
use klamm_store_object::{ObjectBlobs, ObjectDriver};
use object_store::{ObjectStore, path::Path};
use tokio::{
    sync::{mpsc, oneshot, watch},
    time::sleep,
};

use super::{
    DONE,
    witness::{Truth, Witness},
};

/// The size of a broker's segment cache. It holds all that a run writes, because the order of evictions does not follow from the seed.
const CACHE_BYTES: u64 = 1 << 30;

/// A client's request to a broker.
pub(super) enum Call {
    /// A command for a shard.
    Command { shard: usize, command: Command, response: oneshot::Sender<Response<Reply>> },
    /// Batches of a partition.
    Read { shard: usize, partition: PartitionId, from: i64, response: oneshot::Sender<Response<Read>> },
}

/// A response.
pub(super) struct Response<T> {
    /// None: the broker does not serve the shard, or stopped serving it with the call under way.
    pub(super) result: Option<T>,
    /// Whether the broker was the last that had taken the shard over, when it responded. A response of an owner that does not know yet
    /// that it was replaced may be old.
    pub(super) newest: bool,
}

/// The result of a read.
pub(super) struct Read {
    pub(super) batches: Result<Bytes, Unread>,
    pub(super) log_start: i64,
    pub(super) high_watermark: i64,
}

/// The settings that all brokers of a run share.
#[derive(Clone)]
pub(super) struct Settings {
    pub(super) shards: usize,
    pub(super) file_bytes: u64,
    pub(super) tail_bytes: usize,
    pub(super) fetch_bytes: usize,
    /// How long a call to the store may take.
    pub(super) deadline: Duration,
    /// Whether calls that take long are sent a second time.
    pub(super) sends_again: bool,
    pub(super) pace: Pace,
    /// How often segments are brought to a second store, if there is one. Nothing of them stays in the first.
    pub(super) tiering: Option<Duration>,
}

/// A running broker, from outside.
pub(super) struct Broker {
    pub(super) calls: mpsc::UnboundedSender<Call>,
    /// For each shard: whether it may try to take it over.
    permits: Vec<watch::Sender<bool>>,
    shards: Vec<Shard<Machine>>,
}

struct Served {
    shard: Shard<Machine>,
    partitions: Arc<Partitions>,
}

impl Broker {
    /// Starts it in the runtime that is entered.
    pub(super) fn start(
        id: usize,
        env: &Env,
        store: &Arc<dyn ObjectStore>,
        settings: &Settings,
        truth: &Truth,
    ) -> Self {
        let (calls, receiver) = mpsc::unbounded_channel();
        let (mut permits, mut served) = (Vec::new(), Vec::new());
        let cache = BlockCache::new(CACHE_BYTES);
        let mut blobs = ObjectBlobs::new(Arc::clone(store), Path::from("cluster/blob"));
        if settings.sends_again {
            blobs = blobs.with_clock(Arc::clone(&env.clock));
        }
        let blobs: Arc<dyn Blobs> = Arc::new(blobs.with_deadline(settings.deadline));
        let far = ObjectBlobs::new(Arc::clone(store), Path::from("cluster/far"));
        let far: Arc<dyn Blobs> = Arc::new(far.with_deadline(settings.deadline));
        for number in 0..settings.shards {
            let shard_id = ShardId(1 + number as u32);
            let prefix = Path::from(format!("cluster/shard/{shard_id}"));
            let mut driver = ObjectDriver::new(Arc::clone(store), prefix)
                .with_deadline(settings.deadline)
                .with_retained_entries(true);
            if settings.sends_again {
                driver = driver.with_clock(Arc::clone(&env.clock));
            }
            let (log, index, cache) = (Arc::clone(&blobs), Arc::clone(&blobs), Arc::clone(&cache));
            let (driver, far, pace) = (Arc::new(driver), Arc::clone(&far), settings.pace);
            let opened = match settings.tiering {
                Some(_) => klamm_store_blobs::open_tiered(shard_id, driver, log, far, index, cache, pace),
                None => klamm_store_blobs::open(shard_id, driver, log, index, cache, pace),
            };
            let permit = watch::Sender::new(false);
            permits.push(permit.clone());
            let gate = Gate {
                journal: opened.journal,
                shard: number,
                permit,
                passed: AtomicBool::new(false),
                truth: truth.clone(),
            };
            let shard_store = ShardStore { journal: Arc::new(gate), ..opened };
            let (partitions, view) = Partitions::new(Arc::clone(&shard_store.segments), settings.tail_bytes);
            let view = Witness::new(truth.clone(), number, view.with_format_level(|| FormatLevel::NEWEST));
            let config = ShardConfig {
                shard: shard_id,
                broker: id as i32,
                file_bytes: settings.file_bytes,
                epoch_above: Epoch(0),
                only_at: None,
                exits_when_replaced: false,
                recent_writes: klamm_shard::RecentWrites::default(),
                permit: klamm_shard::TakeoverPermit::default(),
                evidence: Default::default(),
                sweep_grace: Default::default(),
            };
            let shard = Shard::start(env.clone(), shard_store, config, view);
            served.push(Served { shard, partitions });
        }
        let shards = served.iter().map(|served| served.shard.clone()).collect();
        if let Some(interval) = settings.tiering {
            let all = served.iter().map(|served| Arc::clone(&served.partitions)).collect();
            tokio::spawn(tier(all, interval, truth.clone()));
        }
        tokio::spawn(serve(receiver, served, truth.clone(), settings.fetch_bytes));
        Self { calls, permits, shards }
    }

    /// It may try to take the shard over.
    pub(super) fn permit(&self, shard: usize) {
        self.permits[shard].send_replace(true);
    }

    /// Returns the state of the shard on this broker.
    pub(super) fn state(&self, shard: usize) -> ShardState {
        self.shards[shard].state()
    }

    /// Whether it serves the shard as the last that took it over, or is about to. One that was replaced, and does not know
    /// since nothing is appended there, may respond for ever.
    pub(super) fn is_at_it(&self, shard: usize, truth: &Truth) -> bool {
        match self.state(shard) {
            ShardState::Serving(epoch) => truth.is_newest(shard, epoch),
            _ => *self.permits[shard].borrow(),
        }
    }
}

/// Brings segments away for as long as the broker runs.
async fn tier(all: Vec<Arc<Partitions>>, interval: Duration, truth: Truth) {
    loop {
        sleep(interval).await;
        for partitions in &all {
            if partitions.tier([7; 16], &|_| None).await.is_ok() {
                truth.log.count(&format!("{DONE}looks for segments to bring away"), 1);
            }
        }
    }
}

/// Takes calls up in their order.
async fn serve(
    mut receiver: mpsc::UnboundedReceiver<Call>,
    served: Vec<Served>,
    truth: Truth,
    fetch_bytes: usize,
) {
    let served: Arc<[Served]> = served.into();
    while let Some(call) = receiver.recv().await {
        let (served, truth) = (Arc::clone(&served), truth.clone());
        // Tasks begin in the order in which they are spawned.
        tokio::spawn(async move {
            match call {
                Call::Command { shard, command, response } => {
                    let result = served[shard].call(command).await;
                    let newest = result.is_some() && served[shard].is_newest(shard, &truth);
                    let _ = response.send(Response { result, newest });
                }
                Call::Read { shard, partition, from, response } => {
                    let result = served[shard].read(partition, from, fetch_bytes).await;
                    let newest = result.is_some() && served[shard].is_newest(shard, &truth);
                    let _ = response.send(Response { result, newest });
                }
            }
        });
    }
}

impl Served {
    fn is_newest(&self, number: usize, truth: &Truth) -> bool {
        matches!(self.shard.state(), ShardState::Serving(epoch) if truth.is_newest(number, epoch))
    }

    async fn call(&self, command: Command) -> Option<Reply> {
        if !matches!(self.shard.state(), ShardState::Serving(_)) {
            return None;
        }
        let mut replies = self.shard.submit(vec![command], Ack::Durable).await.ok()?;
        replies.pop()
    }

    async fn read(&self, partition: PartitionId, from: i64, bytes_max: usize) -> Option<Read> {
        let ShardState::Serving(epoch) = self.shard.state() else { return None };
        let view = self.partitions.get(partition)?;
        let log_start = view.watermarks().log_start;
        let read = self.partitions.read(&view, from, bytes_max, true).await;
        let high_watermark = view.watermarks().high_watermark;
        // Discard a read that overlaps a reload, because it mixes two states.
        let batches = read.map(|fetched| flatten(fetched.pieces));
        (self.shard.state() == ShardState::Serving(epoch)).then_some(Read {
            batches,
            log_start,
            high_watermark,
        })
    }
}

/// The journal, which a process reads only when it may try to own the shard.
struct Gate {
    journal: Arc<dyn Journal>,
    shard: usize,
    permit: watch::Sender<bool>,
    passed: AtomicBool,
    truth: Truth,
}

impl Gate {
    fn count(&self, what: &str) {
        self.truth.log.count(&format!("{DONE}{what}"), 1);
    }
}

#[async_trait]
impl Journal for Gate {
    async fn append(&self, entry: Entry, written: Written) -> Result<(), AppendError> {
        let header = entry.header;
        let result = self.journal.append(entry, written).await;
        match (&result, header.kind) {
            (Ok(()), EntryKind::Takeover) => {
                self.count("takeovers");
                let (writer, epoch, slot) = (header.writer, header.epoch, header.key.slot);
                let what =
                    format_args!("shard {}: broker {writer} took over as {epoch} at {slot}", self.shard);
                self.truth.log.note("journal", what);
                self.truth.acquired(self.shard, epoch);
            }
            (Ok(()), EntryKind::Checkpoint) => self.count("checkpoints"),
            (Ok(()), EntryKind::Records) => {}
            (Err(AppendError::Occupied(_)), EntryKind::Takeover) => self.count("races for a takeover lost"),
            (Err(AppendError::Occupied(slot)), _) => {
                // Known once for each entry in flight.
                if self.passed.swap(false, Ordering::Relaxed) {
                    self.permit.send_replace(false);
                    self.count("owners fenced");
                    let (writer, epoch) = (header.writer, header.epoch);
                    let what =
                        format_args!("shard {}: broker {writer} ({epoch}) is fenced at {slot}", self.shard);
                    self.truth.log.note("journal", what);
                }
            }
            (Err(AppendError::Unknown(..)), _) => self.count("appends given up"),
            (Err(AppendError::Io(..)), _) => self.truth.log.fault(format!("{result:?}")),
        }
        result
    }

    async fn read(&self, from: Slot, bytes_max: usize) -> Result<Vec<Entry>, StorageError> {
        self.journal.read(from, bytes_max).await
    }

    async fn tail(&self) -> Result<Tail, StorageError> {
        if !self.passed.load(Ordering::Relaxed) {
            let mut permitted = self.permit.subscribe();
            permitted.wait_for(|may| *may).await.expect("the sender is our own");
            self.passed.store(true, Ordering::Relaxed);
        }
        self.journal.tail().await
    }

    async fn head(&self) -> Result<Option<Head>, StorageError> {
        self.journal.head().await
    }

    async fn trim(&self, head: Head) -> Result<(), StorageError> {
        let result = self.journal.trim(head).await;
        self.count(if result.is_ok() { "trims" } else { "trims that failed" });
        result
    }
}
