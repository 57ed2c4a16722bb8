//! A valid record as JSON. Values are read by the writer's types, and written with the names and types of the reader's fields of the
//! same numbers. A field that is unset is left out if that differs from having the default.

use std::collections::{BTreeMap, HashMap};

use prost_reflect::Value;

use super::{
    logical::{self, Logical},
    model::{Field, Label, Message, Model, Type},
    scalar::{self, Datum, Scalar},
    validate,
    wire::{Fields, Raw},
};
use crate::{Mismatch, limits::JSON_BYTES_MAX};

/// The JSON of `bytes`, which are valid for the writer's message.
pub(super) fn record(
    (writer, written): (&Model, &Message),
    (reader, read): (&Model, &Message),
    bytes: &[u8],
) -> Result<String, Mismatch> {
    let mut out = String::with_capacity(2 * bytes.len().min(JSON_BYTES_MAX) + 2);
    let mut decoder = Decoder { writer, reader, out: &mut out, depth: 0 };
    decoder.message(written, read, &[bytes])?;
    decoder.check_size()?;
    Ok(out)
}

/// A value on the wire.
#[derive(Clone, Copy)]
struct Item<'a> {
    /// The position of the reader's field.
    position: usize,
    written: &'a Field,
    raw: Raw<'a>,
}

/// The values of a message that count, sorted by the reader's fields. A message may come in several parts, which are merged.
fn gather<'a>(written: &'a Message, read: &Message, parts: &[&'a [u8]]) -> Result<Vec<Item<'a>>, Mismatch> {
    let mut items = Vec::new();
    for part in parts {
        let mut fields = Fields(part);
        while !fields.0.is_empty() {
            let (number, raw) = fields.field()?;
            let Some(written) = written.field(number) else { continue };
            let position = read.position(number).unwrap_or(usize::MAX);
            validate::each_value(written, raw, |raw| {
                items.push(Item { position, written, raw });
                Ok(())
            })?;
        }
    }
    // Setting a member of a oneof clears the others: only the last member counts, back to where another was set.
    let mut last = HashMap::new();
    for item in items.iter_mut().rev() {
        let Some(oneof) = item.written.oneof else { continue };
        let member = last.entry(oneof).or_insert(Some(item.written.number));
        if *member != Some(item.written.number) {
            (*member, item.position) = (None, usize::MAX);
        }
    }
    items.retain(|item| item.position != usize::MAX);
    items.sort_by_key(|item| item.position);
    Ok(items)
}

/// The items of the reader's field at `position`.
fn at<'i, 'a>(items: &'i [Item<'a>], position: usize) -> &'i [Item<'a>] {
    let rest = &items[items.partition_point(|item| item.position < position)..];
    &rest[..rest.partition_point(|item| item.position == position)]
}

fn datum<'a>(item: &Item<'a>) -> Option<Datum<'a>> {
    item.written.kind.scalar()?.read(item.raw).ok()
}

/// The value of a singular field of integers, if the writer's is one, too.
fn integer(items: &[Item], position: usize) -> Option<i64> {
    match at(items, position).last().map_or(Some(Datum::Integer(0)), datum)? {
        Datum::Integer(integer) => integer.try_into().ok(),
        _ => None,
    }
}

/// The same for strings and bytes.
fn bytes<'a>(items: &[Item<'a>], position: usize) -> Option<&'a [u8]> {
    match at(items, position).last().map_or(Some(Datum::Bytes(&[])), datum)? {
        Datum::Bytes(bytes) => Some(bytes),
        _ => None,
    }
}

struct Decoder<'a> {
    writer: &'a Model,
    reader: &'a Model,
    out: &'a mut String,
    depth: usize,
}

impl Decoder<'_> {
    fn check_size(&self) -> Result<(), Mismatch> {
        if self.out.len() > JSON_BYTES_MAX {
            return Err(Mismatch::new(format!("as JSON, the record has more than {JSON_BYTES_MAX} bytes")));
        }
        Ok(())
    }

    /// Begins the next member of an object or array.
    fn separate(&mut self) -> Result<(), Mismatch> {
        if !self.out.ends_with(['{', '[']) {
            self.out.push(',');
        }
        self.check_size()
    }

    fn message(&mut self, written: &Message, read: &Message, parts: &[&[u8]]) -> Result<(), Mismatch> {
        validate::depth(self.depth)?;
        let items = gather(written, read, parts)?;
        self.depth += 1;
        if !self.logical(read, &items)? {
            self.out.push('{');
            self.fields(written, read, &items)?;
            self.out.push('}');
        }
        self.depth -= 1;
        Ok(())
    }

    fn fields(&mut self, written: &Message, read: &Message, items: &[Item]) -> Result<(), Mismatch> {
        let has_default = |field: &Field| !field.has_presence || written.field(field.number).is_none();
        let defaulted =
            read.defaulted.iter().copied().filter(|position| has_default(&read.fields[*position]));
        let mut positions: Vec<_> = items.iter().map(|item| item.position).chain(defaulted).collect();
        positions.sort_unstable();
        positions.dedup();
        for position in positions {
            let field = &read.fields[position];
            self.separate()?;
            self.out.extend(["\"", &field.name, "\":"]);
            self.field(field, at(items, position)).map_err(|why| why.in_field(&field.name))?;
        }
        Ok(())
    }

    fn field(&mut self, field: &Field, items: &[Item]) -> Result<(), Mismatch> {
        // The occurrences of a singular field are one value.
        let is_list = items.first().is_some_and(|item| item.written.label == Label::Repeated);
        let values = items.chunks(if is_list { 1 } else { items.len().max(1) });
        if let Some(entry) = self.reader.entry_of(field) {
            return self.map(entry, values);
        }
        if field.label != Label::Repeated {
            if values.len() > 1 {
                return Err(Mismatch::new(format!(
                    "it has {} values, and the reader holds one",
                    values.len()
                )));
            }
            return self.value(field, items);
        }
        self.out.push('[');
        for (index, value) in values.enumerate() {
            self.separate()?;
            self.value(field, value).map_err(|why| why.in_item(index))?;
        }
        self.out.push(']');
        Ok(())
    }

    /// Writes the entries in the order of their keys' text. Of two with one key, the later counts.
    fn map(&mut self, entry: &Message, values: std::slice::Chunks<Item>) -> Result<(), Mismatch> {
        let mut entries = BTreeMap::new();
        for value in values {
            let written = self
                .writer
                .message_of(value[0].written)
                .ok_or_else(|| self.retyped(value[0].written, "a map"))?;
            let items = gather(written, entry, &Vec::from_iter(value.iter().map(|item| item.raw.bytes)))?;
            let start = self.out.len();
            self.field(&entry.fields[0], at(&items, 0))?;
            entries.insert(self.out.split_off(start), items);
        }
        self.out.push('{');
        for (key, items) in entries {
            let quote = if key.starts_with('"') { "" } else { "\"" };
            self.separate()?;
            self.out.extend([quote, &key, quote, ":"]);
            self.field(&entry.fields[1], at(&items, 1)).map_err(|why| why.in_field(key.trim_matches('"')))?;
        }
        self.out.push('}');
        Ok(())
    }

    fn retyped(&self, written: &Field, read: &str) -> Mismatch {
        Mismatch::new(format!("the writer has {}, and the reader has {read}", self.writer.type_name(written)))
    }

    /// Writes one value from its occurrences, or the default if there are none.
    fn value(&mut self, field: &Field, items: &[Item]) -> Result<(), Mismatch> {
        let (writer, reader) = (self.writer, self.reader);
        let written = items.last().map(|item| item.written);
        match (reader.message_of(field), written.map(|written| (written, writer.message_of(written)))) {
            (Some(read), None) => self.message(read, read, &[]),
            (Some(read), Some((_, Some(written)))) => {
                self.message(written, read, &Vec::from_iter(items.iter().map(|item| item.raw.bytes)))
            }
            (Some(_), Some((written, None))) | (None, Some((written, Some(_)))) => {
                Err(self.retyped(written, &reader.type_name(field)))
            }
            (None, _) => self.scalar(field, items.last()),
        }
    }

    fn scalar(&mut self, field: &Field, item: Option<&Item>) -> Result<(), Mismatch> {
        let scalar = field.kind.scalar().unwrap_or(Scalar::Bytes);
        let datum =
            match (item.and_then(datum).or_else(|| field.default.as_ref().and_then(declared)), field.kind) {
                (Some(datum), _) => datum,
                (None, Type::Enum(id)) => Datum::Integer(self.reader.enums[id].default.into()),
                (None, _) => scalar.read(scalar.zero())?,
            };
        let (Type::Enum(id), Datum::Integer(number)) = (field.kind, datum) else {
            return scalar.print(datum, self.out);
        };
        let name = self.reader.enums[id].name_of(number).or_else(|| match item?.written.kind {
            Type::Enum(id) => self.writer.enums[id].name_of(number),
            _ => None,
        });
        match name {
            Some(name) => scalar::print_string(name, self.out),
            None => scalar::print_string(&number.to_string(), self.out),
        }
        Ok(())
    }

    /// Writes a message in its own form, if it has one.
    fn logical(&mut self, read: &Message, items: &[Item]) -> Result<bool, Mismatch> {
        let text = match read.logical {
            None | Some(Logical::FieldMask) => None,
            Some(Logical::Wrapper | Logical::Collection) => {
                return self.field(&read.fields[0], items).map(|()| true);
            }
            Some(Logical::Any) => return self.any(items),
            Some(Logical::Value) => match items.last().map(|last| (last.position, datum(last))) {
                None | Some((0, _)) => Some("null".to_owned()),
                Some((_, Some(Datum::Double(whole)))) if whole.fract() == 0.0 && whole.abs() < 1e15 => {
                    Some(whole.to_string())
                }
                Some((position, _)) => {
                    return self.field(&read.fields[position], at(items, position)).map(|()| true);
                }
            },
            Some(Logical::Temporal(temporal)) => {
                match [0, 1, 2, 3].map(|position| integer(items, position)) {
                    [Some(a), Some(b), Some(c), Some(d)] => {
                        temporal.print([a, b, c, d]).map(|text| format!("\"{text}\""))
                    }
                    _ => None,
                }
            }
            Some(Logical::Decimal) => match (bytes(items, 0), integer(items, 1), integer(items, 2)) {
                (Some(unscaled), Some(precision), Some(scale)) => {
                    logical::print_decimal(unscaled, precision, scale)
                }
                _ => None,
            },
        };
        Ok(text.inspect(|text| self.out.push_str(text)).is_some())
    }

    /// Writes an `Any` with its `@type`, if that is a message of the writer's schema and the value fits it.
    fn any(&mut self, items: &[Item]) -> Result<bool, Mismatch> {
        let (writer, depth) = (self.writer, self.depth);
        let (Some(Ok(url)), Some(value)) = (bytes(items, 0).map(str::from_utf8), bytes(items, 1)) else {
            return Ok(false);
        };
        let packed = url.rsplit('/').next().and_then(|name| writer.named(name));
        let Some(packed) = packed.filter(|packed| validate::message(writer, packed, value, depth).is_ok())
        else {
            return Ok(false);
        };
        self.out.push_str("{\"@type\":");
        scalar::print_string(url, self.out);
        let mut inner = Decoder { writer, reader: writer, out: self.out, depth };
        if packed.logical.is_some() {
            inner.out.push_str(",\"value\":");
            inner.message(packed, packed, &[value])?;
        } else {
            inner.depth += 1;
            inner.fields(packed, packed, &gather(packed, packed, &[value])?)?;
        }
        self.out.push('}');
        Ok(true)
    }
}

fn declared(default: &Value) -> Option<Datum<'_>> {
    Some(match default {
        Value::Bool(value) => Datum::Integer((*value).into()),
        Value::I32(value) | Value::EnumNumber(value) => Datum::Integer((*value).into()),
        Value::I64(value) => Datum::Integer((*value).into()),
        Value::U32(value) => Datum::Integer((*value).into()),
        Value::U64(value) => Datum::Integer((*value).into()),
        Value::F32(value) => Datum::Float(*value),
        Value::F64(value) => Datum::Double(*value),
        Value::String(value) => Datum::Bytes(value.as_bytes()),
        Value::Bytes(value) => Datum::Bytes(value),
        Value::Message(_) | Value::List(_) | Value::Map(_) => return None,
    })
}
