//! Reads the rows of a table's Parquet files, with one row group in memory at a time.

use std::{ops::Range, sync::Arc};

use bytes::Bytes;
use futures_util::future::try_join_all;
use klamm_env::busy;
use klamm_iceberg_format::{Columns, Footer, Layout, manifest::TableFile};

use crate::{
    error::{Error, Result},
    file_name::{FileId, RowId},
    table::{CONCURRENT_REQUESTS, LiveFile, Table},
};

/// The first read of a file. It has most footers, and all of a small file.
const TAIL_BYTES: u64 = 256 << 10;

/// Receives consecutive rows of a file, and the position of the first. It may block.
type Consumer<'a> = dyn FnMut(RowId, &Columns) -> Result<()> + Send + 'a;

/// A file whose footer has been read.
pub(crate) struct FileReader<'a> {
    table: &'a Table,
    id: FileId,
    file: TableFile,
    tail: Bytes,
    footer: Footer,
}

/// A row group's index, and the positions of its rows.
pub(crate) type RowGroup = (usize, Range<u32>);

impl Table {
    /// Passes all rows of these files to `consume`, in order.
    #[klamm_env::boxed]
    pub(crate) async fn scan(
        &self,
        ids: &[FileId],
        layout: &Arc<Layout>,
        consume: &mut Consumer<'_>,
    ) -> Result<()> {
        for ids in ids.chunks(CONCURRENT_REQUESTS) {
            for reader in try_join_all(ids.iter().map(|id| self.open_file(&self.files[id]))).await? {
                for group in reader.row_groups() {
                    reader.read(&group, layout, consume).await?;
                }
            }
        }
        Ok(())
    }

    /// Opens a current file, or one that was written for the next commit.
    pub(crate) async fn open_file(&self, live: &LiveFile) -> Result<FileReader<'_>> {
        let (file, damaged) = (&live.file, Error::damaged(&live.file.path));
        let last = |bytes: u64| self.get_range(&file.path, file.bytes.saturating_sub(bytes)..file.bytes);
        let mut tail = last(TAIL_BYTES).await?;
        let footer_bytes = Footer::size(&tail).map_err(&damaged)?;
        if footer_bytes > tail.len() {
            tail = last(footer_bytes as u64).await?;
        }
        let footer = Footer::decode(&tail, file.rows).map_err(&damaged)?;
        Ok(FileReader { table: self, id: live.name.id, file: file.clone(), tail, footer })
    }
}

impl FileReader<'_> {
    pub(crate) fn row_groups(&self) -> Vec<RowGroup> {
        let mut end = 0;
        let next = |index| {
            let start = end;
            end += self.footer.rows(index) as u32;
            (index, start..end)
        };
        (0..self.footer.row_groups()).map(next).collect()
    }

    pub(crate) async fn read(
        &self,
        (index, rows): &RowGroup,
        layout: &Arc<Layout>,
        consume: &mut Consumer<'_>,
    ) -> Result<()> {
        let (Self { file, tail, footer, .. }, damaged) = (self, Error::damaged(&self.file.path));
        let (range, mut first) =
            (footer.range(*index, layout), RowId { file: self.id, position: rows.start });
        let bytes = match range.start.checked_sub(file.bytes - tail.len() as u64) {
            Some(start) => tail.slice(tail.len().min(start as usize)..),
            None => self.table.get_range(&file.path, range).await?,
        };
        busy(|| {
            footer.read(*index, layout, bytes).map_err(&damaged)?.try_for_each(|columns| {
                let columns = columns.map_err(&damaged)?;
                consume(first, &columns).map(|()| first.position += columns.rows() as u32)
            })
        })
    }
}
