//! Makes columns of records.
//!
//! Contract: one row for each record. What can't be read of a value is NULL. Then `_decode_error` has the reason, or the value is a misfit
//! that proves the inferred columns wrong.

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
use klamm_sql_core::{Fault, FaultKind, bytes::to_text, json::Decoded};

use super::{
    format::texts,
    hidden,
    registry::{ResolvedBatch, Resolver},
};
use crate::entry::{Format, Layout};

/// Makes the wanted columns.
#[derive(Debug)]
pub(crate) struct Decoder {
    schema: SchemaRef,
    layout: Layout,
    /// The fields that values have.
    all: Fields,
    /// Those that are decoded.
    wanted: Fields,
    /// None if no value is read by a registry's schema.
    resolver: Option<Resolver>,
}

/// The rows of some records. Each list is in the order of the rows.
pub(crate) struct DecodedRecords {
    pub(crate) rows: RecordBatch,
    /// The rows that have a `_decode_error`, once each.
    pub(crate) errors: Vec<(usize, String)>,
    /// Values that need wider inferred columns. They are NULL, so the rows must not be used.
    pub(crate) misfits: Vec<Fault>,
    /// Fields that the columns lack, unless these are declared.
    pub(crate) new_fields: Vec<Fault>,
}

impl Decoder {
    pub(super) fn new(schema: SchemaRef, layout: Layout, all: Fields) -> Self {
        let has = |name: &str| schema.column_with_name(name).is_some();
        // A record's error must not depend on the other columns of the query.
        let wanted =
            all.iter().filter(|field| has(field.name()) || has(hidden::DECODE_ERROR)).cloned().collect();
        Self { schema, layout, all, wanted, resolver: None }
    }

    /// The same, and it reads framed values if its format has any. `takes_all_fields` if a field without a column is missing from the result.
    pub(super) fn with_registry(
        self,
        registry: &RegistryClient,
        topic: &str,
        takes_all_fields: bool,
    ) -> Self {
        let reads_frames =
            matches!(self.layout.format, Format::Json | Format::AvroConfluent(_) | Format::Registry(_));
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

    pub(crate) fn layout(&self) -> &Layout {
        &self.layout
    }

    /// Whether values can prove the wanted columns wrong.
    pub(crate) fn is_guessing(&self) -> bool {
        self.layout.inference.is_some() && !self.wanted.is_empty()
    }

    /// The warnings for wanted columns whose values have several types.
    pub(crate) fn remarks(&self, topic: &str) -> Vec<String> {
        let Some(inference) = &self.layout.inference else { return Vec::new() };
        let names = self
            .schema
            .fields()
            .iter()
            .map(|field| field.name())
            .filter(|name| self.all.find(name).is_some());
        names
            .filter_map(|name| Some(inference.field(name)?.text_fallback_warnings(&format!("the column {name} of {topic}"))))
            .flatten()
            .collect()
    }

    pub(crate) async fn decode(&self, of: &TopicPartition, records: &[Record]) -> Result<DecodedRecords> {
        let resolved = match &self.resolver {
            Some(resolver) => resolver.resolve(records).boxed().await?,
            None => None,
        };
        let values = resolved.as_ref().map_or(records, |resolved| &resolved.records);
        let Decoded { columns, errors: unreadable, mut faults } = match self.wanted.is_empty() {
            true => Decoded::default(),
            false => self.layout.decode(&self.all, &self.wanted, values)?,
        };
        let ResolvedBatch { mut errors, unmapped_fields, .. } = resolved.unwrap_or_default();
        errors.extend(unreadable);
        if self.layout.inference.is_none() {
            errors.extend(faults.drain(..).map(|fault| (fault.row, fault.reason())));
        }
        faults.extend(unmapped_fields);
        errors.sort_by_key(|(row, _)| *row);
        errors.dedup_by_key(|(row, _)| *row);
        let (new_fields, misfits) = faults.into_iter().partition(|fault| fault.kind == FaultKind::NewField);
        let columns = self.schema.fields().iter().map(|field| match self.wanted.find(field.name()) {
            Some((index, _)) => Arc::clone(&columns[index]),
            None => hidden_column(field.name(), of, records, &errors),
        });
        // Without columns, rows are still counted.
        let options = RecordBatchOptions::new().with_row_count(Some(records.len()));
        let rows = RecordBatch::try_new_with_options(Arc::clone(&self.schema), columns.collect(), &options)?;
        Ok(DecodedRecords { rows, errors, misfits, new_fields })
    }
}

/// Where a record is, for a message.
pub(crate) fn place(of: &TopicPartition, record: &Record) -> String {
    format!("{of} offset {}", record.offset)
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
                    map.values().append_option(value.as_deref().map(to_text));
                }
                map.append(true).expect("each key has a value");
            }
            Arc::new(map.finish())
        }
        hidden::DECODE_ERROR => {
            let mut first = vec![None; records.len()];
            errors.iter().for_each(|(row, why)| first[*row] = Some(&**why));
            Arc::new(StringArray::from(first))
        }
        _ => unreachable!("{name} is a column of the topic"),
    }
}
