//! Reads framed values by their writers' schemas, and gives what the topic's format decodes: JSON, or Avro of the declared schema.
//!
//! Contract: a record is resolved to the reader schema of its type. Without one, or if that can't hold it, its fields go to the columns of
//! their names. So a view goes on when a field is removed or widened, and each value that this changes has an error.

use std::{
    collections::{BTreeSet, HashMap},
    fmt,
    sync::Arc,
};

use bytes::Bytes;
use datafusion::{arrow::datatypes::Fields, error::Result};
use klamm_client::Record;
use klamm_registry_client::{Error as RegistryError, RegistryClient};
use klamm_schema::{Framed, Mismatch, Schema, SchemaId, SchemaType, Shape, Side};
use klamm_sql_core::{Fault, FaultKind};
use parking_lot::Mutex;
use tokio::sync::OnceCell;

use super::{
    columns::{self, VALUE},
    convert,
    framing::{RecordType, framed, has_prefix, is_framed},
};
use crate::{
    ErrorKind,
    entry::{Format, Layout},
    error::{is_out_of_reach, of_registry},
};

const READINGS_MAX: usize = 256;
/// Names and defaults make a record's JSON far longer than the record.
const BATCH_BYTES_MAX: usize = 1 << 30;

/// The schemas that some records name, or why there is none.
type Writers = HashMap<SchemaId, Result<Arc<Schema>, RegistryError>>;
/// A schema, and for Protobuf the name of a message.
type WriterType = (SchemaId, Option<String>);

/// Resolves the values of one topic, for some of its columns.
pub(in crate::topic) struct Resolver {
    registry: RegistryClient,
    subject: String,
    format: Format,
    /// That of the declared schema of `avro-confluent`.
    own_id: Option<u32>,
    all: Fields,
    wanted: Fields,
    finds_lacking_fields: bool,
    /// Each with the name of its records.
    readers: OnceCell<Vec<(Arc<Schema>, Option<String>)>>,
    readings: Mutex<HashMap<WriterType, Arc<Reading>>>,
}

/// A value for each record, and what was lost.
#[derive(Default)]
pub(in crate::topic) struct Resolved {
    pub(in crate::topic) records: Vec<Record>,
    pub(in crate::topic) errors: Vec<(usize, String)>,
    pub(in crate::topic) lacking_fields: Vec<Fault>,
}

/// How the records of one writer's type are read.
struct Reading {
    written: Shape,
    reader: Option<(Arc<Schema>, Shape)>,
    /// Whether the reader is the writer's own schema.
    is_identical: bool,
    /// The error of a record that the reader can't hold.
    doubt: Option<String>,
    aliases: BTreeSet<String>,
}

/// What became of one value.
#[derive(Default)]
struct Outcome {
    value: Option<Bytes>,
    error: Option<String>,
    lacking_field: Option<String>,
}

impl fmt::Debug for Resolver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the schemas of {}", self.subject)
    }
}

impl Resolver {
    /// `takes_all_fields` if a field without a column is missing from the result.
    pub(in crate::topic) fn new(
        registry: RegistryClient,
        topic: &str,
        layout: &Layout,
        (all, wanted): (Fields, Fields),
        takes_all_fields: bool,
    ) -> Self {
        Self {
            registry,
            subject: Side::Value.subject(topic),
            format: layout.format.clone(),
            own_id: layout.schema_id,
            all,
            wanted,
            finds_lacking_fields: takes_all_fields && layout.has_reader_schemas(),
            readers: OnceCell::new(),
            readings: Mutex::default(),
        }
    }

    /// None if the format decodes the records as they are.
    pub(in crate::topic) async fn resolve(&self, records: &[Record]) -> Result<Option<Resolved>> {
        if self.format == Format::Json && !records.iter().any(is_framed) {
            return Ok(None);
        }
        let readers = self.readers.get_or_try_init(|| self.find_readers()).await?;
        let writers = self.writers(records).await?;
        let converts = self.wanted.iter().any(|field| convert::is_needed(field.data_type()));
        let (mut resolved, mut bytes) = (Resolved::default(), 0);
        for (row, record) in records.iter().enumerate() {
            let outcome = match (framed(record), &self.format) {
                (None, _) => Ok(Outcome::default()),
                (Some(Err(_)), Format::Json) => {
                    Ok(Outcome { value: record.value.clone(), ..Outcome::default() })
                }
                // A header has named a schema that is not to be had, and the value may be JSON.
                (Some(Ok(framed)), Format::Json) if writers[&framed.id].is_err() && !has_prefix(record) => {
                    Ok(Outcome { value: record.value.clone(), ..Outcome::default() })
                }
                (Some(Err(why)), _) => Err(why),
                (Some(Ok(framed)), Format::AvroConfluent(_)) => self.as_avro(&framed, &writers, readers),
                (Some(Ok(framed)), _) => self.as_json(&framed, &writers, readers, converts),
            };
            let Outcome { value, error, lacking_field } =
                outcome.unwrap_or_else(|why| Outcome { error: Some(why.to_string()), ..Outcome::default() });
            bytes += value.as_ref().map_or(0, Bytes::len);
            if bytes > BATCH_BYTES_MAX {
                return Err(ErrorKind::OutOfMemory.because(format!(
                    "by {self:?}, one batch of records has more than {BATCH_BYTES_MAX} bytes"
                )));
            }
            resolved.records.push(Record { value, ..Record::default() });
            resolved.errors.extend(error.map(|why| (row, why)));
            let fault = |column| Fault { row, column, value: String::new(), kind: FaultKind::NewField };
            resolved.lacking_fields.extend(lacking_field.map(fault));
        }
        Ok(Some(resolved))
    }

    async fn find_readers(&self) -> Result<Vec<(Arc<Schema>, Option<String>)>> {
        let mut readers = Vec::new();
        match &self.format {
            // A schema that a registry would refuse still reads the records of its own id.
            Format::AvroConfluent(text) => {
                if let Ok(schema) = Schema::parse(SchemaType::Avro, text, Vec::new()) {
                    let name = schema.record_name(&[]);
                    readers.push((Arc::new(schema), name));
                }
            }
            Format::Registry(named) => {
                for reader in named {
                    let Some(id) = reader.schema_id() else { continue };
                    match self.registry.schema(&self.subject, id).await {
                        Ok(schema) => readers.push((schema, reader.name.clone())),
                        // It was deleted, and the columns stay.
                        Err(RegistryError::Record(_)) => {}
                        Err(error) => return Err(of_registry(error)),
                    }
                }
            }
            _ => {}
        }
        Ok(readers)
    }

    async fn writers(&self, records: &[Record]) -> Result<Writers> {
        let (mut writers, needs_registry) = (Writers::new(), matches!(self.format, Format::Registry(_)));
        for record in records {
            let Some(Ok(Framed { id, .. })) = framed(record) else { continue };
            if writers.contains_key(&id) {
                continue;
            }
            let schema = match self.registry.schema(&self.subject, id).await {
                Err(error @ RegistryError::Record(_)) => Err(error),
                Err(error) if !needs_registry && is_out_of_reach(&error) => Err(error),
                schema => Ok(schema.map_err(of_registry)?),
            };
            writers.insert(id, schema);
        }
        Ok(writers)
    }

    fn reading(
        &self,
        (id, body): (SchemaId, &[u8]),
        writer: &Schema,
        readers: &[(Arc<Schema>, Option<String>)],
    ) -> Result<Arc<Reading>, Mismatch> {
        let key = (id, (writer.kind() == SchemaType::Protobuf).then(|| writer.record_name(body)).flatten());
        if let Some(known) = self.readings.lock().get(&key) {
            return Ok(Arc::clone(known));
        }
        let shape = |of: RecordType<'_>| of.schema.shape(of.message()).map_err(|why| Mismatch::new(why.0));
        let name = writer.record_name(body);
        let own = RecordType { schema: writer, name: name.as_deref() };
        let (written, aliases) = (shape(own)?, BTreeSet::new());
        let mut reading = Reading { written, reader: None, is_identical: false, doubt: None, aliases };
        let mut types =
            readers.iter().map(|(schema, name)| (schema, RecordType { schema, name: name.as_deref() }));
        if let Some((schema, reader)) = types.find(|(_, reader)| reader.reads(own)) {
            let shape = shape(reader)?;
            reading.is_identical =
                std::ptr::eq(&**schema, writer) || schema.canonical() == writer.canonical();
            reading.doubt = columns::doubt(&shape, &reading.written, &self.wanted)
                .map(|doubt| format!("{doubt} in the schema {id}"));
            reading.aliases = convert::aliases(schema.text());
            reading.reader = Some((Arc::clone(schema), shape));
        }
        let (reading, mut readings) = (Arc::new(reading), self.readings.lock());
        if readings.len() == READINGS_MAX {
            readings.clear();
        }
        readings.insert(key, Arc::clone(&reading));
        Ok(reading)
    }

    fn as_json(
        &self,
        framed: &Framed<'_>,
        writers: &Writers,
        readers: &[(Arc<Schema>, Option<String>)],
        converts: bool,
    ) -> Result<Outcome, Mismatch> {
        let writer = writers[&framed.id].as_ref().map_err(|why| Mismatch::new(why.to_string()))?;
        let body = framed.body();
        let reading = self.reading((framed.id, &body), writer, readers)?;
        let resolved = reading.reader.as_ref().and_then(|(reader, shape)| {
            Some((writer.decode(&body, Some(&**reader).filter(|_| !reading.is_identical)).ok()?, shape))
        });
        let is_as_written = resolved.is_none() || reading.is_identical || writer.kind() == SchemaType::Json;
        let error = reading.doubt.as_ref().filter(|_| resolved.is_none()).cloned();
        let (mut json, shape) = match resolved {
            Some(resolved) => resolved,
            None => (writer.decode(&body, None)?, &reading.written),
        };
        let is_declared = !matches!(&self.format, Format::Registry(readers) if !readers.is_empty());
        let is_single = columns::fields_of(shape).is_none() && !(is_declared && json.starts_with('{'));
        let object = |json: String| if is_single { format!(r#"{{"{VALUE}":{json}}}"#) } else { json };
        json = object(json);
        // Only JSON Schema lets a record have more fields than its schema.
        let may_lack =
            self.finds_lacking_fields && (!reading.is_identical || writer.kind() == SchemaType::Json);
        let lacking = |json: &str| convert::lacking(json, &self.all, &reading.aliases);
        let lacking_field = match (may_lack, is_as_written) {
            (false, _) => None,
            (true, true) => lacking(&json),
            (true, false) => lacking(&object(writer.decode(&body, None)?)),
        };
        if converts || convert::has_extreme_number(&json, writer.kind() == SchemaType::Json) {
            let single = is_single.then(|| {
                Shape::Record(vec![klamm_schema::Field { name: VALUE.to_owned(), shape: shape.clone() }])
            });
            json = convert::object(&json, single.as_ref().unwrap_or(shape), &self.wanted).unwrap_or(json);
        }
        Ok(Outcome { value: Some(json.into()), error, lacking_field })
    }

    /// The ids may be those of another registry. So one that names an unrelated schema counts as unknown.
    fn as_avro(
        &self,
        framed: &Framed<'_>,
        writers: &Writers,
        readers: &[(Arc<Schema>, Option<String>)],
    ) -> Result<Outcome, Mismatch> {
        let (id, body) = (framed.id, framed.body());
        let writer = writers[&id].as_ref().ok().filter(|writer| writer.kind() == SchemaType::Avro);
        let reading = writer.map(|writer| self.reading((id, &body), writer, readers)).transpose()?;
        let value = match writer.zip(reading.as_deref()) {
            Some((_, Reading { is_identical: true, .. })) => body.into_owned(),
            Some((writer, Reading { reader: Some((reader, _)), .. })) => {
                reader.encode(&writer.decode(&body, Some(reader))?, None)?
            }
            _ if self.own_id.is_some_and(|own| SchemaId::Id(own.cast_signed()) == id) => body.into_owned(),
            _ => {
                let own = self.own_id.map_or("none yet".to_owned(), |id| id.to_string());
                return Err(Mismatch::new(format!(
                    "the schema id is {id}, and that of the table is {own}; no registry has it as a version of the table's schema, \
                     so declare a table for each id, with schema and schema_id"
                )));
            }
        };
        Ok(Outcome { value: Some(value.into()), ..Outcome::default() })
    }
}
