//! The handle of a shard. Requests are taken up in the order in which their `submit` was first polled.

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
use parking_lot::Mutex;
use tokio::sync::{
    Notify, RwLock,
    mpsc::{self, error::TrySendError},
    oneshot,
};

use crate::halt::Halt;

/// Requests that may wait in the queue.
pub(crate) const QUEUE_MAX: usize = 1024;

/// When a reply is released.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ack {
    /// When the entry was handed to the device (Kafka's `acks=1`).
    Written,
    /// When the entry is durable (Kafka's `acks=all`).
    Durable,
    /// When an entry is durable that was written for it, if another owner could have the shard: one that was replaced does not
    /// answer.
    Proven,
}

/// What a shard is doing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ShardState {
    /// Taking over and replaying.
    Loading,
    /// Answering, in this epoch.
    Serving(Epoch),
    /// The shard failed permanently, and serves nothing.
    Halted(Halt),
    /// Another broker took it over. It serves nothing more here.
    Replaced,
    /// Stopped in good order.
    Stopped,
}

/// Why a request got no answer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ShardError {
    /// The shard is not serving, or stopped serving with the request under way: it may have taken effect.
    #[error("the shard is not serving")]
    NotServing,
    /// The shard did not take the request up in time; it has no effect.
    #[error("the shard's queue is full")]
    Busy,
}

/// Why a shard will never serve.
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
    /// Has the commands instead until they are decided, if the caller may withdraw them.
    pub(crate) revocable: Option<Revocable<M>>,
    /// See [`Shard::submit_shared`].
    pub(crate) pinned_bytes: usize,
    pub(crate) ack: Ack,
    /// See [`Shard::expedite`].
    pub(crate) expedites: bool,
    pub(crate) reply: oneshot::Sender<Vec<M::Reply>>,
}

type Revocable<M> = Arc<Mutex<Vec<<M as Machine>::Command>>>;

impl<M: Machine> Request<M> {
    /// Makes the commands final. A request that was withdrawn has none.
    pub(crate) fn claim(&mut self) {
        if let Some(revocable) = self.revocable.take() {
            self.commands = std::mem::take(&mut revocable.lock());
        }
    }
}

/// Withdraws a request's commands when it is dropped, unless the shard has claimed them.
struct RevokeOnDrop<M: Machine>(Revocable<M>);

impl<M: Machine> Drop for RevokeOnDrop<M> {
    fn drop(&mut self) {
        self.0.lock().clear();
    }
}

/// What others see of a shard's work.
#[derive(Debug, Default)]
pub struct Progress {
    /// All slots below are durable.
    durable: AtomicU64,
    /// Wakes the callers of [`Shard::durable_beyond`].
    advanced: Notify,
    /// Since when the store does not answer, in microseconds and one more; 0 if nothing is asked of it.
    waits_since: AtomicU64,
    /// When the last checkpoint was made, as `waits_since`.
    checkpointed: AtomicU64,
    appended_bytes: AtomicU64,
    appends: LatencyHistogram,
    /// Callers of [`Shard::checkpoint`] for whom the journal has not rolled yet.
    pub(crate) checkpoint_requests: Mutex<Vec<oneshot::Sender<()>>>,
}

impl Progress {
    pub(crate) fn set_durable(&self, below: Slot) {
        self.durable.store(below.0, Ordering::Release);
        self.advanced.notify_waiters();
    }

    /// By the monotonic clock.
    pub(crate) fn set_waits_since(&self, since: Option<Duration>) {
        let micros = since.map_or(0, |since| since.as_micros() as u64 + 1);
        self.waits_since.store(micros, Ordering::Relaxed);
    }

    /// An entry was made durable.
    pub(crate) fn count_append(&self, took: Duration, bytes: u32) {
        self.appends.count(took);
        self.appended_bytes.fetch_add(bytes.into(), Ordering::Relaxed);
    }

    pub(crate) fn set_checkpointed(&self, now: Duration) {
        self.checkpointed.store(now.as_micros() as u64 + 1, Ordering::Relaxed);
    }

    /// How long entries took until they were durable.
    pub fn appends(&self) -> Counted {
        self.appends.read()
    }

    /// The bytes of these entries.
    pub fn appended_bytes(&self) -> u64 {
        self.appended_bytes.load(Ordering::Relaxed)
    }

    /// When the last checkpoint was made, by the monotonic clock; None if there was none since the shard was taken over.
    pub fn checkpointed(&self) -> Option<Duration> {
        self.checkpointed.load(Ordering::Relaxed).checked_sub(1).map(Duration::from_micros)
    }

    pub(crate) fn waits_since(&self) -> Option<Duration> {
        self.waits_since.load(Ordering::Relaxed).checked_sub(1).map(Duration::from_micros)
    }
}

/// The handle of a shard. Cheap to clone; the shard stops when [`Shard::stop`] was called or all handles are gone.
pub struct Shard<M: Machine> {
    pub(crate) queue: mpsc::Sender<Request<M>>,
    /// Locked by the first of those who wait for a place in the queue. Nobody passes them.
    pub(crate) line: Arc<RwLock<()>>,
    pub(crate) state: watch::Receiver<ShardState>,
    pub(crate) stop: watch::Sender<bool>,
    pub(crate) progress: Arc<Progress>,
    pub(crate) is_remote: bool,
}

impl<M: Machine> Clone for Shard<M> {
    fn clone(&self) -> Self {
        Self {
            queue: self.queue.clone(),
            line: Arc::clone(&self.line),
            state: self.state.clone(),
            stop: self.stop.clone(),
            progress: Arc::clone(&self.progress),
            is_remote: self.is_remote,
        }
    }
}

impl<M: Machine> Shard<M> {
    /// A handle without a task: it has a state, and refuses every request.
    pub(crate) fn read_only(state: watch::Receiver<ShardState>) -> Self {
        let (queue, _) = mpsc::channel(1);
        let stop = watch::Sender::new(false);
        Self { queue, line: Arc::default(), state, stop, progress: Arc::default(), is_remote: true }
    }

    /// Asks for commands to be carried out together, in order, and gives their replies.
    pub async fn submit(&self, commands: Vec<M::Command>, ack: Ack) -> Result<Vec<M::Reply>, ShardError> {
        self.submit_shared(commands, ack, 0).await
    }

    /// [`Self::submit`] of commands whose bytes are parts of a frame. Sharing them keeps `pinned_bytes` in memory; where what
    /// is appended in the end is less than half of that, it is copied instead.
    pub async fn submit_shared(
        &self,
        commands: Vec<M::Command>,
        ack: Ack,
        pinned_bytes: usize,
    ) -> Result<Vec<M::Reply>, ShardError> {
        let (reply, answer) = oneshot::channel();
        self.enqueue(Request { commands, revocable: None, pinned_bytes, ack, expedites: false, reply })
            .await?;
        answer.await.map_err(|_| ShardError::NotServing)
    }

    /// [`Self::submit_shared`] for a caller that may go away. If the future is dropped before the commands are decided, they have no
    /// effect, and their memory is freed at once.
    pub async fn submit_revocable(
        &self,
        commands: Vec<M::Command>,
        ack: Ack,
        pinned_bytes: usize,
    ) -> Result<Vec<M::Reply>, ShardError> {
        let (reply, answer) = oneshot::channel();
        let guard = RevokeOnDrop::<M>(Arc::new(Mutex::new(commands)));
        let revocable = Some(Arc::clone(&guard.0));
        self.enqueue(Request { commands: Vec::new(), revocable, pinned_bytes, ack, expedites: false, reply })
            .await?;
        answer.await.map_err(|_| ShardError::NotServing)
    }

    async fn enqueue(&self, request: Request<M>) -> Result<(), ShardError> {
        const QUEUE_WAIT: Duration = Duration::from_secs(30);
        let sent = match self.line.try_read() {
            Ok(_nobody_waits) => self.queue.try_send(request),
            Err(_) => Err(TrySendError::Full(request)),
        };
        match sent {
            Ok(()) => {}
            Err(TrySendError::Closed(_)) => return Err(ShardError::NotServing),
            Err(TrySendError::Full(request)) => {
                let waiting = async {
                    let _first = self.line.write().await;
                    self.queue.send(request).await
                };
                match tokio::time::timeout(QUEUE_WAIT, waiting).await {
                    Ok(Ok(())) => {}
                    Ok(Err(_)) => return Err(ShardError::NotServing),
                    Err(_) => return Err(ShardError::Busy),
                }
            }
        }
        Ok(())
    }

    /// Has what was submitted before written as soon as no entry is in flight, without gathering more.
    pub fn expedite(&self) {
        let (reply, _) = oneshot::channel();
        let request = Request {
            commands: Vec::new(),
            revocable: None,
            pinned_bytes: 0,
            ack: Ack::Written,
            expedites: true,
            reply,
        };
        // A shard whose queue is full has a full entry to write.
        let _ = self.queue.try_send(request);
    }

    /// One command.
    pub async fn ask(&self, command: M::Command) -> Result<M::Reply, ShardError> {
        let mut replies = self.submit(vec![command], Ack::Durable).await?;
        Ok(replies.pop().expect("one reply a command"))
    }

    /// Waits until everything that was answered before this call is durable, so that readers see it: an [`Ack::Written`]
    /// answer comes ahead of the device.
    pub async fn settled(&self) -> Result<(), ShardError> {
        self.submit(Vec::new(), Ack::Durable).await.map(drop)
    }

    /// [`Self::settled`], by an owner that was not replaced meanwhile.
    pub async fn proven(&self) -> Result<(), ShardError> {
        self.submit(Vec::new(), Ack::Proven).await.map(drop)
    }

    /// Seals the active journal file, and trims the journal to a checkpoint that is begun after this call. False if the disk is full,
    /// the shard lost its journal, or the store took too long.
    pub async fn checkpoint(&self) -> bool {
        const CHECKPOINT_WAIT: Duration = Duration::from_secs(30);
        let (request, done) = oneshot::channel();
        {
            let mut requests = self.progress.checkpoint_requests.lock();
            requests.retain(|request| !request.is_closed());
            requests.push(request);
        }
        // The empty request wakes an idle shard.
        let made = async { self.settled().await.is_ok() && done.await.is_ok() };
        tokio::select! { biased;
            made = made => made,
            () = self.ended() => false,
            () = tokio::time::sleep(CHECKPOINT_WAIT) => false,
        }
    }

    /// All slots of the journal below this one are durable, as far as this owner knows.
    pub fn durable(&self) -> Slot {
        Slot(self.progress.durable.load(Ordering::Acquire))
    }

    /// Waits until [`Self::durable`] is above this slot.
    pub async fn durable_beyond(&self, slot: Slot) {
        loop {
            let advanced = self.progress.advanced.notified();
            if self.durable() > slot {
                return;
            }
            advanced.await;
        }
    }

    /// Since when (by the monotonic clock) the shard waits for its store, without an answer to any entry. One that has ended
    /// waits for nothing.
    pub fn waits_since(&self) -> Option<Duration> {
        let is_at_work = matches!(*self.state.borrow(), ShardState::Loading | ShardState::Serving(_));
        self.progress.waits_since().filter(|_| is_at_work)
    }

    /// Whether its segments count only once a checkpoint names them (`docs/adr/0012`).
    pub fn is_remote(&self) -> bool {
        self.is_remote
    }

    /// How it writes.
    pub fn progress(&self) -> Arc<Progress> {
        Arc::clone(&self.progress)
    }

    /// What the shard is doing.
    pub fn state(&self) -> ShardState {
        self.state.borrow().clone()
    }

    /// Waits until the shard serves; the error says why it does not.
    pub async fn ready(&self) -> Result<Epoch, ReadyError> {
        let mut state = self.state.clone();
        let settled = state.wait_for(|state| !matches!(state, ShardState::Loading)).await;
        match settled.as_deref() {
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

    /// Waits until the shard serves no more, for whatever reason.
    pub async fn ended(&self) {
        let mut state = self.state.clone();
        let _ = state.wait_for(|state| !matches!(state, ShardState::Loading | ShardState::Serving(_))).await;
    }

    /// Stops taking requests up, lets what is in flight become durable, and waits for the end. A shared store that does not
    /// answer is not waited for: what is in flight may become durable or not.
    pub async fn stop(&self) {
        self.stop.send_replace(true);
        self.ended().await;
    }
}
