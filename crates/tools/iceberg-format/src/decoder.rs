//! Decodes a key or value with one schema, and finds the table's row in it, also inside Debezium's envelope.

use std::sync::Arc;

use klamm_debezium::{SourcePosition, Type as ConnectType, is_envelope, placeholder};
use klamm_schema::{
    Datum, Field, FieldIdentity, InvalidSchema, Mismatch, Schema, SchemaId, SchemaType, Shape, Side,
};
use serde_json::Value;

use crate::{
    change::Change,
    json,
    rejection::{Rejection, SchemaName},
    schemaless,
    source::{SourceField, SourceType, Translator, json_shape},
    truncation,
};

/// The longest form of the placeholder, an array of its bytes as floats, is shorter.
const JSON_PLACEHOLDER_BYTES_MAX: usize = 512;

pub(crate) struct Decoder {
    /// It differs from that of all other decoders of a converter.
    pub(crate) serial: usize,
    pub(crate) side: Side,
    pub(crate) name: SchemaName,
    /// The name of the record's type.
    pub(crate) type_name: Option<String>,
    /// The top-level fields that the schema gives the table.
    pub(crate) fields: Vec<Option<SourceField>>,
    schema: Option<Arc<Schema>>,
    shape: Shape,
    form: Form,
}

/// Where the top-level fields are in a decoded value.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    /// The value is the only field.
    Whole,
    /// The value is a record of them.
    Record,
    /// The value is an envelope, whose field `after` has them.
    Envelope,
    /// The value is an envelope whose `after` is JSON, as in MongoDB's events. Its own fields are the table's.
    Document,
}

/// The use of a new decoder.
#[derive(Clone, Copy)]
pub(crate) struct Purpose {
    pub(crate) serial: usize,
    pub(crate) side: Side,
    pub(crate) unwraps_envelopes: bool,
}

impl Decoder {
    /// Creates the decoder of a registered schema. For Protobuf, `message` selects one of its messages.
    pub(crate) fn registered(
        purpose: Purpose,
        id: SchemaId,
        schema: &Arc<Schema>,
        message: Option<String>,
    ) -> Result<Self, InvalidSchema> {
        let ((shape, identities), text) = (schema.shape_with_identities(message.as_deref())?, schema.text());
        let connect = match schema.kind() {
            SchemaType::Avro if text.contains("\"connect.") => ConnectType::from_avro(text),
            SchemaType::Json if text.contains("\"connect.") => ConnectType::from_json_schema(text),
            _ => ConnectType::Other,
        };
        Ok(Self {
            name: SchemaName::Registered(id),
            type_name: message.or_else(|| schema.record_name(&[])),
            schema: Some(Arc::clone(schema)),
            ..Self::new(purpose, shape, identities, &connect, text)
        })
    }

    /// Creates the decoder of a schema in `JsonConverter`'s format, or returns None if `text` is no such schema.
    pub(crate) fn embedded(purpose: Purpose, text: &str) -> Option<Self> {
        let schema: Value =
            serde_json::from_str(text).ok().filter(|schema: &Value| schema["optional"].is_boolean())?;
        let connect = ConnectType::from_connect(&schema);
        let type_name = schema["name"].as_str().map(str::to_owned);
        Some(Self { type_name, ..Self::new(purpose, json_shape(&connect), Vec::new(), &connect, text) })
    }

    fn new(
        purpose: Purpose,
        mut shape: Shape,
        identities: Vec<FieldIdentity>,
        connect: &ConnectType,
        text: &str,
    ) -> Self {
        let Purpose { serial, side, unwraps_envelopes } = purpose;
        let has_zoned_nanos = ["io.debezium.connector.sqlserver", "io.debezium.connector.oracle"]
            .iter()
            .any(|name| text.contains(name));
        let mut translator = Translator { identities: &mut identities.into_iter(), has_zoned_nanos };
        let (fields, form) = match (side, translator.translate(&mut shape, Some(connect), 0)) {
            (Side::Value, (SourceType::Struct(fields), _)) => {
                let find = |name: &str| fields.iter().flatten().find(|field| field.name == name);
                match find("after").filter(|_| unwraps_envelopes && is_envelope(|name| find(name).is_some()))
                {
                    Some(SourceField { kind: SourceType::Struct(row), .. }) => (row.clone(), Form::Envelope),
                    Some(_) => (fields, Form::Document),
                    None => (fields, Form::Record),
                }
            }
            (_, (kind, fallback)) => {
                let name = if side == Side::Key { "kafka_key_fields" } else { "value" }.to_owned();
                let identity = FieldIdentity::default();
                (vec![Some(SourceField { name, identity, kind, fallback, has_default: false })], Form::Whole)
            }
        };
        Self { serial, side, name: SchemaName::Embedded, type_name: None, fields, schema: None, shape, form }
    }

    /// Returns the Protobuf message, if the schema is one.
    pub(crate) fn message(&self) -> Option<&str> {
        self.type_name
            .as_deref()
            .filter(|_| self.schema.as_ref().is_some_and(|schema| schema.kind() == SchemaType::Protobuf))
    }

    /// Returns the values, and the number of a Protobuf field that the schema lacks.
    pub(crate) fn decode<'a>(&'a self, body: &'a [u8]) -> Result<(Vec<Datum<'a>>, Option<u32>), Mismatch> {
        let (mut datums, mut unknown) = (Vec::with_capacity(32), None);
        match &self.schema {
            Some(schema) if schema.kind() == SchemaType::Avro => {
                schema.flatten_avro(&self.shape, body, &mut datums)?
            }
            Some(schema) => {
                let json;
                (json, unknown) = schema.decode_tolerant(body, None)?;
                json::flatten(json.trim(), &self.shape, &mut datums)?;
            }
            None => json::flatten(&String::from_utf8_lossy(body), &self.shape, &mut datums)?,
        }
        Ok((datums, unknown))
    }

    /// Returns the record's change. Its row has the values from the first top-level field on.
    pub(crate) fn change<'a>(
        &'a self,
        datums: &'a [Datum<'a>],
    ) -> Result<Change<&'a [Datum<'a>]>, Rejection> {
        let field = |name| member((datums, &self.shape), name).map(|(datums, _)| datums);
        match self.form {
            Form::Whole => Ok(Change::Row(datums)),
            _ if datums[0] == Datum::Null => Ok(Change::Delete),
            Form::Record => Ok(Change::Row(&datums[1..])),
            Form::Envelope | Form::Document => {
                let operation =
                    if let Some([Datum::Bytes(operation), ..]) = field("op") { &**operation } else { b"" };
                let after = field("after").filter(|after| after[0] != Datum::Null);
                Change::of_event(
                    operation,
                    after.map(|after| if self.form == Form::Envelope { &after[1..] } else { &datums[1..] }),
                )
            }
        }
    }

    /// Returns the position of a change event in its database, or None for another record.
    pub(crate) fn position(&self, datums: &[Datum<'_>], record_ns: i64) -> Option<SourcePosition> {
        let envelope =
            matches!(self.form, Form::Envelope | Form::Document).then_some((datums, &self.shape))?;
        let number = |parent, name: &str| {
            if let Datum::Integer(number) = member(parent, name)?.0[0] { Some(number) } else { None }
        };
        let source = member(envelope, "source");
        Some(SourcePosition::read(|name| number(envelope, name), |name| number(source?, name), record_ns))
    }

    /// Returns the [`truncation::source_table`] of a change event.
    pub(crate) fn source_table(&self, datums: &[Datum<'_>]) -> Option<u32> {
        let source = member((datums, &self.shape), "source")?;
        truncation::source_table(|name| match &member(source, name)?.0[0] {
            Datum::Bytes(text) => Some(text),
            _ => None,
        })
        .or_else(|| if let Datum::Bytes(json) = &source.0[0] { schemaless::source_table(json) } else { None })
    }

    /// Returns the top-level fields of a row that have Debezium's placeholder: each position, with the number of its values.
    pub(crate) fn placeholders(&self, row: &[Datum<'_>]) -> Vec<(usize, usize)> {
        let may_start = |datum: &Datum<'_>| match datum {
            Datum::Bytes(bytes) => placeholder::is_text(bytes) || is_json_placeholder(bytes),
            datum => *datum == Datum::Entries(placeholder::TEXT.len()),
        };
        let shape = match (self.form, &self.shape) {
            (Form::Envelope, Shape::Record(fields)) => {
                fields.iter().find(|field| field.name == "after").map(|after| &after.shape)
            }
            (Form::Record, shape) => Some(shape),
            _ => None,
        };
        let Some(Shape::Record(fields)) = shape.filter(|_| row.iter().any(may_start)) else {
            return Vec::new();
        };
        let (mut rest, mut found) = (row, Vec::new());
        for (position, field) in fields.iter().enumerate() {
            let value;
            (value, rest) = rest.split_at(rest.len() - skip(rest, &field.shape).len());
            let is_unchanged = match (value, &field.shape) {
                ([Datum::Bytes(json)], Shape::Json) => is_json_placeholder(json),
                _ => is_placeholder(value),
            };
            found.extend(is_unchanged.then_some((position, value.len())));
        }
        found
    }

    /// Returns the position and the JSON of the field `after`, if the schema gives it no fields.
    pub(crate) fn document<'a>(&'a self, datums: &'a [Datum<'a>]) -> Option<(usize, &'a [u8])> {
        let (Form::Document, Shape::Record(fields)) = (self.form, &self.shape) else { return None };
        let Datum::Bytes(json) = &member((datums, &self.shape), "after")?.0[0] else { return None };
        Some((fields.iter().position(|field| field.name == "after")?, json))
    }
}

fn is_json_placeholder(bytes: &[u8]) -> bool {
    matches!(bytes, [b'"' | b'[' | b'{', ..])
        && bytes.len() <= JSON_PLACEHOLDER_BYTES_MAX
        && str::from_utf8(bytes).is_ok_and(placeholder::is_json)
}

fn is_placeholder(value: &[Datum<'_>]) -> bool {
    let is_text = |datum: &Datum<'_>| matches!(datum, Datum::Bytes(bytes) if placeholder::is_text(bytes));
    match value {
        [text] => is_text(text),
        [Datum::Entries(1), parts @ ..] => parts.iter().all(is_text),
        [Datum::Entries(_), items @ ..] => {
            items.iter().cloned().eq(placeholder::TEXT.bytes().map(|byte| Datum::Integer(byte.into())))
        }
        _ => false,
    }
}

/// A value with its shape. Other values may follow it.
type Shaped<'a> = (&'a [Datum<'a>], &'a Shape);

/// Returns a field of a record that is not null.
fn member<'a>(record: Shaped<'a>, name: &str) -> Option<Shaped<'a>> {
    let ([Datum::Record, values @ ..], Shape::Record(fields)) = record else { return None };
    let position = fields.iter().position(|field| field.name == name)?;
    Some((skip_fields(values, &fields[..position]), &fields[position].shape))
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
