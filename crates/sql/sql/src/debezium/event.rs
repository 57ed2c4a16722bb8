//! Reads a record as a change event: Debezium's envelope in JSON, with or without `schema` and `payload`.

use std::{cmp::Ordering, collections::BTreeMap};

use datafusion::arrow::datatypes::{DataType, Fields};
use klamm_sql_core::excerpt;
use serde::{Deserialize, Serialize};
use serde_json::{Value, value::RawValue};

use super::{
    connect::{self, Object, Type, UncertainValue, field_of, variable_decimal},
    shape::{Described, Shape},
    unseen::Unseen,
};

/// Partitions are read in turns, and each may be at another version of the schema.
const SCHEMAS_MAX: usize = 16;

/// What PostgreSQL's connector sends for a large value that an update has left alone, and the same in base64 and as a UUID.
const PLACEHOLDERS: [&str; 3] = [
    "__debezium_unavailable_value",
    "X19kZWJleml1bV91bmF2YWlsYWJsZV92YWx1ZQ==",
    "b68a35a7-17ad-35b3-af2a-ae46edb4545a",
];

#[derive(Serialize, Deserialize)]
pub(super) struct Event {
    pub(super) change: Change,
    pub(super) position: Position,
}

#[derive(Serialize, Deserialize)]
pub(super) enum Change {
    /// `c` and `r`.
    Insert(Row),
    Update(Row),
    Delete,
    Tombstone,
    Truncate,
}

/// The wanted columns, in their order.
pub(super) type Row = Vec<Cell>;

#[derive(Serialize, Deserialize)]
pub(super) enum Cell {
    /// Plain JSON.
    Value(String),
    /// The event has no such field.
    Absent,
    /// The value is that of the event before.
    Unchanged,
    /// The value, and why it has no certain meaning.
    Unreadable(String),
}

/// When a change happened. It orders the events of different partitions.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct Position {
    /// In PostgreSQL's log.
    lsn: Option<i64>,
    /// When the connector has handled it.
    handled_ns: i64,
    /// The database's time, and the place in MySQL's log.
    source: [i64; 3],
}

impl Position {
    pub(super) fn compare(&self, other: &Self) -> Ordering {
        let by_lsn = self.lsn.zip(other.lsn).map_or(Ordering::Equal, |(own, other)| own.cmp(&other));
        by_lsn.then((self.handled_ns, self.source).cmp(&(other.handled_ns, other.source)))
    }

    fn of(envelope: &Object<'_>, record_ns: i64) -> Self {
        let number = |object: &Object<'_>, name: &str| object.get(name)?.get().parse::<i64>().ok();
        let source = envelope.get("source").and_then(|source| object(source.get())).unwrap_or_default();
        let units = [("ts_ns", 1), ("ts_us", 1000), ("ts_ms", 1_000_000)];
        let handled_ns = units.iter().find_map(|(name, unit)| number(envelope, name)?.checked_mul(*unit));
        Self {
            lsn: number(&source, "lsn"),
            handled_ns: handled_ns.unwrap_or(record_ns),
            source: ["ts_ms", "pos", "row"].map(|name| number(&source, name).unwrap_or(0)),
        }
    }
}

/// Why a record is not a change event.
#[derive(Debug, thiserror::Error)]
pub(super) enum EventError {
    #[error("it is not JSON")]
    NotJson,
    #[error("it is not a JSON object")]
    NotObject,
    #[error("its field after is no object")]
    AfterNotObject,
    #[error("its op is none of c, r, u, d and t")]
    UnknownOp,
    #[error("it has no field op; flattened events are read with format = 'json'")]
    MissingOp,
}

/// Reads events, and learns their columns.
pub(super) struct Parser {
    wanted: Fields,
    /// Of the wanted columns, if they are declared. Then nothing is learnt.
    declared: Option<Vec<Type>>,
    /// The columns of the schemas that were met last, by their text.
    schemas: Vec<(String, BTreeMap<String, Described>)>,
    pub(super) shape: Shape,
    /// Of the wanted columns, if they are declared.
    pub(super) unseen: Unseen,
}

impl Parser {
    pub(super) fn new(wanted: Fields, declared: Option<Vec<Type>>, shape: Shape) -> Self {
        let unseen = if declared.is_some() { Unseen::new(&wanted) } else { Unseen::default() };
        Self { wanted, declared, schemas: Vec::new(), shape, unseen }
    }

    /// Parses a record's value.
    pub(super) fn event(&mut self, value: Option<&[u8]>, record_ns: i64) -> Result<Event, EventError> {
        let text = value.map_or(Ok("null"), str::from_utf8).map_err(|_| EventError::NotJson)?;
        let (schema, envelope) = unwrapped(text).ok_or(EventError::NotObject)?;
        let Some(envelope) = envelope else {
            return Ok(Event {
                change: Change::Tombstone,
                position: Position::of(&Object::new(), record_ns),
            });
        };
        let schema = schema.map(|schema| self.schema(schema));
        let mut row = || {
            let after = envelope.get("after").and_then(|after| object(after.get()));
            after.map(|after| self.row(&after, schema)).ok_or(EventError::AfterNotObject)
        };
        let change = match envelope.get("op").map(|op| op.get().trim_matches('"')) {
            Some("c" | "r") => Change::Insert(row()?),
            Some("u") => Change::Update(row()?),
            Some("d") => Change::Delete,
            Some("t") => Change::Truncate,
            Some(_) => return Err(EventError::UnknownOp),
            None => return Err(EventError::MissingOp),
        };
        Ok(Event { change, position: Position::of(&envelope, record_ns) })
    }

    /// Its number among the known ones.
    fn schema(&mut self, text: &str) -> usize {
        if let Some(known) = self.schemas.iter().position(|(known, _)| known == text) {
            return known;
        }
        let schema: Value = serde_json::from_str(text).unwrap_or_default();
        let after = connect::fields(&schema).filter(|(name, _)| *name == "after");
        let columns =
            after.flat_map(|(_, after)| connect::fields(after)).enumerate().map(|(place, (name, field))| {
                let has_default = !field["default"].is_null() || field["optional"] == false;
                (name.to_owned(), Described { place, kind: Type::of_schema(field), has_default })
            });
        let columns: BTreeMap<_, _> = columns.collect();
        columns.iter().for_each(|(name, column)| self.shape.describe(name, column));
        if self.schemas.len() == SCHEMAS_MAX {
            self.schemas.remove(0);
        }
        self.schemas.push((text.to_owned(), columns));
        self.schemas.len() - 1
    }

    fn row(&mut self, after: &Object<'_>, schema: Option<usize>) -> Row {
        let described = |name: &str| Some(&self.schemas[schema?].1.get(name)?.kind);
        let Some(declared) = &self.declared else {
            let mut row: Row = self.wanted.iter().map(|_| Cell::Absent).collect();
            for (name, value) in after {
                let variable = || variable_decimal(value.get()).map(|_| &Type::VariableDecimal);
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
            let Some(value) = field_of(after, field.name()) else { return Cell::Absent };
            let name = after.iter().find(|(_, other)| std::ptr::eq(**other, value)).map(|(name, _)| name);
            // A plain number has no unit, whether it has a schema or not.
            let is_time = matches!(field.data_type(), DataType::Time32(_) | DataType::Time64(_));
            let kind = name
                .and_then(|name| described(name))
                .filter(|kind| !(is_time && matches!(kind, Type::Plain(_))));
            let kind = kind.unwrap_or(declared);
            cell(value, |json| kind.plain(json, &mut (0, 0)))
        });
        columns.collect()
    }
}

fn cell(value: &RawValue, plain: impl FnOnce(&str) -> Result<String, UncertainValue>) -> Cell {
    let json = value.get();
    if is_placeholder(json) {
        return Cell::Unchanged;
    }
    plain(json).map_or_else(
        |why| Cell::Unreadable(format!("{}, which {why}", excerpt(json.as_bytes()))),
        Cell::Value,
    )
}

/// An array has it as its only item or as its bytes, and a map as its only entry.
fn is_placeholder(json: &str) -> bool {
    let [text, ..] = PLACEHOLDERS;
    let inner = json.trim_matches(|sign: char| "[]{}\"\\".contains(sign) || sign.is_ascii_whitespace());
    let is_entry = || inner.split(':').map(|part| part.trim_matches(['"', '\\', ' '])).eq([text, text]);
    let is_bytes = || {
        inner
            .split(',')
            .map(|byte| byte.trim().parse().ok())
            .eq(text.bytes().map(|byte| Some(f64::from(byte))))
    };
    PLACEHOLDERS.contains(&inner)
        || inner.starts_with(text) && is_entry()
        || json.starts_with('[') && is_bytes()
}

fn object(json: &str) -> Option<Object<'_>> {
    serde_json::from_str(json).ok()
}

/// The schema if there is one, and the payload unless it is NULL. None if that is no object.
fn unwrapped(json: &str) -> Option<(Option<&str>, Option<Object<'_>>)> {
    let outer: Option<Object<'_>> = serde_json::from_str(json).ok()?;
    let part = |name| Some(outer.as_ref().filter(|outer| outer.len() == 2)?.get(name).copied()?.get());
    match part("schema").zip(part("payload")) {
        Some((schema, payload)) => Some((Some(schema), serde_json::from_str(payload).ok()?)),
        None => Some((None, outer)),
    }
}

/// What identifies a row. It does not depend on the key's schema, or on the order of its fields. None if there is no key.
pub(super) fn identity(key: Option<&[u8]>) -> Option<Vec<u8>> {
    match str::from_utf8(key?).ok().and_then(unwrapped) {
        Some((_, fields)) => serde_json::to_vec(&fields?).ok(),
        None => key.filter(|key| !key.is_empty()).map(<[u8]>::to_vec),
    }
}

/// Whether a value is in the frame of a schema registry's serializers.
pub(super) fn is_framed(value: &[u8]) -> bool {
    value.len() > 5 && value[0] == 0
}
