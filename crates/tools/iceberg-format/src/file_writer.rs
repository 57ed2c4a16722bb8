//! Encodes rows as a Parquet file in memory.

use std::{mem, sync::Arc};

use bytes::Bytes;
use parquet::{
    basic::{Compression, ZstdLevel},
    column::writer::{ColumnWriter, ColumnWriterImpl},
    data_type::{ByteArray, DataType},
    errors::ParquetError,
    file::{
        properties::{EnabledStatistics, WriterProperties},
        writer::SerializedFileWriter,
    },
    schema::types::SchemaDescriptor,
};

use crate::{
    FormatError,
    columns::{Column, Columns},
    layout::Layout,
    manifest::ColumnStats,
    stats::StatsBuilder,
};

/// Manifests have statistics for this many columns, as Iceberg's own writer does by default.
const STATS_COLUMNS_MAX: usize = 100;
/// A column with more distinct bytes gains little from a dictionary, and pays for hashing them.
const DICTIONARY_BYTES_MAX: usize = 64 << 10;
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
        let mut properties = WriterProperties::builder()
            .set_compression(Compression::ZSTD(ZstdLevel::default()))
            .set_dictionary_page_size_limit(DICTIONARY_BYTES_MAX)
            .set_statistics_enabled(EnabledStatistics::None)
            .set_offset_index_disabled(true);
        let (schema, mut stats) = (SchemaDescriptor::new(Arc::clone(&layout.parquet)), Vec::new());
        for (index, leaf) in layout
            .leaves
            .iter()
            .enumerate()
            .filter(|(_, leaf)| leaf.max.repetition == 0)
            .take(STATS_COLUMNS_MAX)
        {
            stats.push((index, StatsBuilder::new(*leaf)));
            // Parquet's bounds of a byte array would keep each row group's uncompressed values in memory until the file is complete.
            if !leaf.primitive.has_bytes() {
                properties = properties.set_column_statistics_enabled(
                    schema.column(index).path().clone(),
                    EnabledStatistics::Chunk,
                );
            }
        }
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
    pub fn write(&mut self, columns: Columns) -> Result<(), FormatError> {
        if columns.rows == 0 {
            return Ok(());
        }
        self.rows += columns.rows;
        self.stats.iter_mut().for_each(|(index, stats)| stats.add(&columns.columns[*index]));
        let mut group = self.writer.next_row_group()?;
        for column in columns.columns {
            let mut writer = group.next_column()?.expect("the rows have the file's layout");
            write_column(column, writer.untyped())?;
            writer.close()?;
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

fn write_column(mut column: Column, writer: &mut ColumnWriter<'_>) -> Result<usize, ParquetError> {
    fn write<T: DataType>(
        writer: &mut ColumnWriterImpl<'_, T>,
        column: &Column,
        convert: impl FnMut(i64) -> T::T,
    ) -> Result<usize, ParquetError> {
        let values: Vec<_> = column.words.iter().copied().map(convert).collect();
        writer.write_batch(&values, Some(&column.definitions), Some(&column.repetitions))
    }
    let (data, mut start) = (Bytes::from(mem::take(&mut column.data)), 0);
    let mut next_bytes =
        |end: i64| ByteArray::from(data.slice(mem::replace(&mut start, end as usize)..end as usize));
    let float = |word: i64| f64::from_bits(word.cast_unsigned());
    match writer {
        ColumnWriter::BoolColumnWriter(writer) => write(writer, &column, |word| word != 0),
        ColumnWriter::Int32ColumnWriter(writer) => write(writer, &column, |word| word as i32),
        ColumnWriter::Int64ColumnWriter(writer) => write(writer, &column, |word| word),
        ColumnWriter::FloatColumnWriter(writer) => write(writer, &column, |word| float(word) as f32),
        ColumnWriter::DoubleColumnWriter(writer) => write(writer, &column, float),
        ColumnWriter::ByteArrayColumnWriter(writer) => write(writer, &column, next_bytes),
        ColumnWriter::FixedLenByteArrayColumnWriter(writer) => {
            write(writer, &column, |end| next_bytes(end).into())
        }
        ColumnWriter::Int96ColumnWriter(_) => unreachable!("no layout has this type"),
    }
}
