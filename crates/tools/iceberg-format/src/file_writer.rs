//! Encodes rows as a Parquet file in memory.

use std::{mem, sync::Arc};

use bytes::Bytes;
use parquet::{
    basic::{Compression, ZstdLevel},
    column::writer::{ColumnWriter, ColumnWriterImpl},
    data_type::{ByteArray, DataType},
    errors::ParquetError,
    file::{
        metadata::RowGroupMetaData,
        properties::{EnabledStatistics, WriterProperties},
        statistics::Statistics,
        writer::SerializedFileWriter,
    },
};

use crate::{
    FormatError,
    columns::{Column, Columns},
    layout::{Layout, Leaf},
    manifest::ColumnStats,
    schema::Primitive,
    system_columns::DELETE_PATH_FIELD_ID,
};

/// Manifests have statistics for this many columns, as Iceberg's own writer does by default.
const STATS_COLUMNS_MAX: usize = 100;
const BOUND_BYTES_MAX: usize = 16;
/// A column with more distinct bytes gains little from a dictionary, and pays for hashing them.
const DICTIONARY_BYTES_MAX: usize = 64 << 10;
/// The approximate memory of a column chunk's metadata.
const CHUNK_METADATA_BYTES: usize = 1 << 10;

/// A Parquet file that is being written.
pub struct FileWriter {
    layout: Arc<Layout>,
    writer: SerializedFileWriter<Vec<u8>>,
    pieces: Vec<Bytes>,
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
        // Readers find a data file's deletes by the bounds of the paths, so those stay complete.
        let bound_bytes_max = (layout.leaves[0].id != DELETE_PATH_FIELD_ID).then_some(BOUND_BYTES_MAX);
        let properties = WriterProperties::builder()
            .set_compression(Compression::ZSTD(ZstdLevel::default()))
            .set_dictionary_page_size_limit(DICTIONARY_BYTES_MAX)
            .set_statistics_enabled(EnabledStatistics::Chunk)
            .set_statistics_truncate_length(bound_bytes_max)
            .set_offset_index_disabled(true);
        let writer =
            SerializedFileWriter::new(Vec::new(), Arc::clone(&layout.parquet), Arc::new(properties.build()));
        Self {
            layout: Arc::clone(layout),
            writer: writer.expect("memory takes the header"),
            pieces: Vec::new(),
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
        let metadata = self.writer.finish()?;
        self.take_piece()?;
        let leaves = self.layout.leaves.iter().enumerate().filter(|(_, leaf)| leaf.max.repetition == 0);
        let stats = leaves
            .take(STATS_COLUMNS_MAX)
            .filter_map(|(index, leaf)| column_stats(metadata.row_groups(), index, leaf));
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

fn column_stats(groups: &[RowGroupMetaData], index: usize, leaf: &Leaf) -> Option<ColumnStats> {
    let all: Vec<_> = groups.iter().map(|group| group.column(index).statistics()).collect::<Option<_>>()?;
    let nulls = all.iter().map(|stats| stats.null_count_opt()).sum::<Option<u64>>()? as i64;
    Some(ColumnStats { id: leaf.id, nulls, bounds: bounds(&all, leaf.primitive) })
}

/// Returns a column's bounds in Iceberg's serialization. Floats have none, because readers would skip files that have NaNs beyond them.
fn bounds(all: &[&Statistics], primitive: Primitive) -> Option<[Vec<u8>; 2]> {
    let number = |bytes: &[u8]| match primitive.fixed_bytes() {
        Some(_) => signed_number(bytes.iter()),
        None => signed_number(bytes.iter().rev()),
    };
    let compare = |a: &&[u8], b: &&[u8]| match primitive {
        Primitive::String | Primitive::Binary => a.cmp(b),
        _ => number(a).cmp(&number(b)),
    };
    let lower = all.iter().filter_map(|stats| stats.min_bytes_opt()).min_by(compare)?;
    let upper = all.iter().filter_map(|stats| stats.max_bytes_opt()).max_by(compare)?;
    match primitive {
        Primitive::Float | Primitive::Double => None,
        Primitive::Decimal { .. } => Some([lower, upper].map(number).map(|unscaled| {
            let sign_bits = unscaled.leading_zeros().max(unscaled.leading_ones());
            unscaled.to_be_bytes()[(sign_bits as usize - 1) / 8..].to_vec()
        })),
        // A value that starts with the highest bytes has no shorter upper bound.
        _ => (upper.len() <= 4 << 10).then(|| [lower.to_vec(), upper.to_vec()]),
    }
}

/// Reads a number in two's complement, starting at its most significant byte.
pub(crate) fn signed_number<'a>(mut bytes: impl Iterator<Item = &'a u8>) -> i128 {
    let first = bytes.next().map_or(0, |byte| byte.cast_signed().into());
    bytes.fold(first, |number, byte| number << 8 | i128::from(*byte))
}
