//! Converts Kafka records to rows. The converter does no I/O: it interrupts itself when it needs the registry.

use std::sync::Arc;

use foldhash::HashMap;
use klamm_schema::{Datum, FramedPayload, Mismatch, Schema, SchemaId, SchemaType, Side};

use crate::{
    columns::{Cell, Columns},
    decoder::{Decoder, DecoderKey, row_without_schema},
    layout::Layout,
    mapping::{Incompatible, Mapping, OnIncompatible, Writer},
    rejection::Rejection,
    shred::Plan,
    system_columns::KafkaRecord,
};

/// The number of schemas, and of Protobuf messages, that a converter keeps.
const CACHED_SCHEMAS_MAX: usize = 256;

/// The values of `klamm.iceberg.mode` for an exported topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// Each record is a row.
    Append,
    /// The latest record of each key is a row.
    Upsert,
}

impl Mode {
    /// Parses the configuration's value. Returns None for `off`.
    pub fn parse(value: &str) -> Option<Self> {
        [Self::Append, Self::Upsert].into_iter().find(|mode| mode.name() == value)
    }

    /// Returns the configuration's value.
    pub fn name(self) -> &'static str {
        match self {
            Self::Append => "append",
            Self::Upsert => "upsert",
        }
    }
}

/// The effect of a record on the table.
#[derive(Debug, PartialEq, Eq)]
pub enum Outcome {
    /// A row was appended.
    Row,
    /// The row of the record's key must be deleted.
    Delete,
    /// The record belongs in the error table, for this reason.
    Rejected(Rejection),
}

/// The reason why a record was not converted. The caller resolves it, and passes the record again.
#[derive(Debug, PartialEq, Eq)]
pub enum Interruption {
    /// The converter needs [`Converter::set_has_subject`].
    NeedsSubject(Side),
    /// The converter needs [`Converter::add_schema`].
    NeedsSchema(Side, SchemaId),
    /// The table's schema has changed. From now on, the columns must have the new [`Converter::layout`].
    LayoutChanged,
    /// The record's schema does not fit the table.
    Incompatible(SchemaId, Incompatible),
}

enum Failure {
    Interrupted(Interruption),
    Rejected(Rejection),
}

/// Converts the records of one topic.
pub struct Converter {
    mode: Mode,
    policy: OnIncompatible,
    mapping: Mapping,
    layout: Arc<Layout>,
    /// Whether keys, and values, have schemas.
    has_subject: [Option<bool>; 2],
    schemas: HashMap<SchemaId, Result<Arc<Schema>, Mismatch>>,
    decoders: HashMap<DecoderKey, Arc<Decoder>>,
    /// The plans for the current layout.
    plans: HashMap<DecoderKey, Result<Plan, Incompatible>>,
}

impl Converter {
    /// Creates a converter for a table with this mapping.
    pub fn new(mapping: Mapping, mode: Mode, policy: OnIncompatible) -> Self {
        let has_subject = [Side::Key, Side::Value].map(|side| mapping.has_decoded(side).then_some(true));
        let (schemas, decoders, plans) = Default::default();
        Self { mode, policy, layout: mapping.layout(), mapping, has_subject, schemas, decoders, plans }
    }

    /// Returns the table's mapping after the records so far.
    pub fn mapping(&self) -> &Mapping {
        &self.mapping
    }

    /// Returns the layout of the next row.
    pub fn layout(&self) -> &Arc<Layout> {
        &self.layout
    }

    /// Sets whether the topic's keys or values have schemas. Without a subject, bytes that look like a schema's id are just bytes.
    pub fn set_has_subject(&mut self, side: Side, has_subject: bool) {
        self.has_subject[side as usize] = Some(has_subject);
    }

    /// Asks again for the subjects that were missing. A producer may have registered them before the next records.
    pub fn recheck_subjects(&mut self) {
        self.has_subject = self.has_subject.map(|known| known.filter(|exists| *exists));
    }

    /// Adds a schema, or the error of all records with this id.
    pub fn add_schema(&mut self, id: SchemaId, schema: Result<Arc<Schema>, Mismatch>) {
        if self.schemas.len() >= CACHED_SCHEMAS_MAX {
            self.schemas.clear();
        }
        self.schemas.insert(id, schema);
    }

    /// Converts a record. `columns` change only if the outcome is a row.
    pub fn convert(
        &mut self,
        record: &KafkaRecord<'_>,
        columns: &mut Columns,
    ) -> Result<Outcome, Interruption> {
        let result = self.write_row(record, columns);
        match result {
            Ok(Outcome::Row) => columns.finish_row(),
            _ => columns.discard_row(),
        }
        result.or_else(|failure| match failure {
            Failure::Interrupted(interruption) => Err(interruption),
            Failure::Rejected(reason) => Ok(Outcome::Rejected(reason)),
        })
    }

    fn write_row(&mut self, record: &KafkaRecord<'_>, columns: &mut Columns) -> Result<Outcome, Failure> {
        match (self.mode, record.key, record.value) {
            (Mode::Upsert, None, _) => return Err(Failure::Rejected(Rejection::MissingKey)),
            (Mode::Upsert, _, None) => return Ok(Outcome::Delete),
            _ if record.timestamp_ms != -1 && record.valid_timestamp_ms().is_none() => {
                return Err(Failure::Rejected(Rejection::Timestamp(record.timestamp_ms)));
            }
            _ => record.start_row(columns),
        }
        if let Some(value) = record.value {
            let outcome = match self.write_decoded(Side::Value, value, record, columns)? {
                Ok(outcome) => outcome,
                Err(mismatch) => self.write_raw(value, mismatch, columns)?,
            };
            if outcome != Outcome::Row {
                return Ok(outcome);
            }
        }
        if let Some(key) = record.key.filter(|_| self.has_subject[Side::Key as usize] != Some(false)) {
            // The row has the bytes of a key that can't be decoded.
            let _ = self.write_decoded(Side::Key, key, record, columns)?;
        }
        Ok(Outcome::Row)
    }

    fn has_subject(&self, side: Side) -> Result<bool, Failure> {
        self.has_subject[side as usize].ok_or(Failure::Interrupted(Interruption::NeedsSubject(side)))
    }

    fn change_layout(&mut self) -> Failure {
        self.layout = self.mapping.layout();
        self.plans.clear();
        Failure::Interrupted(Interruption::LayoutChanged)
    }

    fn write_raw(
        &mut self,
        mut value: &[u8],
        mismatch: Mismatch,
        columns: &mut Columns,
    ) -> Result<Outcome, Failure> {
        let Some(id) = self.mapping.origins.raw_value else {
            if self.has_subject(Side::Value)? {
                return Err(Failure::Rejected(Rejection::Undecodable(mismatch)));
            }
            self.mapping.add_raw_columns();
            return Err(self.change_layout());
        };
        if self.mode == Mode::Upsert {
            let Some(row) = row_without_schema(value).map_err(Failure::Rejected)? else {
                return Ok(Outcome::Delete);
            };
            value = row;
        }
        columns.push(self.layout.fields[&id].leaves.start, 0, Cell::Bytes(value));
        Ok(Outcome::Row)
    }

    /// Writes the columns of a key or value. The inner error means that it can't be decoded, and nothing was written.
    fn write_decoded(
        &mut self,
        side: Side,
        payload: &[u8],
        record: &KafkaRecord<'_>,
        columns: &mut Columns,
    ) -> Result<Result<Outcome, Mismatch>, Failure> {
        let header = record.headers.iter().rfind(|(name, _)| name == side.header());
        let framed = match FramedPayload::parse(payload, header.and_then(|(_, id)| id.as_deref())) {
            Ok(framed) if self.has_subject(side)? => framed,
            Ok(_) => return Ok(Err(Mismatch::new("the topic has no subject"))),
            Err(mismatch) => return Ok(Err(mismatch)),
        };
        let body = framed.body();
        let decoder = match self.decoder(side, framed.id, &body).map_err(Failure::Interrupted)? {
            Ok(decoder) => decoder,
            Err(mismatch) => return Ok(Err(mismatch)),
        };
        // Only a record that matches its schema may change the table, or pause the export.
        match decoder.decode(&body) {
            Ok(datums) => self.write_fields(&decoder, &datums, columns).map(Ok),
            Err(mismatch) => Ok(Err(mismatch)),
        }
    }

    fn decoder(
        &mut self,
        side: Side,
        id: SchemaId,
        body: &[u8],
    ) -> Result<Result<Arc<Decoder>, Mismatch>, Interruption> {
        let schema = match self.schemas.get(&id).ok_or(Interruption::NeedsSchema(side, id))? {
            Ok(schema) => schema,
            Err(reason) => return Ok(Err(reason.clone())),
        };
        let key =
            (side, id, if schema.kind() == SchemaType::Protobuf { schema.record_name(body) } else { None });
        if let Some(decoder) = self.decoders.get(&key) {
            return Ok(Ok(Arc::clone(decoder)));
        }
        if self.decoders.len() >= CACHED_SCHEMAS_MAX {
            self.decoders.clear();
            self.plans.clear();
        }
        let decoder = Decoder::new(key.clone(), Arc::clone(schema), self.mode == Mode::Upsert)
            .map_err(|invalid| Mismatch::new(invalid.0));
        Ok(decoder.map(|decoder| Arc::clone(self.decoders.entry(key).or_insert(Arc::new(decoder)))))
    }

    fn write_fields(
        &mut self,
        decoder: &Decoder,
        datums: &[Datum<'_>],
        columns: &mut Columns,
    ) -> Result<Outcome, Failure> {
        let Some(fields) = decoder.row(datums).map_err(Failure::Rejected)? else {
            return Ok(if self.mode == Mode::Upsert { Outcome::Delete } else { Outcome::Row });
        };
        let (side, id, _) = decoder.key;
        let plan = match self.plans.get(&decoder.key) {
            Some(plan) => plan,
            None => self.bind(decoder).map(|()| &self.plans[&decoder.key])?,
        };
        match plan {
            Ok(plan) => match plan.append(fields, columns) {
                Ok(()) => Ok(Outcome::Row),
                Err(mismatch) => Err(Failure::Rejected(Rejection::Unfit { side, mismatch })),
            },
            Err(reason) if self.policy == OnIncompatible::Reject => {
                Err(Failure::Rejected(Rejection::Incompatible(id, reason.clone().into())))
            }
            Err(reason) => Err(Failure::Interrupted(Interruption::Incompatible(id, reason.clone()))),
        }
    }

    fn bind(&mut self, decoder: &Decoder) -> Result<(), Failure> {
        let (side, id, message) = &decoder.key;
        // A GUID says nothing about a schema's age, so the last new name wins.
        let id = if let SchemaId::Id(id) = id { *id } else { i32::MAX };
        let before = self.mapping.fields.clone();
        let bindings = self.mapping.bind(
            Writer { side: *side, id, message: message.as_deref() },
            &decoder.fields,
            self.policy,
        );
        if self.mapping.fields != before {
            return Err(self.change_layout());
        }
        self.plans.insert(
            decoder.key.clone(),
            bindings.map(|bindings| Plan::new(&decoder.fields, &bindings, &self.layout)),
        );
        Ok(())
    }
}
