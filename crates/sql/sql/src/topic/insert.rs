//! Implements `INSERT INTO` for topics.
//!
//! Contract: a row's fields are encoded as a value in the topic's format, or as a tombstone if all are NULL. If `_value` is given, it is
//! used instead. `_key`, `_headers`, `_partition` and `_timestamp` set those parts of the record. No record is sent before all rows
//! are computed and checked. A topic with schemas in a registry accepts only values that have a
//! schema id. In a transaction, the records go to its `RecordCollector`.

use std::{fmt, sync::Arc};

use async_trait::async_trait;
use datafusion::{
    arrow::{
        array::{Array, AsArray, BooleanArray, RecordBatch},
        compute::filter_record_batch,
        datatypes::{Int32Type, SchemaRef, TimestampNanosecondType},
    },
    common::exec_err,
    datasource::sink::DataSink,
    error::Result,
    execution::{SendableRecordBatchStream, TaskContext},
    physical_plan::{
        DisplayAs, DisplayFormatType, SpillManager,
        metrics::{ExecutionPlanMetricsSet, SpillMetrics},
    },
};
use futures_util::TryStreamExt as _;
use klamm_client::{Client, Record};
use klamm_registry_client::RegistryClient;
use klamm_schema::Side;

use super::{
    format::{column_as_bytes, to_text_array},
    hidden,
    registry::{Encoder, framed},
    sender::{PlacedRecord, RecordLimits, RecordSender, payload_bytes},
};
use crate::{
    ErrorKind,
    entry::{TopicLayout, ValueFormat},
    transaction::{HELD_BYTES_MAX, RecordCollector},
};

/// An `INSERT` keeps this much of its records in memory, and the further rows in a temporary file.
const UNSPILLED_BYTES_MAX: usize = 8 << 20;

pub(super) struct TopicSink {
    pub(super) client: Client,
    pub(super) internal_client: Client,
    /// The client for encoding values with a schema id. `None` if the topic does not use a schema registry.
    pub(super) registry: Option<RegistryClient>,
    pub(super) topic: String,
    pub(super) layout: TopicLayout,
    pub(super) schema: SchemaRef,
}

impl fmt::Debug for TopicSink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.fmt_as(DisplayFormatType::Default, f)
    }
}

impl DisplayAs for TopicSink {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "topic {}", self.topic)
    }
}

#[async_trait]
impl DataSink for TopicSink {
    fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    async fn write_all(
        &self,
        mut rows: SendableRecordBatchStream,
        context: &Arc<TaskContext>,
    ) -> Result<u64> {
        let limits = RecordLimits::of(&self.internal_client, &self.topic).await?;
        if let Some(collector) = context.session_config().get_extension::<RecordCollector>() {
            return self.hold_all(rows, &limits, &collector).await;
        }
        let metrics = SpillMetrics::new(&ExecutionPlanMetricsSet::new(), 0);
        let spills = SpillManager::new(context.runtime_env(), metrics, rows.schema());
        let (mut first, mut first_bytes, mut file, mut encoder) = (Vec::new(), 0, None, None);
        while let Some(batch) = rows.try_next().await? {
            let records = self.checked_records(&batch, &limits, &mut encoder).await?;
            if first_bytes < UNSPILLED_BYTES_MAX {
                first_bytes += memory_size(&records);
                first.extend(records);
                continue;
            }
            let file = match &mut file {
                Some(file) => file,
                None => file.insert(spills.create_in_progress_file("the rows of an INSERT")?),
            };
            file.append_batch(&batch)?;
        }
        let file = file.map(|mut file| file.finish()).transpose()?.flatten();
        let mut sender = RecordSender::start(&self.client, &self.topic).await?;
        let sent = async {
            sender.send(&std::mem::take(&mut first)).await?;
            let Some(file) = file else { return Ok(()) };
            let mut rest = spills.read_spill_as_stream(file, None)?;
            while let Some(batch) = rest.try_next().await? {
                sender.send(&self.checked_records(&batch, &limits, &mut encoder).await?).await?;
            }
            Ok(())
        };
        let sent = sent.await;
        sender.finish(sent).await
    }
}

fn memory_size(records: &[PlacedRecord]) -> usize {
    let size = |(_, record): &PlacedRecord| size_of_val(&*record.headers) + payload_bytes(record);
    size_of_val(records) + records.iter().map(size).sum::<usize>()
}

/// Converts binary columns to the text form that the JSON and CSV readers decode as bytes, since those formats have no binary type.
fn with_bytes_as_text(rows: RecordBatch) -> Result<RecordBatch> {
    let columns = rows.schema_ref().fields().iter().zip(rows.columns()).map(|(field, column)| {
        let text = column.as_binary_opt::<i32>().map(|bytes| to_text_array(bytes.iter()));
        (field.name(), text.unwrap_or_else(|| Arc::clone(column)), true)
    });
    Ok(RecordBatch::try_from_iter_with_nullable(columns)?)
}

impl TopicSink {
    async fn hold_all(
        &self,
        mut rows: SendableRecordBatchStream,
        limits: &RecordLimits,
        collector: &RecordCollector,
    ) -> Result<u64> {
        let mut encoder = None;
        while let Some(batch) = rows.try_next().await? {
            let records = self.checked_records(&batch, limits, &mut encoder).await?;
            let (bytes, mut held) = (memory_size(&records), collector.held.lock());
            if held.memory.size() + bytes > collector.bytes_max {
                return Err(ErrorKind::OutOfMemory.with_message(format!(
                    "a transaction holds up to {} MiB for a topic; commit in parts, or turn on autocommit",
                    HELD_BYTES_MAX >> 20
                )));
            }
            held.memory.try_grow(bytes)?;
            held.records.extend(records);
        }
        Ok(collector.held.lock().records.len() as u64)
    }

    async fn checked_records(
        &self,
        rows: &RecordBatch,
        limits: &RecordLimits,
        encoder: &mut Option<Encoder>,
    ) -> Result<Vec<PlacedRecord>> {
        let partitions = rows[hidden::PARTITION].as_primitive::<Int32Type>();
        let records = Vec::from_iter(partitions.iter().zip(self.records(rows, encoder).await?));
        records.iter().try_for_each(|record| limits.check(record))?;
        Ok(records)
    }

    /// Encodes rows as records. `encoder` is created only when a row has fields to encode, so that copying `_value` works without a
    /// registry subject.
    async fn records(&self, rows: &RecordBatch, encoder: &mut Option<Encoder>) -> Result<Vec<Record>> {
        let fields = rows.project(&(0..rows.num_columns() - hidden::ALL.len()).collect::<Vec<_>>())?;
        let has_fields: BooleanArray = (0..rows.num_rows())
            .map(|row| Some(fields.columns().iter().any(|column| column.is_valid(row))))
            .collect();
        let fields = filter_record_batch(&fields, &has_fields)?;
        let Some(registry) = &self.registry else {
            let is_text = matches!(self.layout.format, ValueFormat::Json | ValueFormat::Csv)
                && fields.num_columns() > 0;
            let fields = if is_text { with_bytes_as_text(fields)? } else { fields };
            return apply_hidden_columns(rows, &has_fields, self.layout.encode(&fields)?);
        };
        if encoder.is_none() && fields.num_rows() > 0 {
            *encoder = Some(Box::pin(Encoder::new(registry, &self.topic, &self.layout)).await?);
        }
        let encoded = encoder.as_mut().map(|encoder| encoder.encode(&fields)).transpose()?;
        let mut records = apply_hidden_columns(rows, &has_fields, encoded.unwrap_or_default())?;
        for (row, record) in records.iter_mut().enumerate() {
            if rows[hidden::VALUE].is_null(row) {
                // Remove any schema id header that was copied from another record, because it would override the id in the new value.
                record.headers.retain(|(name, _)| name != Side::Value.header());
            } else if let Some(Err(error)) = framed(record) {
                return exec_err!(
                    "the records of {} have schemas, so a _value is refused: {error}; insert its fields",
                    self.topic
                );
            }
        }
        Ok(records)
    }
}

/// Builds a record for each row from its hidden columns and its encoded fields. `encoded` has one record for each row for which
/// `has_fields` is true.
fn apply_hidden_columns(
    rows: &RecordBatch,
    has_fields: &BooleanArray,
    encoded: Vec<Record>,
) -> Result<Vec<Record>> {
    let mut encoded = encoded.into_iter();
    let (times, headers) =
        (rows[hidden::TIMESTAMP].as_primitive::<TimestampNanosecondType>(), rows[hidden::HEADERS].as_map());
    let (names, header_values) = (headers.keys().as_string::<i32>(), column_as_bytes(headers.values())?);
    let given = column_as_bytes(&rows[hidden::KEY])?.into_iter().zip(column_as_bytes(&rows[hidden::VALUE])?);
    let records = given.enumerate().map(|(row, (key, value))| {
        let record = has_fields.value(row).then(|| encoded.next()).flatten().unwrap_or_default();
        let entries = (headers.value_offsets()[row] as usize..headers.value_offsets()[row + 1] as usize)
            .filter(|_| headers.is_valid(row));
        Record {
            key: key.or(record.key),
            value: value.or(record.value),
            timestamp_ms: if times.is_valid(row) { times.value(row).div_euclid(1_000_000) } else { -1 },
            headers: entries.map(|at| (names.value(at).to_owned(), header_values[at].clone())).collect(),
            ..record
        }
    });
    Ok(records.collect())
}
