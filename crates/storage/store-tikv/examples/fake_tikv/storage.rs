//! The keys and their values, in memory and in a file. Invariant: a change is in the file before it is answered, so that it
//! outlives the process.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::File,
    io::{self, Read as _, Write as _},
    ops::Bound,
    path::Path,
};

use crate::messages::Pair;

/// The size that stands for a deletion.
const DELETED: u32 = u32::MAX;
/// What TiKV takes in one entry of its log, unless it is told otherwise (`raft-entry-max-size`).
pub(crate) const VALUE_BYTES_MAX: usize = 8 << 20;

pub(crate) struct Storage {
    values: BTreeMap<Vec<u8>, Vec<u8>>,
    /// Keys that were put by comparison: all that changes them must be as careful.
    compared: BTreeSet<Vec<u8>>,
    file: File,
}

impl Storage {
    /// Reads what an earlier process wrote.
    pub(crate) fn open(folder: &Path) -> io::Result<Self> {
        std::fs::create_dir_all(folder)?;
        let path = folder.join("changes");
        let mut file = File::options().read(true).append(true).create(true).open(path)?;
        let (mut bytes, mut values, mut whole) = (Vec::new(), BTreeMap::new(), 0);
        file.read_to_end(&mut bytes)?;
        while let Some((key, value, next)) = change(&bytes, whole) {
            match value {
                Some(value) => values.insert(key.to_vec(), value.to_vec()),
                None => values.remove(key),
            };
            whole = next;
        }
        // The process was killed while it wrote the rest.
        file.set_len(whole as u64)?;
        Ok(Self { values, compared: BTreeSet::new(), file })
    }

    pub(crate) fn get(&self, key: &[u8]) -> Option<&Vec<u8>> {
        self.values.get(key)
    }

    /// The first pairs from a key to before another; to the end of all keys if that is empty.
    pub(crate) fn scan(&self, start: &[u8], end: &[u8], limit: u32, key_only: bool) -> Vec<Pair> {
        if !end.is_empty() && start >= end {
            return Vec::new();
        }
        let end = if end.is_empty() { Bound::Unbounded } else { Bound::Excluded(end) };
        let pairs = self.values.range::<[u8], _>((Bound::Included(start), end)).take(limit as usize);
        let pair = |(key, value): (&Vec<u8>, &Vec<u8>)| Pair {
            key: key.clone(),
            value: if key_only { Vec::new() } else { value.clone() },
        };
        pairs.map(pair).collect()
    }

    /// Puts a value, or deletes it if there is none. The text says why it can't be done.
    pub(crate) fn change(&mut self, key: &[u8], value: Option<Vec<u8>>, careful: bool) -> Result<(), String> {
        if value.as_ref().is_some_and(Vec::is_empty) {
            return Err("empty value is not supported".to_owned());
        }
        if self.compared.contains(key) && !careful {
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

    /// Puts a value if the key is free. Returns what is there otherwise.
    pub(crate) fn put_new(&mut self, key: &[u8], value: Vec<u8>) -> Result<Option<Vec<u8>>, String> {
        self.compared.insert(key.to_vec());
        if let Some(found) = self.values.get(key) {
            return Ok(Some(found.clone()));
        }
        self.change(key, Some(value), true).map(|()| None)
    }
}

/// A key, its value unless it was deleted, and where the next change begins.
type Change<'a> = (&'a [u8], Option<&'a [u8]>, usize);

/// The change at a position.
fn change(bytes: &[u8], at: usize) -> Option<Change<'_>> {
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
