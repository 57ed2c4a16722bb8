//! Counts the requests whose clients can't go on until they are stored. The put budget yields to them (`docs/adr/0096`).

use klamm_env::watch;
use parking_lot::Mutex;

/// The most characters of a client's name that are kept.
const NAME_CHARS_MAX: usize = 100;

/// A broker's requests that hold their clients back.
pub struct HeldClients {
    count: watch::Sender<usize>,
    /// The client id, transactional id or share group of the latest one.
    last_name: Mutex<String>,
}

/// Counts as one of the [`HeldClients`] until it is dropped.
pub(crate) struct HeldGuard(watch::Sender<usize>);

impl Default for HeldClients {
    fn default() -> Self {
        Self { count: watch::Sender::new(0), last_name: Mutex::default() }
    }
}

impl HeldClients {
    /// Returns the number of such requests. It reports a change only when the number becomes zero, or stops being zero.
    pub fn subscribe(&self) -> watch::Receiver<usize> {
        self.count.subscribe()
    }

    /// Returns None on a broker without a store that could yield. `name` is empty if the client is unknown.
    pub(crate) fn hold(&self, name: &str) -> Option<HeldGuard> {
        if !self.count.has_receivers() {
            return None;
        }
        if !name.is_empty() {
            let mut last_name = self.last_name.lock();
            last_name.clear();
            last_name.extend(name.chars().take(NAME_CHARS_MAX));
        }
        self.count.send_if_modified(|count| {
            *count += 1;
            *count == 1
        });
        Some(HeldGuard(self.count.clone()))
    }

    pub(crate) fn is_any_held(&self) -> bool {
        *self.count.borrow() > 0
    }

    pub(crate) fn last_name(&self) -> String {
        self.last_name.lock().clone()
    }
}

impl Drop for HeldGuard {
    fn drop(&mut self) {
        self.0.send_if_modified(|count| {
            *count -= 1;
            *count == 0
        });
    }
}
