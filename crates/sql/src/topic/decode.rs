//! Makes columns of records.
//!
//! Contract: one row for each record. What can't be read of a value is NULL, and `_decode_error` has the reason.

use std::{iter::repeat_n, sync::Arc};

use bytes::Bytes;
use datafusion::{
    arrow::{
        array::{
            ArrayRef, Int32Array, Int64Array, MapBuilder, RecordBatch, RecordBatchOptions, StringArray,
            StringBuilder, TimestampNanosecondArray,
        },
        datatypes::{Field, Fields, SchemaRef},
    },
    error::Result,
};
use klamm_client::{Record, TopicPartition};
use klamm_sql_core::json::Decoded;

use super::{format::texts, hidden};
use crate::entry::Format;

/// Makes the wanted columns.
#[derive(Debug)]
pub(crate) struct Decoder {
    schema: SchemaRef,
    format: Format,
    /// The fields that values have.
    all: Fields,
    /// Those that are decoded.
    wanted: Fields,
}

impl Decoder {
    pub(super) fn new(schema: SchemaRef, format: Format, all: Fields) -> Self {
        let has = |name: &str| schema.column_with_name(name).is_some();
        // A record's error must not depend on the other columns of the query.
        let wanted =
            all.iter().filter(|field| has(field.name()) || has(hidden::DECODE_ERROR)).cloned().collect();
        Self { schema, format, all, wanted }
    }

    pub(super) fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    /// Whether the wanted columns show bytes of these records as text that are not UTF-8.
    pub(super) fn replaces_bytes(&self, records: &[Record]) -> bool {
        let is_text = |own: &str, hidden: &str| {
            self.schema.column_with_name(hidden).is_some()
                || matches!(self.format, Format::Text) && self.schema.column_with_name(own).is_some()
        };
        let (keys, values) = (is_text("key", hidden::KEY), is_text("value", hidden::VALUE));
        let headers = self.schema.column_with_name(hidden::HEADERS).is_some();
        let is_binary =
            |part: &Option<Bytes>| part.as_deref().is_some_and(|bytes| str::from_utf8(bytes).is_err());
        records.iter().any(|record| {
            keys && is_binary(&record.key)
                || values && is_binary(&record.value)
                || headers && record.headers.iter().any(|(_, value)| is_binary(value))
        })
    }

    pub(crate) fn decode(&self, of: &TopicPartition, records: &[Record]) -> Result<RecordBatch> {
        let decoded = if self.wanted.is_empty() {
            Decoded::default()
        } else {
            self.format.decode(&self.all, &self.wanted, records)?
        };
        let columns = self.schema.fields().iter().map(|field| match self.wanted.find(field.name()) {
            Some((index, _)) => Arc::clone(&decoded.columns[index]),
            None => hidden_column(field.name(), of, records, &decoded.errors),
        });
        // Without columns, rows are still counted.
        let options = RecordBatchOptions::new().with_row_count(Some(records.len()));
        Ok(RecordBatch::try_new_with_options(Arc::clone(&self.schema), columns.collect(), &options)?)
    }
}

pub(super) fn hidden_fields() -> [Field; 8] {
    hidden::ALL.map(|name| {
        Field::new(name, hidden_column(name, &TopicPartition::new("", 0), &[], &[]).data_type().clone(), true)
    })
}

fn hidden_column(
    name: &str,
    of: &TopicPartition,
    records: &[Record],
    errors: &[(usize, String)],
) -> ArrayRef {
    match name {
        hidden::TOPIC => Arc::new(StringArray::from_iter_values(repeat_n(&of.topic, records.len()))),
        hidden::PARTITION => Arc::new(Int32Array::from_value(of.partition, records.len())),
        hidden::OFFSET => Arc::new(Int64Array::from_iter_values(records.iter().map(|record| record.offset))),
        hidden::TIMESTAMP => {
            let nanos = records.iter().map(|record| {
                record.timestamp_ms.checked_mul(1_000_000).filter(|_| record.timestamp_ms != -1)
            });
            Arc::new(nanos.collect::<TimestampNanosecondArray>().with_timezone_utc())
        }
        hidden::KEY => texts(records.iter().map(|record| record.key.as_deref())),
        hidden::VALUE => texts(records.iter().map(|record| record.value.as_deref())),
        hidden::HEADERS => {
            let mut map = MapBuilder::new(None, StringBuilder::new(), StringBuilder::new());
            for record in records {
                for (name, value) in &record.headers {
                    map.keys().append_value(name);
                    map.values().append_option(value.as_deref().map(String::from_utf8_lossy));
                }
                map.append(true).expect("each key has a value");
            }
            Arc::new(map.finish())
        }
        hidden::DECODE_ERROR => {
            let mut first = vec![None; records.len()];
            errors.iter().rev().for_each(|(row, why)| first[*row] = Some(&**why));
            Arc::new(StringArray::from(first))
        }
        _ => unreachable!("{name} is a column of the topic"),
    }
}
