//! Recognizes bytes that a group already stores. A segment consists of batches from earlier journal entries, so it can refer to those
//! entries instead of replicating the bytes again.

use std::collections::BTreeMap;

use bytes::Bytes;
use klamm_model::Slot;
use klamm_store::Name;

use crate::command::{Part, ValueName};

/// The most bytes that are remembered for one shard, which retains them to build segments anyway. If a journal can't be trimmed for a long
/// time, the bytes beyond this limit are replicated again.
const RETAINED_BYTES_MAX: usize = 256 << 20;

/// Maps the memory addresses of buffers to the values that they belong to. It holds a reference to each buffer, so the address can't be
/// reused.
#[derive(Debug, Default)]
pub(crate) struct BufferOrigins {
    buffers: BTreeMap<usize, (Bytes, ValueName, u64)>,
    /// The addresses of each value's buffers.
    values: BTreeMap<ValueName, Vec<usize>>,
    bytes: usize,
}

impl BufferOrigins {
    /// Records that the buffers in `value` hold the value `name`.
    pub(crate) fn add(&mut self, name: &ValueName, value: &[Bytes]) {
        // When full, keep the oldest buffers, because segments need them first.
        if self.bytes >= RETAINED_BYTES_MAX {
            return;
        }
        let mut offset = 0;
        for buffer in value.iter().filter(|buffer| !buffer.is_empty()) {
            let address = buffer.as_ptr() as usize;
            let last = self.buffers.insert(address, (buffer.clone(), name.clone(), offset));
            self.bytes += buffer.len();
            self.bytes -= last.map_or(0, |(last, ..)| last.len());
            self.values.entry(name.clone()).or_default().push(address);
            offset += buffer.len() as u64;
        }
    }

    pub(crate) fn remove(&mut self, names: &[ValueName]) {
        for name in names {
            for address in self.values.remove(name).into_iter().flatten() {
                if self.buffers.get(&address).is_some_and(|(_, known, _)| known == name) {
                    let last = self.buffers.remove(&address);
                    self.bytes -= last.map_or(0, |(last, ..)| last.len());
                }
            }
        }
    }

    /// Drops all journal entries up to and including `slot`. An earlier owner may have deleted some of them after this owner read them.
    pub(crate) fn remove_entries_through(&mut self, slot: Slot) {
        let is_trimmed =
            |name: &&ValueName| matches!(name, ValueName::Journal(Name::Entry(key)) if key.slot <= slot);
        self.remove(&Vec::from_iter(self.values.keys().filter(is_trimmed).cloned()));
    }

    /// Returns the part of a known value that `bytes` points into, if there is one.
    pub(crate) fn find(&self, bytes: &Bytes) -> Option<Part> {
        let address = bytes.as_ptr() as usize;
        let (start, (buffer, value_name, offset)) = self.buffers.range(..=address).next_back()?;
        let skipped = address - start;
        (skipped + bytes.len() <= buffer.len()).then(|| Part {
            value_name: value_name.clone(),
            offset: offset + skipped as u64,
            bytes: bytes.len() as u64,
        })
    }
}

#[test]
fn parts_of_known_buffers_are_recognized() {
    let (first, second) = (Bytes::from(vec![1; 100]), Bytes::from(vec![2; 50]));
    let (a, b) = (ValueName::Blob("a".into()), ValueName::Blob("b".into()));
    let mut origins = BufferOrigins::default();
    origins.add(&a, &[first.clone(), Bytes::new(), second.clone()]);
    let part = |offset, bytes| Some(Part { value_name: a.clone(), offset, bytes });
    assert_eq!(origins.find(&first.slice(10..30)), part(10, 20));
    assert_eq!(origins.find(&second.slice(10..)), part(110, 40));
    assert_eq!(origins.find(&Bytes::from(vec![1; 10])), None);
    origins.add(&b, &[Bytes::from(vec![3; 10])]);
    origins.remove(&[a.clone(), b]);
    assert_eq!(origins.find(&first), None);
    assert!(origins.buffers.is_empty() && origins.values.is_empty() && origins.bytes == 0);
    let large = [Bytes::from(vec![0; RETAINED_BYTES_MAX]), Bytes::from(vec![0; 10])];
    origins.add(&a, &large[..1]);
    origins.add(&ValueName::Blob("c".into()), &large[1..]);
    assert_eq!((origins.find(&large[1]), origins.bytes), (None, RETAINED_BYTES_MAX), "the oldest is kept");
}

#[test]
fn trim_frees_entries_that_an_earlier_owner_deleted() {
    let mut origins = BufferOrigins::default();
    for slot in 0..4 {
        let key = klamm_store::Key { epoch: klamm_model::Epoch(1), slot: Slot(slot) };
        origins.add(&ValueName::Journal(Name::Entry(key)), &[Bytes::from(vec![1; 10])]);
    }
    origins.remove_entries_through(Slot(2));
    assert_eq!(origins.bytes, 10);
}
