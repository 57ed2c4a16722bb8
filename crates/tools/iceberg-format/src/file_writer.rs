//! Encodes rows as a Parquet file in memory.

use std::{mem, sync::Arc};

use bytes::Bytes;
use parquet::{
    column::writer::ColumnCloseResult,
    errors::ParquetError,
    file::{properties::WriterProperties, writer::SerializedFileWriter},
};
use zstd::bulk::Compressor;

use crate::{
    FormatError, chunk,
    columns::Columns,
    layout::Layout,
    manifest::ColumnStats,
    stats::{StatsBuilder, chunk_statistics},
};

/// Manifests have statistics for this many columns, as Iceberg's own writer does by default.
const STATS_COLUMNS_MAX: usize = 100;
/// The level of Zstandard. Lower ones omit the entropy coding of literals, which makes files far larger.
const COMPRESSION_LEVEL: i32 = 1;
/// The approximate memory of a column chunk's metadata.
const CHUNK_METADATA_BYTES: usize = 1 << 10;

/// A Parquet file that is being written.
pub struct FileWriter {
    layout: Arc<Layout>,
    writer: SerializedFileWriter<Vec<u8>>,
    pieces: Vec<Bytes>,
    /// Each builder with the position of its column.
    stats: Vec<(usize, StatsBuilder)>,
    rows: usize,
}

/// A complete Parquet file.
pub struct EncodedFile {
    /// The file's content.
    pub pieces: Vec<Bytes>,
    /// The number of its rows.
    pub rows: usize,
    /// The statistics for its manifest entry.
    pub stats: Vec<ColumnStats>,
}

impl FileWriter {
    /// Starts a file.
    pub fn new(layout: &Arc<Layout>) -> Self {
        let properties = WriterProperties::builder().set_offset_index_disabled(true);
        let flat_leaves = layout.leaves.iter().enumerate().filter(|(_, leaf)| leaf.max.repetition == 0);
        let stats = flat_leaves
            .take(STATS_COLUMNS_MAX)
            .map(|(index, leaf)| (index, StatsBuilder::new(*leaf)))
            .collect();
        let writer =
            SerializedFileWriter::new(Vec::new(), Arc::clone(&layout.parquet), Arc::new(properties.build()));
        Self {
            layout: Arc::clone(layout),
            writer: writer.expect("memory takes the header"),
            pieces: Vec::new(),
            stats,
            rows: 0,
        }
    }

    /// Returns the number of rows so far.
    pub fn rows(&self) -> usize {
        self.rows
    }

    /// Returns the approximate memory of the file so far.
    pub fn bytes(&self) -> usize {
        self.writer.bytes_written() + (self.pieces.len() + 1) * self.layout.width() * CHUNK_METADATA_BYTES
    }

    /// Appends the rows as a row group, if there are any.
    pub fn write(&mut self, columns: &Columns) -> Result<(), FormatError> {
        if columns.rows == 0 {
            return Ok(());
        }
        self.rows += columns.rows;
        self.stats.iter_mut().for_each(|(index, stats)| stats.add(&columns.columns[*index]));
        let (mut compressor, mut chunks) =
            (Compressor::new(COMPRESSION_LEVEL).map_err(ParquetError::from)?, Vec::new());
        for (index, column) in columns.columns.iter().enumerate() {
            let descriptor = self.writer.schema_descr().column(index);
            let physical = descriptor.physical_type();
            let (bytes, mut metadata) = chunk::encode(column, descriptor, &mut compressor)?;
            if let Ok(position) = self.stats.binary_search_by_key(&index, |(index, _)| *index) {
                self.stats[position].1.bytes += bytes.len();
                if let Some(statistics) = chunk_statistics(column, physical) {
                    metadata = metadata.set_statistics(statistics);
                }
            }
            chunks.push((bytes, metadata.build()?));
        }
        let magic_bytes = if self.pieces.is_empty() { self.writer.bytes_written() } else { 0 };
        self.writer
            .inner_mut()
            .reserve_exact(magic_bytes + chunks.iter().map(|(bytes, _)| bytes.len()).sum::<usize>());
        let mut group = self.writer.next_row_group()?;
        for (bytes, metadata) in chunks {
            let result = ColumnCloseResult {
                bytes_written: bytes.len() as u64,
                rows_written: columns.rows as u64,
                metadata,
                bloom_filter: None,
                column_index: None,
                offset_index: None,
            };
            group.append_column(&bytes, result)?;
        }
        group.close()?;
        self.take_piece()
    }

    fn take_piece(&mut self) -> Result<(), FormatError> {
        self.writer.flush().map_err(ParquetError::from)?;
        self.pieces.push(mem::take(self.writer.inner_mut()).into_boxed_slice().into());
        Ok(())
    }

    /// Completes the file.
    pub fn finish(mut self) -> Result<EncodedFile, FormatError> {
        self.writer.finish()?;
        self.take_piece()?;
        let stats = self.stats.iter().map(|(_, stats)| stats.finish());
        Ok(EncodedFile { stats: stats.collect(), pieces: self.pieces, rows: self.rows })
    }
}
