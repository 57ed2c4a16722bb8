//! Encodes JSON as a Protobuf record. It accepts the form that the decoder prints, and Protobuf's own JSON mapping. Fields are written in
//! the order of their numbers. `validate` checks required fields and the values of closed enums afterwards.

use std::{
    borrow::Cow,
    collections::{HashMap, HashSet},
    fmt,
};

use serde::{Deserialize, Deserializer, de};
use serde_json::value::RawValue;

use super::{
    logical::{self, LogicalType},
    model::{Field, Label, Message, Model, Type},
    scalar::{self, Scalar},
    validate,
    wire::{self, WireType, WireValue},
};
use crate::{Mismatch, limits::RECORD_JSON_BYTES_MAX};

pub(super) fn from_json(model: &Model, message: &Message, json: &str) -> Result<Vec<u8>, Mismatch> {
    if json.len() > RECORD_JSON_BYTES_MAX {
        return Err(Mismatch::new(format!("the JSON has more than {RECORD_JSON_BYTES_MAX} bytes")));
    }
    let json: &RawValue =
        serde_json::from_str(json).map_err(|error| Mismatch::new(format!("it is not JSON: {error}")))?;
    Encoder { model, depth: 0 }.encode_message(message, None, json.get())
}

/// The members of a JSON object, with their values as raw JSON text so that numbers keep all their digits.
struct RawMembers<'a>(Vec<(String, &'a str)>);

impl<'de> Deserialize<'de> for RawMembers<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(RawMembers(Vec::new()))
    }
}

impl<'de> de::Visitor<'de> for RawMembers<'de> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: de::MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some((name, json)) = map.next_entry::<_, &RawValue>()? {
            self.0.push((name, json.get()));
        }
        Ok(self)
    }
}

fn expected(expectation: &str, json: &str) -> Mismatch {
    Mismatch::new(format!("expected {expectation}, but found {json:.100}"))
}

fn parse<'a, T: Deserialize<'a>>(json: &'a str, expectation: &str) -> Result<T, Mismatch> {
    serde_json::from_str(json).map_err(|_| expected(expectation, json))
}

/// Returns the content of a JSON string, or the raw JSON text of any other value.
fn unquoted(json: &str) -> Result<Cow<'_, str>, Mismatch> {
    if json.starts_with('"') { parse(json, "a string").map(Cow::Owned) } else { Ok(json.into()) }
}

/// Writes `integers` as varint fields with consecutive numbers, starting at `first`. Zeros are omitted.
fn put_varint_fields(out: &mut Vec<u8>, first: u32, integers: &[i64]) {
    for (number, integer) in (first..).zip(integers).filter(|(_, integer)| **integer != 0) {
        wire::put_field(
            out,
            number,
            WireValue { wire: WireType::Varint, bits: integer.cast_unsigned(), bytes: &[] },
        );
    }
}

#[derive(Clone, Copy)]
struct Encoder<'a> {
    model: &'a Model,
    depth: usize,
}

impl Encoder<'_> {
    /// Encodes a message. `decimal_params` is the precision and scale that the enclosing field declares for a decimal.
    fn encode_message(
        mut self,
        message: &Message,
        decimal_params: Option<(u32, u32)>,
        json: &str,
    ) -> Result<Vec<u8>, Mismatch> {
        validate::check_depth(self.depth)?;
        self.depth += 1;
        let (mut out, is_object) = (Vec::new(), json.starts_with('{'));
        match message.logical {
            Some(LogicalType::Value) => {
                let (position, json) = match json.as_bytes()[0] {
                    b'n' => (0, "0"),
                    b'"' => (2, json),
                    b't' | b'f' => (3, json),
                    b'{' => (4, json),
                    b'[' => (5, json),
                    _ => (1, json),
                };
                self.encode_field(&message.fields[position], json, &mut out)?;
            }
            Some(LogicalType::Collection) => self.encode_field(&message.fields[0], json, &mut out)?,
            Some(LogicalType::Any) => return self.encode_any(message, json),
            Some(logical) if !is_object => {
                self.encode_well_known_type(message, logical, decimal_params, json, &mut out)?
            }
            _ => return self.encode_fields(message, parse(json, "an object")?),
        }
        Ok(out)
    }

    /// Encodes a well-known message type from its special JSON form: a string, a number or a boolean.
    fn encode_well_known_type(
        self,
        message: &Message,
        logical: LogicalType,
        decimal_params: Option<(u32, u32)>,
        json: &str,
        out: &mut Vec<u8>,
    ) -> Result<(), Mismatch> {
        match logical {
            LogicalType::Temporal(temporal) => {
                let fields = temporal.parse(&unquoted(json)?);
                put_varint_fields(
                    out,
                    1,
                    &fields.ok_or_else(|| {
                        expected(&format!("a string such as \"{}\"", temporal.example()), json)
                    })?,
                );
            }
            LogicalType::Decimal => {
                let (unscaled, precision, scale) = logical::parse_decimal(&unquoted(json)?, decimal_params)
                    .ok_or_else(|| {
                    let limits = decimal_params.map(|(all, scale)| {
                        format!(" of at most {all} digits, {scale} of them after the decimal point")
                    });
                    expected(&format!("a decimal number{}", limits.unwrap_or_default()), json)
                })?;
                wire::put_bytes(out, 1, &unscaled);
                put_varint_fields(out, 2, &[precision, scale]);
            }
            LogicalType::FieldMask => {
                for path in parse::<String>(json, "an object or a string")?.split_terminator(',') {
                    let underscore = |letter: char| letter.is_ascii_uppercase().then_some('_');
                    let letters = path
                        .chars()
                        .flat_map(|letter| [underscore(letter), Some(letter.to_ascii_lowercase())]);
                    wire::put_bytes(out, 1, letters.flatten().collect::<String>().as_bytes());
                }
            }
            _ => self.encode_field(&message.fields[0], json, out)?,
        }
        Ok(())
    }

    fn encode_any(self, any: &Message, json: &str) -> Result<Vec<u8>, Mismatch> {
        let RawMembers(mut members) = parse(json, "an object")?;
        let Some(at) = members.iter().position(|(name, _)| name == "@type") else {
            return self.encode_fields(any, RawMembers(members));
        };
        let url: String = parse(members.remove(at).1, "a string as @type")?;
        let packed = url.rsplit('/').next().and_then(|name| self.model.message_named(name));
        let packed = packed
            .ok_or_else(|| Mismatch::new(format!("the schema has no message for the @type {url:.200}")))?;
        let value = match (packed.logical, &members[..]) {
            (None, _) => Self { depth: self.depth + 1, ..self }.encode_fields(packed, RawMembers(members))?,
            (Some(_), [(name, json)]) if name == "value" => self.encode_message(packed, None, json)?,
            (Some(_), _) => return Err(expected("only @type and value", json)),
        };
        validate::check_message(self.model, packed, &value, self.depth)?;
        let mut out = Vec::new();
        wire::put_bytes(&mut out, 1, url.as_bytes());
        if !value.is_empty() {
            wire::put_bytes(&mut out, 2, &value);
        }
        Ok(out)
    }

    fn encode_fields(self, message: &Message, RawMembers(members): RawMembers) -> Result<Vec<u8>, Mismatch> {
        let mut given = Vec::new();
        for (name, json) in members {
            let unknown = || Mismatch::new(format!("{} has no such field", message.name)).in_field(&name);
            given.push((message.field_named(&name).ok_or_else(unknown)?, json));
        }
        given.sort_by_key(|(field, _)| field.number);
        if let Some(duplicate) = given.windows(2).find(|pair| pair[0].0.number == pair[1].0.number) {
            return Err(Mismatch::new("it is given twice").in_field(&duplicate[0].0.name));
        }
        let (mut out, mut oneofs) = (Vec::new(), HashMap::new());
        for (field, json) in given {
            let is_value = self
                .model
                .message_of(field)
                .is_some_and(|message| message.logical == Some(LogicalType::Value));
            if json == "null" && (!is_value || field.label == Label::Repeated) {
                continue;
            }
            if let Some(other) = field.oneof.and_then(|oneof| oneofs.insert(oneof, &field.name)) {
                return Err(Mismatch::new(format!("{other} is set, too, and they are in one oneof"))
                    .in_field(&field.name));
            }
            self.encode_field(field, json, &mut out).map_err(|error| error.in_field(&field.name))?;
        }
        Ok(out)
    }

    fn encode_field(self, field: &Field, json: &str, out: &mut Vec<u8>) -> Result<(), Mismatch> {
        if let Some(entry) = self.model.map_entry_of(field) {
            return Self { depth: self.depth + 1, ..self }.encode_map(field.number, entry, json, out);
        }
        if field.label != Label::Repeated {
            return self.encode_value(field, json, |raw| {
                if field.has_presence || raw.bits != 0 || !raw.bytes.is_empty() {
                    wire::put_field(out, field.number, raw);
                }
            });
        }
        let mut packed = Vec::new();
        for (index, item) in parse::<Vec<&RawValue>>(json, "an array")?.into_iter().enumerate() {
            let put = |raw: WireValue| {
                if field.is_packed {
                    wire::put_value(&mut packed, raw)
                } else {
                    wire::put_field(out, field.number, raw)
                }
            };
            self.encode_value(field, item.get(), put).map_err(|error| error.in_item(index))?;
        }
        if !packed.is_empty() {
            wire::put_bytes(out, field.number, &packed);
        }
        Ok(())
    }

    fn encode_map(self, number: u32, entry: &Message, json: &str, out: &mut Vec<u8>) -> Result<(), Mismatch> {
        let mut keys = HashSet::new();
        for (key, json) in parse::<RawMembers>(json, "an object")?.0 {
            let (mut bytes, mut key_json) = (Vec::new(), String::new());
            scalar::print_string(&key, &mut key_json);
            let key_json = if entry.fields[0].kind == Type::Scalar(Scalar::Bool) { &key } else { &key_json };
            self.encode_value(&entry.fields[0], key_json, |raw| wire::put_field(&mut bytes, 1, raw))
                .map_err(|error| error.in_field(&key))?;
            if !keys.insert(bytes.clone()) {
                return Err(Mismatch::new("it is given twice").in_field(&key));
            }
            self.encode_value(&entry.fields[1], json, |raw| wire::put_field(&mut bytes, 2, raw))
                .map_err(|error| error.in_field(&key))?;
            wire::put_bytes(out, number, &bytes);
        }
        Ok(())
    }

    /// Encodes one value of a field, and passes it to `put`.
    fn encode_value(self, field: &Field, json: &str, put: impl FnOnce(WireValue)) -> Result<(), Mismatch> {
        let (bits, bytes) = match field.kind {
            Type::Message(id) | Type::Group(id) => {
                (0, self.encode_message(&self.model.messages[id], field.decimal_params, json)?)
            }
            Type::Scalar(Scalar::String) => (0, parse::<String>(json, "a string")?.into_bytes()),
            Type::Scalar(Scalar::Bytes) => {
                let bytes = scalar::base64(&parse::<String>(json, "a string in Base64")?);
                (0, bytes.ok_or_else(|| expected("a string in Base64", json))?)
            }
            Type::Scalar(Scalar::Bool) => (Scalar::Bool.parse(json)?, Vec::new()),
            Type::Scalar(number) => (number.parse(&unquoted(json)?)?, Vec::new()),
            Type::Enum(id) => {
                let (declared, text) = (&self.model.enums[id], unquoted(json)?);
                let named = declared.numbers.get(&*text).map(|number| i64::from(*number).cast_unsigned());
                let bits = named.or_else(|| Scalar::Int32.parse(&text).ok());
                (
                    bits.ok_or_else(|| expected(&format!("a value of the enum {}", declared.name), json))?,
                    Vec::new(),
                )
            }
        };
        put(WireValue { wire: field.kind.wire(), bits, bytes: &bytes });
        Ok(())
    }
}
