//! The journal's newest entries in memory, from their append, or from the scan of a new owner, until they are trimmed. So a
//! segment is made without reading the journal, and a new owner reads the journal once.

use std::collections::BTreeMap;

use klamm_model::Slot;
use klamm_store::{Key, Name, Value, value_bytes};
use parking_lot::Mutex;

/// More than this is not kept; the rest is read from the store again.
const BYTES_MAX: usize = 256 << 20;

#[derive(Default)]
struct Kept {
    entries: BTreeMap<Key, Value>,
    bytes: usize,
}

/// Entries that were written or read. Their bytes are shared with readers.
#[derive(Default)]
pub(crate) struct Entries(Mutex<Kept>);

impl Entries {
    pub(crate) fn keep(&self, key: Key, value: &Value) {
        let (mut kept, bytes) = (self.0.lock(), value_bytes(value));
        if kept.bytes + bytes <= BYTES_MAX && kept.entries.insert(key, value.clone()).is_none() {
            kept.bytes += bytes;
        }
    }

    pub(crate) fn get(&self, key: Key) -> Option<Value> {
        self.0.lock().entries.get(&key).cloned()
    }

    /// Forgets what another owner trimmed.
    pub(crate) fn forget_below(&self, slot: Slot) {
        let kept = &mut *self.0.lock();
        let trimmed = kept.entries.extract_if(.., |key, _| key.slot < slot);
        kept.bytes -= trimmed.map(|(_, value)| value_bytes(&value)).sum::<usize>();
    }

    pub(crate) fn forget(&self, names: &[Name]) {
        let mut kept = self.0.lock();
        for name in names {
            if let Name::Entry(key) = name
                && let Some(value) = kept.entries.remove(key)
            {
                kept.bytes -= value_bytes(&value);
            }
        }
    }
}

#[test]
fn what_others_trimmed_makes_room() {
    let key = |slot| Key { epoch: klamm_model::Epoch(1), slot: Slot(slot) };
    let entries = Entries::default();
    (0..4).for_each(|slot| entries.keep(key(slot), &vec![bytes::Bytes::from_static(b"abc")]));
    entries.forget_below(Slot(3));
    assert_eq!([2, 3].map(|slot| entries.get(key(slot)).is_some()), [false, true]);
    assert_eq!(entries.0.lock().bytes, 3);
}
