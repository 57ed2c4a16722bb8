//! The row of each key in a table of upserts. The index is a B-tree in a temporary file, which is never synced or opened again.
//!
//! Keys are represented by hashes of 128 bits with a random seed. All methods but `build` block.

use std::{mem, path::Path};

use klamm_env::{busy, scratch_file};
use klamm_iceberg_format::{
    Columns,
    manifest::Content,
    system_columns::{KafkaRecord, key_layout, keys},
};
use redb::{Database, ReadableTable as _, TableDefinition, WriteTransaction, backends::FileBackend};
use twox_hash::XxHash3_128;

use crate::{
    error::{Error, Result},
    file_name::{FileId, RowId},
    memory::Memory,
    table::Table,
};

/// Changes are applied in the order of the tree, so only its upper levels need a cache.
const CACHE_BYTES: usize = 512 << 10;

/// The partition and the timestamp of a record.
type Stamp = (i32, i64);

const ROWS: TableDefinition<'_, u128, (FileId, u32, Stamp)> = TableDefinition::new("rows");
/// The keys that were deleted since the export last caught up. Another partition may still have an older record for them.
const TOMBSTONES: TableDefinition<'_, u128, Stamp> = TableDefinition::new("tombstones");

struct KeyChange {
    hash: u128,
    stamp: Stamp,
    /// The key's new row, or None for a deletion.
    row: Option<RowId>,
}

pub(crate) struct KeyIndex {
    /// The transaction never commits, so it changes its pages in place.
    transaction: WriteTransaction,
    _database: Database,
    seed: u64,
    pending: Vec<KeyChange>,
    pending_max: usize,
}

/// Returns true if a record that is read later is older than the known one. Within a partition, the later offset is always newer.
fn is_outdated((partition, timestamp_ms): Stamp, (known_partition, known_ms): Stamp) -> bool {
    partition != known_partition && timestamp_ms < known_ms
}

fn failed(error: impl Into<redb::Error>) -> Error {
    Box::new(error.into()).into()
}

impl KeyIndex {
    pub(crate) fn new(folder: &Path, seed: u64, buffer_bytes: usize) -> Result<Self> {
        let file =
            scratch_file(folder).map_err(|error| Error::Folder(folder.display().to_string(), error))?;
        let database = Database::builder()
            .set_cache_size(CACHE_BYTES)
            .create_with_backend(FileBackend::new(file))
            .map_err(failed)?;
        let (transaction, pending_max) =
            (database.begin_write().map_err(failed)?, buffer_bytes / size_of::<KeyChange>());
        Ok(Self { transaction, _database: database, seed, pending: Vec::new(), pending_max })
    }

    /// Builds the index from the key column of the table's files.
    #[klamm_env::boxed]
    pub(crate) async fn build(table: &Table, folder: &Path, memory: &Memory) -> Result<Self> {
        let (layout, buffer_bytes) = (key_layout(), memory.limits.buffer_bytes);
        let mut index = busy(|| Self::new(folder, table.folder.env.entropy.u64(), buffer_bytes))?;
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
            if is_deleted.get(index) != Some(&true) && self.push(key, (partition, timestamp_ms), Some(row)) {
                self.flush_rows()?;
            }
        }
        Ok(())
    }

    pub(crate) fn flush_rows(&mut self) -> Result<()> {
        self.flush(&mut Vec::new())
    }

    /// Queues a record's row, or its deletion, for [`Self::flush`], and flushes a full queue.
    pub(crate) fn upsert(
        &mut self,
        record: &KafkaRecord<'_>,
        row: Option<RowId>,
        replaced: &mut Vec<RowId>,
    ) -> Result<()> {
        match self.push(record.key.unwrap_or_default(), (record.partition, record.timestamp_ms), row) {
            true => self.flush(replaced),
            false => Ok(()),
        }
    }

    /// Queues a change. Returns true if the queue is full.
    fn push(&mut self, key: &[u8], stamp: Stamp, row: Option<RowId>) -> bool {
        self.pending.push(KeyChange { hash: XxHash3_128::oneshot_with_seed(self.seed, key), stamp, row });
        self.pending.len() >= self.pending_max
    }

    /// Applies the queued changes, and appends the rows that are no longer current to `replaced`.
    pub(crate) fn flush(&mut self, replaced: &mut Vec<RowId>) -> Result<()> {
        let mut changes = mem::take(&mut self.pending);
        // The sort is stable, so the changes of a key keep their order.
        changes.sort_by_key(|change| change.hash);
        self.apply(&changes, replaced).map_err(failed)
    }

    fn apply(&self, changes: &[KeyChange], replaced: &mut Vec<RowId>) -> Result<(), redb::Error> {
        let (mut rows, mut tombstones) =
            (self.transaction.open_table(ROWS)?, self.transaction.open_table(TOMBSTONES)?);
        for changes in changes.chunk_by(|a, b| a.hash == b.hash) {
            // The last change nearly always wins. Storing it returns the previous entry, which saves a second search of the tree.
            let last @ &KeyChange { hash, .. } = &changes[changes.len() - 1];
            let mut store = |row: Option<RowId>, stamp| {
                let previous = match row {
                    Some(row) => rows.insert(hash, (row.file, row.position, stamp)),
                    None => rows.remove(hash),
                };
                previous.map(|entry| entry.map(|entry| entry.value()))
            };
            let (mut row, mut stamp) = match store(last.row, last.stamp)? {
                Some((file, position, stamp)) => (Some(RowId { file, position }), stamp),
                None => (None, tombstones.get(hash)?.map_or(changes[0].stamp, |entry| entry.value())),
            };
            for change in changes {
                if is_outdated(change.stamp, stamp) {
                    replaced.extend(change.row);
                } else {
                    replaced.extend(mem::replace(&mut row, change.row));
                    stamp = change.stamp;
                }
            }
            if (row, stamp) != (last.row, last.stamp) {
                store(row, stamp)?;
            }
            if row.is_none() {
                tombstones.insert(hash, stamp)?;
            }
        }
        Ok(())
    }

    pub(crate) fn forget_tombstones(&mut self) -> Result<()> {
        self.transaction.delete_table(TOMBSTONES).map(drop).map_err(failed)
    }
}
