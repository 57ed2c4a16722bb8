//! Decodes Kafka records into Arrow columns.
//!
//! Contract: each record yields one row. Any part of a value that can't be decoded is NULL. Then either `_decode_error` has the reason, or
//! the value is reported as a misfit, which means that the inferred columns must be widened.

use std::{iter::repeat_n, sync::Arc};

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
use futures_util::FutureExt as _;
use klamm_client::{Record, TopicPartition};
use klamm_registry_client::RegistryClient;
use klamm_sql_core::{ValueFault, ValueFaultKind, bytes::to_text, json::DecodedColumns};

use super::{
    format::to_text_array,
    hidden,
    registry::{ResolvedBatch, Resolver},
};
use crate::entry::{TopicLayout, ValueFormat};

/// Decodes a topic's records into the projected columns.
#[derive(Debug)]
pub(crate) struct Decoder {
    schema: SchemaRef,
    layout: TopicLayout,
    /// All columns that come from record values, whether projected or not.
    all: Fields,
    /// The subset of `all` that is decoded.
    wanted: Fields,
    /// Decodes values that refer to a schema in a registry. `None` if this decoder reads no such values.
    resolver: Option<Resolver>,
}

/// The result of decoding a batch of records. Each list is sorted by row.
pub(crate) struct DecodedRecords {
    pub(crate) rows: RecordBatch,
    /// The row index and `_decode_error` of each row that has one, at most once per row.
    pub(crate) errors: Vec<(usize, String)>,
    /// Values that don't fit their inferred columns. They were decoded as NULL, so `rows` must not be used if there are any.
    pub(crate) misfits: Vec<ValueFault>,
    /// The first value that does not fit its declared column. It was decoded as NULL, and its row is in `errors`.
    pub(super) declared_misfit: Option<ValueFault>,
    /// Fields of the records that have no column. Empty if the columns are declared.
    pub(crate) new_fields: Vec<ValueFault>,
}

impl Decoder {
    pub(super) fn new(schema: SchemaRef, layout: TopicLayout, all: Fields) -> Self {
        let has = |name: &str| schema.column_with_name(name).is_some();
        // Decode every column if `_decode_error` is projected, so that a record's error does not depend on which other columns the query
        // selects.
        let wanted =
            all.iter().filter(|field| has(field.name()) || has(hidden::DECODE_ERROR)).cloned().collect();
        Self { schema, layout, all, wanted, resolver: None }
    }

    /// Enables decoding with the registry's schemas, if the format allows values with a schema id. `takes_all_fields` is true if the
    /// statement needs every field, so that a field without a column must be reported.
    pub(super) fn with_registry(
        self,
        registry: &RegistryClient,
        topic: &str,
        takes_all_fields: bool,
    ) -> Self {
        let reads_frames = matches!(
            self.layout.format,
            ValueFormat::Json | ValueFormat::AvroConfluent(_) | ValueFormat::Registry(_)
        );
        let resolver =
            (reads_frames && self.layout.inference.is_none() && !self.wanted.is_empty()).then(|| {
                let fields = (self.all.clone(), self.wanted.clone());
                Resolver::new(registry.clone(), topic, &self.layout, fields, takes_all_fields)
            });
        Self { resolver, ..self }
    }

    pub(crate) fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    pub(crate) fn layout(&self) -> &TopicLayout {
        &self.layout
    }

    /// Returns true if any decoded column is inferred, so that a value may turn out not to fit it.
    pub(crate) fn has_inferred_columns(&self) -> bool {
        self.layout.inference.is_some() && !self.wanted.is_empty()
    }

    /// Returns a warning for each projected column whose values have mixed types.
    pub(crate) fn mixed_type_warnings(&self, topic: &str) -> Vec<String> {
        let Some(inference) = &self.layout.inference else { return Vec::new() };
        let names = self
            .schema
            .fields()
            .iter()
            .map(|field| field.name())
            .filter(|name| self.all.find(name).is_some());
        names
            .filter_map(|name| {
                Some(inference.field(name)?.text_fallback_warnings(&format!("the column {name} of {topic}")))
            })
            .flatten()
            .collect()
    }

    pub(crate) async fn decode(
        &self,
        partition: &TopicPartition,
        records: &[Record],
    ) -> Result<DecodedRecords> {
        let resolved = match &self.resolver {
            Some(resolver) => resolver.resolve(records).boxed().await?,
            None => None,
        };
        let values = resolved.as_ref().map_or(records, |resolved| &resolved.records);
        let DecodedColumns { columns, errors: unreadable, mut faults } = match self.wanted.is_empty() {
            true => DecodedColumns::default(),
            false => self.layout.decode(&self.all, &self.wanted, values)?,
        };
        let ResolvedBatch { mut errors, unmapped_fields, .. } = resolved.unwrap_or_default();
        errors.extend(unreadable);
        let mut declared_misfit = None;
        if self.layout.inference.is_none() {
            declared_misfit =
                faults.iter().find(|fault| matches!(fault.kind, ValueFaultKind::Misfit(_))).cloned();
            errors.extend(faults.drain(..).map(|fault| (fault.row, fault.reason())));
        }
        faults.extend(unmapped_fields);
        errors.sort_by_key(|(row, _)| *row);
        errors.dedup_by_key(|(row, _)| *row);
        let (new_fields, misfits) =
            faults.into_iter().partition(|fault| fault.kind == ValueFaultKind::NewField);
        let columns = self.schema.fields().iter().map(|field| match self.wanted.find(field.name()) {
            Some((index, _)) => Arc::clone(&columns[index]),
            None => hidden_column(field.name(), partition, records, &errors),
        });
        // Set the row count explicitly, because the projection may have no columns, as in `count(*)`.
        let options = RecordBatchOptions::new().with_row_count(Some(records.len()));
        let rows = RecordBatch::try_new_with_options(Arc::clone(&self.schema), columns.collect(), &options)?;
        Ok(DecodedRecords { rows, errors, misfits, declared_misfit, new_fields })
    }
}

/// Formats a record's topic, partition and offset for an error or warning.
pub(crate) fn record_location(partition: &TopicPartition, record: &Record) -> String {
    format!("{partition} offset {}", record.offset)
}

pub(super) fn hidden_fields() -> [Field; 8] {
    hidden::ALL.map(|name| {
        Field::new(name, hidden_column(name, &TopicPartition::new("", 0), &[], &[]).data_type().clone(), true)
    })
}

fn hidden_column(
    name: &str,
    partition: &TopicPartition,
    records: &[Record],
    errors: &[(usize, String)],
) -> ArrayRef {
    match name {
        hidden::TOPIC => Arc::new(StringArray::from_iter_values(repeat_n(&partition.topic, records.len()))),
        hidden::PARTITION => Arc::new(Int32Array::from_value(partition.partition, records.len())),
        hidden::OFFSET => Arc::new(Int64Array::from_iter_values(records.iter().map(|record| record.offset))),
        hidden::TIMESTAMP => {
            let nanos = records.iter().map(|record| {
                record.timestamp_ms.checked_mul(1_000_000).filter(|_| record.timestamp_ms != -1)
            });
            Arc::new(nanos.collect::<TimestampNanosecondArray>().with_timezone_utc())
        }
        hidden::KEY => to_text_array(records.iter().map(|record| record.key.as_deref())),
        hidden::VALUE => to_text_array(records.iter().map(|record| record.value.as_deref())),
        hidden::HEADERS => {
            let mut map = MapBuilder::new(None, StringBuilder::new(), StringBuilder::new());
            for record in records {
                for (name, value) in &record.headers {
                    map.keys().append_value(name);
                    map.values().append_option(value.as_deref().map(to_text));
                }
                map.append(true).expect("each key has a value");
            }
            Arc::new(map.finish())
        }
        hidden::DECODE_ERROR => {
            let mut first = vec![None; records.len()];
            errors.iter().for_each(|(row, reason)| first[*row] = Some(&**reason));
            Arc::new(StringArray::from(first))
        }
        _ => unreachable!("{name} is a column of the topic"),
    }
}
