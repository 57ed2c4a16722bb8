//! The task of a shard. [`run`] takes the shard over, serves it, and reloads it after a failed append. [`Owner::serve`] is the event
//! loop, in which a request passes through these steps:
//!
//! 1. It is received from the queue, and stays pending until the [`Scheduler`] lets its batch be written.
//! 2. The state machine decides its commands and replays their records (`deciding`).
//! 3. The records are appended to the journal. Several entries can be in flight (`appending`).
//! 4. When the entry is durable, its records are published to the view and the replies are released (`appending`).
//!
//! The same loop drives checkpoints (`background`) and the segment cleaner, each of which runs one job at a time.

mod appending;
mod background;
mod deciding;
mod gate;

use std::{collections::VecDeque, future::poll_fn, pin::pin, sync::Arc, time::Duration};

use futures_util::{FutureExt as _, StreamExt as _, future::BoxFuture, stream::FuturesOrdered};
use klamm_env::{Backoff, Env, LogLimit, watch};
use klamm_machine::Machine;
use klamm_model::{BrokerId, Epoch, ShardId, Slot};
use klamm_store::{AppendError, Claim, EntryHash, Key, Nonce, Segments, ShardStore, StorageError};
use tokio::sync::{mpsc, oneshot};

use self::{
    background::{JobOutput, sweep_snapshots},
    gate::BudgetGate,
};
use crate::{
    Evidence, PartitionsView, Shard, ShardState, TakeoverPermit, View,
    checkpoint::{Checkpoint, ChunkHashCache, ListingCache, RollPoint, StateCache},
    cleaning::SegmentCleaner,
    halt::Halt,
    handle::{QUEUED_REQUESTS_MAX, Request, ShardProgress},
    pipeline::{InFlightEntry, poll_written},
    recovery::{self, Loaded},
    scheduler::{Arrival, Conditions, RecentWrites, Schedule, Scheduler},
};

/// The most requests that one iteration of the event loop receives from the queue.
const REQUESTS_PER_RECEIVE_MAX: usize = 256;
/// How often the loop checks whether group commit still holds the pending requests, if no other event wakes it.
const GROUP_COMMIT_POLL_INTERVAL: Duration = Duration::from_millis(2);
/// The backoff between failed loads. It grows, because each attempt costs a Takeover entry and a scan. The cap lets the shard serve within
/// a minute of the store's recovery.
const LOAD_BACKOFF: Backoff = Backoff::exponential(Duration::from_secs(1), Duration::from_secs(30));
/// How often a full disk is checked for free space during [`LOAD_BACKOFF`].
const FREE_SPACE_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A stopping shard abandons its appends when a shared store has not responded for this long.
const STOP_STORE_TIMEOUT: Duration = Duration::from_secs(3);

/// A shard's settings.
#[derive(Debug, Clone)]
pub struct ShardConfig {
    /// The shard's id.
    pub shard: ShardId,
    /// The broker that takes the shard over.
    pub broker: BrokerId,
    /// The size at which a journal file is rolled, in bytes. Local files grow with the shard ([`crate::grown_file_bytes`]).
    pub file_bytes: u64,
    /// Every takeover uses an epoch above this one.
    pub epoch_above: Epoch,
    /// If set, the first takeover is tried only once, and only if no other broker has written to this slot. If it fails, the state
    /// becomes [`ShardState::Replaced`].
    pub only_at: Option<Slot>,
    /// True if the task exits when another broker takes the shard over. Otherwise it takes the shard back.
    pub exits_when_replaced: bool,
    /// The write counter from which the shard judges its load. Shards that share one start batching together.
    pub recent_writes: RecentWrites,
    /// Decides when the shard may be taken over: the first time, and again after each failed append.
    pub permit: TakeoverPermit,
    /// The shard halts if its journal is shorter than this evidence shows.
    pub evidence: Evidence,
    /// The time from an owner's first checkpoint until it deletes the segments that no checkpoint refers to.
    pub sweep_grace: Duration,
}

impl<M: Machine> Shard<M> {
    /// Spawns the shard's task. The shard is [`ShardState::Loading`] until it has been taken over and loaded.
    pub fn start<V: View<M>>(env: Env, store: ShardStore, config: ShardConfig, view: V) -> Self {
        let (queue, requests) = mpsc::channel(QUEUED_REQUESTS_MAX);
        let (state_sender, state) = watch::channel(ShardState::Loading);
        let (stop, stop_signal) = watch::channel(false);
        let (progress, is_remote) = (Arc::<ShardProgress>::default(), store.is_shared);
        let context =
            Context { env, store, config, state: state_sender, stop_signal, progress: Arc::clone(&progress) };
        tokio::spawn(run(context, requests, view));
        Self { queue, enqueue_lock: Arc::default(), state, stop, progress, is_remote }
    }
}

impl Shard<klamm_partition::Partitions> {
    /// Like [`Shard::start`]. It is not generic, so the write path is compiled with this crate's optimisation instead of the caller's.
    #[inline(never)]
    pub fn start_partitions(env: Env, store: ShardStore, config: ShardConfig, view: PartitionsView) -> Self {
        Self::start(env, store, config, view)
    }
}

/// The part of the task's state that survives a reload.
struct Context {
    env: Env,
    store: ShardStore,
    config: ShardConfig,
    state: watch::Sender<ShardState>,
    stop_signal: watch::Receiver<bool>,
    progress: Arc<ShardProgress>,
}

impl Drop for Context {
    /// Reports the shard as halted if its task panics.
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.state.send_replace(ShardState::Halted(Halt::panicked()));
        }
    }
}

/// Takes the shard over and serves it, until it is stopped, replaced or halted.
async fn run<M: Machine, V: View<M>>(
    mut context: Context,
    mut requests: mpsc::Receiver<Request<M>>,
    mut view: V,
) {
    let shard = context.config.shard;
    let mut pending = Vec::with_capacity(REQUESTS_PER_RECEIVE_MAX);
    let mut only_at = context.config.only_at;
    loop {
        let loaded = match take_over(&mut context, only_at.take(), &mut view).await {
            Ok(loaded) => loaded,
            Err(ShardState::Stopped) => break,
            Err(final_state) => {
                requests.close();
                context.state.send_replace(final_state);
                return;
            }
        };
        context.progress.set_durable(loaded.ownership.next.slot);
        context.progress.set_store_wait_start(None);
        context.state.send_replace(ShardState::Serving(loaded.ownership.epoch));

        let mut owner = Owner::new(&context, loaded, &mut view);
        match owner.serve(&mut requests, &mut pending, context.stop_signal.clone()).await {
            Ok(()) => break,
            Err(AppendError::Occupied(slot)) if context.config.exits_when_replaced => {
                tracing::info!(shard = shard.0, slot = slot.0, "another broker took the shard over");
                requests.close();
                context.state.send_replace(ShardState::Replaced);
                return;
            }
            Err(error) => {
                tracing::error!(shard = shard.0, %error, "the shard lost its journal; dropping its state and loading again");
                // The state changes before the requests fail, so that their callers wait for the reload before they retry.
                context.state.send_replace(ShardState::Loading);
                let end = Key { epoch: owner.epoch, slot: owner.durable };
                drop(owner);
                context.config.evidence = context.config.evidence.reaching(end);
                pending.clear();
                while requests.try_recv().is_ok() {}
            }
        }
    }
    context.state.send_replace(ShardState::Stopped);
}

/// Fences the previous owner and loads the shard, retrying transient failures. The error is the state in which the task must exit.
async fn take_over<M: Machine, V: View<M>>(
    context: &mut Context,
    only_at: Option<Slot>,
    view: &mut V,
) -> Result<Loaded<M>, ShardState> {
    let shard = context.config.shard;
    let mut failures = 0u32;
    loop {
        let claim = Claim {
            shard,
            writer: context.config.broker,
            nonce: Nonce(context.env.entropy.bytes16()),
            time_ms: context.env.clock.steady_ms(),
            epoch_above: context.config.epoch_above,
            only_at,
        };
        let started = context.env.clock.monotonic();
        let result = tokio::select! { biased;
            result = recovery::recover(&context.store, claim, &context.config.permit, context.config.evidence, view) => result,
            // A shared store may never respond, so a stop cancels the load. A local load runs to its end.
            () = stop_requested_or_handles_dropped(&mut context.stop_signal), if context.store.is_shared => {
                return Err(ShardState::Stopped);
            }
        };
        match result {
            Ok(loaded) => {
                let elapsed = context.env.clock.monotonic().saturating_sub(started);
                tracing::info!(
                    shard = shard.0,
                    holds = M::CONTENTS,
                    epoch = loaded.ownership.epoch.0,
                    entries_replayed = loaded.replayed,
                    took_ms = elapsed.as_millis() as u64,
                    "shard taken over"
                );
                return Ok(loaded);
            }
            Err(error) if !error.fault().is_transient() => {
                tracing::error!(shard = shard.0, %error, "the shard is halted and serves nothing");
                return Err(ShardState::Halted(Halt::load_failed(error)));
            }
            Err(error) if only_at.is_some() => {
                tracing::info!(shard = shard.0, %error, "the shard is left to others");
                return Err(ShardState::Replaced);
            }
            Err(error) => {
                let first_attempt = context.progress.waits_since().unwrap_or(started);
                context.progress.set_store_wait_start(Some(first_attempt));
                tracing::warn!(shard = shard.0, %error, "the shard could not be loaded; trying again");
            }
        }
        failures = failures.saturating_add(1);
        tokio::select! { biased;
            () = stop_requested_or_handles_dropped(&mut context.stop_signal) => return Err(ShardState::Stopped),
            () = sleep_or_space_freed(&*context.store.segments, LOAD_BACKOFF.delay(failures)) => {}
        }
    }
}

/// The state of one epoch of ownership. It is dropped as a whole when an append fails.
struct Owner<'a, M: Machine, V> {
    context: &'a Context,
    view: &'a mut V,
    /// The state machine. Unlike the view, it includes the records that are still in flight.
    machine: M,
    epoch: Epoch,
    nonce: Nonce,
    /// The key of the next entry.
    next: Key,
    /// The hash of the last appended entry.
    last_hash: EntryHash,
    /// All slots below this one are durable.
    durable: Slot,
    /// The entries that are appended but not yet durable, in slot order.
    in_flight: VecDeque<InFlightEntry<M>>,
    /// One future for each entry of `in_flight`.
    appends: FuturesOrdered<BoxFuture<'static, Result<(), AppendError>>>,
    /// The rolled files that no checkpoint covers yet, oldest first. The background job works on the first.
    boundaries: VecDeque<RollPoint<M>>,
    /// The first slot of the active file.
    file_start: Slot,
    /// When the active file received its first records, by the monotonic clock.
    file_first_write: Option<Duration>,
    scheduler: Scheduler,
    budget: BudgetGate,
    /// The wall time of the last entry of an earlier owner, in milliseconds.
    inherited_time_ms: i64,
    /// The journal is trimmed below this slot.
    trimmed: Slot,
    /// The newest checkpoint of this owner.
    checkpoint: Option<Checkpoint>,
    manifest_hashes: ChunkHashCache,
    state_cache: StateCache,
    /// None unless the journal is on an object store, which bills listings.
    listing_cache: Option<Arc<ListingCache>>,
    /// Callers of [`Shard::checkpoint`], each with the slot that the journal's head has to reach.
    checkpoint_waiters: Vec<(Slot, oneshot::Sender<()>)>,
    background_job: Option<BoxFuture<'static, Result<JobOutput, StorageError>>>,
    cleaner: SegmentCleaner,
    checkpoint_log_limit: LogLimit,
    seal_log_limit: LogLimit,
}

impl<'a, M: Machine, V: View<M>> Owner<'a, M, V> {
    fn new(context: &'a Context, loaded: Loaded<M>, view: &'a mut V) -> Self {
        let Loaded {
            machine,
            ownership,
            boundaries,
            file_start,
            referenced_chunks,
            trimmed,
            replayed: _,
            last_time_ms,
        } = loaded;
        let sweep =
            sweep_snapshots(context.config.shard, ownership.epoch, referenced_chunks, context.store.clone());
        let budget = BudgetGate::new(context.store.journal.gate());
        let listing_cache = budget.exists().then(|| {
            Arc::new(ListingCache::new(Arc::clone(&context.store.snapshots), Arc::clone(&context.env.clock)))
        });
        Self {
            context,
            view,
            machine,
            epoch: ownership.epoch,
            nonce: ownership.nonce,
            next: ownership.next,
            last_hash: ownership.hash,
            durable: ownership.next.slot,
            in_flight: VecDeque::new(),
            appends: FuturesOrdered::new(),
            boundaries: boundaries.into(),
            file_start,
            // Replayed entries count as written now, so they are sealed even if the shard stays idle.
            file_first_write: Some(context.env.clock.monotonic()),
            scheduler: Scheduler::new(
                context.store.pace,
                context.store.is_shared,
                context.config.recent_writes.clone(),
            ),
            budget,
            inherited_time_ms: last_time_ms,
            trimmed,
            checkpoint: None,
            manifest_hashes: ChunkHashCache::default(),
            state_cache: StateCache::default(),
            listing_cache,
            checkpoint_waiters: Vec::new(),
            background_job: Some(sweep.map(Ok).boxed()),
            cleaner: SegmentCleaner::new(context.config.shard, &context.store, &context.progress),
            checkpoint_log_limit: LogLimit::once_per_minute(),
            seal_log_limit: LogLimit::once_per_minute(),
        }
    }

    /// The event loop. It returns Ok when the shard has stopped, and an error as soon as an append fails. `pending` holds the requests
    /// that were received but not yet decided.
    async fn serve(
        &mut self,
        requests: &mut mpsc::Receiver<Request<M>>,
        pending: &mut Vec<Request<M>>,
        mut stop_signal: watch::Receiver<bool>,
    ) -> Result<(), AppendError> {
        let mut is_stopping = false;
        // This timer is reset only when it fires. Resetting it for each entry would wake the timer thread each time.
        let mut hold_timer = pin!(tokio::time::sleep(Duration::ZERO));
        let mut stop = pin!(stop_requested(&mut stop_signal));
        loop {
            self.view.measure(&self.machine);
            // The cleaner goes first, because it may request a checkpoint.
            self.cleaner.start(self.view, self.trimmed, self.context.config.file_bytes);
            if !is_stopping {
                self.roll_if_requested().await?;
            }
            self.start_seal_if_ready();
            if is_stopping && self.in_flight.is_empty() && pending.is_empty() {
                return Ok(());
            }

            let now = self.now();
            let Schedule { can_receive, flush_in, polls_hold, throttle } = self.schedule(now, is_stopping);
            let roll_in = self.time_until_file_age_max(now).filter(|_| !is_stopping);
            let abandon_in = if is_stopping { self.time_until_store_timeout(now) } else { None };
            // The branches are in order of priority: work in progress completes before new requests are received. All are cancel
            // safe, because appends and jobs are stored in `self` and only polled here.
            tokio::select! { biased;
                // The oldest entry in flight is durable, or has failed.
                Some(result) = self.appends.next(), if !self.appends.is_empty() => {
                    result?;
                    self.on_entry_durable();
                }
                // An entry is written but not yet durable. Polling releases its `acks=1` replies.
                () = poll_fn(|cx| poll_written(&mut self.in_flight, cx)), if !self.in_flight.is_empty() => {}
                output = async { self.background_job.as_mut().expect("guarded").await }, if self.background_job.is_some() => {
                    self.background_job = None;
                    self.on_job_finished(output).await;
                }
                outcome = self.cleaner.wait_for_job() => {
                    self.cleaner.on_job_finished(outcome, self.view, self.context.env.clock.monotonic());
                }
                () = &mut stop, if !is_stopping => is_stopping = true,
                () = sleep_unless_zero(abandon_in.unwrap_or_default()), if abandon_in.is_some() => return Ok(()),
                () = sleep_unless_zero(flush_in.unwrap_or_default()), if flush_in.is_some() => {
                    if self.budget.begin() {
                        self.decide_and_append(pending).await?;
                        self.budget.end();
                        self.follow_roll_with_entry().await;
                    }
                }
                () = self.budget.changed() => {}
                () = hold_timer.as_mut(), if polls_hold => hold_timer.set(tokio::time::sleep(GROUP_COMMIT_POLL_INTERVAL)),
                () = sleep_unless_zero(roll_in.unwrap_or_default()), if roll_in.is_some() => {
                    self.roll_aged_file().await?;
                }
                () = sleep_unless_zero(throttle), if !throttle.is_zero() => {}
                count = requests.recv_many(pending, REQUESTS_PER_RECEIVE_MAX), if can_receive => {
                    // The queue closes when the last handle is dropped.
                    is_stopping = count == 0;
                    self.on_requests_received(&pending[pending.len() - count..]);
                }
            }
        }
    }

    /// Passes the shard's state and the gate's response to the scheduler, and returns its decision.
    fn schedule(&mut self, now: Duration, is_stopping: bool) -> Schedule {
        let conditions = Conditions {
            in_flight: self.in_flight.len(),
            is_stopping,
            unsealed_excess_bytes: self.unsealed_excess_bytes(),
        };
        let admission = self.budget.admission(self.scheduler.gate_call(conditions));
        self.scheduler.decide(now, conditions, admission)
    }

    fn on_requests_received(&mut self, received: &[Request<M>]) {
        let now = self.now();
        let finds_unanswered = self.in_flight.iter().any(|entry| !entry.waiting.is_empty());
        for request in received {
            self.scheduler.on_request(
                now,
                Arrival {
                    bytes: request.pinned_bytes,
                    patience: request.patience,
                    finds_unanswered,
                    expedites: request.expedites,
                    put: self.budget.demand(request),
                },
            );
        }
    }

    /// The time left of [`STOP_STORE_TIMEOUT`]. None if the store is local, or no append is waiting for it.
    fn time_until_store_timeout(&self, now: Duration) -> Option<Duration> {
        let waits_since = self.context.progress.waits_since().filter(|_| self.context.store.is_shared)?;
        Some((waits_since + STOP_STORE_TIMEOUT).saturating_sub(now))
    }

    /// The wall time for a new entry. An unconfirmed clock may be far behind, and entries with its time would expire as soon as it is
    /// corrected. So such a clock never stamps an entry earlier than the previous owner's last one.
    fn entry_time_ms(&self) -> i64 {
        let clock = &self.context.env.clock;
        let now_ms = clock.steady_ms();
        if now_ms < self.inherited_time_ms && !clock.may_expire() { self.inherited_time_ms } else { now_ms }
    }

    fn now(&self) -> Duration {
        self.context.env.clock.monotonic()
    }
}

/// Completes when [`Shard::stop`] is called. If all handles are dropped instead, it stays pending, so that the event loop serves the
/// queued requests before it finds the queue closed.
async fn stop_requested(stop_signal: &mut watch::Receiver<bool>) {
    if stop_signal.wait_for(|stop| *stop).await.is_err() {
        std::future::pending::<()>().await;
    }
}

async fn stop_requested_or_handles_dropped(stop_signal: &mut watch::Receiver<bool>) {
    let _ = stop_signal.wait_for(|stop| *stop).await;
}

/// Sleeps for `delay`, but returns early when a full store has free space again.
async fn sleep_or_space_freed(segments: &dyn Segments, delay: Duration) {
    // Querying a full store also makes it look for free space.
    let is_full = || segments.room().max(segments.room_owed()) == 0;
    let (mut was_full, mut slept) = (is_full(), Duration::ZERO);
    while slept < delay {
        let step = FREE_SPACE_POLL_INTERVAL.min(delay - slept);
        tokio::time::sleep(step).await;
        slept += step;
        let is_full_now = is_full();
        if was_full && !is_full_now {
            return;
        }
        was_full = is_full_now;
    }
}

/// Unlike `sleep(Duration::ZERO)`, which waits for the next timer tick, this completes on the first poll if `delay` is zero.
async fn sleep_unless_zero(delay: Duration) {
    if !delay.is_zero() {
        tokio::time::sleep(delay).await;
    }
}
