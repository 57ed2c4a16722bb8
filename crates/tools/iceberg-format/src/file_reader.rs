//! Decodes a Parquet file by byte ranges. Its rows take the table's current layout, which may have more and wider columns.

use std::{collections::BTreeMap, ops::Range, sync::Arc};

use bytes::{Buf as _, Bytes, buf::Reader};
use parquet::{
    column::reader::{ColumnReader, ColumnReaderImpl, get_column_reader},
    data_type::DataType,
    errors::ParquetError,
    file::{
        metadata::{ColumnChunkMetaData, ParquetMetaData, ParquetMetaDataReader},
        reader::{ChunkReader, Length},
        serialized_reader::SerializedPageReader,
    },
};

use crate::{
    FormatError,
    columns::{Cell, Column, Columns, signed_number, with_number_cell},
    layout::{Layout, Levels},
};

/// The size of the metadata's length and the magic bytes at the end of a file.
const TRAILER_BYTES: usize = 8;
/// The rows of a slice times its columns.
const SLICE_VALUES: usize = 128 << 10;
const INVALID_FOOTER: FormatError = FormatError::Invalid("footer");

/// The metadata of a Parquet file.
pub struct Footer {
    metadata: ParquetMetaData,
    /// The position of each column in the file, by its field's id.
    positions: BTreeMap<i32, usize>,
}

impl Footer {
    /// Returns the size of the footer of a file that ends with `tail`.
    pub fn size(tail: &[u8]) -> Result<usize, FormatError> {
        let length = tail.strip_suffix(b"PAR1").and_then(<[u8]>::last_chunk).ok_or(INVALID_FOOTER)?;
        Ok(u32::from_le_bytes(*length) as usize + TRAILER_BYTES)
    }

    /// Decodes the footer at the end of `tail`, and checks that the file has this many rows.
    pub fn decode(tail: &[u8], rows: u64) -> Result<Self, FormatError> {
        let start = tail.len().checked_sub(Self::size(tail)?).ok_or(INVALID_FOOTER)?;
        let metadata = ParquetMetaDataReader::decode_metadata(&tail[start..tail.len() - TRAILER_BYTES])?;
        if metadata.row_groups().iter().map(|group| i128::from(group.num_rows().unsigned_abs())).sum::<i128>()
            != i128::from(rows)
        {
            return Err(FormatError::Invalid("number of rows"));
        }
        let columns = metadata.file_metadata().schema_descr().columns().iter();
        let ids = columns
            .map(|column| column.self_type().get_basic_info())
            .map(|info| info.has_id().then(|| info.id()));
        let positions = ids.zip(0..).map(|(id, position)| Some((id?, position))).collect::<Option<_>>();
        Ok(Self { positions: positions.ok_or(INVALID_FOOTER)?, metadata })
    }

    /// Returns the number of row groups.
    pub fn row_groups(&self) -> usize {
        self.metadata.num_row_groups()
    }

    /// Returns the number of rows in a row group.
    pub fn rows(&self, group: usize) -> usize {
        self.metadata.row_group(group).num_rows() as usize
    }

    fn chunk(&self, group: usize, id: i32) -> Option<&ColumnChunkMetaData> {
        Some(self.metadata.row_group(group).column(*self.positions.get(&id)?))
    }

    /// Returns the part of the file that has the layout's columns of a row group.
    pub fn range(&self, group: usize, layout: &Layout) -> Range<u64> {
        let chunks = layout.leaves.iter().filter_map(|leaf| self.chunk(group, leaf.id));
        let ranges = chunks.map(ColumnChunkMetaData::byte_range).map(|(start, bytes)| start..start + bytes);
        ranges.reduce(|a, b| a.start.min(b.start)..a.end.max(b.end)).unwrap_or_default()
    }

    /// Decodes a row group from the `bytes` at its [`Self::range`]. It yields slices, because the layout may be far wider than the file.
    pub fn read(
        &self,
        group: usize,
        layout: &Arc<Layout>,
        bytes: Bytes,
    ) -> Result<impl Iterator<Item = Result<Columns, FormatError>>, FormatError> {
        let part = Arc::new(FilePart { start: self.range(group, layout).start, bytes });
        let rows = self.rows(group);
        let open = |chunk: &ColumnChunkMetaData| {
            let pages = SerializedPageReader::new(Arc::clone(&part), chunk, rows, None);
            pages.map(|pages| get_column_reader(chunk.column_descr_ptr(), Box::new(pages)))
        };
        let readers = layout.leaves.iter().map(|leaf| self.chunk(group, leaf.id).map(open).transpose());
        let (mut readers, slice_rows) =
            (readers.collect::<Result<Vec<_>, _>>()?, SLICE_VALUES / layout.width());
        Ok((0..rows)
            .step_by(slice_rows)
            .map(move |first| read_slice(&mut readers, layout, slice_rows.min(rows - first))))
    }
}

fn read_slice(
    readers: &mut [Option<ColumnReader>],
    layout: &Arc<Layout>,
    rows: usize,
) -> Result<Columns, FormatError> {
    let (mut columns, is_stored) =
        (Columns::new(layout), readers.iter().map(Option::is_some).collect::<Vec<_>>());
    for (column, reader) in columns.columns.iter_mut().zip(readers) {
        if let Some(reader) = reader {
            read_column(reader, rows, column)?;
        }
    }
    for leaf in (0..layout.width()).filter(|leaf| !is_stored[*leaf]) {
        fill_with_nulls(&mut columns, leaf, &is_stored);
    }
    columns.rows = rows;
    columns.recount_bytes();
    Ok(columns)
}

/// Fills a column that is newer than the file. It has a null for each instance of the innermost enclosing field that the file has.
fn fill_with_nulls(columns: &mut Columns, leaf: usize, is_stored: &[bool]) {
    let enclosing = columns.layout.fields.values().filter(|field| field.leaves.contains(&leaf));
    let stored =
        enclosing.filter_map(|field| Some((field.max, field.leaves.clone().find(|leaf| is_stored[*leaf])?)));
    let (max, sibling) = stored.max_by_key(|(max, _)| max.definition).unwrap_or_default();
    let instances = columns.columns[sibling].cells().map(|(levels, _)| levels);
    for levels in instances.filter(|levels| levels.repetition <= max.repetition).collect::<Vec<_>>() {
        columns.columns[leaf]
            .push_levels(Levels { definition: levels.definition.min(max.definition), ..levels });
    }
}

fn read_column(reader: &mut ColumnReader, rows: usize, column: &mut Column) -> Result<(), FormatError> {
    fn read<T: DataType>(
        reader: &mut ColumnReaderImpl<T>,
        rows: usize,
        column: &mut Column,
        push: fn(&mut Column, T::T),
    ) -> Result<(), FormatError> {
        let mut values = Vec::new();
        let (read_rows, _, levels) = reader.read_records(
            rows,
            Some(&mut column.definitions),
            Some(&mut column.repetitions),
            &mut values,
        )?;
        // Parquet does not store levels that are always zero.
        column.definitions.resize(levels, 0);
        column.repetitions.resize(if column.leaf.max.repetition > 0 { levels } else { 0 }, 0);
        values.into_iter().for_each(|value| push(column, value));
        if read_rows == rows { Ok(()) } else { Err(FormatError::Invalid("number of rows")) }
    }
    fn push_number(column: &mut Column, number: impl Into<i128>) {
        with_number_cell(column.leaf.primitive, number.into(), |cell| column.push_cell(cell));
    }
    fn push_float(column: &mut Column, number: impl Into<f64>) {
        column.push_cell(Cell::Word(number.into().to_bits().cast_signed()));
    }
    match reader {
        ColumnReader::BoolColumnReader(reader) => read(reader, rows, column, push_number),
        ColumnReader::Int32ColumnReader(reader) => read(reader, rows, column, push_number),
        ColumnReader::Int64ColumnReader(reader) => read(reader, rows, column, push_number),
        ColumnReader::FloatColumnReader(reader) => read(reader, rows, column, push_float),
        ColumnReader::DoubleColumnReader(reader) => read(reader, rows, column, push_float),
        ColumnReader::ByteArrayColumnReader(reader) => {
            read(reader, rows, column, |column, value| column.push_cell(Cell::Bytes(value.data())))
        }
        ColumnReader::FixedLenByteArrayColumnReader(reader) => {
            read(reader, rows, column, |column, value| push_number(column, signed_number(value.data())))
        }
        ColumnReader::Int96ColumnReader(_) => Err(FormatError::Invalid("column type")),
    }
}

/// The bytes of a file from the position `start` on.
struct FilePart {
    start: u64,
    bytes: Bytes,
}

impl Length for FilePart {
    fn len(&self) -> u64 {
        self.start + self.bytes.len() as u64
    }
}

impl ChunkReader for FilePart {
    type T = Reader<Bytes>;

    fn get_read(&self, start: u64) -> Result<Self::T, ParquetError> {
        Ok(self.get_bytes(start, self.len().saturating_sub(start) as usize)?.reader())
    }

    fn get_bytes(&self, start: u64, length: usize) -> Result<Bytes, ParquetError> {
        self.bytes.get_bytes(start.saturating_sub(self.start), length)
    }
}
