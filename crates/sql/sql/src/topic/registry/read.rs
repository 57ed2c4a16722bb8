//! Decodes values in the schema registry's framing with their writer schemas, and converts them to the input of the topic's format: JSON,
//! or Avro in the declared schema.
//!
//! Contract: a record is resolved to the reader schema of its record type. If there is none, or the resolution fails, its fields are mapped
//! to columns by name. So a view keeps running when a field is removed or widened, and each value that this changes gets an error.

use std::{
    collections::{BTreeSet, HashMap},
    fmt,
    sync::Arc,
};

use bytes::Bytes;
use datafusion::{arrow::datatypes::Fields, error::Result};
use klamm_client::Record;
use klamm_registry_client::{Error as RegistryError, RegistryClient};
use klamm_schema::{FramedPayload, Mismatch, Schema, SchemaId, SchemaType, Shape, Side};
use klamm_sql_core::{ValueFault, ValueFaultKind};
use parking_lot::Mutex;
use tokio::sync::OnceCell;

use super::{
    columns::{self, VALUE_COLUMN_NAME},
    convert,
    framing::{RecordType, framed, has_schema_id_prefix, is_framed},
};
use crate::{
    ErrorKind,
    entry::{TopicLayout, ValueFormat},
    error::{is_absent_or_denied, registry_error},
};

const READ_PLANS_MAX: usize = 256;
/// The limit on the converted size of one batch. Field names and defaults can make a record's JSON far longer than its binary form.
const CONVERTED_BATCH_BYTES_MAX: usize = 1 << 30;

/// The writer schemas of a batch of records by id, or the error from each lookup.
type WriterSchemas = HashMap<SchemaId, Result<Arc<Schema>, RegistryError>>;
/// Identifies a writer's record type: the schema id, and for Protobuf the message name.
type WriterType = (SchemaId, Option<String>);

/// Resolves the record values of one topic against their registry schemas, for the columns that a query reads.
pub(in crate::topic) struct Resolver {
    registry: RegistryClient,
    subject: String,
    format: ValueFormat,
    /// The registry id of the schema that an `avro-confluent` table declares.
    declared_schema_id: Option<u32>,
    all_columns: Fields,
    projected_columns: Fields,
    reports_unmapped_fields: bool,
    /// The reader schemas, each with the name of its record type. They are loaded on first use.
    readers: OnceCell<Vec<(Arc<Schema>, Option<String>)>>,
    read_plans: Mutex<HashMap<WriterType, Arc<ReadPlan>>>,
}

/// The result of resolving a batch: a converted value for each record, the errors by row, and the fields that have no column.
#[derive(Default)]
pub(in crate::topic) struct ResolvedBatch {
    pub(in crate::topic) records: Vec<Record>,
    pub(in crate::topic) errors: Vec<(usize, String)>,
    pub(in crate::topic) unmapped_fields: Vec<ValueFault>,
}

/// The cached plan for decoding the records of one writer type.
struct ReadPlan {
    writer_shape: Shape,
    reader: Option<(Arc<Schema>, Shape)>,
    /// Whether the reader schema equals the writer schema.
    is_identical: bool,
    /// The error to report for a record that can't be resolved to the reader schema, if its column values may differ as a result.
    fallback_error: Option<String>,
    aliases: BTreeSet<String>,
}

/// The result of resolving one record's value.
#[derive(Default)]
struct ResolvedValue {
    value: Option<Bytes>,
    error: Option<String>,
    unmapped_field: Option<String>,
}

impl fmt::Debug for Resolver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the schemas of {}", self.subject)
    }
}

impl Resolver {
    /// Creates a resolver. `takes_all_fields` is true if the statement selects all fields, so that a field without a column would be
    /// missing from its result.
    pub(in crate::topic) fn new(
        registry: RegistryClient,
        topic: &str,
        layout: &TopicLayout,
        (all_columns, projected_columns): (Fields, Fields),
        takes_all_fields: bool,
    ) -> Self {
        Self {
            registry,
            subject: Side::Value.subject(topic),
            format: layout.format.clone(),
            declared_schema_id: layout.schema_id,
            all_columns,
            projected_columns,
            reports_unmapped_fields: takes_all_fields && layout.has_reader_schemas(),
            readers: OnceCell::new(),
            read_plans: Mutex::default(),
        }
    }

    /// Converts the values of a batch. Returns `None` if the topic's format can decode the records unchanged.
    pub(in crate::topic) async fn resolve(&self, records: &[Record]) -> Result<Option<ResolvedBatch>> {
        if self.format == ValueFormat::Json && !records.iter().any(is_framed) {
            return Ok(None);
        }
        let readers = self.readers.get_or_try_init(|| self.find_reader_schemas()).await?;
        let writers = self.fetch_writer_schemas(records).await?;
        let needs_conversion =
            self.projected_columns.iter().any(|field| convert::needs_conversion(field.data_type()));
        let (mut resolved, mut bytes) = (ResolvedBatch::default(), 0);
        for (row, record) in records.iter().enumerate() {
            let outcome = match (framed(record), &self.format) {
                (None, _) => Ok(ResolvedValue::default()),
                (Some(Err(_)), ValueFormat::Json) => {
                    Ok(ResolvedValue { value: record.value.clone(), ..ResolvedValue::default() })
                }
                // Only a header named the schema, and the schema is unavailable. The value may be plain JSON, so pass it through.
                (Some(Ok(framed)), ValueFormat::Json)
                    if writers[&framed.id].is_err() && !has_schema_id_prefix(record) =>
                {
                    Ok(ResolvedValue { value: record.value.clone(), ..ResolvedValue::default() })
                }
                (Some(Err(reason)), _) => Err(reason),
                (Some(Ok(framed)), ValueFormat::AvroConfluent(_)) => {
                    self.resolve_to_avro(&framed, &writers, readers)
                }
                (Some(Ok(framed)), _) => self.resolve_to_json(&framed, &writers, readers, needs_conversion),
            };
            let ResolvedValue { value, error, unmapped_field } = outcome.unwrap_or_else(|reason| {
                ResolvedValue { error: Some(reason.to_string()), ..ResolvedValue::default() }
            });
            bytes += value.as_ref().map_or(0, Bytes::len);
            if bytes > CONVERTED_BATCH_BYTES_MAX {
                return Err(ErrorKind::OutOfMemory.with_message(format!(
                    "by {self:?}, one batch of records has more than {CONVERTED_BATCH_BYTES_MAX} bytes"
                )));
            }
            resolved.records.push(Record { value, ..Record::default() });
            resolved.errors.extend(error.map(|reason| (row, reason)));
            let fault =
                |column| ValueFault { row, column, value: String::new(), kind: ValueFaultKind::NewField };
            resolved.unmapped_fields.extend(unmapped_field.map(fault));
        }
        Ok(Some(resolved))
    }

    async fn find_reader_schemas(&self) -> Result<Vec<(Arc<Schema>, Option<String>)>> {
        let mut readers = Vec::new();
        match &self.format {
            // Ignore a parse error: a declared schema that a registry would reject can still decode the records that carry its id.
            ValueFormat::AvroConfluent(text) => {
                if let Ok(schema) = Schema::parse(SchemaType::Avro, text, Vec::new()) {
                    let name = schema.record_name(&[]);
                    readers.push((Arc::new(schema), name));
                }
            }
            ValueFormat::Registry(reader_refs) => {
                for reader in reader_refs {
                    let Some(id) = reader.schema_id() else { continue };
                    match self.registry.schema(&self.subject, id).await {
                        Ok(schema) => readers.push((schema, reader.name.clone())),
                        // The schema was deleted from the registry. The table keeps its columns.
                        Err(RegistryError::Record(_)) => {}
                        Err(error) => return Err(registry_error(error)),
                    }
                }
            }
            _ => {}
        }
        Ok(readers)
    }

    async fn fetch_writer_schemas(&self, records: &[Record]) -> Result<WriterSchemas> {
        let (mut writers, needs_registry) =
            (WriterSchemas::new(), matches!(self.format, ValueFormat::Registry(_)));
        for record in records {
            let Some(Ok(FramedPayload { id, .. })) = framed(record) else { continue };
            if writers.contains_key(&id) {
                continue;
            }
            let schema = match self.registry.schema(&self.subject, id).await {
                Err(error @ RegistryError::Record(_)) => Err(error),
                Err(error) if !needs_registry && is_absent_or_denied(&error) => Err(error),
                schema => Ok(schema.map_err(registry_error)?),
            };
            writers.insert(id, schema);
        }
        Ok(writers)
    }

    fn read_plan(
        &self,
        (id, body): (SchemaId, &[u8]),
        writer: &Schema,
        readers: &[(Arc<Schema>, Option<String>)],
    ) -> Result<Arc<ReadPlan>, Mismatch> {
        let key = (id, (writer.kind() == SchemaType::Protobuf).then(|| writer.record_name(body)).flatten());
        if let Some(cached) = self.read_plans.lock().get(&key) {
            return Ok(Arc::clone(cached));
        }
        let shape = |record_type: RecordType<'_>| {
            record_type.schema.shape(record_type.message()).map_err(|error| Mismatch::new(error.0))
        };
        let name = writer.record_name(body);
        let writer_type = RecordType { schema: writer, name: name.as_deref() };
        let (writer_shape, aliases) = (shape(writer_type)?, BTreeSet::new());
        let mut plan =
            ReadPlan { writer_shape, reader: None, is_identical: false, fallback_error: None, aliases };
        let mut types =
            readers.iter().map(|(schema, name)| (schema, RecordType { schema, name: name.as_deref() }));
        if let Some((schema, reader)) = types.find(|(_, reader)| reader.can_read(writer_type)) {
            let shape = shape(reader)?;
            plan.is_identical = std::ptr::eq(&**schema, writer) || schema.canonical() == writer.canonical();
            plan.fallback_error =
                columns::describe_mismatch(&shape, &plan.writer_shape, &self.projected_columns)
                    .map(|difference| format!("{difference} in the schema {id}"));
            plan.aliases = convert::aliases(schema.text());
            plan.reader = Some((Arc::clone(schema), shape));
        }
        let (plan, mut plans) = (Arc::new(plan), self.read_plans.lock());
        if plans.len() == READ_PLANS_MAX {
            plans.clear();
        }
        plans.insert(key, Arc::clone(&plan));
        Ok(plan)
    }

    fn resolve_to_json(
        &self,
        framed: &FramedPayload<'_>,
        writers: &WriterSchemas,
        readers: &[(Arc<Schema>, Option<String>)],
        needs_conversion: bool,
    ) -> Result<ResolvedValue, Mismatch> {
        let writer = writers[&framed.id].as_ref().map_err(|cause| Mismatch::new(cause.to_string()))?;
        let body = framed.body();
        let plan = self.read_plan((framed.id, &body), writer, readers)?;
        let resolved = plan.reader.as_ref().and_then(|(reader, shape)| {
            Some((writer.decode_tolerant(&body, (!plan.is_identical).then_some(&**reader)).ok()?, shape))
        });
        let is_as_written = resolved.is_none() || plan.is_identical || writer.kind() == SchemaType::Json;
        let error = plan.fallback_error.as_ref().filter(|_| resolved.is_none()).cloned();
        let ((mut json, unknown_number), shape) = match resolved {
            Some(resolved) => resolved,
            None => (writer.decode_tolerant(&body, None)?, &plan.writer_shape),
        };
        let is_declared = !matches!(&self.format, ValueFormat::Registry(readers) if !readers.is_empty());
        let is_single = columns::fields_of(shape).is_none() && !(is_declared && json.starts_with('{'));
        let wrap_in_object =
            |json: String| if is_single { format!(r#"{{"{VALUE_COLUMN_NAME}":{json}}}"#) } else { json };
        json = wrap_in_object(json);
        // If the writer schema is the reader schema, only JSON Schema allows a record to have fields without a column.
        let may_have_unmapped =
            self.reports_unmapped_fields && (!plan.is_identical || writer.kind() == SchemaType::Json);
        let find_unmapped = |json: &str| convert::first_unknown_field(json, &self.all_columns, &plan.aliases);
        let unmapped_field = match (may_have_unmapped, is_as_written) {
            (false, _) => None,
            (true, true) => find_unmapped(&json),
            (true, false) => find_unmapped(&wrap_in_object(writer.decode_tolerant(&body, None)?.0)),
        };
        let unknown_number = unknown_number.filter(|_| self.reports_unmapped_fields);
        let unmapped_field = unmapped_field
            .or_else(|| Some(format!("number {} (not in its schema; see `_value`)", unknown_number?)));
        if needs_conversion || convert::may_have_imprecise_number(&json, writer.kind() == SchemaType::Json) {
            let single = is_single.then(|| {
                Shape::Record(vec![klamm_schema::Field {
                    name: VALUE_COLUMN_NAME.to_owned(),
                    shape: shape.clone(),
                }])
            });
            json = convert::object(&json, single.as_ref().unwrap_or(shape), &self.projected_columns)
                .unwrap_or(json);
        }
        Ok(ResolvedValue { value: Some(json.into()), error, unmapped_field })
    }

    /// Converts a value to Avro in the declared schema. The records' schema ids may come from another registry, so an id that names an
    /// unrelated schema is treated as unknown.
    fn resolve_to_avro(
        &self,
        framed: &FramedPayload<'_>,
        writers: &WriterSchemas,
        readers: &[(Arc<Schema>, Option<String>)],
    ) -> Result<ResolvedValue, Mismatch> {
        let (id, body) = (framed.id, framed.body());
        let writer = writers[&id].as_ref().ok().filter(|writer| writer.kind() == SchemaType::Avro);
        let plan = writer.map(|writer| self.read_plan((id, &body), writer, readers)).transpose()?;
        let mut error = None;
        let value = match writer.zip(plan.as_deref()) {
            Some((_, ReadPlan { is_identical: true, .. })) => body.into_owned(),
            Some((writer, ReadPlan { reader: Some((reader, _)), .. })) => {
                match reader.encode(&writer.decode_tolerant(&body, Some(reader))?.0, None) {
                    Ok(value) => value,
                    // The value is decoded as Avro in the declared schema, which has no way to hold a symbol that it lacks.
                    Err(unknown_symbol) => {
                        error = Some(format!("the enum's default replaces a symbol: {unknown_symbol}"));
                        reader.encode(&writer.decode(&body, Some(reader))?, None)?
                    }
                }
            }
            _ if self
                .declared_schema_id
                .is_some_and(|declared_id| SchemaId::Id(declared_id.cast_signed()) == id) =>
            {
                body.into_owned()
            }
            _ => {
                let declared_id = self.declared_schema_id.map_or("none yet".to_owned(), |id| id.to_string());
                return Err(Mismatch::new(format!(
                    "the schema id is {id}, and that of the table is {declared_id}; no registry has it as a version of the table's schema, \
                     so declare a table for each id, with schema and schema_id"
                )));
            }
        };
        Ok(ResolvedValue { value: Some(value.into()), error, unmapped_field: None })
    }
}
