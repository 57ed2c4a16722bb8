//! Reads the rows of a table's Parquet files, with one row group in memory at a time.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::try_join_all;
use klamm_env::busy;
use klamm_iceberg_format::{Columns, Footer, Layout, manifest::TableFile};

use crate::{
    error::{Error, Result},
    file_name::{FileId, RowId},
    table::{CONCURRENT_REQUESTS, Table},
};

/// The first read of a file. It has most footers, and all of a small file.
const TAIL_BYTES: u64 = 256 << 10;

/// Receives consecutive rows of a file, and the position of the first. It may block.
type Consumer<'a> = dyn FnMut(RowId, &Columns) -> Result<()> + Send + 'a;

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
            let tails =
                try_join_all(ids.iter().map(|id| self.tail(&self.files[id].file, TAIL_BYTES))).await?;
            for (id, tail) in ids.iter().zip(tails) {
                self.scan_file(*id, tail, layout, consume).await?;
            }
        }
        Ok(())
    }

    async fn tail(&self, file: &TableFile, bytes: u64) -> Result<Bytes> {
        self.folder.get_range(&file.path, file.bytes.saturating_sub(bytes)..file.bytes).await
    }

    async fn scan_file(
        &self,
        id: FileId,
        mut tail: Bytes,
        layout: &Arc<Layout>,
        consume: &mut Consumer<'_>,
    ) -> Result<()> {
        let (file, mut first) = (&self.files[&id].file, RowId { file: id, position: 0 });
        let damaged = Error::damaged(&file.path);
        let footer_bytes = Footer::size(&tail).map_err(&damaged)?;
        if footer_bytes > tail.len() {
            tail = self.tail(file, footer_bytes as u64).await?;
        }
        let footer = Footer::decode(&tail, file.rows).map_err(&damaged)?;
        for group in 0..footer.row_groups() {
            let range = footer.range(group, layout);
            let bytes = match range.start.checked_sub(file.bytes - tail.len() as u64) {
                Some(start) => tail.slice(tail.len().min(start as usize)..),
                None => self.folder.get_range(&file.path, range).await?,
            };
            busy(|| {
                footer.read(group, layout, bytes).map_err(&damaged)?.try_for_each(|columns| {
                    let columns = columns.map_err(&damaged)?;
                    consume(first, &columns).map(|()| first.position += columns.rows() as u32)
                })
            })?;
        }
        Ok(())
    }
}
