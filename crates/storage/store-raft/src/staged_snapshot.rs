//! The values that a follower has copied for a snapshot that it has not installed yet.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use klamm_model::Slot;
use parking_lot::Mutex;

use crate::{command::ValueName, pieces::Stored, state::State, values::Usage};

/// What a replica copied for a snapshot that it does not have yet.
#[derive(Debug, Default)]
pub(crate) struct StagedSnapshot {
    /// One snapshot is taken in at a time.
    pub(crate) turn: tokio::sync::Mutex<()>,
    pub(crate) state: Mutex<State>,
    /// The last entry of the snapshot.
    pub(crate) last: AtomicU64,
    /// The value at which the last try failed, and when a try first did so, by the monotonic clock.
    pub(crate) awaited: Mutex<Option<(ValueName, Duration)>>,
}

impl StagedSnapshot {
    pub(crate) fn keep(&self, values: impl IntoIterator<Item = (ValueName, Stored)>) {
        self.state.lock().values.extend(values);
    }

    /// Notes that a value has no intact copy. Returns for how long that has been so.
    pub(crate) fn await_value(&self, name: &ValueName, now: Duration) -> Duration {
        let mut awaited = self.awaited.lock();
        awaited.take_if(|(other, _)| other != name);
        now - awaited.get_or_insert_with(|| (name.clone(), now)).1
    }

    /// A value that was copied.
    pub(crate) fn find(&self, name: &ValueName) -> Option<Stored> {
        self.state.lock().values.get(name).cloned()
    }

    /// The names of the values that were copied.
    pub(crate) fn names(&self) -> Vec<ValueName> {
        self.state.lock().values.keys().cloned().collect()
    }

    /// Forgets values that were copied, unless a snapshot is being taken in.
    pub(crate) fn discard<'a>(&self, names: impl Iterator<Item = &'a ValueName>) {
        if let Ok(_turn) = self.turn.try_lock() {
            let mut state = self.state.lock();
            names.for_each(|name| state.values.remove(name));
        }
    }

    /// The first slot of the shared log that it needs.
    pub(crate) fn needs(&self) -> Option<Slot> {
        self.state.lock().needs()
    }

    /// Looks at what it uses of the disk.
    pub(crate) fn with_usage<T>(&self, look: impl FnOnce(&Usage) -> T) -> T {
        look(self.state.lock().values.usage())
    }

    /// Forgets what was copied if the replica got so far in another way.
    pub(crate) fn discard_if_obsolete(&self, applied: u64) {
        if self.turn.try_lock().is_ok() && applied >= self.last.load(Ordering::Relaxed) {
            self.state.lock().values.clear();
        }
    }
}
