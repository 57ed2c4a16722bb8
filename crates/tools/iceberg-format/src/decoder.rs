//! Decodes a key or value, and finds the table's row in it, also inside Debezium's envelope.

use std::sync::Arc;

use klamm_schema::{
    Datum, Field, FieldIdentity, InvalidSchema, Mismatch, Schema, SchemaId, SchemaType, Shape, Side,
};

use crate::{
    json::{self, Members},
    rejection::Rejection,
    source::{SourceField, SourceType},
};

const ENVELOPE_FIELDS: [&str; 4] = ["after", "op", "before", "source"];

/// A schema and, for Protobuf, one of its messages.
pub(crate) type DecoderKey = (Side, SchemaId, Option<String>);

pub(crate) struct Decoder {
    pub(crate) key: DecoderKey,
    /// The top-level fields that the schema gives the table.
    pub(crate) fields: Vec<Option<SourceField>>,
    schema: Arc<Schema>,
    shape: Shape,
    position: RowPosition,
}

/// Where the top-level fields are in a decoded value.
enum RowPosition {
    /// The value is the only field.
    Whole,
    /// The value is a record of them.
    Record,
    /// The value is an envelope, whose fields `after` and `op` have these positions.
    Envelope { after: usize, operation: usize },
}

impl Decoder {
    pub(crate) fn new(
        key: DecoderKey,
        schema: Arc<Schema>,
        unwraps_envelopes: bool,
    ) -> Result<Self, InvalidSchema> {
        let (mut shape, identities) = schema.shape_with_identities(key.2.as_deref())?;
        let (fields, position) = match (key.0, SourceType::of(&mut shape, &mut identities.into_iter(), 0)) {
            (Side::Value, SourceType::Struct(fields)) => {
                envelope(&fields).filter(|_| unwraps_envelopes).unwrap_or((fields, RowPosition::Record))
            }
            (side, kind) => {
                let name = if side == Side::Key { "kafka_key_fields" } else { "value" }.to_owned();
                (
                    vec![Some(SourceField { name, identity: FieldIdentity::default(), kind })],
                    RowPosition::Whole,
                )
            }
        };
        Ok(Self { key, fields, schema, shape, position })
    }

    pub(crate) fn decode<'a>(&'a self, body: &'a [u8]) -> Result<Vec<Datum<'a>>, Mismatch> {
        let mut datums = Vec::with_capacity(32);
        match self.schema.kind() {
            SchemaType::Avro => self.schema.flatten_avro(&self.shape, body, &mut datums)?,
            _ => json::flatten(self.schema.decode(body, None)?.trim(), &self.shape, &mut datums)?,
        }
        Ok(datums)
    }

    /// Returns the values from the first top-level field on, or None if the record is null or a deletion.
    pub(crate) fn row<'a>(&self, datums: &'a [Datum<'a>]) -> Result<Option<&'a [Datum<'a>]>, Rejection> {
        Ok(match (&self.position, &self.shape) {
            (RowPosition::Whole, _) => Some(datums),
            _ if datums[0] == Datum::Null => None,
            (&RowPosition::Envelope { after, operation }, Shape::Record(fields)) => {
                let [after, operation] =
                    [after, operation].map(|position| skip_fields(&datums[1..], &fields[..position]));
                let operation = if let Datum::Bytes(operation) = &operation[0] { &**operation } else { b"" };
                changed_row(operation, (after[0] != Datum::Null).then_some(&after[1..]))?
            }
            _ => Some(&datums[1..]),
        })
    }
}

fn envelope(fields: &[Option<SourceField>]) -> Option<(Vec<Option<SourceField>>, RowPosition)> {
    let position =
        |name| fields.iter().position(|field| field.as_ref().is_some_and(|field| field.name == name));
    let [Some(after), Some(operation), Some(_), Some(_)] = ENVELOPE_FIELDS.map(position) else { return None };
    let SourceType::Struct(row) = &fields[after].as_ref()?.kind else { return None };
    Some((row.clone(), RowPosition::Envelope { after, operation }))
}

fn skip_fields<'a>(datums: &'a [Datum<'a>], fields: &[Field]) -> &'a [Datum<'a>] {
    fields.iter().fold(datums, |rest, field| skip(rest, &field.shape))
}

fn skip<'a>(datums: &'a [Datum<'a>], shape: &Shape) -> &'a [Datum<'a>] {
    let rest = &datums[1..];
    match (&datums[0], shape) {
        (Datum::Record, Shape::Record(fields)) => skip_fields(rest, fields),
        (Datum::Entries(count), Shape::List(item)) => (0..*count).fold(rest, |rest, _| skip(rest, item)),
        (Datum::Entries(count), Shape::Map(value)) => {
            (0..*count).fold(rest, |rest, _| skip(&rest[1..], value))
        }
        _ => rest,
    }
}

/// Returns the row after a change event, or None for a deletion.
fn changed_row<T>(operation: &[u8], after: Option<T>) -> Result<Option<T>, Rejection> {
    match (operation, after) {
        (b"d", _) => Ok(None),
        (_, Some(row)) => Ok(Some(row)),
        (_, None) => {
            Err(Rejection::MissingRow { operation: String::from_utf8_lossy(operation).into_owned() })
        }
    }
}

/// Returns the value of an upsert without a schema: the row of an envelope in JSON, or None for its deletion, or else the value itself.
pub(crate) fn row_without_schema(value: &[u8]) -> Result<Option<&[u8]>, Rejection> {
    let Some(Ok(members)) = value.starts_with(b"{").then(|| serde_json::from_slice::<Members<'_>>(value))
    else {
        return Ok(Some(value));
    };
    // Kafka Connect can send the schema with each value.
    let payload =
        members.get("schema").and(members.get("payload")).and_then(|json| serde_json::from_str(json).ok());
    let members = payload.unwrap_or(members);
    let [Some(after), Some(operation), Some(_), Some(_)] = ENVELOPE_FIELDS.map(|name| members.get(name))
    else {
        return Ok(Some(value));
    };
    changed_row(operation.trim_matches('"').as_bytes(), (after != "null").then_some(after.as_bytes()))
}
