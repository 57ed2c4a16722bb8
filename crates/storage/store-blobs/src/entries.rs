//! A cache of the journal's newest entries. An entry is cached from its append, or from a new owner's scan, until it is trimmed. So sealing
//! a segment needs no journal reads, and a new owner reads the journal only once.

use std::collections::BTreeMap;

use klamm_model::Slot;
use klamm_store::{Key, Name, Value, value_bytes};
use parking_lot::Mutex;

/// The cache's capacity. Entries that do not fit are read from the store again.
const CACHE_BYTES_MAX: usize = 256 << 20;

#[derive(Default)]
struct CacheState {
    entries: BTreeMap<Key, Value>,
    bytes: usize,
}

/// A cache of the journal entries that were written or read. It shares their bytes with readers.
#[derive(Default)]
pub(crate) struct EntryCache(Mutex<CacheState>);

impl EntryCache {
    pub(crate) fn insert(&self, key: Key, value: &Value) {
        let (mut state, bytes) = (self.0.lock(), value_bytes(value));
        if state.bytes + bytes <= CACHE_BYTES_MAX && state.entries.insert(key, value.clone()).is_none() {
            state.bytes += bytes;
        }
    }

    pub(crate) fn get(&self, key: Key) -> Option<Value> {
        self.0.lock().entries.get(&key).cloned()
    }

    /// Evicts the entries below `slot`, which another owner may have trimmed.
    pub(crate) fn evict_below(&self, slot: Slot) {
        let state = &mut *self.0.lock();
        let trimmed = state.entries.extract_if(.., |key, _| key.slot < slot);
        state.bytes -= trimmed.map(|(_, value)| value_bytes(&value)).sum::<usize>();
    }

    pub(crate) fn evict(&self, names: &[Name]) {
        let mut state = self.0.lock();
        for name in names {
            if let Name::Entry(key) = name
                && let Some(value) = state.entries.remove(key)
            {
                state.bytes -= value_bytes(&value);
            }
        }
    }
}

#[test]
fn evicts_entries_below_the_head() {
    let key = |slot| Key { epoch: klamm_model::Epoch(1), slot: Slot(slot) };
    let entries = EntryCache::default();
    (0..4).for_each(|slot| entries.insert(key(slot), &vec![bytes::Bytes::from_static(b"abc")]));
    entries.evict_below(Slot(3));
    assert_eq!([2, 3].map(|slot| entries.get(key(slot)).is_some()), [false, true]);
    assert_eq!(entries.0.lock().bytes, 3);
}
