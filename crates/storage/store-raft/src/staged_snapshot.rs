//! The values that a follower has copied for a snapshot that it has not installed yet.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use klamm_model::Slot;
use parking_lot::Mutex;

use crate::{command::ValueName, pieces::StoredValue, state::State, values::DiskUsage};

/// The values that a replica has copied for a snapshot that it has not installed yet.
#[derive(Debug, Default)]
pub(crate) struct StagedSnapshot {
    /// Held during an installation, so that only one snapshot is installed at a time.
    pub(crate) install_lock: tokio::sync::Mutex<()>,
    pub(crate) state: Mutex<State>,
    /// The index of the snapshot's last entry.
    pub(crate) last_index: AtomicU64,
    /// The value at which the last attempt failed, and the time of the first such failure by the monotonic clock.
    pub(crate) awaited_value: Mutex<Option<(ValueName, Duration)>>,
}

impl StagedSnapshot {
    pub(crate) fn add_values(&self, values: impl IntoIterator<Item = (ValueName, StoredValue)>) {
        self.state.lock().values.extend(values);
    }

    /// Records that no intact copy of a value was found. Returns the time since that first happened.
    pub(crate) fn record_missing_value(&self, name: &ValueName, now: Duration) -> Duration {
        let mut awaited = self.awaited_value.lock();
        awaited.take_if(|(other, _)| other != name);
        now - awaited.get_or_insert_with(|| (name.clone(), now)).1
    }

    /// Returns a staged value.
    pub(crate) fn find(&self, name: &ValueName) -> Option<StoredValue> {
        self.state.lock().values.get(name).cloned()
    }

    /// Returns the names of the staged values.
    pub(crate) fn names(&self) -> Vec<ValueName> {
        self.state.lock().values.keys().cloned().collect()
    }

    /// Drops the given staged values, unless a snapshot is being installed.
    pub(crate) fn discard<'a>(&self, names: impl Iterator<Item = &'a ValueName>) {
        if let Ok(_guard) = self.install_lock.try_lock() {
            let mut state = self.state.lock();
            names.for_each(|name| state.values.remove(name));
        }
    }

    /// Returns the first slot of the shared log that the staged values need.
    pub(crate) fn first_needed_slot(&self) -> Option<Slot> {
        self.state.lock().first_needed_slot()
    }

    /// Calls `inspect` with the disk usage of the staged values.
    pub(crate) fn with_usage<T>(&self, inspect: impl FnOnce(&DiskUsage) -> T) -> T {
        inspect(self.state.lock().values.usage())
    }

    /// Drops all staged values if the replica has applied the snapshot's last entry by other means.
    pub(crate) fn discard_if_obsolete(&self, applied: u64) {
        if self.install_lock.try_lock().is_ok() && applied >= self.last_index.load(Ordering::Relaxed) {
            self.state.lock().values.clear();
        }
    }
}
