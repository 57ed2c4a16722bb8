//! Implements `INSERT INTO` for topics.
//!
//! Contract: a row's fields are encoded as a value in the topic's format, or as a tombstone if all are NULL. If `_value` is given, it is
//! used instead. `_key`, `_headers`, `_partition` and `_timestamp` set those parts of the record. Either every row is written once, or the
//! statement fails, in which case some rows may have been written. A topic with schemas in a registry accepts only values that have a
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
    physical_plan::{DisplayAs, DisplayFormatType},
};
use futures_util::StreamExt as _;
use klamm_client::{Client, Delivery, Origin, Producer, ProducerOptions, Record};
use klamm_registry_client::RegistryClient;
use klamm_schema::Side;
use parking_lot::Mutex;

use super::{
    format::{column_as_bytes, to_text_array},
    hidden,
    registry::{Encoder, framed},
};
use crate::{
    ErrorKind,
    entry::{TopicLayout, ValueFormat},
    error::broker_error,
    transaction::{HELD_BYTES_MAX, RecordCollector},
};

pub(super) struct TopicSink {
    pub(super) client: Client,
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

/// Starts a producer, and returns it with a handle that records its first delivery error.
pub(crate) async fn producer(
    client: Client,
    options: ProducerOptions,
) -> Result<(Producer, FirstDeliveryError)> {
    let failed = FirstDeliveryError::default();
    let first_error = Arc::clone(&failed.0);
    let on_delivery = move |delivery: Delivery<'_>| {
        if let Err(error) = delivery.outcome {
            first_error.lock().get_or_insert_with(|| error.clone());
        }
    };
    let options = ProducerOptions { create: false, ..options };
    Ok((Producer::start(client, options, on_delivery).await.map_err(broker_error)?, failed))
}

#[derive(Default)]
pub(crate) struct FirstDeliveryError(Arc<Mutex<Option<klamm_client::Error>>>);

impl FirstDeliveryError {
    pub(crate) fn check(&self) -> Result<()> {
        self.0.lock().take().map(broker_error).map_or(Ok(()), Err)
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
        if let Some(collector) = context.session_config().get_extension::<RecordCollector>() {
            return self.hold_all(rows, &collector).await;
        }
        let (mut producer, failed) = producer(self.client.apart(), ProducerOptions::default()).await?;
        let mut encoder = None;
        while let Some(batch) = rows.next().await {
            let batch = batch?;
            let partitions = batch[hidden::PARTITION].as_primitive::<Int32Type>();
            let records = self.records(&batch, &mut encoder).await?;
            for (partition, record) in partitions.iter().zip(records) {
                producer
                    .send(&self.topic, partition, &record, Origin::default())
                    .await
                    .map_err(broker_error)?;
            }
            failed.check()?;
        }
        let written = producer.finish().await.map_err(broker_error)?.records;
        failed.check().map(|()| written)
    }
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
        collector: &RecordCollector,
    ) -> Result<u64> {
        let mut encoder = None;
        while let Some(batch) = rows.next().await {
            let batch = batch?;
            let records = self.records(&batch, &mut encoder).await?;
            let length = |bytes: &Option<bytes::Bytes>| bytes.as_ref().map_or(0, bytes::Bytes::len);
            let size = |record: &Record| {
                let headers = record
                    .headers
                    .iter()
                    .map(|header| size_of_val(header) + header.0.len() + length(&header.1));
                size_of_val(record) + length(&record.key) + length(&record.value) + headers.sum::<usize>()
            };
            let (bytes, mut held) = (records.iter().map(size).sum::<usize>(), collector.held.lock());
            if held.memory.size() + bytes > collector.bytes_max {
                return Err(ErrorKind::OutOfMemory.with_message(format!(
                    "a transaction holds up to {} MiB for a topic; commit in parts, or turn on autocommit",
                    HELD_BYTES_MAX >> 20
                )));
            }
            held.memory.try_grow(bytes)?;
            held.records.extend(batch[hidden::PARTITION].as_primitive::<Int32Type>().iter().zip(records));
        }
        Ok(collector.held.lock().records.len() as u64)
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
