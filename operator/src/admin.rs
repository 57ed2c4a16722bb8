//! The controller for KlammTopics, KlammUsers and KlammRoles. Each reconciliation pass covers a whole cluster, so that it sees all
//! resources that claim the same topic, user or role name.
//!
//! Invariant: at most one pass runs per cluster at a time. Resources get no finalizers: the ledger ConfigMap records the names that need
//! cleanup.

mod pass;
mod triggers;

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::Instant;

use self::pass::PendingWork;
use self::triggers::{ClusterKey, TriggerTracker};
use crate::context::Context;

/// Changes that arrive within this time are handled by the same reconciliation pass.
const PASS_DEBOUNCE: Duration = Duration::from_millis(100);
/// The bounds of the exponential backoff after a pass that hit a temporary problem.
const BACKOFF_MIN: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(8);

/// The timing of a cluster's next reconciliation pass, and the work queued for it.
struct PassSchedule {
    work: PendingWork,
    is_running: bool,
    /// The time for which a change or a retry has requested a pass, independent of the periodic resync.
    requested_pass_at: Option<Instant>,
    resync_at: Instant,
    backoff: Duration,
}

impl PassSchedule {
    fn new(now: Instant) -> Self {
        let (work, resync_at) = (PendingWork::default(), now + PASS_DEBOUNCE);
        Self { work, is_running: false, requested_pass_at: None, resync_at, backoff: BACKOFF_MIN }
    }

    fn request_pass(&mut self, time: Instant) {
        self.requested_pass_at = Some(self.requested_pass_at.map_or(time, |earlier| earlier.min(time)));
    }

    fn due_at(&self) -> Option<Instant> {
        (!self.is_running)
            .then(|| self.requested_pass_at.map_or(self.resync_at, |time| time.min(self.resync_at)))
    }
}

/// Runs the controller and never returns. Once per `resync` interval, it compares all resources with their cluster.
pub async fn run(context: Arc<Context>, resync: Duration) {
    let mut changes = pin!(triggers::watch(&context));
    let mut triggers = TriggerTracker::default();
    let mut schedules = BTreeMap::<ClusterKey, PassSchedule>::new();
    let mut passes = FuturesUnordered::new();
    loop {
        let now = Instant::now();
        for (key, schedule) in &mut schedules {
            if schedule.due_at().is_some_and(|due| due <= now) {
                let mut work = std::mem::take(&mut schedule.work);
                work.is_resync |= schedule.resync_at <= now;
                (schedule.is_running, schedule.requested_pass_at) = (true, None);
                passes.push(pass::run(&context, key.clone(), work));
            }
        }
        let next = schedules.values().filter_map(PassSchedule::due_at).min().unwrap_or(now + resync);
        tokio::select! {
            Some(change) = changes.next() => {
                let now = Instant::now();
                for (key, trigger) in triggers.on_event(change) {
                    let schedule = schedules.entry(key).or_insert_with(|| PassSchedule::new(now));
                    schedule.work.add(trigger);
                    schedule.request_pass(now + PASS_DEBOUNCE);
                }
            }
            Some(outcome) = passes.next() => {
                let now = Instant::now();
                let schedule = schedules.get_mut(&outcome.key).expect("it stays while its pass runs");
                schedule.is_running = false;
                schedule.work.requeue(outcome.remaining);
                if outcome.started_resync {
                    schedule.resync_at = now + resync;
                }
                if outcome.needs_retry {
                    schedule.request_pass(now + schedule.backoff);
                    schedule.backoff = BACKOFF_MAX.min(schedule.backoff * 2);
                } else {
                    schedule.backoff = BACKOFF_MIN;
                }
                if outcome.is_idle && schedule.requested_pass_at.is_none() {
                    schedules.remove(&outcome.key);
                }
            }
            () = tokio::time::sleep_until(next) => {}
        }
    }
}
