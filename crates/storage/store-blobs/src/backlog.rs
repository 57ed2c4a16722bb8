//! Bounds the entries that a journal keeps in a database while they can't be sealed into the object store (`docs/adr/0095`).

use std::collections::BTreeMap;

use klamm_model::{ShardId, Slot};
use parking_lot::Mutex;

/// A full database makes each journal with at least this backlog move it to the object store.
const EARLY_SEAL_BYTES: u64 = 256 << 10;

/// The sizes of a journal's entries from its head on, as far as this process has written or read them.
pub struct Backlog {
    shard: ShardId,
    bytes_max: u64,
    state: Mutex<BacklogState>,
}

#[derive(Default)]
struct BacklogState {
    sizes: BTreeMap<Slot, u64>,
    bytes: u64,
}

impl Backlog {
    /// Creates an empty backlog, which is full at `bytes_max`.
    pub fn new(shard: ShardId, bytes_max: u64) -> Self {
        Self { shard, bytes_max, state: Mutex::default() }
    }

    /// Returns the size of the backlog.
    pub fn bytes(&self) -> u64 {
        self.state.lock().bytes
    }

    pub(crate) fn is_full(&self, is_database_full: bool) -> bool {
        self.bytes() >= if is_database_full { EARLY_SEAL_BYTES } else { self.bytes_max }
    }

    pub(crate) fn on_entry(&self, slot: Slot, bytes: u64) {
        let mut state = self.state.lock();
        let before = state.bytes;
        state.bytes = before + bytes - state.sizes.insert(slot, bytes).unwrap_or_default();
        if before < self.bytes_max && state.bytes >= self.bytes_max {
            tracing::warn!(
                shard = self.shard.0,
                bytes = state.bytes,
                "the journal has reached klamm.journal.backlog.bytes, so writes are refused until the object store has taken its records"
            );
        }
    }

    pub(crate) fn on_head(&self, head: Slot) {
        let state = &mut *self.state.lock();
        let before = state.bytes;
        state.bytes -= state.sizes.extract_if(..head, |_, _| true).map(|(_, bytes)| bytes).sum::<u64>();
        if before >= self.bytes_max && state.bytes < self.bytes_max {
            tracing::info!(shard = self.shard.0, "the journal is below klamm.journal.backlog.bytes again");
        }
    }
}

#[test]
fn counts_each_entry_once_until_the_head_passes_it() {
    let backlog = Backlog::new(ShardId(1), 30);
    [0, 1, 1].into_iter().for_each(|slot| backlog.on_entry(Slot(slot), 10));
    assert!(!backlog.is_full(false));
    backlog.on_entry(Slot(2), 10);
    backlog.on_head(Slot(0));
    assert!(backlog.is_full(false));
    backlog.on_head(Slot(1));
    assert!(!backlog.is_full(false));
}
