//! The state that a broker's gates, drivers and tasks share for one store.
//!
//! Invariant: items are queued only while the writer task collects a bundle, and the log changes only between two bundles.

use std::{collections::BTreeMap, mem, sync::Arc, time::Duration};

use klamm_env::Clock;
use klamm_model::ShardId;
use klamm_store::{Backend, Blobs, Key, Staged, Value, value_bytes};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use crate::{
    alignment::Alignment,
    budget::PutIntervals,
    format::{ENTRIES_MAX, LogId, WriterId},
    reader::LogReader,
};

/// A bundle of this size takes no more items. They are put on their own instead.
const BUNDLE_BYTES_MAX: usize = 16 << 20;

pub(crate) struct Shared {
    pub(crate) backend: Arc<dyn Backend>,
    pub(crate) blobs: Arc<dyn Blobs>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) reader: LogReader,
    pub(crate) state: Mutex<State>,
    pub(crate) wake_writer: Notify,
    pub(crate) wake_cleanup: Notify,
    /// Notified when a put has failed, and so may land after its log was deleted.
    pub(crate) put_failed: Notify,
}

#[derive(Default)]
pub(crate) struct State {
    /// Whether the writer task runs. Until then, no log is linked.
    pub(crate) is_started: bool,
    pub(crate) intervals: PutIntervals,
    /// The total time for which the budget has delayed a client that it held back.
    pub(crate) limited_time: Duration,
    /// The monotonic time from which the budget allows the next bundle.
    pub(crate) next_bundle: Duration,
    pub(crate) alignment: Alignment,
    pub(crate) log: OpenLog,
    last_serial: u64,
    /// The logs that wait for their deletion.
    pub(crate) closed: BTreeMap<LogId, ClosedLog>,
    /// Each shard's highest key in any log that was closed as [`CloseReason::Complete`].
    pub(crate) closed_keys: BTreeMap<ShardId, Key>,
    /// The key at each shard's head marker, as far as this process knows.
    pub(crate) heads: BTreeMap<ShardId, Key>,
    pub(crate) gates: BTreeMap<u64, GateState>,
    pub(crate) last_gate: u64,
    pub(crate) queue: Vec<Item>,
    /// Whether a gate has used its grant for a put of its own.
    pub(crate) has_direct_put: bool,
}

#[derive(Default)]
pub(crate) struct OpenLog {
    pub(crate) id: LogId,
    /// The number of bundles that were put, or may have been.
    pub(crate) bundles: u32,
    /// The size of the bundles that were stored.
    pub(crate) bytes: usize,
    /// True if the store is full and a shard has made a checkpoint, which frees nothing until the log is deleted.
    pub(crate) is_space_wanted: bool,
    /// True if a shard has stopped, and its next owner may be about to seal this log.
    pub(crate) is_released: bool,
    /// The monotonic time of the first bundle.
    pub(crate) started: Option<Duration>,
    pub(crate) last_keys: BTreeMap<ShardId, Key>,
    pub(crate) pin: Arc<()>,
}

#[derive(Default)]
pub(crate) struct ClosedLog {
    pub(crate) names: Vec<String>,
    pub(crate) last_keys: BTreeMap<ShardId, Key>,
    /// Has other owners while a reference to staged bytes is in use.
    pub(crate) pin: Arc<()>,
    /// True if a put has failed. One of `names` may then be a seal, which must stay.
    pub(crate) may_have_seal: bool,
    /// The number of times that the shards' head markers were read for this log, and the monotonic time of the next read.
    pub(crate) head_reads: u32,
    pub(crate) next_head_read: Option<Duration>,
}

pub(crate) struct GateState {
    pub(crate) phase: Phase,
    pub(crate) pending_bytes: usize,
    pub(crate) changed: Arc<Notify>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    Idle,
    Waiting,
    Granted,
    Writing,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum CloseReason {
    Complete,
    Released,
    Failed,
}

/// A part of the next bundle.
pub(crate) struct Item {
    /// None for staged bytes.
    pub(crate) entry: Option<(ShardId, Key)>,
    pub(crate) value: Value,
    /// Dropped if the bundle fails.
    pub(crate) stored: oneshot::Sender<Staged>,
}

impl State {
    pub(crate) fn start(&mut self, writer: WriterId) {
        (self.is_started, self.log.id.writer) = (true, writer);
    }

    pub(crate) fn has_budget(&self) -> bool {
        self.is_started && !self.intervals.usual.is_zero()
    }

    pub(crate) fn new_log_id(&mut self) -> LogId {
        self.last_serial += 1;
        LogId { serial: self.last_serial, ..self.log.id }
    }

    pub(crate) fn has_gate_in(&self, phase: Phase) -> bool {
        self.gates.values().any(|gate| gate.phase == phase)
    }

    pub(crate) fn change_phases(&mut self, from: Phase, to: Phase) {
        for gate in self.gates.values_mut().filter(|gate| gate.phase == from) {
            gate.phase = to;
            gate.changed.notify_one();
        }
    }

    pub(crate) fn pending_bytes(&self) -> usize {
        self.gates.values().map(|gate| gate.pending_bytes).sum()
    }

    /// Adds a value to the next bundle, unless that is full.
    pub(crate) fn enqueue(
        &mut self,
        entry: Option<(ShardId, Key)>,
        value: &Value,
    ) -> Option<oneshot::Receiver<Staged>> {
        let bytes: usize = self.queue.iter().map(|item| &item.value).chain([value]).map(value_bytes).sum();
        if self.queue.len() >= ENTRIES_MAX || bytes > BUNDLE_BYTES_MAX {
            return None;
        }
        if let Some((shard, key)) = entry {
            raise(&mut self.log.last_keys, shard, key);
        }
        let (stored, receiver) = oneshot::channel();
        self.queue.push(Item { entry, value: value.clone(), stored });
        Some(receiver)
    }

    /// Starts a new log, and notifies the shards. Only a complete log makes them checkpoint at once, so a failing store gets no extra load.
    pub(crate) fn close_log(&mut self, reason: CloseReason) {
        let next = OpenLog { id: self.new_log_id(), ..OpenLog::default() };
        let OpenLog { id, bundles, last_keys, pin, .. } = mem::replace(&mut self.log, next);
        if reason == CloseReason::Complete {
            last_keys.iter().for_each(|(shard, key)| raise(&mut self.closed_keys, *shard, *key));
        }
        let may_have_seal = reason == CloseReason::Failed;
        let names = (0..bundles).map(|number| id.bundle_name(number)).collect();
        let closed = ClosedLog { names, last_keys, pin, may_have_seal, ..ClosedLog::default() };
        self.closed.insert(id, closed);
        self.gates.values().for_each(|gate| gate.changed.notify_one());
    }

    /// Makes the shards free all logs soon, even those that were closed early, because the store is full.
    pub(crate) fn want_space(&mut self) {
        self.log.is_space_wanted = true;
        for (shard, key) in self.closed.values().flat_map(|log| &log.last_keys) {
            raise(&mut self.closed_keys, *shard, *key);
        }
        self.gates.values().for_each(|gate| gate.changed.notify_one());
    }
}

/// Raises a shard's key in a map to at least `key`.
pub(crate) fn raise(keys: &mut BTreeMap<ShardId, Key>, shard: ShardId, key: Key) {
    let highest = keys.entry(shard).or_insert(key);
    *highest = key.max(*highest);
}
