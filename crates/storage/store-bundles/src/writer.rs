//! The task that writes a broker's bundle logs. Each round waits for the budget, lets the waiting gates write, and puts one bundle.
//!
//! Invariant: one put is in flight at a time, and a log whose put did not succeed gets no further bundle (rule 2).

use std::{mem, sync::Arc, time::Duration};

use klamm_env::{Backoff, LogLimit, watch};
use klamm_store::{
    HeldCounts, LARGE_PUT_BYTES, PutError, Staged, StagedLocation, Usage, Value, flatten, value_bytes,
};
use tokio::time::{sleep, timeout};

use crate::{
    budget::PutBudget,
    format::encode_directory,
    state::{CloseReason, Item, Phase, Shared, State},
};

/// How long a bundle waits for a gate that has not used its grant.
const GRANT_TIMEOUT: Duration = Duration::from_millis(50);
/// How long a bundle for clients that are held back waits for the next requests of those that the last one has released. Otherwise a
/// client's window would split into two groups that take turns.
const GATHER_TIME_MAX: Duration = Duration::from_millis(15);
/// The time for a bundle's put with its retries, plus a second for each MiB. After it, the items are put on their own.
const PUT_TIMEOUT: Duration = Duration::from_secs(10);
const PUT_TRIES_MAX: u32 = 8;
/// A checkpoint takes about 9 requests. With this many bundles for each shard, checkpoints use 6 % of the budget.
const LOG_BUNDLES_PER_SHARD: u32 = 160;
const LOG_BUNDLES_MIN: u32 = 480;
const LOG_BUNDLES_MAX: u32 = 2400;
/// A log's lifetime is its number of bundles times the put interval, or times this if the interval is shorter.
const LIFETIME_PER_BUNDLE_MIN: Duration = Duration::from_millis(250);

/// A smaller log stays open on a full store, because the checkpoints that follow a log's end are in the next log.
const FREED_LOG_BYTES_MIN: usize = 1 << 20;

pub(crate) struct BundleWriter {
    shared: Arc<Shared>,
    usage: Option<Arc<Usage>>,
    /// The small bundles so far, which the budget counts if the store has no counters.
    small_bundles: u64,
    budget: PutBudget,
    held_clients: watch::Receiver<HeldCounts>,
    /// The time at which the last bundle was stored and the counts then, if it was for a client that was held back.
    last_yielded: Option<(Duration, HeldCounts)>,
    /// The time since which the budget has been delaying a client that it holds back.
    limited_since: Option<Duration>,
    log_lifetime_max: Duration,
    log_limit: LogLimit,
}

impl BundleWriter {
    pub(crate) fn new(
        shared: Arc<Shared>,
        log_lifetime_max: Duration,
        held_clients: watch::Receiver<HeldCounts>,
    ) -> Self {
        let usage = shared.backend.usage();
        let requests = usage.as_ref().map_or(0, |usage| usage.small_writes());
        let budget = PutBudget::new(shared.clock.monotonic(), requests);
        Self {
            shared,
            usage,
            small_bundles: 0,
            budget,
            held_clients,
            last_yielded: None,
            limited_since: None,
            log_lifetime_max,
            log_limit: LogLimit::once_per_minute(),
        }
    }

    pub(crate) async fn run(mut self) {
        loop {
            match self.time_until_next_step() {
                None => self.shared.wake_writer.notified().await,
                Some(Duration::ZERO) => self.write_bundle().await,
                Some(delay) => tokio::select! { biased;
                    () = self.shared.wake_writer.notified() => {}
                    Ok(()) = self.held_clients.changed() => {}
                    () = sleep(delay) => {}
                },
            }
        }
    }

    /// Closes the log if it is due. Returns zero if a bundle is due, and None if there is nothing to wait for.
    fn time_until_next_step(&mut self) -> Option<Duration> {
        let requests = self.small_writes();
        let (now, mut state) = (self.shared.clock.monotonic(), self.shared.state.lock());
        let mut close_in = self.remaining_log_lifetime(&state, now);
        let is_complete = close_in == Some(Duration::ZERO)
            || state.log.is_space_wanted && state.log.bytes >= FREED_LOG_BYTES_MIN;
        if is_complete || state.log.is_released {
            state.close_log(if is_complete { CloseReason::Complete } else { CloseReason::Released });
            close_in = None;
            self.shared.wake_cleanup.notify_one();
        }
        let (usual, shortest) = update_budget(&mut self.budget, &mut state, now, requests);
        let mut delay = state.alignment.delay(now).filter(|_| self.budget.can_borrow()).unwrap_or(usual);
        let held = *self.held_clients.borrow_and_see();
        let (is_awaited, is_held) = (state.has_gate_in(Phase::Waiting), held.is_any_held());
        if is_held {
            let gathering = self.gather_time(now, held);
            delay = delay.min(shortest).max(gathering);
        }
        let delay = if state.pending_bytes() >= LARGE_PUT_BYTES { Duration::ZERO } else { delay };
        let limited_since = (is_awaited && is_held && !delay.min(shortest).is_zero()).then_some(now);
        if let Some(since) = mem::replace(&mut self.limited_since, limited_since) {
            state.limited_time += now.saturating_sub(since);
        }
        close_in.into_iter().chain(is_awaited.then_some(delay)).min()
    }

    /// Returns how long to wait for the clients that the last bundle has released.
    fn gather_time(&self, now: Duration, held: HeldCounts) -> Duration {
        let Some((stored_at, before)) = self.last_yielded else { return Duration::ZERO };
        let (released, returned) = (held.ended - before.ended, held.started - before.started);
        if released > 0 && returned >= released {
            Duration::ZERO
        } else {
            (stored_at + GATHER_TIME_MAX).saturating_sub(now)
        }
    }

    fn small_writes(&self) -> u64 {
        self.usage.as_ref().map_or(self.small_bundles, |usage| usage.small_writes())
    }

    fn remaining_log_lifetime(&self, state: &State, now: Duration) -> Option<Duration> {
        let age = now.saturating_sub(state.log.started?);
        let bundles_max = (LOG_BUNDLES_PER_SHARD * state.log.last_keys.len() as u32)
            .clamp(LOG_BUNDLES_MIN, LOG_BUNDLES_MAX);
        let lifetime =
            (state.intervals.usual.max(LIFETIME_PER_BUNDLE_MIN) * bundles_max).min(self.log_lifetime_max);
        Some(if state.log.bundles >= bundles_max { Duration::ZERO } else { lifetime.saturating_sub(age) })
    }

    async fn write_bundle(&mut self) {
        let (now, is_held) = (self.shared.clock.monotonic(), self.held_clients.borrow().is_any_held());
        let mut items = self.collect_items().await;
        let (name, pin) = {
            let mut state = self.shared.state.lock();
            if mem::take(&mut state.has_direct_put) || !items.is_empty() {
                self.budget.on_bundle(now, is_held && state.intervals.shortest < state.intervals.usual);
                state.alignment.on_bundle_started();
            }
            if items.is_empty() {
                return;
            }
            let log = &mut state.log;
            log.started.get_or_insert(now);
            log.bundles += 1;
            (log.id.bundle_name(log.bundles - 1), Arc::clone(&log.pin))
        };
        items.sort_by_cached_key(|item| (item.entry.is_none(), value_bytes(&item.value)));
        let row = |item: &Item| item.entry.map(|(shard, key)| (shard, key, value_bytes(&item.value)));
        let directory = encode_directory(&items.iter().filter_map(row).collect::<Vec<_>>());
        let mut position = directory.len() as u64;
        let bundle: Value =
            [directory].into_iter().chain(items.iter().flat_map(|item| item.value.clone())).collect();
        let bytes = value_bytes(&bundle);
        self.small_bundles += u64::from(bytes < LARGE_PUT_BYTES);

        let result =
            timeout(PUT_TIMEOUT + Duration::from_secs(bytes as u64 >> 20), self.put(&name, bundle)).await;
        if let Err(error) = result.unwrap_or_else(|_| Err(PutError::Unknown("timed out".to_owned()))) {
            if !matches!(error, PutError::Exists) && self.log_limit.allows(self.shared.clock.monotonic()) {
                tracing::warn!(bundle = name, %error, "a bundle was not stored; its entries are put one by one");
            }
            self.shared.state.lock().close_log(CloseReason::Failed);
            self.shared.wake_cleanup.notify_one();
            if matches!(error, PutError::Unknown(_)) {
                self.shared.put_failed.notify_one();
            }
            return;
        }
        self.shared.state.lock().log.bytes += bytes;
        self.on_bundle_stored(now);
        self.last_yielded = is_held.then(|| (self.shared.clock.monotonic(), *self.held_clients.borrow()));
        for item in items {
            let range = position..position + value_bytes(&item.value) as u64;
            position = range.end;
            let location = StagedLocation { name: name.clone(), range };
            let _ = item.stored.send(Staged { location, pin: Arc::clone(&pin) });
        }
    }

    /// Updates the schedule before the bundle's writers are notified, because their responses report it to proxies.
    fn on_bundle_stored(&mut self, started: Duration) {
        let (now, requests, mut state) =
            (self.shared.clock.monotonic(), self.small_writes(), self.shared.state.lock());
        state.alignment.on_bundle_stored(now.saturating_sub(started));
        update_budget(&mut self.budget, &mut state, now, requests);
    }

    /// Grants the waiting gates, and returns the items that they write.
    async fn collect_items(&self) -> Vec<Item> {
        let state = &self.shared.state;
        state.lock().change_phases(Phase::Waiting, Phase::Granted);
        if timeout(GRANT_TIMEOUT, self.wait_until_no_gate_in(Phase::Granted)).await.is_err() {
            state.lock().change_phases(Phase::Granted, Phase::Waiting);
        }
        self.wait_until_no_gate_in(Phase::Writing).await;
        mem::take(&mut state.lock().queue)
    }

    async fn wait_until_no_gate_in(&self, phase: Phase) {
        while self.shared.state.lock().has_gate_in(phase) {
            self.shared.wake_writer.notified().await;
        }
    }

    /// Puts a bundle if its name is free. Fails with `Exists` if the log is sealed.
    async fn put(&self, name: &str, bundle: Value) -> Result<(), PutError> {
        let (blobs, mut failures) = (&self.shared.blobs, 0);
        loop {
            let error = match blobs.create(name, bundle.clone()).await {
                Err(PutError::Exists) => match blobs.get(name).await {
                    // An earlier attempt, or a hedged one, has succeeded.
                    Ok(Some(found)) if found == flatten(bundle.clone()) => return Ok(()),
                    Ok(Some(_)) => return Err(PutError::Exists),
                    Ok(None) => "the name is taken, but has no value".to_owned(),
                    Err(error) => error.to_string(),
                },
                Err(PutError::Unknown(reason)) => reason,
                result => return result,
            };
            failures += 1;
            if failures == PUT_TRIES_MAX {
                return Err(PutError::Unknown(error));
            }
            self.shared.put_failed.notify_one();
            sleep(Backoff::STORE.delay(failures)).await;
        }
    }
}

/// Charges the requests so far, publishes the time of the next bundle, and returns [`PutBudget::delays`].
fn update_budget(
    budget: &mut PutBudget,
    state: &mut State,
    now: Duration,
    requests: u64,
) -> (Duration, Duration) {
    let delays = budget.delays(now, state.intervals, requests);
    state.next_bundle = now + delays.0;
    delays
}
