//! Reads and writes position delete files. Each new one names one data file, which is the form that all readers handle.

use std::collections::BTreeMap;

use futures_util::future::try_join_all;
use klamm_env::busy;
use klamm_iceberg_format::{
    Columns, EncodedFile, FileWriter, FormatError,
    manifest::{Content, TableFile},
    system_columns::{append_delete, delete_layout, deletes},
};

use crate::{
    error::{Error, Result},
    file_name::{FileId, FileName, RowId},
    table::{CONCURRENT_REQUESTS, LiveFile, Table},
};

const ROWS_PER_GROUP: usize = 16 << 10;

fn encode(path: &str, rows: &[RowId]) -> Result<EncodedFile, FormatError> {
    let layout = delete_layout();
    let mut writer = FileWriter::new(&layout);
    for rows in rows.chunks(ROWS_PER_GROUP) {
        let mut columns = Columns::new(&layout);
        rows.iter().for_each(|row| append_delete(path, row.position, &mut columns));
        writer.write(&columns)?;
    }
    writer.finish()
}

impl Table {
    /// Writes the delete files for rows of current files and of `new_files`. `time_ms` is the time of the earliest deletion.
    #[klamm_env::boxed]
    pub(crate) async fn put_deletes(
        &self,
        mut rows: Vec<RowId>,
        new_files: &[LiveFile],
        time_ms: i64,
    ) -> Result<Vec<LiveFile>> {
        busy(|| rows.sort_unstable());
        let mut files = Vec::new();
        for targets in Vec::from_iter(rows.chunk_by(|a, b| a.file == b.file)).chunks(CONCURRENT_REQUESTS) {
            let puts = targets.iter().map(|rows| {
                let live = self
                    .files
                    .get(&rows[0].file)
                    .or_else(|| new_files.iter().find(|live| live.name.id == rows[0].file));
                self.put_delete_file(&live.expect("only rows of live files are deleted").file, rows, time_ms)
            });
            files.extend(try_join_all(puts).await?);
        }
        Ok(files)
    }

    async fn put_delete_file(&self, target: &TableFile, rows: &[RowId], time_ms: i64) -> Result<LiveFile> {
        let (name, encoded) = (FileName { time_ms, ..self.new_name() }, busy(|| encode(&target.path, rows))?);
        let live = self.put_file(name, Content::Deletes, target.partition.clone(), encoded).await?;
        Ok(LiveFile { targets: BTreeMap::from([(rows[0].file, rows.len() as u64)]), ..live })
    }

    /// Passes each row that these delete files delete from a current data file to `consume`, after the id of its delete file.
    pub(crate) async fn read_deletes(
        &self,
        ids: &[FileId],
        consume: &mut (dyn FnMut(FileId, RowId) + Send),
    ) -> Result<()> {
        let mut read_slice = |first: RowId, columns: &Columns| {
            let damaged =
                |part| Error::Damaged(self.files[&first.file].file.path.clone(), FormatError::Invalid(part));
            let (mut last_path, mut target) = (None, None);
            for (path, position) in deletes(columns) {
                if last_path.replace(path) != Some(path) {
                    let name =
                        FileName::parse(&String::from_utf8_lossy(path)).ok_or_else(|| damaged("path"))?;
                    target = self.files.get(&name.id);
                }
                match target {
                    Some(target) if u64::from(position) >= target.file.rows => {
                        return Err(damaged("position"));
                    }
                    Some(target) => consume(first.file, RowId { file: target.name.id, position }),
                    None => {}
                }
            }
            Ok(())
        };
        self.scan(ids, &delete_layout(), &mut read_slice).await
    }

    /// Reads the targets of all delete files, after a takeover.
    #[klamm_env::boxed]
    pub(crate) async fn load_delete_targets(&mut self) -> Result<()> {
        let ids: Vec<_> = self.files_with(Content::Deletes).map(|live| live.name.id).collect();
        let mut all = BTreeMap::<_, BTreeMap<_, _>>::new();
        self.read_deletes(&ids, &mut |id, row| *all.entry(id).or_default().entry(row.file).or_default() += 1)
            .await?;
        for (id, targets) in all {
            self.files.entry(id).and_modify(|live| live.targets = targets);
        }
        Ok(())
    }

    /// Returns whether each row of these data files is deleted.
    #[klamm_env::boxed]
    pub(crate) async fn deletion_flags(&self, ids: &[FileId]) -> Result<BTreeMap<FileId, Vec<bool>>> {
        let mut flags: BTreeMap<_, _> =
            ids.iter().map(|id| (*id, vec![false; self.files[id].file.rows as usize])).collect();
        let applies = |live: &&LiveFile| live.targets.keys().any(|id| flags.contains_key(id));
        let delete_files: Vec<_> = self.files.values().filter(applies).map(|live| live.name.id).collect();
        let mut mark =
            |_, row: RowId| _ = flags.entry(row.file).and_modify(|flags| flags[row.position as usize] = true);
        self.read_deletes(&delete_files, &mut mark).await?;
        Ok(flags)
    }

    /// Returns the number of rows that are not deleted.
    pub(crate) fn rows(&self) -> u64 {
        let targets = self.files.values().flat_map(|live| &live.targets);
        let deleted = targets.filter(|(id, _)| self.files.contains_key(id)).map(|(_, rows)| rows).sum();
        self.files_with(Content::Data).map(|live| live.file.rows).sum::<u64>().saturating_sub(deleted)
    }
}
