//! The queue of audit events that wait to be written to the audit topic, and the macro that reports an event to both the log and that
//! queue.
//!
//! Contract: reporting never blocks a request. If the queue is full, the event is dropped and counted, but it still appears in the log.

use std::{
    collections::VecDeque,
    mem,
    sync::{Arc, OnceLock},
};

use bytes::Bytes;
use klamm_env::{Clock, watch};
use klamm_model::{BrokerId, TopicName};
use parking_lot::Mutex;

use super::ocsf::Event;

/// The `tracing` target of all audit lines. Users refer to it in `klamm.log` filters.
pub(super) const TARGET: &str = "klamm_broker::audit";
const QUEUE_BYTES_MAX: usize = 8 << 20;

/// Logs an audit line, and queues its event. A field is `name = value`, or the name of a variable.
macro_rules! report {
    (@value $name:ident) => { $name };
    (@value $name:ident $value:expr) => { $value };
    ($queue:expr, $level:ident, $kind:ident, $message:literal, $($name:ident $(= $value:expr)?),+ $(,)?) => {
        // The tuple evaluates all values before a field's name can shadow a variable.
        match (&$queue, $($crate::observability::audit_queue::report!(@value $name $($value)?),)+) {
            (queue, $($name,)+) => {
                use $crate::observability::{audit_queue::TARGET, ocsf};
                tracing::$level!(target: TARGET, $($name = $name,)+ $message);
                if queue.topic().is_some() {
                    let fields = [$((stringify!($name).to_owned(), ocsf::JsonLogField::to_json(&$name)),)+];
                    let fields = fields.into_iter().filter(|(_, value)| !value.is_null()).collect();
                    queue.push(&ocsf::Event { kind: ocsf::Kind::$kind, message: $message, fields });
                }
            }
        }
    };
}
pub(super) use report;

/// One broker's audit events that have not been written to the audit topic yet.
pub(crate) struct AuditQueue {
    broker: BrokerId,
    clock: Arc<dyn Clock>,
    started_ms: i64,
    topic: OnceLock<TopicName>,
    state: Mutex<QueueState>,
    /// True while the queue is not empty. It is updated only under the lock of `state`.
    has_events: watch::Sender<bool>,
}

#[derive(Default)]
struct QueueState {
    /// The timestamp in milliseconds and the OCSF JSON of each event.
    events: VecDeque<(i64, Bytes)>,
    bytes: usize,
    sequence: u64,
    dropped: u64,
}

impl AuditQueue {
    pub(crate) fn new(broker: BrokerId, clock: Arc<dyn Clock>) -> Self {
        let started_ms = clock.wall_ms();
        let has_events = watch::Sender::default();
        Self { broker, clock, started_ms, topic: OnceLock::new(), state: Mutex::default(), has_events }
    }

    /// Returns the name of the audit topic. If none is configured, no events are queued.
    pub(crate) fn topic(&self) -> Option<&TopicName> {
        self.topic.get()
    }

    pub(super) fn set_topic(&self, topic: TopicName) {
        let _ = self.topic.set(topic);
    }

    pub(super) fn push(&self, event: &Event) {
        self.push_at(event, self.clock.wall_ms());
    }

    pub(super) fn push_at(&self, event: &Event, time_ms: i64) {
        let mut state = self.state.lock();
        if state.bytes >= QUEUE_BYTES_MAX {
            state.dropped += 1;
            return;
        }
        state.sequence += 1;
        let uid = format!("{}-{}-{}", self.broker, self.started_ms, state.sequence);
        let json = Bytes::copy_from_slice(event.to_ocsf(self.broker, time_ms, &uid).to_string().as_bytes());
        state.bytes += json.len();
        state.events.push_back((time_ms, json));
        self.has_events.send_replace(true);
    }

    /// Returns the oldest events, up to and including the one that reaches `bytes_max`. They stay queued until [`Self::remove`].
    pub(super) fn oldest_events(&self, bytes_max: usize) -> Vec<(i64, Bytes)> {
        let mut bytes = 0;
        let fits = |(_, json): &&(i64, Bytes)| {
            bytes += json.len();
            bytes - json.len() < bytes_max
        };
        self.state.lock().events.iter().take_while(fits).cloned().collect()
    }

    /// Removes the `count` oldest events. Returns the number of events that were dropped since the last call because the queue was full.
    pub(super) fn remove(&self, count: usize) -> u64 {
        let mut state = self.state.lock();
        let freed: usize = state.events.drain(..count).map(|(_, json)| json.len()).sum();
        state.bytes -= freed;
        self.has_events.send_replace(!state.events.is_empty());
        mem::take(&mut state.dropped)
    }

    /// Waits until the queue is non-empty if `has_events` is true, and until it is empty otherwise.
    pub(super) async fn wait_until(&self, has_events: bool) {
        let _ = self.has_events.subscribe().wait_for(|now| *now == has_events).await;
    }
}

#[cfg(test)]
#[test]
fn full_queue_counts_dropped_events() {
    let queue = AuditQueue::new(1, klamm_env::Env::os().clock);
    let fields = [("why".to_owned(), "x".repeat(QUEUE_BYTES_MAX / 4).into())].into_iter().collect();
    let event = Event { kind: super::ocsf::Kind::Change, message: "changed", fields };
    (0..10).for_each(|_| queue.push(&event));
    assert_eq!((queue.oldest_events(1).len(), queue.oldest_events(usize::MAX).len()), (1, 4));
    assert_eq!((queue.remove(1), queue.remove(1)), (6, 0));
    queue.push(&event);
    assert_eq!(queue.oldest_events(usize::MAX).len(), 3);
}
