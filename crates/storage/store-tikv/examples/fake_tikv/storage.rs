//! The fake's key-value data, in memory and in an append-only file. Invariant: a change is written to the file before its response is sent,
//! so that it survives a restart.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::File,
    io::{self, Read as _, Write as _},
    ops::Bound,
    path::Path,
};

use crate::messages::KvPair;

/// The value size that marks a deletion in the file.
const DELETED: u32 = u32::MAX;
/// TiKV's default size limit for one Raft log entry (`raft-entry-max-size`).
pub(crate) const VALUE_BYTES_MAX: usize = 8 << 20;

pub(crate) struct Storage {
    values: BTreeMap<Vec<u8>, Vec<u8>>,
    /// The keys that were written by compare-and-swap. Every later change to them must set `for_cas`.
    cas_keys: BTreeSet<Vec<u8>>,
    file: File,
}

impl Storage {
    /// Opens the storage, and replays the changes that earlier processes wrote.
    pub(crate) fn open(folder: &Path) -> io::Result<Self> {
        std::fs::create_dir_all(folder)?;
        let path = folder.join("changes");
        let mut file = File::options().read(true).append(true).create(true).open(path)?;
        let (mut bytes, mut values, mut valid_bytes) = (Vec::new(), BTreeMap::new(), 0);
        file.read_to_end(&mut bytes)?;
        while let Some((key, value, next)) = read_change(&bytes, valid_bytes) {
            match value {
                Some(value) => values.insert(key.to_vec(), value.to_vec()),
                None => values.remove(key),
            };
            valid_bytes = next;
        }
        // Truncate an incomplete last change, left by a process that was killed while writing it.
        file.set_len(valid_bytes as u64)?;
        Ok(Self { values, cas_keys: BTreeSet::new(), file })
    }

    pub(crate) fn get(&self, key: &[u8]) -> Option<&Vec<u8>> {
        self.values.get(key)
    }

    /// Returns up to `limit` pairs in `start..end`. An empty `end` means no upper bound.
    pub(crate) fn scan(&self, start: &[u8], end: &[u8], limit: u32, key_only: bool) -> Vec<KvPair> {
        if !end.is_empty() && start >= end {
            return Vec::new();
        }
        let end = if end.is_empty() { Bound::Unbounded } else { Bound::Excluded(end) };
        let pairs = self.values.range::<[u8], _>((Bound::Included(start), end)).take(limit as usize);
        let pair = |(key, value): (&Vec<u8>, &Vec<u8>)| KvPair {
            key: key.clone(),
            value: if key_only { Vec::new() } else { value.clone() },
        };
        pairs.map(pair).collect()
    }

    /// Puts a value, or deletes the key if `value` is `None`. The error is a message for the client.
    pub(crate) fn change(&mut self, key: &[u8], value: Option<Vec<u8>>, for_cas: bool) -> Result<(), String> {
        if value.as_ref().is_some_and(Vec::is_empty) {
            return Err("empty value is not supported".to_owned());
        }
        if self.cas_keys.contains(key) && !for_cas {
            return Err("a key of compare_and_swap is changed without for_cas".to_owned());
        }
        let bytes = value.as_ref().map_or(DELETED, |value| value.len() as u32);
        let mut change = Vec::with_capacity(8 + key.len() + value.as_ref().map_or(0, Vec::len));
        change.extend((key.len() as u32).to_be_bytes());
        change.extend(bytes.to_be_bytes());
        change.extend(key);
        change.extend(value.iter().flatten());
        self.file.write_all(&change).map_err(|error| error.to_string())?;
        match value {
            Some(value) => self.values.insert(key.to_vec(), value),
            None => self.values.remove(key),
        };
        Ok(())
    }

    /// Puts a value if the key is absent. Otherwise returns the existing value.
    pub(crate) fn put_if_absent(&mut self, key: &[u8], value: Vec<u8>) -> Result<Option<Vec<u8>>, String> {
        self.cas_keys.insert(key.to_vec());
        if let Some(found) = self.values.get(key) {
            return Ok(Some(found.clone()));
        }
        self.change(key, Some(value), true).map(|()| None)
    }
}

/// A decoded change: the key, its value (`None` for a deletion), and the position of the next change.
type Change<'a> = (&'a [u8], Option<&'a [u8]>, usize);

/// Decodes the change at position `at`, or returns `None` if it is incomplete.
fn read_change(bytes: &[u8], at: usize) -> Option<Change<'_>> {
    let number = |at: usize| Some(u32::from_be_bytes(bytes.get(at..at + 4)?.try_into().ok()?));
    let (key_bytes, value_bytes) = (number(at)? as usize, number(at + 4)?);
    let value_at = at + 8 + key_bytes;
    let key = bytes.get(at + 8..value_at)?;
    if value_bytes == DELETED {
        return Some((key, None, value_at));
    }
    let end = value_at + value_bytes as usize;
    Some((key, Some(bytes.get(value_at..end)?), end))
}
