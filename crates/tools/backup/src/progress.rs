//! How far a procedure is, and what it has to report. Whoever runs it polls this.

use parking_lot::Mutex;

/// The progress of one procedure.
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
    /// The current phase, its bytes so far, and all its bytes if they are known.
    pub fn now(&self) -> (&'static str, u64, Option<u64>) {
        let state = self.0.lock();
        (state.phase, state.done_bytes, state.total_bytes)
    }

    /// What was left out or changed, in order, without the first `skip` notes.
    pub fn notes(&self, skip: usize) -> Vec<String> {
        self.0.lock().notes.iter().skip(skip).cloned().collect()
    }

    pub(crate) fn begin(&self, phase: &'static str, total_bytes: Option<u64>) {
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
