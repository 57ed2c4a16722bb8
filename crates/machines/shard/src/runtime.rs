//! The task of a shard: one loop. It publishes durable entries and releases their replies. It decides requests and
//! appends the results. In the background it seals files and saves checkpoints, one at a time; segments are cleaned
//! up beside that.

mod appending;
mod background;
mod backlog;
mod gathering;
mod group_commit;

use std::{collections::VecDeque, future::poll_fn, pin::pin, sync::Arc, time::Duration};

use futures_util::{FutureExt as _, StreamExt as _, future::BoxFuture, stream::FuturesOrdered};
use klamm_env::{Env, LogLimit, watch};
use klamm_machine::{At, Decision, Machine, NoRoom, Now};
use klamm_model::{BrokerId, Bug, Epoch, ShardId, Slot, planted};
use klamm_store::{
    AppendError, Claim, EntryHash, Key, Nonce, Pace, SegmentError, Segments, ShardStore,
    entry::PAYLOAD_BYTES_MAX,
};
use tokio::sync::{mpsc, oneshot};

pub use self::gathering::RecentWrites;
use self::{
    background::{Done, sweep},
    backlog::Backlog,
    gathering::Gathering,
    group_commit::GroupCommit,
};
use crate::{
    Ack, Shard, ShardState, TakeoverPermit, View,
    checkpoint::{Boundary, Checkpoint, ChunkHashes},
    cleaning::Cleaner,
    handle::{Progress, QUEUE_MAX, Request},
    pipeline::{Draft, InFlight, Waiting, poll_written},
    recovery::{self, Loaded},
    room::{self, Room},
};

/// How many requests are taken from the queue at a time.
const DRAIN_MAX: usize = 256;
/// How many requests are gathered for one entry.
const GATHERED_MAX: usize = 8192;
/// Requests that [`GroupCommit`] holds are looked at again after this time, if no other request comes.
const HOLD_RECHECK: Duration = Duration::from_millis(2);
/// A request's records share the memory that they came in if they are at least this part of it; else they are copied out.
const PINNED_MAX: usize = 2;
/// The largest record: with what stands before it, it is no larger than an entry may be.
const RECORD_BYTES_MAX: usize = PAYLOAD_BYTES_MAX - Pace::ENTRY_BYTES_MAX;
/// How long a failed background step or a failed load waits before it is tried again.
const RETRY: Duration = Duration::from_secs(1);
/// Each load that fails costs an entry and a scan: the next waits twice as long, but what heals serves within a minute. A
/// full disk is looked at more often.
const LOAD_RETRY_MAX: Duration = Duration::from_secs(30);
/// A shard that stops does not wait for a shared store that has not answered for this time.
const STORE_SILENCE_MAX: Duration = Duration::from_secs(3);

/// A shard's settings.
#[derive(Debug, Clone)]
pub struct ShardConfig {
    /// The shard.
    pub shard: ShardId,
    /// The broker that owns it.
    pub broker: BrokerId,
    /// The size at which a journal file is complete, in bytes. Local files grow with the shard ([`crate::grown_file_bytes`]).
    pub file_bytes: u64,
    /// The shard's epochs are above this one.
    pub epoch_above: Epoch,
    /// The shard is taken over only if nobody has written to this slot, and in one try. [`ShardState::Replaced`] says that it was not.
    pub only_at: Option<Slot>,
    /// Whether the shard ends when another broker takes it over. Otherwise it takes the shard back.
    pub ends_when_replaced: bool,
    /// Shards that share this judge their load together.
    pub recent_writes: RecentWrites,
    /// When the shard may be taken over: at first, and after it lost its journal.
    pub permit: TakeoverPermit,
}

impl<M: Machine> Shard<M> {
    /// Starts the shard's task; it takes over and loads first.
    pub fn start<V: View<M>>(env: Env, store: ShardStore, config: ShardConfig, view: V) -> Self {
        let (queue, requests) = mpsc::channel(QUEUE_MAX);
        let (tell, state) = watch::channel(ShardState::Loading);
        let (stop, stopping) = watch::channel(false);
        let (progress, is_remote) = (Arc::<Progress>::default(), store.is_shared);
        let context = Context { env, store, config, tell, stopping, progress: Arc::clone(&progress) };
        tokio::spawn(run(context, requests, view));
        Self { queue, line: Arc::default(), state, stop, progress, is_remote }
    }
}

impl Drop for Context {
    /// A task that panics (an invariant does not hold) serves no more, and says so.
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.tell.send_replace(ShardState::Halted("an invariant was broken; see the log".to_owned()));
        }
    }
}

struct Context {
    env: Env,
    store: ShardStore,
    config: ShardConfig,
    tell: watch::Sender<ShardState>,
    stopping: watch::Receiver<bool>,
    progress: Arc<Progress>,
}

/// Why an owner ended.
enum Exit {
    Stopped,
    Failed(AppendError),
}

async fn run<M: Machine, V: View<M>>(
    mut context: Context,
    mut requests: mpsc::Receiver<Request<M>>,
    mut view: V,
) {
    let shard = context.config.shard;
    let mut pause = RETRY;
    let mut drained = Vec::with_capacity(DRAIN_MAX);
    let mut only_at = context.config.only_at;
    loop {
        let claim = Claim {
            shard,
            writer: context.config.broker,
            nonce: Nonce(context.env.entropy.bytes16()),
            time_ms: context.env.clock.steady_ms(),
            epoch_above: context.config.epoch_above,
            only_at,
        };
        let began = context.env.clock.monotonic();
        let loaded = tokio::select! { biased;
            loaded = recovery::recover(&context.store, claim, &context.config.permit, &mut view) => loaded,
            () = unwanted(&mut context.stopping), if context.store.is_shared => break,
        };
        let loaded = match loaded {
            Ok(loaded) => loaded,
            Err(error) if error.is_transient() && only_at.is_some() => {
                tracing::info!(shard = shard.0, %error, "the shard is left to others");
                requests.close();
                context.tell.send_replace(ShardState::Replaced);
                return;
            }
            Err(error) if error.is_transient() => {
                let since = context.progress.waits_since().unwrap_or(began);
                context.progress.set_waits_since(Some(since));
                tracing::warn!(shard = shard.0, %error, "the shard could not be loaded; trying again");
                tokio::select! { biased;
                    () = unwanted(&mut context.stopping) => break,
                    () = back_off(&*context.store.segments, pause) => {}
                }
                pause = LOAD_RETRY_MAX.min(pause * 2);
                continue;
            }
            Err(error) => {
                tracing::error!(shard = shard.0, %error, "the shard is halted and serves nothing");
                requests.close();
                context.tell.send_replace(ShardState::Halted(error.to_string()));
                return;
            }
        };
        let took = context.env.clock.monotonic().saturating_sub(began);
        tracing::info!(
            shard = shard.0,
            holds = M::HOLDS,
            epoch = loaded.ownership.epoch.0,
            entries_replayed = loaded.replayed,
            took_ms = took.as_millis() as u64,
            "shard taken over"
        );
        (pause, only_at) = (RETRY, None);
        context.progress.set_durable(loaded.ownership.next.slot);
        context.progress.set_waits_since(None);
        context.tell.send_replace(ShardState::Serving(loaded.ownership.epoch));
        let mut owner = Owner::new(&context, loaded, &mut view);
        match owner.serve(&mut requests, &mut drained, context.stopping.clone()).await {
            Exit::Stopped => break,
            Exit::Failed(AppendError::Occupied(slot)) if context.config.ends_when_replaced => {
                tracing::info!(shard = shard.0, slot = slot.0, "another broker took the shard over");
                requests.close();
                context.tell.send_replace(ShardState::Replaced);
                return;
            }
            Exit::Failed(error) => {
                tracing::error!(shard = shard.0, %error, "the shard lost its journal; dropping its state and loading again");
                // Before those who wait are told: they go on when it has loaded.
                context.tell.send_replace(ShardState::Loading);
                drop(owner);
                drained.clear();
                while requests.try_recv().is_ok() {}
            }
        }
    }
    context.tell.send_replace(ShardState::Stopped);
}

/// Waits before a load is tried again: this long, or until there is space again if there was none.
async fn back_off(segments: &dyn Segments, pause: Duration) {
    // A store that is full looks for space when it is asked.
    let is_short = || segments.room().max(segments.room_owed()) == 0;
    let (mut was_short, mut waited) = (is_short(), Duration::ZERO);
    while waited < pause {
        let step = RETRY.min(pause - waited);
        tokio::time::sleep(step).await;
        waited += step;
        if std::mem::replace(&mut was_short, is_short()) && !was_short {
            return;
        }
    }
}

/// Waits until a stop is asked for, or there are no handles any more.
async fn unwanted(stopping: &mut watch::Receiver<bool>) {
    let _ = stopping.wait_for(|stop| *stop).await;
}

/// Waits; without a look at the timer if there is nothing to wait for.
async fn until(wait: Duration) {
    if !wait.is_zero() {
        tokio::time::sleep(wait).await;
    }
}

async fn stop_asked(stopping: &mut watch::Receiver<bool>) {
    if stopping.wait_for(|stop| *stop).await.is_err() {
        std::future::pending::<()>().await;
    }
}

struct Owner<'a, M: Machine, V> {
    context: &'a Context,
    view: &'a mut V,
    machine: M,
    epoch: Epoch,
    nonce: Nonce,
    /// Where the next entry goes, and the hash of the one before it.
    next: Key,
    hash: EntryHash,
    /// All slots below are durable.
    durable: Slot,
    in_flight: VecDeque<InFlight<M>>,
    appends: FuturesOrdered<BoxFuture<'static, Result<(), AppendError>>>,
    /// Complete files, oldest first; the first may be in work.
    boundaries: VecDeque<Boundary<M>>,
    /// The first slot of the active file.
    file_start: Slot,
    /// When the active file got its first records.
    file_began: Option<Duration>,
    backlog: Backlog,
    gathering: Gathering,
    group_commit: GroupCommit,
    /// The wall time of the last entry of an earlier owner, in milliseconds.
    inherited_time_ms: i64,
    trimmed: Slot,
    /// The newest one of this owner.
    checkpoint: Option<Checkpoint>,
    chunk_hashes: ChunkHashes,
    /// Callers of [`Shard::checkpoint`], each with the slot that the journal's head has to reach.
    checkpoint_waiters: Vec<(Slot, oneshot::Sender<()>)>,
    background: Option<BoxFuture<'static, Result<Done, SegmentError>>>,
    cleaner: Cleaner,
    checkpoint_lines: LogLimit,
    seal_lines: LogLimit,
}

impl<'a, M: Machine, V: View<M>> Owner<'a, M, V> {
    fn new(context: &'a Context, loaded: Loaded<M>, view: &'a mut V) -> Self {
        let Loaded { machine, ownership, boundaries, file_start, named, trimmed, replayed: _, last_time_ms } =
            loaded;
        let sweep = sweep(context.config.shard, ownership.epoch, named, context.store.clone());
        Self {
            context,
            view,
            machine,
            epoch: ownership.epoch,
            nonce: ownership.nonce,
            next: ownership.next,
            hash: ownership.hash,
            durable: ownership.next.slot,
            in_flight: VecDeque::new(),
            appends: FuturesOrdered::new(),
            boundaries: boundaries.into(),
            file_start,
            // What was replayed counts as new: it is sealed a while after the start.
            file_began: Some(context.env.clock.monotonic()),
            gathering: Gathering::new(context.store.pace, context.config.recent_writes.clone()),
            group_commit: GroupCommit::default(),
            backlog: Backlog::default(),
            inherited_time_ms: last_time_ms,
            trimmed,
            checkpoint: None,
            chunk_hashes: ChunkHashes::default(),
            checkpoint_waiters: Vec::new(),
            background: Some(sweep.map(Ok).boxed()),
            cleaner: Cleaner::new(context.config.shard, &context.store, &context.progress),
            checkpoint_lines: LogLimit::each_minute(),
            seal_lines: LogLimit::each_minute(),
        }
    }

    /// The wall time for a new entry. A clock that nobody has confirmed may be far behind, and what it stamps would then expire as soon
    /// as the clock is corrected. So it does not take the journal back in time.
    fn entry_time_ms(&self) -> i64 {
        let clock = &self.context.env.clock;
        let now_ms = clock.steady_ms();
        if now_ms < self.inherited_time_ms && !clock.may_expire() { self.inherited_time_ms } else { now_ms }
    }

    async fn serve(
        &mut self,
        requests: &mut mpsc::Receiver<Request<M>>,
        drained: &mut Vec<Request<M>>,
        mut stopping: watch::Receiver<bool>,
    ) -> Exit {
        let (mut stop, pace) = (false, self.context.store.pace);
        // It is not set anew for each entry: that would wake the timers' thread each time.
        let mut recheck = pin!(tokio::time::sleep(Duration::ZERO));
        loop {
            // The cleaner may request a checkpoint.
            self.cleaner.start(self.view, self.trimmed, self.context.config.file_bytes);
            if !stop && let Err(error) = self.roll_if_requested().await {
                return Exit::Failed(error);
            }
            self.start_background();
            if stop && self.in_flight.is_empty() && drained.is_empty() {
                return Exit::Stopped;
            }
            let has_room = self.in_flight.len() < pace.in_flight_max;
            let now = self.now();
            let delay = self.backlog.delay(now, self.unsealed_excess_bytes());
            let takes_more = !stop
                && has_room
                && !self.gathering.is_full()
                && drained.len() < GATHERED_MAX
                && delay.is_zero();
            let is_idle = self.in_flight.is_empty();
            let wait = if stop { Duration::ZERO } else { self.gathering.wait(now, is_idle) };
            let is_held = takes_more
                && !self.context.store.is_shared
                && self.group_commit.holds(now, drained.len(), self.gathering.bytes(), is_idle);
            let aged = self.file_ages_in(now);
            let patience = if stop { self.patience(now) } else { None };
            tokio::select! { biased;
                Some(appended) = self.appends.next(), if !self.appends.is_empty() => match appended {
                    Ok(()) => self.release(drained.len()),
                    Err(error) => return Exit::Failed(error),
                },
                () = poll_fn(|cx| poll_written(&mut self.in_flight, cx)), if !self.in_flight.is_empty() => {}
                done = async { self.background.as_mut().expect("guarded").await }, if self.background.is_some() => {
                    self.background = None;
                    self.background_done(done).await;
                }
                cleaned = self.cleaner.step() => {
                    self.cleaner.done(cleaned, self.view, self.context.env.clock.monotonic());
                }
                () = stop_asked(&mut stopping), if !stop => stop = true,
                () = until(patience.unwrap_or_default()), if patience.is_some() => return Exit::Stopped,
                () = until(wait), if has_room && !drained.is_empty() && !is_held => {
                    if let Err(error) = self.decide(drained).await {
                        return Exit::Failed(error);
                    }
                }
                () = recheck.as_mut(), if is_held && is_idle && !drained.is_empty() => {
                    recheck.set(tokio::time::sleep(HOLD_RECHECK));
                }
                () = until(aged.unwrap_or_default()), if aged.is_some() && !stop => {
                    if let Err(error) = self.seal_aged().await {
                        return Exit::Failed(error);
                    }
                }
                () = until(delay), if !delay.is_zero() => {}
                count = requests.recv_many(drained, DRAIN_MAX), if takes_more => {
                    stop = count == 0;
                    let new = &drained[drained.len() - count..];
                    self.gathering.add(new.iter().map(|request| request.pinned_bytes).sum());
                    if new.iter().any(|request| request.expedites) {
                        self.gathering.expedite();
                    }
                }
            }
        }
    }

    fn now(&self) -> Duration {
        self.context.env.clock.monotonic()
    }

    /// How long a shard that stops still waits for its store. None if it waits for as long as that takes.
    fn patience(&self, now: Duration) -> Option<Duration> {
        let waits_since = self.context.progress.waits_since().filter(|_| self.context.store.is_shared)?;
        Some((waits_since + STORE_SILENCE_MAX).saturating_sub(now))
    }

    /// Decides drained requests and appends their records.
    async fn decide(&mut self, drained: &mut Vec<Request<M>>) -> Result<(), AppendError> {
        let began = self.now();
        self.gathering.written(began);
        self.group_commit.written(began, self.in_flight.is_empty());
        self.roll_if_due().await?;
        let entry_bytes = self.context.store.pace.entry_bytes;
        let now = Now { epoch: self.epoch, wall_ms: self.entry_time_ms() };
        let can_be_replaced = self.context.store.is_shared && !planted(Bug::JudgeOnOldState);
        let segments = &*self.context.store.segments;
        drained.iter_mut().for_each(Request::claim);
        let is_full = M::STORES_RECORDS
            && !planted(Bug::IgnoreFreeSpace)
            && segments.pressure().is_some_and(|pressure| pressure.is_full);
        let commands = drained.iter().flat_map(|request| &request.commands).filter(|_| !is_full);
        // What finds no space after it was decided costs the shard its state.
        if let Some(made) = segments.make_room(commands.filter_map(M::space_bytes).map(room::estimate).sum())
        {
            made.await;
        }
        let mut room = Room::of(segments);
        if is_full {
            room.only_owed();
        }
        let (mut draft, mut waiting) = (Draft::with_capacity(256), Vec::new());
        for request in drained.drain(..) {
            let mut replies = Vec::with_capacity(request.commands.len());
            let (mut full, mut bytes) = (Vec::new(), 0);
            draft.begin_request();
            draft.is_proof |= request.ack == Ack::Proven && can_be_replaced;
            for command in request.commands {
                let space = M::space_bytes(&command);
                let Decision { record, reply, needs_proof } = self.machine.decide(command, now);
                draft.is_proof |= needs_proof && can_be_replaced;
                // Only a change takes space. A duplicate is told so on a full disk, too: refused, it could fall out of its
                // producer's window while its successors are taken.
                let Some(record) = record else {
                    replies.push(reply);
                    continue;
                };
                if !room.take(space, &record) {
                    replies.push(M::refuse(reply, NoRoom::Full));
                    continue;
                }
                if draft.bytes() >= entry_bytes {
                    full.push(std::mem::replace(&mut draft, Draft::with_capacity(256)));
                    room.next_entry();
                }
                let Some((record, record_bytes)) = draft.push(record, RECORD_BYTES_MAX) else {
                    replies.push(M::refuse(reply, NoRoom::TooLarge));
                    continue;
                };
                let slot = Slot(self.next.slot.0 + full.len() as u64);
                self.machine.replay(record, At { slot, epoch: self.epoch, time_ms: now.wall_ms });
                bytes += record_bytes;
                replies.push(reply);
            }
            if bytes < request.pinned_bytes / PINNED_MAX {
                full.iter_mut().chain([&mut draft]).for_each(Draft::copy_out);
            }
            // What the request filled goes first; it is answered with the last of its entries.
            for full in full {
                self.append_records(full, std::mem::take(&mut waiting), now.wall_ms).await;
            }
            waiting.push(Waiting { reply: request.reply, replies, ack: request.ack });
            if draft.bytes() >= entry_bytes {
                let full = std::mem::replace(&mut draft, Draft::with_capacity(256));
                self.append_records(full, std::mem::take(&mut waiting), now.wall_ms).await;
                room.next_entry();
            }
        }
        self.append_records(draft, waiting, now.wall_ms).await;
        Ok(())
    }
}
