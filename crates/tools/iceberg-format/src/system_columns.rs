//! The columns that come from no registry: those of a Kafka record, of the error table, and of position delete files.

use std::{ops::Range, sync::Arc};

use bytes::Bytes;

use crate::{
    columns::{Cell, Columns},
    layout::{Layout, Levels},
    rows::RowIndex,
    schema::{Field, Primitive, Type},
};

// The positions of the leaf columns. The first four are also the positions of their fields.
const PARTITION: usize = 0;
const OFFSET: usize = 1;
const TIMESTAMP: usize = 2;
pub(crate) const KEY: usize = 3;
const HEADER_KEY: usize = 4;
const HEADER_VALUE: usize = 5;
const REJECTED_VALUE: usize = 6;
const REJECTION_REASON: usize = 7;

pub(crate) const TIMESTAMP_FIELD_ID: i32 = 3;
pub(crate) const LAST_FIELD_ID: i32 = 8;
/// Iceberg's reserved id of the column `file_path` in a position delete file.
pub(crate) const DELETE_PATH_FIELD_ID: i32 = 2_147_483_546;
/// The years 1 to 9999, which all readers can show.
pub(crate) const TIMESTAMP_RANGE_MS: Range<i64> = -62_135_596_800_000..253_402_300_800_000;

/// A Kafka record with its position.
#[derive(Debug, Clone, Copy, Default)]
pub struct KafkaRecord<'a> {
    /// The partition's index.
    pub partition: i32,
    /// The record's offset.
    pub offset: i64,
    /// Milliseconds since 1970, or -1 for none.
    pub timestamp_ms: i64,
    /// The key.
    pub key: Option<&'a [u8]>,
    /// The value.
    pub value: Option<&'a [u8]>,
    /// The headers.
    pub headers: &'a [(String, Option<Bytes>)],
}

impl KafkaRecord<'_> {
    /// Returns the timestamp, if the record has one that a table can hold.
    pub fn valid_timestamp_ms(&self) -> Option<i64> {
        Some(self.timestamp_ms).filter(|ms| *ms != -1 && TIMESTAMP_RANGE_MS.contains(ms))
    }

    pub(crate) fn timestamp_ns(&self) -> i64 {
        self.timestamp_ms.max(0).saturating_mul(1_000_000)
    }

    /// Starts a row with the columns that every table has.
    pub(crate) fn start_row(&self, columns: &mut Columns) {
        columns.push(PARTITION, 0, Cell::Word(self.partition.into()));
        columns.push(OFFSET, 0, Cell::Word(self.offset));
        if let Some(timestamp_ms) = self.valid_timestamp_ms() {
            columns.push(TIMESTAMP, 0, Cell::Word(timestamp_ms * 1000));
        }
        if let Some(key) = self.key {
            columns.push(KEY, 0, Cell::Bytes(key));
        }
        if self.headers.is_empty() {
            columns.push_nulls([HEADER_KEY, HEADER_VALUE], Levels { definition: 1, repetition: 0 });
        }
        for (index, (key, value)) in self.headers.iter().enumerate() {
            let repetition = i16::from(index > 0);
            columns.push(HEADER_KEY, repetition, Cell::Bytes(key.as_bytes()));
            match value {
                Some(value) => columns.push(HEADER_VALUE, repetition, Cell::Bytes(value)),
                None => columns.push_nulls([HEADER_VALUE], Levels { definition: 3, repetition }),
            }
        }
    }

    /// Appends the record to columns of the error table.
    pub fn append_rejected(&self, reason: &str, columns: &mut Columns) {
        self.start_row(columns);
        if let Some(value) = self.value {
            columns.push(REJECTED_VALUE, 0, Cell::Bytes(value));
        }
        columns.push(REJECTION_REASON, 0, Cell::Bytes(reason.as_bytes()));
        columns.finish_row();
    }
}

pub(crate) fn kafka_fields() -> Vec<Field> {
    let header = vec![
        Field::optional(7, "key", Primitive::String),
        Field::optional(LAST_FIELD_ID, "value", Primitive::Binary),
    ];
    vec![
        Field::required(1, "kafka_partition", Primitive::Int),
        Field::required(2, "kafka_offset", Primitive::Long),
        Field::optional(TIMESTAMP_FIELD_ID, "kafka_timestamp", Primitive::Timestamptz),
        Field::optional(4, "kafka_key", Primitive::Binary),
        Field::optional(
            5,
            "kafka_headers",
            Type::List(Box::new(Field::optional(6, "element", Type::Struct(header)))),
        ),
    ]
}

/// Iterates over the partition, the offset and the timestamp in milliseconds of each row. A missing timestamp is -1.
pub fn places(columns: &Columns) -> impl Iterator<Item = (i32, i64, i64)> {
    let rows =
        columns.words(PARTITION).flatten().zip(columns.words(OFFSET).flatten()).zip(columns.words(TIMESTAMP));
    rows.map(|((partition, offset), micros)| {
        (partition as i32, offset, micros.map_or(-1, |micros| micros / 1000))
    })
}

/// A row of the error table.
pub struct RejectedRecord {
    place: (i32, i64, i64),
    key: Option<Bytes>,
    value: Option<Bytes>,
    headers: Vec<(String, Option<Bytes>)>,
    /// The reason.
    pub error: String,
}

impl RejectedRecord {
    /// Reads the rows of an error table.
    pub fn read(columns: &Columns) -> Vec<Self> {
        let rows = RowIndex::new(columns);
        let bytes = |(_, cell): (Levels, Option<Cell<'_>>)| {
            if let Cell::Bytes(bytes) = cell? { Some(Bytes::copy_from_slice(bytes)) } else { None }
        };
        let read = |(row, place)| {
            let headers =
                rows.cells(HEADER_KEY, row).map(bytes).zip(rows.cells(HEADER_VALUE, row).map(bytes));
            Self {
                place,
                key: rows.cells(KEY, row).find_map(bytes),
                value: rows.cells(REJECTED_VALUE, row).find_map(bytes),
                headers: headers
                    .filter_map(|(name, value)| Some((String::from_utf8_lossy(&name?).into_owned(), value)))
                    .collect(),
                error: String::from_utf8_lossy(rows.bytes(REJECTION_REASON, row)).into_owned(),
            }
        };
        places(columns).enumerate().map(read).collect()
    }

    /// Returns the record.
    pub fn record(&self) -> KafkaRecord<'_> {
        let (partition, offset, timestamp_ms) = self.place;
        KafkaRecord {
            partition,
            offset,
            timestamp_ms,
            key: self.key.as_deref(),
            value: self.value.as_deref(),
            headers: &self.headers,
        }
    }
}

/// Returns the layout of a position delete file.
pub fn delete_layout() -> Arc<Layout> {
    Layout::new(&[
        Field::required(DELETE_PATH_FIELD_ID, "file_path", Primitive::String),
        Field::required(DELETE_PATH_FIELD_ID - 1, "pos", Primitive::Long),
    ])
}

/// Appends a row to a position delete file. Rows must be sorted by path and position.
pub fn append_delete(path: &str, position: u32, columns: &mut Columns) {
    columns.push(0, 0, Cell::Bytes(path.as_bytes()));
    columns.push(1, 0, Cell::Word(position.into()));
    columns.finish_row();
}

/// Iterates over the paths and positions in a position delete file.
pub fn deletes(columns: &Columns) -> impl Iterator<Item = (&[u8], u32)> {
    columns.byte_values(0).zip(columns.words(1).flatten().map(|position| position as u32))
}
