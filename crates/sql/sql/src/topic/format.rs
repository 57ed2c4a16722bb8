//! Encodes and decodes record values in each of the topic formats.

pub(super) mod avro;
pub(super) mod csv;
mod maps;

use std::sync::Arc;

use bytes::Bytes;
use datafusion::{
    arrow::{
        array::{ArrayRef, AsArray as _, BinaryArray, RecordBatch, StringArray},
        compute::cast,
        datatypes::{DataType, Field, Fields},
    },
    common::internal_err,
    error::Result,
};
use klamm_client::Record;
use klamm_sql_core::{
    bytes::{from_text, to_text},
    json::{self, DecodedColumns, ObjectDecoder},
    text_files::TopicCsvDialect,
};

use crate::entry::{TopicLayout, ValueFormat};

impl TopicLayout {
    /// Encodes rows like [`ValueFormat::encode`], but writes CSV in this layout's dialect.
    pub(super) fn encode(&self, rows: &RecordBatch) -> Result<Vec<Record>> {
        match &self.format {
            ValueFormat::Csv => Ok(csv::encode(&self.dialect, rows)?.into_iter().map(Record::new).collect()),
            other => other.encode(rows),
        }
    }

    /// Decodes the `wanted` subset of the columns `all`. Values with a registry's schema id must already have been resolved.
    pub(super) fn decode(&self, all: &Fields, wanted: &Fields, records: &[Record]) -> Result<DecodedColumns> {
        let values = records.iter().map(|record| record.value.as_deref());
        let raw = |field: &Arc<Field>| {
            let parts = records
                .iter()
                .map(|record| if field.name() == "key" { &record.key } else { &record.value }.as_deref());
            if self.format == ValueFormat::Text {
                to_text_array(parts)
            } else {
                Arc::new(parts.collect::<BinaryArray>())
            }
        };
        let reader = ObjectDecoder { all, wanted, inference: self.inference.as_deref() };
        match &self.format {
            ValueFormat::Json => reader.decode(values),
            ValueFormat::Csv => csv::decode(&self.dialect, &self.earlier_widths, reader, values),
            ValueFormat::Avro(schema) | ValueFormat::AvroConfluent(schema) => {
                avro::decode(schema, wanted, &values.collect::<Vec<_>>())
            }
            ValueFormat::Registry(_) => maps::decode(all, wanted, values),
            ValueFormat::Text | ValueFormat::Bytes => {
                Ok(DecodedColumns { columns: wanted.iter().map(raw).collect(), ..DecodedColumns::default() })
            }
        }
    }
}

impl ValueFormat {
    /// Encodes each row as a record. `rows` must have all columns of the layout.
    pub(crate) fn encode(&self, rows: &RecordBatch) -> Result<Vec<Record>> {
        let values = match self {
            Self::Json => {
                let lines = Bytes::from(json::lines(rows)?);
                lines
                    .split(|byte| *byte == b'\n')
                    .take(rows.num_rows())
                    .map(|line| lines.slice_ref(line))
                    .collect()
            }
            Self::Csv => csv::encode(&TopicCsvDialect::default(), rows)?,
            Self::Avro(schema) => avro::encode(schema, rows)?,
            Self::AvroConfluent(_) | Self::Registry(_) => {
                return internal_err!("framed records need a schema of the registry");
            }
            Self::Text | Self::Bytes => {
                let pairs =
                    column_as_bytes(rows.column(0))?.into_iter().zip(column_as_bytes(rows.column(1))?);
                return Ok(pairs.map(|(key, value)| Record { key, value, ..Record::default() }).collect());
            }
        };
        Ok(values.into_iter().map(Record::new).collect())
    }
}

/// Converts keys or values to a string array. Bytes that are not text are shown in hexadecimal.
pub(crate) fn to_text_array<'a>(parts: impl Iterator<Item = Option<&'a [u8]>>) -> ArrayRef {
    Arc::new(parts.map(|bytes| bytes.map(to_text)).collect::<StringArray>())
}

/// Returns the bytes of a column of keys or values. It is the inverse of [`to_text_array`].
pub(crate) fn column_as_bytes(column: &ArrayRef) -> Result<Vec<Option<Bytes>>> {
    if column.data_type().is_string() {
        let strings = cast(column, &DataType::Utf8)?;
        return Ok(strings
            .as_string::<i32>()
            .iter()
            .map(|text| Some(from_text(text?).into_owned().into()))
            .collect());
    }
    Ok(cast(column, &DataType::Binary)?
        .as_binary::<i32>()
        .iter()
        .map(|bytes| bytes.map(Bytes::copy_from_slice))
        .collect())
}
