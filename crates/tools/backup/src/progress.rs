//! The progress of a backup, verification or restore, and its notes for the user. The caller polls it while the operation runs.

use parking_lot::Mutex;

/// The progress of one backup, verification or restore.
#[derive(Debug, Default)]
pub struct Progress(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    phase: &'static str,
    done_bytes: u64,
    total_bytes: Option<u64>,
    notes: Vec<String>,
}

impl Progress {
    /// Returns the current phase, the bytes processed in it so far, and its total bytes if they are known.
    pub fn current(&self) -> (&'static str, u64, Option<u64>) {
        let state = self.0.lock();
        (state.phase, state.done_bytes, state.total_bytes)
    }

    /// Returns the notes about data that was omitted or changed, in order, skipping the first `skip`.
    pub fn notes(&self, skip: usize) -> Vec<String> {
        self.0.lock().notes.iter().skip(skip).cloned().collect()
    }

    pub(crate) fn start_phase(&self, phase: &'static str, total_bytes: Option<u64>) {
        let mut state = self.0.lock();
        (state.phase, state.done_bytes, state.total_bytes) = (phase, 0, total_bytes);
    }

    pub(crate) fn add(&self, bytes: u64) {
        self.0.lock().done_bytes += bytes;
    }

    pub(crate) fn done_bytes(&self) -> u64 {
        self.0.lock().done_bytes
    }

    pub(crate) fn note(&self, notes: impl IntoIterator<Item = String>) {
        self.0.lock().notes.extend(notes);
    }
}
