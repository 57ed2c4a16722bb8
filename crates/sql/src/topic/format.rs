//! How the values of a topic are written, and which columns they have: declared, configured, or inferred from a sample.

mod avro;
mod csv;

use std::sync::Arc;

use bytes::Bytes;
use datafusion::{
    arrow::{
        array::{ArrayRef, AsArray as _, BinaryArray, RecordBatch, StringArray},
        compute::cast,
        datatypes::{DataType, Field, Fields},
    },
    common::plan_err,
    error::Result,
};
use klamm_client::{ConfigOwner, ErrorCode, Isolation, Record};
use klamm_sql_core::json::{self, Decoded};

use super::hidden;
use crate::{
    Access, Statement,
    entry::{Format, Layout},
    error::of_broker,
    scope::Scope,
    size::check_types,
};

/// About so many of the newest records are looked at.
const SAMPLE_RECORDS: usize = 1000;
const SAMPLE_PARTITIONS_MAX: usize = 50;
const SAMPLE_BYTES_MAX: usize = 4 << 20;

impl Layout {
    fn new(format: Format, fields: &Fields) -> Self {
        let shown = fields.iter().filter(|field| !hidden::ALL.contains(&&**field.name()));
        // A nested name with odd signs may not be read back. JSON text takes any value.
        let name = |data_type: &DataType| {
            Some(data_type.to_string())
                .filter(|name| name.parse::<DataType>().is_ok_and(|read| read == *data_type))
        };
        Self {
            format,
            columns: shown
                .map(|field| (field.name().clone(), name(field.data_type()).unwrap_or("Utf8".to_owned())))
                .collect(),
        }
    }

    /// What the topic's configuration says, or else its records.
    pub(crate) async fn of_topic(scope: &Scope, topic: &str) -> Result<Self> {
        let configs = match scope.shared.own_client()?.configs(&ConfigOwner::Topic(topic.to_owned())).await {
            Err(error) if error.code() == Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED) => Vec::new(),
            configs => configs.map_err(of_broker)?,
        };
        let config = |name| configs.iter().find(|config| config.name == name)?.value.as_deref();
        Self::declared(
            scope,
            topic,
            config("klamm.sql.format").unwrap_or("auto"),
            config("klamm.sql.schema"),
            &Fields::empty(),
        )
        .await
    }

    /// `schema` is Avro's, or columns as in SQL.
    pub(crate) async fn declared(
        scope: &Scope,
        topic: &str,
        format: &str,
        schema: Option<&str>,
        columns: &Fields,
    ) -> Result<Self> {
        let schema = schema.filter(|schema| !schema.is_empty());
        let mut columns = columns.clone();
        if let Some(schema) = schema.filter(|_| !format.starts_with("avro")) {
            let create = Statement::one(&format!("CREATE TABLE t ({schema})"))?.parse()?;
            columns =
                Box::pin(scope.context.state().statement_to_plan(create)).await?.schema().fields().clone();
        }
        let format = match (format, schema, columns.is_empty()) {
            ("auto" | "json", _, false) => Format::Json,
            ("csv", _, false) => Format::Csv,
            ("avro", Some(schema), true) => Format::Avro(schema.to_owned()),
            ("avro-confluent", Some(schema), true) => Format::AvroConfluent(schema.to_owned()),
            ("text", _, true) => Format::Text,
            ("bytes", _, true) => Format::Bytes,
            ("auto" | "json" | "csv", _, true) => {
                return Self::inferred(topic, format, &sample(scope, topic).await?);
            }
            ("avro" | "avro-confluent", ..) => {
                return plan_err!(
                    "the format {format} of {topic} needs an Avro schema, which has the columns"
                );
            }
            ("text" | "bytes", ..) => {
                return plan_err!("the format {format} of {topic} always has the columns key and value");
            }
            _ => {
                return plan_err!(
                    "the format of {topic} is '{format}'; expected json, csv, avro, avro-confluent, text or bytes"
                );
            }
        };
        let layout = Self::new(format, &columns);
        let fields = layout.fields()?;
        check_types(&fields)?;
        layout.format.decode(&fields, &fields, &[])?;
        Ok(layout)
    }

    fn inferred(topic: &str, format: &str, sample: &[Bytes]) -> Result<Self> {
        let values: Vec<_> = sample.iter().map(|value| &value[..]).collect();
        let is_text =
            || values.iter().filter(|value| str::from_utf8(value).is_ok()).count() * 2 >= values.len();
        match format {
            "csv" if let Some(fields) = csv::infer(&values) => Ok(Self::new(Format::Csv, &fields)),
            "auto" | "json" if let Some(fields) = json::infer(&values) => {
                Ok(Self::new(Format::Json, &fields))
            }
            "auto" => Ok(Self::new(if is_text() { Format::Text } else { Format::Bytes }, &Fields::empty())),
            _ => plan_err!(
                "the newest records of {topic} show no columns in the format {format}; declare them with CREATE TABLE"
            ),
        }
    }

    pub(super) fn fields(&self) -> Result<Fields> {
        let raw = |data_type: DataType| {
            Ok(["key", "value"].into_iter().map(|name| Field::new(name, data_type.clone(), true)).collect())
        };
        match &self.format {
            Format::Json | Format::Csv => self
                .columns
                .iter()
                .map(|(name, data_type)| Ok(Field::new(name, data_type.parse()?, true)))
                .collect(),
            Format::Avro(schema) | Format::AvroConfluent(schema) => avro::fields(schema),
            Format::Text => raw(DataType::Utf8),
            Format::Bytes => raw(DataType::Binary),
        }
    }
}

/// The newest values. It looks further back if the end has only aborted transactions and tombstones.
async fn sample(scope: &Scope, topic: &str) -> Result<Vec<Bytes>> {
    scope.check(Access::Read, topic)?;
    let client = scope.client()?;
    let partitions = client.partitions(topic, None).await.map_err(of_broker)?;
    let each = SAMPLE_RECORDS / partitions.len().clamp(1, SAMPLE_PARTITIONS_MAX);
    let (mut values, mut bytes) = (Vec::new(), 0);
    for back in [each as i64, i64::MAX] {
        for (of, offset) in client.tail(&partitions, back).await.map_err(of_broker)? {
            let records =
                client.read(&of, offset, Isolation::ReadCommitted).await.map_err(of_broker)?.records;
            for value in records.into_iter().filter_map(|record| record.value).take(each) {
                bytes += value.len();
                values.push(Bytes::copy_from_slice(&value));
                if values.len() >= SAMPLE_RECORDS || bytes >= SAMPLE_BYTES_MAX {
                    return Ok(values);
                }
            }
        }
        if !values.is_empty() {
            break;
        }
    }
    Ok(values)
}

impl Format {
    /// The `wanted` columns of `all`.
    pub(super) fn decode(&self, all: &Fields, wanted: &Fields, records: &[Record]) -> Result<Decoded> {
        let values = records.iter().map(|record| record.value.as_deref());
        let raw = |field: &Arc<Field>| {
            let parts = records
                .iter()
                .map(|record| if field.name() == "key" { &record.key } else { &record.value }.as_deref());
            if matches!(self, Self::Text) { texts(parts) } else { Arc::new(parts.collect::<BinaryArray>()) }
        };
        match self {
            Self::Json => json::decode(wanted, values),
            Self::Csv => csv::decode(all, wanted, values),
            Self::Avro(schema) => avro::decode(schema, false, wanted, &values.collect::<Vec<_>>()),
            Self::AvroConfluent(schema) => avro::decode(schema, true, wanted, &values.collect::<Vec<_>>()),
            Self::Text | Self::Bytes => {
                Ok(Decoded { columns: wanted.iter().map(raw).collect(), errors: Vec::new() })
            }
        }
    }

    /// A record for each row, which has all columns of the layout.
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
            Self::Csv => csv::encode(rows)?,
            Self::Avro(schema) => avro::encode(schema, rows)?,
            Self::AvroConfluent(_) => {
                return plan_err!(
                    "the format avro-confluent can only be read: its records need an id from a schema registry"
                );
            }
            Self::Text | Self::Bytes => {
                let pairs = bytes_of(rows.column(0))?.into_iter().zip(bytes_of(rows.column(1))?);
                return Ok(pairs.map(|(key, value)| Record { key, value, ..Record::default() }).collect());
            }
        };
        Ok(values.into_iter().map(Record::new).collect())
    }
}

/// Bytes that are no text become the replacement character.
pub(crate) fn texts<'a>(parts: impl Iterator<Item = Option<&'a [u8]>>) -> ArrayRef {
    Arc::new(parts.map(|bytes| bytes.map(String::from_utf8_lossy)).collect::<StringArray>())
}

pub(crate) fn bytes_of(column: &ArrayRef) -> Result<Vec<Option<Bytes>>> {
    Ok(cast(column, &DataType::Binary)?
        .as_binary::<i32>()
        .iter()
        .map(|bytes| bytes.map(Bytes::copy_from_slice))
        .collect())
}
