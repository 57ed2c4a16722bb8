//! The handle through which requests reach a shard. Requests are processed in the order in which their `submit` futures were first polled.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use klamm_env::{Counted, LatencyHistogram, watch};
use klamm_machine::Machine;
use klamm_model::{Epoch, Slot};
use klamm_store::SegmentId;
use parking_lot::Mutex;
use tokio::sync::{
    Notify, RwLock,
    mpsc::{self, error::TrySendError},
    oneshot,
};

use crate::Patience;
use crate::halt::Halt;

/// The capacity of a shard's request queue.
pub(crate) const QUEUED_REQUESTS_MAX: usize = 1024;

/// The acknowledgment level of a request, which determines when its reply is released.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ack {
    /// Reply once the entry is written to the device, before it is synced (Kafka's `acks=1`).
    Written,
    /// Reply once the entry is durable (Kafka's `acks=all`).
    Durable,
    /// Like `Durable`, but also prove ownership: if another broker could take the shard over, an entry is appended even if the request has
    /// no records. So an owner that was replaced never replies.
    Proven,
}

/// The lifecycle state of a shard on this broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ShardState {
    /// The broker is taking the shard over and replaying its journal.
    Loading,
    /// The shard serves requests, in this epoch.
    Serving(Epoch),
    /// The shard failed permanently, and serves nothing.
    Halted(Halt),
    /// Another broker took the shard over, so this broker no longer serves it.
    Replaced,
    /// The shard was shut down cleanly.
    Stopped,
}

/// The reason that a request to a shard got no reply.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ShardError {
    /// The shard is not serving, or stopped serving while the request was in progress. The request may have taken effect.
    #[error("the shard is not serving")]
    NotServing,
    /// The request timed out while it waited for space in the shard's queue. It has no effect.
    #[error("the shard's queue is full")]
    Busy,
}

/// The reason that a shard will never start serving.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReadyError {
    /// The shard failed permanently.
    #[error(transparent)]
    Halted(Halt),
    /// The shard was stopped, or another broker took it over.
    #[error("the shard was stopped")]
    Stopped,
}

pub(crate) struct Request<M: Machine> {
    pub(crate) commands: Vec<M::Command>,
    /// Holds the commands instead of `commands` until they are decided, if the caller may withdraw them.
    pub(crate) revocable: Option<RevocableCommands<M>>,
    /// The size of the frame that the commands' bytes keep in memory. See [`Shard::submit_shared`].
    pub(crate) pinned_bytes: usize,
    pub(crate) ack: Ack,
    /// True if the request only ends the linger of the pending batch. See [`Shard::expedite`].
    pub(crate) expedites: bool,
    pub(crate) patience: Patience,
    pub(crate) reply: oneshot::Sender<Vec<M::Reply>>,
}

type RevocableCommands<M> = Arc<Mutex<Vec<<M as Machine>::Command>>>;

impl<M: Machine> Request<M> {
    /// Creates a request without commands, and the receiver of its replies.
    fn empty(ack: Ack) -> (Self, oneshot::Receiver<Vec<M::Reply>>) {
        let (reply, replies) = oneshot::channel();
        let request = Self {
            commands: Vec::new(),
            revocable: None,
            pinned_bytes: 0,
            ack,
            expedites: false,
            patience: Patience::None,
            reply,
        };
        (request, replies)
    }

    /// Takes the revocable commands, so that the caller can no longer withdraw them. A request that was already withdrawn stays empty.
    pub(crate) fn claim(&mut self) {
        if let Some(revocable) = self.revocable.take() {
            self.commands = std::mem::take(&mut revocable.lock());
        }
    }
}

/// Withdraws a request's commands when it is dropped, unless the shard has claimed them.
struct RevokeOnDrop<M: Machine>(RevocableCommands<M>);

impl<M: Machine> Drop for RevokeOnDrop<M> {
    fn drop(&mut self) {
        self.0.lock().clear();
    }
}

/// A shard's write progress and metrics, which its task updates and its handles read.
#[derive(Debug, Default)]
pub struct ShardProgress {
    /// All slots below this one are durable.
    durable: AtomicU64,
    /// Wakes the callers of [`Shard::wait_until_durable_beyond`].
    advanced: Notify,
    /// The monotonic time since which the shard has been waiting for the store, in microseconds plus one; 0 if it is not waiting.
    waits_since: AtomicU64,
    /// The monotonic time of the last checkpoint, in microseconds plus one; 0 if there was none.
    checkpointed: AtomicU64,
    appended_bytes: AtomicU64,
    appends: LatencyHistogram,
    /// The callers of [`Shard::checkpoint`] whose checkpoint has not been started by rolling the journal yet.
    pub(crate) checkpoint_requests: Mutex<Vec<oneshot::Sender<()>>>,
    /// The segment that the cleaner sorts by partition once it has no other job.
    pub(crate) reorder_request: Mutex<Option<ReorderRequest>>,
}

/// A request to sort a segment by partition.
#[derive(Debug)]
pub(crate) struct ReorderRequest {
    pub(crate) segment: SegmentId,
    /// The exclusive end of the segment's slots.
    pub(crate) end: Slot,
    /// Signaled if the segment is sorted, gone or known to be damaged. Dropped if the request should be repeated.
    pub(crate) done: oneshot::Sender<()>,
}

impl ShardProgress {
    pub(crate) fn set_durable(&self, below: Slot) {
        self.durable.store(below.0, Ordering::Release);
        self.advanced.notify_waiters();
    }

    /// Sets the monotonic time since which the shard has been waiting for the store; None if it is not waiting.
    pub(crate) fn set_store_wait_start(&self, since: Option<Duration>) {
        let micros = since.map_or(0, |since| since.as_micros() as u64 + 1);
        self.waits_since.store(micros, Ordering::Relaxed);
    }

    /// Records the latency and size of an entry that has become durable.
    pub(crate) fn record_durable_append(&self, took: Duration, bytes: u32) {
        self.appends.count(took);
        self.appended_bytes.fetch_add(bytes.into(), Ordering::Relaxed);
    }

    pub(crate) fn set_last_checkpoint_time(&self, now: Duration) {
        self.checkpointed.store(now.as_micros() as u64 + 1, Ordering::Relaxed);
    }

    /// Returns the histogram of the time from an entry's append until it was durable.
    pub fn append_latency(&self) -> Counted {
        self.appends.read()
    }

    /// Returns the total payload size of the entries that have become durable, in bytes.
    pub fn appended_bytes(&self) -> u64 {
        self.appended_bytes.load(Ordering::Relaxed)
    }

    /// Returns the monotonic time of the last checkpoint, or None if there was none since the shard was taken over.
    pub fn last_checkpoint_time(&self) -> Option<Duration> {
        self.checkpointed.load(Ordering::Relaxed).checked_sub(1).map(Duration::from_micros)
    }

    pub(crate) fn waits_since(&self) -> Option<Duration> {
        self.waits_since.load(Ordering::Relaxed).checked_sub(1).map(Duration::from_micros)
    }
}

/// The handle of a shard. It is cheap to clone. The shard stops when [`Shard::stop`] is called or all handles are dropped.
pub struct Shard<M: Machine> {
    pub(crate) queue: mpsc::Sender<Request<M>>,
    /// Keeps requests in order while the queue is full: a sender that waits for capacity holds the write lock, so no later sender overtakes
    /// it.
    pub(crate) enqueue_lock: Arc<RwLock<()>>,
    pub(crate) state: watch::Receiver<ShardState>,
    pub(crate) stop: watch::Sender<bool>,
    pub(crate) progress: Arc<ShardProgress>,
    pub(crate) is_remote: bool,
}

impl<M: Machine> Clone for Shard<M> {
    fn clone(&self) -> Self {
        Self {
            queue: self.queue.clone(),
            enqueue_lock: Arc::clone(&self.enqueue_lock),
            state: self.state.clone(),
            stop: self.stop.clone(),
            progress: Arc::clone(&self.progress),
            is_remote: self.is_remote,
        }
    }
}

impl<M: Machine> Shard<M> {
    /// Creates a handle without a task. It reports `state`, and rejects every request.
    pub(crate) fn read_only(state: watch::Receiver<ShardState>) -> Self {
        let (queue, _) = mpsc::channel(1);
        let stop = watch::Sender::new(false);
        Self { queue, enqueue_lock: Arc::default(), state, stop, progress: Arc::default(), is_remote: true }
    }

    /// Submits commands that are executed together and in order, and returns their replies.
    pub async fn submit(&self, commands: Vec<M::Command>, ack: Ack) -> Result<Vec<M::Reply>, ShardError> {
        self.submit_shared(commands, ack, 0).await
    }

    /// Like [`Self::submit`], for commands whose bytes are slices of a request frame. Retaining the slices keeps `pinned_bytes` in memory,
    /// so they are copied instead if the appended records are less than half of that size.
    pub async fn submit_shared(
        &self,
        commands: Vec<M::Command>,
        ack: Ack,
        pinned_bytes: usize,
    ) -> Result<Vec<M::Reply>, ShardError> {
        let (request, replies_received) = Request::empty(ack);
        self.enqueue(Request { commands, pinned_bytes, ..request }).await?;
        replies_received.await.map_err(|_| ShardError::NotServing)
    }

    /// Like [`Self::submit_shared`], for a caller that may be canceled. If the future is dropped before the commands are decided, they have
    /// no effect, and their memory is freed at once.
    pub async fn submit_revocable(
        &self,
        commands: Vec<M::Command>,
        ack: Ack,
        pinned_bytes: usize,
        patience: Patience,
    ) -> Result<Vec<M::Reply>, ShardError> {
        let (request, replies_received) = Request::empty(ack);
        let guard = RevokeOnDrop::<M>(Arc::new(Mutex::new(commands)));
        let revocable = Some(Arc::clone(&guard.0));
        self.enqueue(Request { revocable, pinned_bytes, patience, ..request }).await?;
        replies_received.await.map_err(|_| ShardError::NotServing)
    }

    async fn enqueue(&self, request: Request<M>) -> Result<(), ShardError> {
        const ENQUEUE_TIMEOUT: Duration = Duration::from_secs(30);
        let sent = match self.enqueue_lock.try_read() {
            Ok(_no_sender_waits) => self.queue.try_send(request),
            Err(_) => Err(TrySendError::Full(request)),
        };
        match sent {
            Ok(()) => {}
            Err(TrySendError::Closed(_)) => return Err(ShardError::NotServing),
            Err(TrySendError::Full(request)) => {
                let waiting = async {
                    let _first = self.enqueue_lock.write().await;
                    self.queue.send(request).await
                };
                match tokio::time::timeout(ENQUEUE_TIMEOUT, waiting).await {
                    Ok(Ok(())) => {}
                    Ok(Err(_)) => return Err(ShardError::NotServing),
                    Err(_) => return Err(ShardError::Busy),
                }
            }
        }
        Ok(())
    }

    /// Makes the shard write the requests submitted so far as soon as no entry is in flight, without lingering for more.
    pub fn expedite(&self) {
        let request = Request { expedites: true, ..Request::empty(Ack::Written).0 };
        // A full queue needs no hint, because the shard already has enough requests to fill an entry.
        let _ = self.queue.try_send(request);
    }

    /// Submits one command, and returns its reply once it is durable.
    pub async fn submit_one(&self, command: M::Command) -> Result<M::Reply, ShardError> {
        let mut replies = self.submit(vec![command], Ack::Durable).await?;
        Ok(replies.pop().expect("each command has one reply"))
    }

    /// Waits until everything that was acknowledged before this call is durable, and so visible to readers. An [`Ack::Written`] reply alone
    /// does not guarantee that.
    pub async fn wait_until_durable(&self) -> Result<(), ShardError> {
        self.submit(Vec::new(), Ack::Durable).await.map(drop)
    }

    /// Like [`Self::wait_until_durable`], but also proves that this broker is still the owner. It fails if another broker has taken the shard over.
    pub async fn prove_ownership(&self) -> Result<(), ShardError> {
        self.submit(Vec::new(), Ack::Proven).await.map(drop)
    }

    /// Seals the active journal file, and trims the journal to a checkpoint that starts after this call. Returns false if the disk is full,
    /// the shard lost its journal, or the store took too long.
    pub async fn checkpoint(&self) -> bool {
        const CHECKPOINT_TIMEOUT: Duration = Duration::from_secs(30);
        let (request, done) = oneshot::channel();
        {
            let mut requests = self.progress.checkpoint_requests.lock();
            requests.retain(|request| !request.is_closed());
            requests.push(request);
        }
        // The empty request wakes an idle shard.
        let succeeded = async { self.wait_until_durable().await.is_ok() && done.await.is_ok() };
        tokio::select! { biased;
            succeeded = succeeded => succeeded,
            () = self.terminated() => false,
            () = tokio::time::sleep(CHECKPOINT_TIMEOUT) => false,
        }
    }

    /// Returns the slot below which all journal entries are durable, as far as this owner knows.
    pub fn durable(&self) -> Slot {
        Slot(self.progress.durable.load(Ordering::Acquire))
    }

    /// Waits until [`Self::durable`] is above this slot.
    pub async fn wait_until_durable_beyond(&self, slot: Slot) {
        loop {
            let advanced = self.progress.advanced.notified();
            if self.durable() > slot {
                return;
            }
            advanced.await;
        }
    }

    /// Returns the monotonic time since which the shard has been waiting for its store without real progress. Returns None if the shard is
    /// not waiting, or has stopped.
    pub fn waits_since(&self) -> Option<Duration> {
        let is_running = matches!(*self.state.borrow(), ShardState::Loading | ShardState::Serving(_));
        self.progress.waits_since().filter(|_| is_running)
    }

    /// Returns true if the shard's store is remote, so that a segment is valid only once a checkpoint lists it (`docs/adr/0012`).
    pub fn is_remote(&self) -> bool {
        self.is_remote
    }

    /// Returns the shard's write progress and metrics.
    pub fn progress(&self) -> Arc<ShardProgress> {
        Arc::clone(&self.progress)
    }

    /// Returns the shard's current lifecycle state.
    pub fn state(&self) -> ShardState {
        self.state.borrow().clone()
    }

    /// Waits until the shard is serving, and returns its epoch. Fails if the shard halts, stops or is replaced instead.
    pub async fn ready(&self) -> Result<Epoch, ReadyError> {
        let mut state = self.state.clone();
        let loaded = state.wait_for(|state| !matches!(state, ShardState::Loading)).await;
        match loaded.as_deref() {
            Ok(ShardState::Serving(epoch)) => Ok(*epoch),
            Ok(ShardState::Halted(halt)) => Err(ReadyError::Halted(halt.clone())),
            _ => Err(ReadyError::Stopped),
        }
    }

    /// Waits until the shard halts. It never completes for a shard that is stopped or replaced.
    pub async fn halted(&self) -> Halt {
        let mut state = self.state.clone();
        let halted = state.wait_for(|state| matches!(state, ShardState::Halted(_))).await;
        if let Ok(ShardState::Halted(halt)) = halted.as_deref() {
            return halt.clone();
        }
        std::future::pending().await
    }

    /// Waits until the shard has halted, stopped or been replaced.
    pub async fn terminated(&self) {
        let mut state = self.state.clone();
        let _ = state.wait_for(|state| !matches!(state, ShardState::Loading | ShardState::Serving(_))).await;
    }

    /// Stops accepting requests, lets the entries in flight become durable, and waits until the shard has stopped. It gives up on a shared
    /// store that does not respond, in which case the entries in flight may or may not become durable.
    pub async fn stop(&self) {
        self.stop.send_replace(true);
        self.terminated().await;
    }
}
