//! The controller of KlammTopics, KlammUsers and KlammRoles. It works cluster by cluster, so that one pass sees all resources
//! that claim a name.
//!
//! Invariant: a cluster has at most one pass at a time. No resource gets a finalizer: the ledger remembers what to clean up.

mod pass;
mod triggers;

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::Instant;

use self::pass::Work;
use self::triggers::{ClusterKey, Triggers};
use crate::context::Context;

/// Changes that arrive within this time share a pass.
const DEBOUNCE: Duration = Duration::from_millis(100);
/// The wait after a pass with a temporary problem doubles within these bounds.
const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(8);

/// When a cluster's next pass is due, and what it has to look at.
struct Schedule {
    work: Work,
    is_running: bool,
    /// A pass before the next resync.
    wanted_at: Option<Instant>,
    resync_at: Instant,
    retry: Duration,
}

impl Schedule {
    fn new(now: Instant) -> Self {
        let (work, resync_at) = (Work::default(), now + DEBOUNCE);
        Self { work, is_running: false, wanted_at: None, resync_at, retry: RETRY_MIN }
    }

    fn want(&mut self, time: Instant) {
        self.wanted_at = Some(self.wanted_at.map_or(time, |earlier| earlier.min(time)));
    }

    fn due(&self) -> Option<Instant> {
        (!self.is_running).then(|| self.wanted_at.map_or(self.resync_at, |time| time.min(self.resync_at)))
    }
}

/// Runs the controller, which compares all resources with their cluster once in `resync`. It does not end.
pub async fn run(context: Arc<Context>, resync: Duration) {
    let mut changes = pin!(triggers::watch(&context));
    let mut triggers = Triggers::default();
    let mut schedules = BTreeMap::<ClusterKey, Schedule>::new();
    let mut passes = FuturesUnordered::new();
    loop {
        let now = Instant::now();
        for (key, schedule) in &mut schedules {
            if schedule.due().is_some_and(|due| due <= now) {
                let mut work = std::mem::take(&mut schedule.work);
                work.is_resync |= schedule.resync_at <= now;
                (schedule.is_running, schedule.wanted_at) = (true, None);
                passes.push(pass::run(&context, key.clone(), work));
            }
        }
        let next = schedules.values().filter_map(Schedule::due).min().unwrap_or(now + resync);
        tokio::select! {
            Some(change) = changes.next() => {
                let now = Instant::now();
                for (key, trigger) in triggers.of(change) {
                    let schedule = schedules.entry(key).or_insert_with(|| Schedule::new(now));
                    schedule.work.add(trigger);
                    schedule.want(now + DEBOUNCE);
                }
            }
            Some(outcome) = passes.next() => {
                let now = Instant::now();
                let schedule = schedules.get_mut(&outcome.key).expect("it stays while its pass runs");
                schedule.is_running = false;
                schedule.work.resume(outcome.remaining);
                if outcome.has_resynced {
                    schedule.resync_at = now + resync;
                }
                if outcome.needs_retry {
                    schedule.want(now + schedule.retry);
                    schedule.retry = RETRY_MAX.min(schedule.retry * 2);
                } else {
                    schedule.retry = RETRY_MIN;
                }
                if outcome.is_idle && schedule.wanted_at.is_none() {
                    schedules.remove(&outcome.key);
                }
            }
            () = tokio::time::sleep_until(next) => {}
        }
    }
}
