//! The data files that one round adds to a table. Each partition has one open file, and all of them share the memory limits.

use std::{cmp::Reverse, collections::BTreeMap, sync::Arc};

use futures_util::future::try_join_all;
use klamm_env::busy;
use klamm_iceberg_format::{
    Columns, FileWriter, Layout,
    manifest::{Content, Partition},
};

use crate::{
    error::Result,
    file_name::{FileName, RowId},
    memory::Limits,
    table::{CONCURRENT_REQUESTS, LiveFile, Table},
};

struct OpenFile {
    name: FileName,
    writer: FileWriter,
    /// The rows for the next row group.
    buffer: Columns,
}

pub(crate) struct Batch<'a> {
    table: &'a Table,
    layout: Arc<Layout>,
    limits: Limits,
    /// The open files, by the value of their partition.
    open: BTreeMap<Option<i32>, OpenFile>,
    buffered_bytes: usize,
    encoded_bytes: usize,
    /// The files that are complete and stored.
    pub(crate) files: Vec<LiveFile>,
}

impl<'a> Batch<'a> {
    pub(crate) fn new(table: &'a Table, layout: Arc<Layout>, limits: Limits) -> Self {
        Self {
            table,
            layout,
            limits,
            open: BTreeMap::new(),
            buffered_bytes: 0,
            encoded_bytes: 0,
            files: Vec::new(),
        }
    }

    /// Lets `write` append a row to a partition. Returns its result, and the position that such a row has.
    pub(crate) fn append<T>(
        &mut self,
        partition: Option<i32>,
        write: impl FnOnce(&mut Columns) -> T,
    ) -> (T, RowId) {
        let file = self.open.entry(partition).or_insert_with(|| {
            let writer = FileWriter::new(&self.layout);
            self.encoded_bytes += writer.bytes();
            OpenFile { name: self.table.new_name(), writer, buffer: Columns::new(&self.layout) }
        });
        let row = RowId { file: file.name.id, position: (file.writer.rows() + file.buffer.rows()) as u32 };
        let before = file.buffer.bytes();
        let result = write(&mut file.buffer);
        self.buffered_bytes += file.buffer.bytes() - before;
        (result, row)
    }

    /// Returns true if the batch has rows, and all of them are in stored files.
    pub(crate) fn is_stored(&self) -> bool {
        self.open.is_empty() && !self.files.is_empty()
    }

    pub(crate) fn is_over_limit(&self) -> bool {
        self.buffered_bytes > self.limits.buffer_bytes || self.encoded_bytes > self.limits.file_bytes
    }

    /// Returns the partitions of the largest files by `size`, which have half of the total.
    fn larger_half(&self, total: usize, size: fn(&OpenFile) -> usize) -> Vec<Option<i32>> {
        let mut sizes: Vec<_> =
            self.open.iter().map(|(partition, file)| (Reverse(size(file)), *partition)).collect();
        sizes.sort_unstable();
        let mut selected = 0;
        let is_needed = |(Reverse(bytes), _): &(Reverse<usize>, _)| {
            selected += bytes;
            selected - bytes < total / 2
        };
        sizes.into_iter().take_while(is_needed).map(|(_, partition)| partition).collect()
    }

    /// Encodes the largest buffers and stores the largest files, as far as the limits require.
    #[klamm_env::boxed]
    pub(crate) async fn free_memory(&mut self) -> Result<()> {
        if self.buffered_bytes > self.limits.buffer_bytes {
            let is_single = self.open.len() == 1;
            for partition in self.larger_half(self.buffered_bytes, |file| file.buffer.bytes()) {
                let file = self.open.get_mut(&partition).expect("the file is open");
                busy(|| file.writer.write(&file.buffer))?;
                // The limits don't count spare capacity, so only a single buffer may keep it.
                if is_single { file.buffer.clear() } else { drop(file.buffer.take()) }
            }
            self.recount();
        }
        if self.encoded_bytes > self.limits.file_bytes {
            self.close(self.larger_half(self.encoded_bytes, |file| file.writer.bytes())).await?;
        }
        Ok(())
    }

    fn recount(&mut self) {
        self.buffered_bytes = self.open.values().map(|file| file.buffer.bytes()).sum();
        self.encoded_bytes = self.open.values().map(|file| file.writer.bytes()).sum();
    }

    /// Stores all open files, and gives later ones this layout.
    pub(crate) async fn change_layout(&mut self, layout: &Arc<Layout>) -> Result<()> {
        self.layout = Arc::clone(layout);
        self.close(self.open.keys().copied().collect()).await
    }

    /// Stores all open files, and returns all files of the batch.
    pub(crate) async fn finish(mut self) -> Result<Vec<LiveFile>> {
        self.close(self.open.keys().copied().collect()).await?;
        Ok(self.files)
    }

    #[klamm_env::boxed]
    async fn close(&mut self, partitions: Vec<Option<i32>>) -> Result<()> {
        for partitions in partitions.chunks(CONCURRENT_REQUESTS) {
            let mut puts = Vec::new();
            for &value in partitions {
                let OpenFile { name, mut writer, buffer } =
                    self.open.remove(&value).expect("the file is open");
                if writer.rows() + buffer.rows() > 0 {
                    let encoded = busy(|| writer.write(&buffer).and_then(|()| writer.finish()))?;
                    let partition = Partition { spec_id: self.table.metadata.default_spec_id, value };
                    puts.push(self.table.put_file(name, Content::Data, partition, encoded));
                }
            }
            self.files.extend(try_join_all(puts).await?);
        }
        self.recount();
        Ok(())
    }
}
