//! The row of each key in a table of upserts.
//!
//! The index is a log-structured merge tree in temporary files, which are never synced or opened again. Keys are represented by hashes
//! of 128 bits with a random seed. Methods that can flush block, and after an error the index must be built again.

mod entry;
mod run;
#[cfg(test)]
mod tests;

use std::{
    io, mem,
    path::{Path, PathBuf},
};

use klamm_env::{busy, scratch_file};
use klamm_iceberg_format::{
    Columns,
    manifest::Content,
    system_columns::{KafkaRecord, key_layout, keys},
};
use twox_hash::XxHash3_128;

use self::{
    entry::{Entry, KeyState, Slot},
    run::Run,
};
use crate::{
    disk_space::has_space,
    error::{Error, Result},
    file_name::RowId,
    memory::Memory,
    table::Table,
};

/// Each run has more than this many times the entries of the next newer one. A higher ratio means fewer reads, but more writes.
const RUN_SIZE_RATIO: u64 = 3;
/// The disk space for each key during a merge of all runs, including empty slots and outdated entries.
const PEAK_BYTES_PER_KEY: u64 = 170;

pub(crate) struct KeyIndex {
    folder: PathBuf,
    seed: u64,
    /// The oldest run comes first. An entry hides those with the same hash in older runs.
    runs: Vec<Run>,
    /// The number of times that the export has caught up. Until it does, another partition may have an older record for a deleted key.
    generation: u64,
    pending: Vec<Entry>,
    pending_max: usize,
}

impl KeyIndex {
    fn new(folder: &Path, seed: u64, buffer_bytes: usize) -> Self {
        Self {
            folder: folder.to_owned(),
            seed,
            runs: Vec::new(),
            generation: 0,
            pending: Vec::new(),
            pending_max: buffer_bytes / size_of::<Entry>(),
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

    /// Builds the index from the key column of the table's files.
    #[klamm_env::boxed]
    pub(crate) async fn build(table: &Table, folder: &Path, memory: &Memory) -> Result<Self> {
        let (layout, buffer_bytes) = (key_layout(), memory.limits.buffer_bytes);
        let mut index = Self::new(folder, table.folder.env.entropy.u64(), buffer_bytes);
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
            let mut insert = |first: RowId, columns: &Columns| {
                index.set_rows(first, columns, &flags[&first.file][first.position as usize..])
            };
            table.scan(&ids, &layout, &mut insert).await?;
            busy(|| index.flush_rows())?;
        }
        Ok(index)
    }

    /// Queues the positions of existing rows, from `first` on, for [`Self::flush_rows`]. It skips those that `is_deleted` marks.
    pub(crate) fn set_rows(&mut self, first: RowId, columns: &Columns, is_deleted: &[bool]) -> Result<()> {
        for (index, (key, partition, timestamp_ms)) in keys(columns).enumerate() {
            let row = RowId { position: first.position + index as u32, ..first };
            if is_deleted.get(index) != Some(&true) && self.push(key, partition, timestamp_ms, Some(row)) {
                self.flush_rows()?;
            }
        }
        Ok(())
    }

    /// Stores the queued positions. They need no lookup, because each is the only current row of its key.
    pub(crate) fn flush_rows(&mut self) -> Result<()> {
        let entries = self.take_pending();
        self.add_run(&entries).map_err(|error| self.error(error))
    }

    /// Queues a record's row, or its deletion, for [`Self::flush`], and flushes a full queue.
    pub(crate) fn upsert(
        &mut self,
        record: &KafkaRecord<'_>,
        row: Option<RowId>,
        replaced: &mut Vec<RowId>,
    ) -> Result<()> {
        match self.push(record.key.unwrap_or_default(), record.partition, record.timestamp_ms, row) {
            true => self.flush(replaced),
            false => Ok(()),
        }
    }

    /// Queues a change. Returns true if the queue is full.
    fn push(&mut self, key: &[u8], partition: i32, timestamp_ms: i64, row: Option<RowId>) -> bool {
        let hash = XxHash3_128::oneshot_with_seed(self.seed, key);
        let state = row.map_or(KeyState::Tombstone { generation: self.generation }, KeyState::Row);
        self.pending.push(Entry { hash, partition, timestamp_ms, state });
        self.pending.len() >= self.pending_max
    }

    /// Applies the queued changes, and appends the rows that are no longer current to `replaced`.
    pub(crate) fn flush(&mut self, replaced: &mut Vec<RowId>) -> Result<()> {
        let mut changes = self.take_pending();
        self.resolve(&mut changes, replaced)
            .and_then(|()| self.add_run(&changes))
            .map_err(|error| self.error(error))
    }

    pub(crate) fn expire_tombstones(&mut self) {
        self.generation += 1;
    }

    fn take_pending(&mut self) -> Vec<Entry> {
        // The sort is stable, so the changes of a key keep their order.
        self.pending.sort_by_key(|entry| entry.hash);
        mem::take(&mut self.pending)
    }

    /// Reduces sorted changes to the current entry of each key.
    fn resolve(&mut self, changes: &mut Vec<Entry>, replaced: &mut Vec<RowId>) -> io::Result<()> {
        let mut readers: Vec<_> = self.runs.iter_mut().rev().map(|run| run.reader(changes.len())).collect();
        for key_changes in changes.chunk_by_mut(|a, b| a.hash == b.hash) {
            let hash = key_changes[0].hash;
            let stored = readers.iter_mut().find_map(|reader| reader.get(hash).transpose()).transpose()?;
            let (mut current, later) = match stored.filter(|entry| !entry.is_expired(self.generation)) {
                Some(stored) => (stored, &key_changes[..]),
                None => (key_changes[0], &key_changes[1..]),
            };
            for &change in later {
                let outdated =
                    if change.replaces(&current) { mem::replace(&mut current, change) } else { change };
                replaced.extend(outdated.row());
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
        let keep = |entry: &Entry| kept_runs > 0 || !entry.is_expired(self.generation);
        let run = Run::merge(scratch_file(&self.folder)?, &mut self.runs[kept_runs..], entries, keep)?;
        self.runs.truncate(kept_runs);
        self.runs.push(run);
        Ok(())
    }

    fn error(&self, error: io::Error) -> Error {
        Error::KeyIndex(self.folder.clone(), error)
    }
}
