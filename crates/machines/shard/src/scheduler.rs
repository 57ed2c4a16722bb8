//! Decides when a shard receives requests, and when it writes the pending ones. The caller reports events and passes in the monotonic
//! time. No part of this module reads a clock, waits or does I/O.
//!
//! [`Scheduler::decide`] combines five rules:
//!
//! | rule | delays | so that |
//! |---|---|---|
//! | put budget | the write, until the broker's next bundle | shards share a put (`docs/adr/0073`) |
//! | linger | the write, like a producer's `linger.ms` | a store that bills each put gets few and large ones |
//! | write interval | a small write, until the next period | independent clients share its costs (`write_interval`) |
//! | group commit | a small write, until the clients' next requests arrive | they share a sync (`group_commit`) |
//! | backlog throttle | receiving, while sealing lags | unsealed entries do not fill the memory (`docs/adr/0052`) |
//!
//! A sixth rule delays responses. Its state belongs to a connection instead of a shard, so it is a type of its own: [`ResponsePacer`].

mod group_commit;
mod recent_writes;
mod response_pacer;
#[cfg(test)]
mod tests;
mod write_interval;

use std::{mem, time::Duration};

use klamm_store::{Admission, Pace};

use self::{group_commit::GroupCommit, write_interval::WriteInterval};
pub use self::{recent_writes::RecentWrites, response_pacer::ResponsePacer, write_interval::Patience};

/// The shard stops receiving while this many requests are pending.
const PENDING_REQUESTS_MAX: usize = 8192;
/// The rate to which a shard is throttled while it exceeds its share of the memory.
const THROTTLED_BYTES_PER_MS: u64 = 8 << 10;
/// The longest delay that earlier bytes can impose on a request.
const THROTTLE_DELAY_MAX: Duration = Duration::from_secs(1);

/// A request that the shard has received.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Arrival {
    /// The bytes that the request keeps in memory.
    pub(crate) bytes: usize,
    pub(crate) patience: Patience,
    /// True if a request in an entry in flight still waits for its reply.
    pub(crate) finds_unanswered: bool,
    /// True if the batch must not linger once no entry is in flight. See [`crate::Shard::expedite`].
    pub(crate) expedites: bool,
    /// None if the request can't need an entry, or the journal has no gate.
    pub(crate) put: Option<PutDemand>,
}

/// The demand of requests on the put budget.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct PutDemand {
    /// The estimated size of their records.
    pub(crate) bytes: usize,
    /// See [`klamm_machine::Machine::is_urgent`].
    pub(crate) is_urgent: bool,
}

/// The state of the shard at the time of a decision.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Conditions {
    /// The number of entries that are appended but not yet durable.
    pub(crate) in_flight: usize,
    pub(crate) is_stopping: bool,
    /// The bytes by which the unsealed entries exceed their share of the memory. None while sealing keeps up.
    pub(crate) unsealed_excess_bytes: Option<u64>,
}

/// A call that the shard must make to its journal's gate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum GateCall {
    /// Requests a place for this many bytes in the next bundle.
    Request(usize),
    /// Withdraws the request, because the shard won't wait for a bundle.
    Withdraw,
}

/// The actions of the shard until the next event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Schedule {
    /// True if more requests may be received from the queue.
    pub(crate) can_receive: bool,
    /// The time until the pending requests are decided and appended. None if there are none, or they wait for an event.
    pub(crate) flush_in: Option<Duration>,
    /// True if group commit holds requests while no append is in flight whose completion would wake the shard.
    pub(crate) polls_hold: bool,
    /// The time for which the shard receives no requests, because sealing lags.
    pub(crate) throttle: Duration,
}

/// A summary of the requests that are received but not yet written.
#[derive(Debug, Default)]
struct PendingBatch {
    requests: usize,
    bytes: usize,
    is_expedited: bool,
    /// None while no request can need an entry.
    put: Option<PutDemand>,
}

/// The batching state of one epoch of a shard's ownership.
#[derive(Debug)]
pub(crate) struct Scheduler {
    pace: Pace,
    batch: PendingBatch,
    /// The time at which the last batch was written.
    last_write: Duration,
    write_interval: WriteInterval,
    /// The only state that the schedulers of a broker share.
    recent_writes: RecentWrites,
    /// None on a shared store, where waiting gains nothing.
    group_commit: Option<GroupCommit>,
    /// The excess bytes that the backlog throttle has charged, and the time at which their delay ends.
    charged_backlog: Option<(u64, Duration)>,
}

impl Scheduler {
    pub(crate) fn new(pace: Pace, is_store_shared: bool, recent_writes: RecentWrites) -> Self {
        Self {
            pace,
            batch: PendingBatch::default(),
            last_write: Duration::ZERO,
            write_interval: WriteInterval::new(is_store_shared),
            recent_writes,
            group_commit: (!is_store_shared).then(GroupCommit::default),
            charged_backlog: None,
        }
    }

    /// Adds a request to the pending batch.
    pub(crate) fn on_request(&mut self, now: Duration, arrival: Arrival) {
        self.write_interval.on_request(now, arrival.patience, arrival.finds_unanswered);
        let batch = &mut self.batch;
        batch.requests += 1;
        batch.bytes += arrival.bytes;
        batch.is_expedited |= arrival.expedites;
        if let Some(demand) = arrival.put {
            let total = batch.put.get_or_insert_default();
            total.bytes += demand.bytes;
            total.is_urgent |= demand.is_urgent;
        }
    }

    /// Records that the pending batch is written after `in_flight` earlier entries, and starts the next batch.
    pub(crate) fn on_batch_written(&mut self, now: Duration, in_flight: usize) {
        let batch = mem::take(&mut self.batch);
        self.last_write = now;
        self.write_interval.on_batch_written(now);
        if !self.pace.interval.is_zero() {
            self.recent_writes.add(batch.bytes, now, self.pace.interval);
        }
        if let Some(group_commit) = &mut self.group_commit {
            group_commit.on_batch_written(now, in_flight == 0);
        }
    }

    /// Records that an append completed in `took`, and that it acknowledged this many requests.
    pub(crate) fn on_entry_durable(&mut self, now: Duration, took: Duration, acknowledged: usize) {
        if let Some(group_commit) = &mut self.group_commit {
            group_commit.on_entry_durable(now, took, acknowledged + self.batch.requests);
        }
    }

    /// Returns the call to the gate that must precede [`Self::decide`], if the pending batch needs one.
    pub(crate) fn gate_call(&self, conditions: Conditions) -> Option<GateCall> {
        let demand = self.batch.put?;
        let can_wait = self.can_append(conditions) && !conditions.is_stopping && !demand.is_urgent;
        Some(if can_wait { GateCall::Request(demand.bytes) } else { GateCall::Withdraw })
    }

    /// Decides what the shard does next. `admission` is the gate's response to [`GateCall::Request`], and unlimited without that call.
    pub(crate) fn decide(&mut self, now: Duration, conditions: Conditions, admission: Admission) -> Schedule {
        let Conditions { in_flight, is_stopping, unsealed_excess_bytes } = conditions;
        let (can_append, is_idle) = (self.can_append(conditions), in_flight == 0);
        let PendingBatch { requests, bytes, .. } = self.batch;

        let throttle = self.charge_backlog(now, unsealed_excess_bytes);
        let is_batch_full = self.fills_entry() || requests >= PENDING_REQUESTS_MAX;
        let can_receive = !is_stopping && can_append && !is_batch_full && throttle.is_zero();

        let delay = match admission {
            Admission::Unlimited if !is_stopping => {
                Some(self.remaining_linger(now, is_idle).max(self.write_interval.delay(now, bytes)))
            }
            Admission::Unlimited | Admission::Granted => Some(Duration::ZERO),
            Admission::Waiting => None,
        };
        // Group commit waits for more requests, which is pointless unless they can be received.
        let holds = |commit: &GroupCommit| commit.should_hold_batch(now, requests, bytes, is_idle);
        let is_held = can_receive && self.group_commit.as_ref().is_some_and(holds);

        Schedule {
            can_receive,
            flush_in: delay.filter(|_| requests > 0 && can_append && !is_held),
            polls_hold: requests > 0 && is_held && is_idle,
            throttle,
        }
    }

    fn can_append(&self, conditions: Conditions) -> bool {
        conditions.in_flight < self.pace.in_flight_max
    }

    /// True if the batch fills an entry, so that no more requests may be received until it is written.
    fn fills_entry(&self) -> bool {
        self.batch.bytes >= self.pace.entry_bytes
    }

    /// The linger: returns how long the batch still waits for other requests. `is_idle` is true if no entry is in flight.
    fn remaining_linger(&self, now: Duration, is_idle: bool) -> Duration {
        let interval = self.pace.interval;
        let skips_linger =
            || is_idle && (self.batch.is_expedited || self.recent_writes.is_load_light(now, interval));
        if interval.is_zero() || self.fills_entry() || skips_linger() {
            return Duration::ZERO;
        }
        interval.saturating_sub(now.saturating_sub(self.last_write))
    }

    /// The backlog throttle: charges the new excess bytes, and returns how long the shard must wait before it receives more requests.
    ///
    /// A remote shard's unsealed entries stay in memory. The throttle never blocks the shard completely, because the segment store may be
    /// down while the journal's store works.
    fn charge_backlog(&mut self, now: Duration, excess_bytes: Option<u64>) -> Duration {
        self.charged_backlog = excess_bytes.map(|excess| {
            let (charged_bytes, until) = self.charged_backlog.unwrap_or((0, now));
            let millis = excess.saturating_sub(charged_bytes) / THROTTLED_BYTES_PER_MS;
            let until = (until.max(now) + Duration::from_millis(millis)).min(now + THROTTLE_DELAY_MAX);
            (charged_bytes + millis * THROTTLED_BYTES_PER_MS, until)
        });
        self.charged_backlog.map_or(Duration::ZERO, |(_, until)| until - now)
    }
}
