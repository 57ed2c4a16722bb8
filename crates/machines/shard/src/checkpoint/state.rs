//! Prepares a machine's state for a checkpoint, and encodes only the values that have changed since the last one (`docs/adr/0093`).
//!
//! Invariant: the cache has a weak reference to each value that it knows. So no other value gets that address, and `Arc::make_mut` moves a
//! value before it changes.

use std::{
    collections::HashMap,
    sync::{Arc, Weak},
};

use bytes::Bytes;
use klamm_machine::{LazyValue, Machine};
use klamm_model::FormatLevel;
use klamm_store::ManifestEntry;
use parking_lot::Mutex;

use super::chunks::{ChunkHashCache, LazyChunks};

/// What an owner knows about the values of its last checkpoint. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct StateCache {
    values: Arc<Mutex<KnownValues>>,
    hashes: ChunkHashCache,
}

#[derive(Default)]
struct KnownValues {
    level: FormatLevel,
    by_address: HashMap<usize, KnownValue>,
    last_version: u64,
}

struct KnownValue {
    _pin: Weak<dyn LazyValue>,
    version: u64,
    bytes: usize,
}

struct StateEntry {
    key: Bytes,
    value: Arc<dyn LazyValue>,
    level: FormatLevel,
    version: u64,
    bytes: usize,
    /// The bytes of a changed value, which had to be encoded to learn its size.
    encoded: Option<Bytes>,
}

impl ManifestEntry for StateEntry {
    fn key(&self) -> &[u8] {
        &self.key
    }

    fn version(&self) -> Option<u64> {
        Some(self.version)
    }

    fn value_bytes(&self) -> usize {
        self.bytes
    }

    fn value(&self) -> Bytes {
        self.encoded.clone().unwrap_or_else(|| self.value.encode(self.level))
    }
}

impl StateCache {
    /// Divides the machine's state into chunks, in the layout of `level`.
    pub(crate) fn prepare<M: Machine>(&self, machine: &M, level: FormatLevel) -> LazyChunks {
        let (pairs, known) = (machine.lazy_snapshot(level), &mut *self.values.lock());
        let mut previous = std::mem::replace(&mut known.by_address, HashMap::with_capacity(pairs.len()));
        if std::mem::replace(&mut known.level, level) != level {
            previous.clear();
        }
        let mut entries = Vec::<Arc<dyn ManifestEntry>>::with_capacity(pairs.len());
        for (key, value) in pairs {
            let (address, mut encoded) = (Arc::as_ptr(&value).addr(), None);
            let known_value = previous.remove(&address).unwrap_or_else(|| {
                known.last_version += 1;
                let bytes = encoded.insert(value.encode(level)).len();
                KnownValue { _pin: Arc::downgrade(&value), version: known.last_version, bytes }
            });
            let KnownValue { version, bytes, .. } = known_value;
            known.by_address.insert(address, known_value);
            entries.push(Arc::new(StateEntry { key, value, level, version, bytes, encoded }));
        }
        LazyChunks::new(entries, self.hashes.clone())
    }
}

#[cfg(test)]
mod tests {
    use klamm_machine::ReplayContext;
    use klamm_model::{Epoch, PartitionId, Slot, TopicId};
    use klamm_partition::{PartitionRecord, Partitions};

    use super::*;

    #[test]
    fn only_changed_values_are_encoded_again() {
        let (mut machine, cache, topic) = (Partitions::default(), StateCache::default(), TopicId([1; 16]));
        let at = ReplayContext { slot: Slot(0), epoch: Epoch(1), time_ms: 0 };
        let partitions = (0..1000).map(|index| (index, 0, 1)).collect();
        machine.replay(&PartitionRecord::Created { topic, partitions, forgotten_below: 0 }, at);
        let encodings = |machine: &Partitions, level| {
            let before = cache.values.lock().last_version;
            let chunks: Vec<Bytes> = cache.prepare(machine, level).encode().collect();
            let pairs = chunks.into_iter().flat_map(|chunk| crate::chunk_pairs(chunk).unwrap());
            assert!(pairs.eq(machine.snapshot()));
            cache.values.lock().last_version - before
        };
        assert_eq!([(); 2].map(|()| encodings(&machine, FormatLevel::FIRST)), [1000, 0]);
        // No clone of the machine exists, so nothing but the cache keeps the value from changing in place.
        machine.replay(&PartitionRecord::Reserved { partition: PartitionId { topic, index: 7 }, end: 9 }, at);
        assert_eq!(encodings(&machine, FormatLevel::FIRST), 1);
        assert_eq!(encodings(&machine, FormatLevel::NEWEST), 1000);
    }
}
