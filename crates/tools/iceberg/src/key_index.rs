//! The row of each key in a table of upserts.
//!
//! The index is a log-structured merge tree in temporary files, which are never synced or opened again. Keys are represented by hashes
//! of 128 bits. Methods that can flush block, and after an error the index must be built again.

mod array;
mod entry;
mod run;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    io::{self, Cursor},
    mem,
    path::{Path, PathBuf},
};

use bytes::Bytes;
use klamm_env::{busy, scratch_file};
use klamm_iceberg_format::{
    Columns, KeyHasher, KeySettings, RowKey,
    manifest::Content,
    system_columns::{KafkaRecord, places},
};

pub(crate) use self::entry::{Origin, Place};
use self::{
    entry::{Entry, KEY_BYTES, KeyState, Slot},
    run::Run,
};
use crate::{
    disk_space::has_space,
    error::{Error, Result},
    file_name::{PARTIAL_FILE, RowId},
    memory::Memory,
    table::Table,
};

/// Each run has more than this many times the entries of the next newer one. A higher ratio means fewer reads, but more writes.
const RUN_SIZE_RATIO: u64 = 3;
/// The disk space for each key during a merge of all runs, including empty slots and outdated entries.
const PEAK_BYTES_PER_KEY: u64 = 200;
/// A run up to this size stays in memory, so that a small table needs no file.
const MEMORY_RUN_ENTRIES_MAX: u64 = 200;

/// What changes of keys have done to the rows.
#[derive(Default)]
pub(crate) struct Replaced {
    /// The rows that are no longer current.
    pub(crate) rows: Vec<RowId>,
    /// The row that each row of [`PARTIAL_FILE`] has replaced, by the latter's position.
    pub(crate) predecessors: BTreeMap<u32, RowId>,
}

pub(crate) struct KeyIndex {
    pub(crate) keys: KeySettings,
    /// The origin of the queued changes.
    pub(crate) origin: Origin,
    folder: PathBuf,
    /// The oldest run comes first. An entry hides those with the same hash in older runs.
    runs: Vec<Run>,
    /// The generation of new tombstones, and the first one that has not expired.
    generation: u64,
    oldest_generation: u64,
    /// True if some key was not decoded, so that a decoded key may have a row under the hash of its bytes.
    has_undecoded_keys: bool,
    pending: Vec<Entry>,
    pending_max: usize,
    /// The tombstones since [`Self::take_deleted_keys`].
    deleted_keys: Vec<u8>,
}

impl KeyIndex {
    fn new(folder: &Path, keys: KeySettings, buffer_bytes: usize) -> Self {
        Self {
            keys,
            origin: Origin::Topic,
            folder: folder.to_owned(),
            runs: Vec::new(),
            generation: 0,
            oldest_generation: 0,
            has_undecoded_keys: false,
            pending: Vec::new(),
            pending_max: buffer_bytes / size_of::<Entry>(),
            deleted_keys: Vec::new(),
        }
    }

    /// Fails unless `folder` has space for the table's index at its peak. `existing` is that index, if it is built.
    pub(crate) async fn check_space(table: &Table, folder: &Path, existing: Option<&Self>) -> Result<()> {
        let used_slots: u64 = existing.iter().flat_map(|index| &index.runs).map(|run| run.slots).sum();
        let bytes = (table.rows() * PEAK_BYTES_PER_KEY).saturating_sub(used_slots * size_of::<Slot>() as u64);
        match has_space(&table.folder.env, folder, bytes).await {
            true => Ok(()),
            false => Err(Error::NoIndexSpace(folder.to_owned())),
        }
    }

    /// Builds the index from the files of `deleted` keys and the key columns of the table. Unless the keys `are_unique`, it also returns the
    /// rows that a later one of the same key replaces.
    #[klamm_env::boxed]
    pub(crate) async fn build(
        table: &Table,
        keys: KeySettings,
        deleted: &[String],
        are_unique: bool,
        folder: &Path,
        memory: &Memory,
    ) -> Result<(Self, Vec<RowId>)> {
        let (mapping, buffer_bytes) = (table.mapping()?, memory.limits.buffer_bytes);
        let (layout, mut index, mut replaced) =
            (mapping.key_layout(), Self::new(folder, keys, buffer_bytes), Replaced::default());
        let hasher = KeyHasher::new(&mapping, &layout, keys);
        // The rows come later, and so hide a tombstone that was not committed, or has expired.
        for path in deleted.iter().filter(|_| are_unique) {
            let (_turn, bytes) = (memory.turn().await, table.folder.get(path).await?);
            index.pending.extend(bytes.as_chunks().0.iter().rev().map(Entry::deleted_key));
            busy(|| index.flush_rows())?;
        }
        let mut remaining: Vec<_> = table.files_with(Content::Data).collect();
        while !remaining.is_empty() {
            let (_turn, mut ids, mut rows) = (memory.turn().await, Vec::new(), 0);
            while rows < buffer_bytes as u64 / 4
                && let Some(live) = remaining.pop()
            {
                rows += live.file.rows;
                ids.push(live.name.id);
            }
            let flags = table.deletion_flags(&ids).await?;
            let mut flush =
                |index: &mut Self| if are_unique { index.flush_rows() } else { index.flush(&mut replaced) };
            let mut insert = |first: RowId, columns: &Columns| {
                for (key, place, row) in rows_of(first, columns, &hasher) {
                    if !flags[&row.file][row.position as usize] && index.push(key, place, Some(row)) {
                        flush(&mut index)?;
                    }
                }
                Ok(())
            };
            table.scan(&ids, &layout, &mut insert).await?;
            busy(|| flush(&mut index))?;
        }
        Ok((index, replaced.rows))
    }

    /// Queues the new positions of current rows, from `first` on, for [`Self::flush_rows`].
    pub(crate) fn set_rows(&mut self, first: RowId, columns: &Columns, hasher: &KeyHasher) -> Result<()> {
        rows_of(first, columns, hasher).try_for_each(|(key, place, row)| self.set_row(key, place, row))
    }

    pub(crate) fn set_row(&mut self, key: RowKey, place: Place, row: RowId) -> Result<()> {
        if self.push(key, place, Some(row)) { self.flush_rows() } else { Ok(()) }
    }

    /// Stores the queued positions. They need no lookup, because each is the only current row of its key.
    pub(crate) fn flush_rows(&mut self) -> Result<()> {
        let mut entries = self.take_pending();
        entries.dedup_by_key(|entry| entry.hash);
        self.add_run(&entries).map_err(|error| self.error(error))
    }

    /// Queues a record's row, or its deletion, for [`Self::flush`], and flushes a full queue.
    pub(crate) fn upsert(
        &mut self,
        key: RowKey,
        hasher: &KeyHasher,
        record: &KafkaRecord<'_>,
        row: Option<RowId>,
        replaced: &mut Replaced,
    ) -> Result<()> {
        let place =
            Place { partition: record.partition, offset: record.offset, timestamp_ms: record.timestamp_ms };
        if key.is_decoded && self.has_undecoded_keys {
            let hash = hasher.of_bytes(record.key.unwrap_or_default());
            if hash != key.hash {
                self.push(RowKey { hash, is_decoded: false }, place, None);
            }
        }
        let is_full = self.push(key, place, row);
        if let Some(tombstone) = self.pending.last().filter(|_| row.is_none()) {
            self.deleted_keys.extend(&tombstone.encode()[..KEY_BYTES]);
        }
        if is_full { self.flush(replaced) } else { Ok(()) }
    }

    /// Queues a change. Returns true if the queue is full.
    fn push(&mut self, key: RowKey, place: Place, row: Option<RowId>) -> bool {
        self.has_undecoded_keys |= !key.is_decoded && row.is_some();
        let state = row.map_or(KeyState::Tombstone { generation: self.generation }, KeyState::Row);
        self.pending.push(Entry { hash: key.hash, place, state });
        self.pending.len() >= self.pending_max
    }

    /// Applies the queued changes.
    pub(crate) fn flush(&mut self, replaced: &mut Replaced) -> Result<()> {
        let mut changes = self.take_pending();
        self.resolve(&mut changes, replaced)
            .and_then(|()| self.add_run(&changes))
            .map_err(|error| self.error(error))
    }

    /// Returns the tombstones since the last call, in the form that [`Self::build`] reads.
    pub(crate) fn take_deleted_keys(&mut self) -> Bytes {
        mem::take(&mut self.deleted_keys).into()
    }

    pub(crate) fn deleted_key_bytes(&self) -> usize {
        self.deleted_keys.len()
    }

    /// Returns the generation of the tombstones so far, and starts the next.
    pub(crate) fn end_generation(&mut self) -> u64 {
        self.generation += 1;
        self.generation - 1
    }

    /// Forgets the tombstones up to a generation.
    pub(crate) fn expire_tombstones(&mut self, generation: u64) {
        self.oldest_generation = generation + 1;
    }

    fn take_pending(&mut self) -> Vec<Entry> {
        // The sort is stable, so the changes of a key keep their order.
        self.pending.sort_by_key(|entry| entry.hash);
        mem::take(&mut self.pending)
    }

    /// Reduces sorted changes to the current entry of each key.
    fn resolve(&mut self, changes: &mut Vec<Entry>, replaced: &mut Replaced) -> io::Result<()> {
        let mut hashes = Vec::from_iter(changes.iter().map(|entry| entry.hash));
        hashes.dedup();
        let mut found = vec![None; hashes.len()];
        self.runs.iter_mut().rev().try_for_each(|run| run.find(&hashes, &mut found))?;
        for (key_changes, stored) in changes.chunk_by_mut(|a, b| a.hash == b.hash).zip(found) {
            let (mut current, later) = match stored.filter(|entry| !entry.is_expired(self.oldest_generation))
            {
                Some(stored) => (stored, &key_changes[..]),
                None => (key_changes[0], &key_changes[1..]),
            };
            for &change in later {
                let outdated = if change.replaces(&current, self.origin) {
                    mem::replace(&mut current, change)
                } else {
                    change
                };
                replaced.rows.extend(outdated.row());
                if let Some(row) = change.row().filter(|row| row.file == PARTIAL_FILE && current == change) {
                    replaced.predecessors.extend(outdated.row().map(|earlier| (row.position, earlier)));
                }
            }
            key_changes[0] = current;
        }
        changes.dedup_by_key(|entry| entry.hash);
        Ok(())
    }

    /// Writes sorted entries as the newest run, merged with the runs that are not much larger.
    fn add_run(&mut self, entries: &[Entry]) -> io::Result<()> {
        if entries.is_empty() {
            return Ok(());
        }
        let (mut kept_runs, mut merged_entries) = (self.runs.len(), entries.len() as u64);
        while kept_runs > 0 && self.runs[kept_runs - 1].entries <= merged_entries * RUN_SIZE_RATIO {
            kept_runs -= 1;
            merged_entries += self.runs[kept_runs].entries;
        }
        // An expired tombstone must still hide its key's row in an older run.
        let keep = |slot: &Slot| {
            kept_runs > 0
                || Entry::decode(slot).is_some_and(|entry| !entry.is_expired(self.oldest_generation))
        };
        let merged = &mut self.runs[kept_runs..];
        let run = match merged_entries <= MEMORY_RUN_ENTRIES_MAX {
            true => Run::merge(Cursor::new(Vec::new()), merged, entries, keep)?,
            false => Run::merge(scratch_file(&self.folder)?, merged, entries, keep)?,
        };
        self.runs.truncate(kept_runs);
        self.runs.push(run);
        Ok(())
    }

    fn error(&self, error: io::Error) -> Error {
        Error::Scratch(self.folder.clone(), error)
    }
}

fn rows_of<'a>(
    first: RowId,
    columns: &'a Columns,
    hasher: &'a KeyHasher,
) -> impl Iterator<Item = (RowKey, Place, RowId)> + 'a {
    let rows = hasher.of_rows(columns).zip(places(columns)).zip(first.position..);
    rows.map(move |((key, place), position)| (key, place.into(), RowId { position, ..first }))
}
