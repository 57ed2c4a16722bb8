//! Parses a record as a change event: Debezium's envelope in Avro, or in JSON with or without the `schema` and `payload` wrapper.
//!
//! [`Cell`] is part of a persisted format (see `feed`).

use std::collections::BTreeMap;

use datafusion::arrow::datatypes::{DataType, Fields};
use klamm_debezium::{Operation, RawObject, SourcePosition, Type, placeholder};
use klamm_schema::{Mismatch, Schema, SchemaId};
use klamm_sql_core::excerpt;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::{
    connect::{ConnectType, ValueError, find_field, variable_decimal},
    shape::{ObservedSchema, SchemaColumn},
    unseen::UnseenFields,
};

/// The number of parsed schemas that are cached. Reads alternate between partitions, and each may be at a different schema version.
const CACHED_SCHEMAS_MAX: usize = 16;

#[derive(Serialize, Deserialize)]
pub(super) struct ChangeEvent {
    pub(super) change: RowChange,
    pub(super) position: SourcePosition,
}

#[derive(Serialize, Deserialize)]
pub(super) enum RowChange {
    /// A create (`c`) or a snapshot read (`r`).
    Insert(Row),
    Update(Row),
    Delete,
    Tombstone,
    Truncate,
}

/// The values of the projected columns, in projection order.
pub(super) type Row = Vec<Cell>;

#[derive(Serialize, Deserialize)]
pub(super) enum Cell {
    /// A value as plain JSON.
    Value(String),
    /// The event has no such field.
    Absent,
    /// The event has a placeholder, so the value is that of the previous event.
    Unchanged,
    /// A value that cannot be interpreted. Holds a message with the value and the reason.
    Unreadable(String),
}

/// The reason why a record is not a change event.
#[derive(Debug, thiserror::Error)]
pub(super) enum EventError {
    #[error("it is not JSON")]
    NotJson,
    #[error("it is not a JSON object")]
    NotObject,
    #[error("its field after is not an object")]
    AfterNotObject,
    #[error("its op is none of c, r, u, d and t")]
    UnknownOp,
    #[error("it has no field op; flattened events are read with format = 'json'")]
    MissingOp,
    #[error("{0}")]
    Undecodable(#[from] Mismatch),
    #[error(
        "it has a Protobuf or JSON schema in a registry, and the format debezium reads Avro and plain JSON: change the connector's value.converter, or query the events in the topic itself"
    )]
    UnsupportedFormat,
}

/// Parses change events, and infers their columns.
pub(super) struct EventParser {
    wanted: Fields,
    /// The types of the projected columns, if they are declared. In that case no types are inferred.
    declared: Option<Vec<ConnectType>>,
    /// A cache of recently seen schemas: the text or the registry id of each, and its columns.
    schemas: Vec<(String, BTreeMap<String, SchemaColumn>)>,
    pub(super) shape: ObservedSchema,
    /// Tracks which of the projected columns no event has had. Used only if the columns are declared.
    pub(super) unseen: UnseenFields,
    /// If set, the parser looks for fields that are not among these columns, and puts the first one into `new_field`.
    pub(super) expected: Option<Fields>,
    pub(super) new_field: Option<String>,
}

impl EventParser {
    pub(super) fn new(wanted: Fields, declared: Option<Vec<ConnectType>>, shape: ObservedSchema) -> Self {
        let unseen = if declared.is_some() { UnseenFields::new(&wanted) } else { UnseenFields::default() };
        Self { wanted, declared, schemas: Vec::new(), shape, unseen, expected: None, new_field: None }
    }

    /// Parses a record's value as a change event.
    pub(super) fn event(&mut self, value: Option<&[u8]>, record_ns: i64) -> Result<ChangeEvent, EventError> {
        let text = value.map_or(Ok("null"), str::from_utf8).map_err(|_| EventError::NotJson)?;
        let (schema, envelope) = split_schema_and_payload(text).ok_or(EventError::NotObject)?;
        let schema = schema.filter(|_| envelope.is_some()).map(|text| {
            self.schema_index(text, || Type::from_connect(&serde_json::from_str(text).unwrap_or_default()))
        });
        self.parse_envelope(envelope, schema, record_ns)
    }

    /// Parses a change event that was decoded to `json` with this Avro schema.
    pub(super) fn avro_event(
        &mut self,
        json: &str,
        (id, schema): (SchemaId, &Schema),
        record_ns: i64,
    ) -> Result<ChangeEvent, EventError> {
        let envelope = serde_json::from_str(json).map_err(|_| EventError::NotObject)?;
        let schema = self.schema_index(&format!("id {id}"), || Type::from_avro(schema.text()));
        self.parse_envelope(envelope, Some(schema), record_ns)
    }

    fn parse_envelope(
        &mut self,
        envelope: Option<RawObject<'_>>,
        schema: Option<usize>,
        record_ns: i64,
    ) -> Result<ChangeEvent, EventError> {
        let Some(envelope) = envelope else {
            return Ok(ChangeEvent {
                change: RowChange::Tombstone,
                position: SourcePosition::from_json(&RawObject::new(), record_ns),
            });
        };
        let mut row = || {
            let after = envelope.get("after").and_then(|after| object(after.get()));
            after.map(|after| self.parse_row(&after, schema)).ok_or(EventError::AfterNotObject)
        };
        let change = match Operation::parse(
            envelope.get("op").ok_or(EventError::MissingOp)?.get().trim_matches('"').as_bytes(),
        ) {
            Some(Operation::Insert) => RowChange::Insert(row()?),
            Some(Operation::Update) => RowChange::Update(row()?),
            Some(Operation::Delete) => RowChange::Delete,
            Some(Operation::Truncate) => RowChange::Truncate,
            None => return Err(EventError::UnknownOp),
        };
        Ok(ChangeEvent { change, position: SourcePosition::from_json(&envelope, record_ns) })
    }

    /// Returns the index in `schemas` of the schema that `text` identifies. `envelope` supplies it unless it is cached.
    fn schema_index(&mut self, text: &str, envelope: impl FnOnce() -> Type) -> usize {
        if let Some(known) = self.schemas.iter().position(|(known, _)| known == text) {
            return known;
        }
        let envelope = envelope();
        let fields = envelope.field("after").into_iter().flat_map(|after| after.kind.fields());
        let columns = fields.enumerate().map(|(ordinal, field)| {
            let (kind, has_default) = (ConnectType::from_schema(&field.kind), field.has_default);
            (field.name.clone(), SchemaColumn { ordinal, kind, has_default })
        });
        let columns: BTreeMap<_, _> = columns.collect();
        columns.iter().for_each(|(name, column)| self.shape.describe(name, column));
        if self.schemas.len() == CACHED_SCHEMAS_MAX {
            self.schemas.remove(0);
        }
        self.schemas.push((text.to_owned(), columns));
        self.schemas.len() - 1
    }

    fn parse_row(&mut self, after: &RawObject<'_>, schema: Option<usize>) -> Row {
        if let Some(expected) = &self.expected {
            let new =
                after.iter().find(|(name, value)| value.get() != "null" && expected.find(name).is_none());
            self.new_field = new.map(|(name, _)| name.clone());
        }
        let described = |name: &str| Some(&self.schemas[schema?].1.get(name)?.kind);
        let Some(declared) = &self.declared else {
            let mut row: Row = self.wanted.iter().map(|_| Cell::Absent).collect();
            for (name, value) in after {
                let variable = || variable_decimal(value.get()).map(|_| &ConnectType::VariableDecimal);
                let kind = described(name).or_else(variable);
                let cell = cell(value, |json| self.shape.observe(name, kind, json));
                if let Some((at, _)) = self.wanted.find(name) {
                    row[at] = cell;
                }
            }
            return row;
        };
        self.unseen.observe(after);
        let columns = self.wanted.iter().zip(declared).map(|(field, declared)| {
            let Some(value) = find_field(after, field.name()) else { return Cell::Absent };
            let name = after.iter().find(|(_, other)| std::ptr::eq(**other, value)).map(|(name, _)| name);
            // A plain number carries no time unit even if it has a schema, so a time column uses its declared type.
            let is_time = matches!(field.data_type(), DataType::Time32(_) | DataType::Time64(_));
            let kind = name
                .and_then(|name| described(name))
                .filter(|kind| !(is_time && matches!(kind, ConnectType::Plain(_))));
            let kind = kind.unwrap_or(declared);
            cell(value, |json| kind.to_plain_json(json, &mut (0, 0)))
        });
        columns.collect()
    }
}

fn cell(value: &RawValue, plain: impl FnOnce(&str) -> Result<String, ValueError>) -> Cell {
    let json = value.get();
    if placeholder::is_json(json) {
        return Cell::Unchanged;
    }
    plain(json).map_or_else(
        |reason| Cell::Unreadable(format!("{}, which {reason}", excerpt(json.as_bytes()))),
        Cell::Value,
    )
}

fn object(json: &str) -> Option<RawObject<'_>> {
    serde_json::from_str(json).ok()
}

/// Splits a value into its schema, if it has one, and its payload, which is `None` for null. Returns `None` if the payload is neither an
/// object nor null.
fn split_schema_and_payload(json: &str) -> Option<(Option<&str>, Option<RawObject<'_>>)> {
    let outer: Option<RawObject<'_>> = serde_json::from_str(json).ok()?;
    match outer.as_ref().and_then(klamm_debezium::split_schema_and_payload) {
        Some((schema, payload)) => Some((Some(schema), serde_json::from_str(payload).ok()?)),
        None => Some((None, outer)),
    }
}

/// Returns the canonical form of a record key, which does not depend on its schema or field order. Returns `None` if there is no key.
pub(super) fn canonical_key(key: Option<&[u8]>) -> Option<Vec<u8>> {
    match str::from_utf8(key?).ok().and_then(split_schema_and_payload) {
        Some((_, fields)) => serde_json::to_vec(&fields?).ok(),
        None => key.filter(|key| !key.is_empty()).map(<[u8]>::to_vec),
    }
}
