//! The data files that one round adds to a table: one for each partition, as far as the memory allows.
//!
//! The rows of all partitions share one buffer. When it is full, a partition with enough rows gets a row group. The rows of the others
//! wait in a temporary file, so that records in any order of partitions give the same files as sorted ones.

use std::{cmp::Reverse, collections::BTreeMap, mem, path::Path, sync::Arc};

use futures_util::future::try_join_all;
use klamm_env::busy;
use klamm_iceberg_format::{
    Columns, FileWriter, Layout, PartitionRule, PartitionValue, RowIndex,
    manifest::{Content, Partition},
};

use crate::{
    error::Result,
    file_name::{FileId, FileName, RowId},
    memory::Limits,
    spill::{Spill, SpilledRows},
    table::{CONCURRENT_REQUESTS, LiveFile, Table},
};

struct OpenFile {
    name: FileName,
    /// The number of its rows, which are in this order: encoded, spilled, buffered.
    rows: u32,
    writer: Option<Box<FileWriter>>,
    spilled: SpilledRows,
    /// The positions of its rows in the buffer.
    buffered: Vec<u32>,
}

impl OpenFile {
    fn encoded_bytes(&self) -> usize {
        self.writer.as_ref().map_or(0, |writer| writer.bytes())
    }

    /// Encodes the spilled rows and `later` as a row group.
    fn encode(&mut self, later: &Columns, spill: &mut Spill<'_>) -> Result<()> {
        let writer = self.writer.get_or_insert_with(|| FileWriter::new(later.layout()).into());
        let Some(mut columns) = spill.read(mem::take(&mut self.spilled), later.layout())? else {
            return Ok(writer.write(later)?);
        };
        columns.append_except(later, &vec![false; later.rows()]);
        Ok(writer.write(&columns)?)
    }
}

pub(crate) struct Batch<'a> {
    table: &'a Table,
    rule: Option<PartitionRule>,
    limits: Limits,
    /// A row that is appended here must be passed to [`Self::place_last_row`].
    pub(crate) buffer: Columns,
    spill: Spill<'a>,
    /// The open files, by the value of their partition.
    open: BTreeMap<Option<PartitionValue>, OpenFile>,
    /// The files that are complete and stored.
    pub(crate) files: Vec<LiveFile>,
}

impl<'a> Batch<'a> {
    /// `rule` is that of the table's default partition spec.
    pub(crate) fn new(
        table: &'a Table,
        layout: &Arc<Layout>,
        rule: Option<PartitionRule>,
        limits: Limits,
        scratch_folder: &'a Path,
    ) -> Self {
        let (buffer, spill) = (Columns::new(layout), Spill::new(scratch_folder));
        Self { table, rule, limits, buffer, spill, open: BTreeMap::new(), files: Vec::new() }
    }

    /// Assigns the buffer's last row to the file of its partition, and returns its position there.
    pub(crate) fn place_last_row(&mut self) -> RowId {
        let file =
            self.open.entry(self.rule.and_then(|rule| rule.apply(&self.buffer))).or_insert_with(|| {
                let (spilled, buffered) = Default::default();
                OpenFile { name: self.table.new_name(), rows: 0, writer: None, spilled, buffered }
            });
        file.buffered.push(self.buffer.rows() as u32 - 1);
        file.rows += 1;
        RowId { file: file.name.id, position: file.rows - 1 }
    }

    /// Returns true if the batch has rows, and all of them are in stored files.
    pub(crate) fn is_stored(&self) -> bool {
        self.open.is_empty() && !self.files.is_empty()
    }

    pub(crate) fn open_files(&self) -> impl ExactSizeIterator<Item = FileId> {
        self.open.values().map(|file| file.name.id)
    }

    pub(crate) fn is_over_limit(&self) -> bool {
        self.buffer.bytes() > self.limits.buffer_bytes
    }

    /// Empties a full buffer, and stores the largest files as far as the limits require.
    #[klamm_env::boxed]
    pub(crate) async fn free_memory(&mut self) -> Result<()> {
        if !self.is_over_limit() {
            return Ok(());
        }
        self.empty_buffer().await?;
        let mut sizes: Vec<_> =
            self.open.iter().map(|(value, file)| (Reverse(file.encoded_bytes()), value)).collect();
        let total: usize = sizes.iter().map(|(Reverse(bytes), _)| bytes).sum();
        if total > self.limits.file_bytes {
            sizes.sort_unstable();
            let mut selected = 0;
            let is_needed = |(Reverse(bytes), _): &(Reverse<usize>, _)| {
                selected += bytes;
                selected - bytes < total / 2
            };
            let largest = sizes.into_iter().take_while(is_needed).map(|(_, value)| value.clone()).collect();
            self.close(largest).await?;
        }
        Ok(())
    }

    async fn empty_buffer(&mut self) -> Result<()> {
        let Self { buffer, spill, open, limits, .. } = self;
        if open.len() > 1 {
            spill.check_space(&self.table.folder.env, buffer.bytes()).await?;
        }
        busy(|| -> Result<()> {
            let (mut index, is_single) = (None, open.len() == 1);
            for file in open.values_mut().filter(|file| !file.buffered.is_empty()) {
                let positions = mem::take(&mut file.buffered);
                let selected;
                let rows = if positions.len() == buffer.rows() {
                    &*buffer
                } else {
                    selected = index.get_or_insert_with(|| RowIndex::new(buffer)).select(&positions);
                    &selected
                };
                match is_single || file.spilled.bytes + rows.bytes() >= limits.buffer_bytes / 4 {
                    true => file.encode(rows, spill)?,
                    false => spill.write(rows, &mut file.spilled)?,
                }
            }
            Ok(())
        })?;
        buffer.clear();
        Ok(())
    }

    /// Stores all open files, and gives later ones this layout.
    pub(crate) async fn close_all(&mut self, layout: &Arc<Layout>) -> Result<()> {
        self.close(self.open.keys().cloned().collect()).await?;
        self.buffer = Columns::new(layout);
        Ok(())
    }

    /// Stores all open files, and returns all files of the batch.
    pub(crate) async fn finish(mut self) -> Result<Vec<LiveFile>> {
        self.close(self.open.keys().cloned().collect()).await?;
        Ok(self.files)
    }

    /// Stores the files of these partitions. Afterwards, no other file may have buffered rows.
    #[klamm_env::boxed]
    async fn close(&mut self, partitions: Vec<Option<PartitionValue>>) -> Result<()> {
        let Self { table, buffer, spill, open, files, limits, .. } = self;
        let (mut index, mut puts, mut bytes) = (None, Vec::new(), 0);
        for value in partitions {
            let mut file = open.remove(&value).expect("the file is open");
            let encoded = busy(|| -> Result<_> {
                match file.buffered.len() == buffer.rows() {
                    true => file.encode(buffer, spill)?,
                    false => file.encode(
                        &index.get_or_insert_with(|| RowIndex::new(buffer)).select(&file.buffered),
                        spill,
                    )?,
                }
                Ok(file.writer.take().expect("it has rows").finish()?)
            })?;
            bytes += encoded.pieces.iter().map(|piece| piece.len()).sum::<usize>();
            let partition = Partition { spec_id: table.metadata.default_spec_id, value };
            puts.push(table.put_file(file.name, Content::Data, partition, encoded));
            if puts.len() == CONCURRENT_REQUESTS || bytes > limits.buffer_bytes {
                files.extend(try_join_all(mem::take(&mut puts)).await?);
                bytes = 0;
            }
        }
        files.extend(try_join_all(puts).await?);
        Ok(())
    }
}
