//! Decodes an Avro record to JSON, with the specification's schema resolution from the writer's schema to the reader's. A value that the
//! reader's type can't represent exactly is an error. A value that is invalid in the writer's own type is shown as it is, and does not hide
//! the rest of its record.

use base64::{Engine, engine::general_purpose::STANDARD};
use serde::Serialize;
use serde_json::json;

use super::{
    check::{self, nested_depth},
    encode, logical,
    types::{Enum, Field, Kind, Record, Type, TypeId, TypeTable},
    wire::{self, Cursor},
};
use crate::{Mismatch, limits::RECORD_JSON_BYTES_MAX};

/// The maximum number of aliases and union branches that are compared while one record is resolved.
const RESOLUTION_COMPARISONS_MAX: usize = 1 << 26;

pub(super) fn decode(
    writer: &TypeTable,
    reader: &TypeTable,
    body: &[u8],
    keeps_symbols: bool,
) -> Result<String, Mismatch> {
    check::check_encoding(writer, body)?;
    let mut framed = Vec::new();
    if writer.is_root_bytes() {
        wire::put_bytes(&mut framed, body);
    }
    let mut input = Cursor(if writer.is_root_bytes() { &framed } else { body });
    let mut decoder = Decoder {
        writer,
        reader,
        out: Vec::with_capacity(body.len() * 2 + 64),
        comparisons: 0,
        keeps_symbols,
    };
    decoder.decode_value(writer.root, reader.root, &mut input, 0)?;
    String::from_utf8(decoder.out).map_err(|error| Mismatch::new(error.to_string()))
}

/// Decodes the value of type `id` at the start of `input`. The record must already be known to be well-formed.
pub(super) fn decode_part(
    table: &TypeTable,
    id: TypeId,
    input: &mut Cursor<'_>,
) -> Result<Vec<u8>, Mismatch> {
    let mut decoder =
        Decoder { writer: table, reader: table, out: Vec::new(), comparisons: 0, keeps_symbols: true };
    decoder.decode_value(id, id, input, 0).map(|()| decoder.out)
}

struct Decoder<'a> {
    writer: &'a TypeTable,
    reader: &'a TypeTable,
    out: Vec<u8>,
    comparisons: usize,
    /// True if an enum symbol that the reader lacks is printed as it was written.
    keeps_symbols: bool,
}

impl Decoder<'_> {
    fn decode_value(
        &mut self,
        mut from: TypeId,
        to: TypeId,
        input: &mut Cursor<'_>,
        depth: usize,
    ) -> Result<(), Mismatch> {
        let (writer, reader) = (self.writer, self.reader);
        if let Kind::Union(branches) = &writer[from].kind {
            from = *input.select_by_index(branches, "branch")?;
        }
        match (&writer[from].kind, &reader[to].kind) {
            (_, Kind::Union(branches)) => self.decode_union(from, branches, input, depth),
            _ if !self.is_same_type(from, to)
                && !reader[to].matches(&writer[from])
                && !reader[to].is_promotion_of(&writer[from]) =>
            {
                Err(type_mismatch(&writer[from], &reader[to]))
            }
            (Kind::Record(from), Kind::Record(to)) => {
                self.decode_record(from, to, input, nested_depth(depth)?)
            }
            (Kind::Array(from), Kind::Array(to)) => {
                self.decode_blocks(*from, *to, false, input, nested_depth(depth)?)
            }
            (Kind::Map(from), Kind::Map(to)) => {
                self.decode_blocks(*from, *to, true, input, nested_depth(depth)?)
            }
            (Kind::Enum(from), Kind::Enum(to)) => self.decode_symbol(from, to, input),
            _ => self.decode_scalar(&writer[from], &reader[to], input),
        }?;
        if self.out.len() > RECORD_JSON_BYTES_MAX {
            return Err(Mismatch::new(format!(
                "the record has more than {RECORD_JSON_BYTES_MAX} bytes as JSON"
            )));
        }
        if self.comparisons > RESOLUTION_COMPARISONS_MAX {
            return Err(Mismatch::new(
                "the record takes too many steps to resolve against the reader's schema",
            ));
        }
        Ok(())
    }

    fn is_same_type(&self, from: TypeId, to: TypeId) -> bool {
        from == to && std::ptr::eq(self.writer, self.reader)
    }

    fn put(&mut self, value: &(impl Serialize + ?Sized)) -> Result<(), Mismatch> {
        serde_json::to_writer(&mut self.out, value).map_err(|error| Mismatch::new(error.to_string()))
    }

    fn put_json(&mut self, json: &str) -> Result<(), Mismatch> {
        self.out.extend_from_slice(json.as_bytes());
        Ok(())
    }

    fn put_key(&mut self, key: &str) -> Result<(), Mismatch> {
        self.put(key)?;
        self.put_json(":")
    }

    fn decode_union(
        &mut self,
        from: TypeId,
        branches: &[TypeId],
        input: &mut Cursor<'_>,
        depth: usize,
    ) -> Result<(), Mismatch> {
        let (written, reader) = (&self.writer[from], self.reader);
        let find =
            |fits: &dyn Fn(&Type) -> bool| branches.iter().copied().find(|branch| fits(&reader[*branch]));
        let to = if self.is_same_type(from, from) {
            Some(from)
        } else {
            self.comparisons += branches.len();
            find(&|branch| branch.label() == written.label() && branch.matches(written))
                .or_else(|| find(&|branch| branch.matches(written)))
                .or_else(|| find(&|branch| branch.is_promotion_of(written)))
        };
        let to = to.ok_or_else(|| {
            Mismatch::new(format!("the reader's union has no branch for the writer's {written}"))
        })?;
        if written.is_null() || !reader.is_tagged_union(branches) {
            return self.decode_value(from, to, input, depth);
        }
        self.out.push(b'{');
        self.put_key(reader[to].label())?;
        self.decode_value(from, to, input, nested_depth(depth)?)?;
        self.put_json("}")
    }

    fn decode_record(
        &mut self,
        from: &Record,
        to: &Record,
        input: &mut Cursor<'_>,
        depth: usize,
    ) -> Result<(), Mismatch> {
        self.out.push(b'{');
        // The start positions of the writer's fields that `input` has already passed. The reader may need them in another order.
        let mut starts = Vec::new();
        let is_same = std::ptr::eq(from, to);
        for (position, (name, field)) in to.named_fields().enumerate() {
            self.out.extend((position > 0).then_some(b','));
            self.put_key(name)?;
            let result = if is_same {
                self.decode_value(field.type_id, field.type_id, input, depth)
            } else {
                self.decode_field(from, (name, field), &mut starts, input, depth)
            };
            result.map_err(|error| error.in_field(name))?;
        }
        if !is_same {
            self.skip_to_field(from, from.fields.len(), &mut starts, input)?;
        }
        self.put_json("}")
    }

    fn decode_field<'b>(
        &mut self,
        from: &Record,
        (name, to): (&str, &Field),
        starts: &mut Vec<Cursor<'b>>,
        input: &mut Cursor<'b>,
        depth: usize,
    ) -> Result<(), Mismatch> {
        self.comparisons += to.aliases.len();
        let Some(source) = from.resolve_field(name, to).map_err(|error| Mismatch::new(error.to_string()))?
        else {
            return self.decode_default(to, depth);
        };
        if let Some(mut earlier_input) = starts.get(source).copied() {
            return self.decode_value(from.fields[source].type_id, to.type_id, &mut earlier_input, depth);
        }
        self.skip_to_field(from, source, starts, input)?;
        starts.push(*input);
        self.decode_value(from.fields[source].type_id, to.type_id, input, depth)
    }

    fn skip_to_field<'b>(
        &self,
        from: &Record,
        position: usize,
        starts: &mut Vec<Cursor<'b>>,
        input: &mut Cursor<'b>,
    ) -> Result<(), Mismatch> {
        for field in &from.fields[starts.len()..position] {
            starts.push(*input);
            check::skip(self.writer, field.type_id, input)?;
        }
        Ok(())
    }

    fn decode_default(&mut self, field: &Field, depth: usize) -> Result<(), Mismatch> {
        let Some(default) = &field.default else {
            return Err(Mismatch::new("the writer lacks the field, and the reader has no default for it"));
        };
        let (encoded, steps) = encode::encode_default(self.reader, field.type_id, default)?;
        self.comparisons += steps;
        let writer = std::mem::replace(&mut self.writer, self.reader);
        let result = self.decode_value(field.type_id, field.type_id, &mut Cursor(&encoded), depth);
        self.writer = writer;
        result
    }

    fn decode_blocks(
        &mut self,
        from: TypeId,
        to: TypeId,
        has_keys: bool,
        input: &mut Cursor<'_>,
        depth: usize,
    ) -> Result<(), Mismatch> {
        self.out.push(if has_keys { b'{' } else { b'[' });
        let mut index = 0;
        while let Some(block) = input.block_header()? {
            for _ in 0..block.count {
                self.out.extend((index > 0).then_some(b','));
                if has_keys {
                    let key = input.map_key()?;
                    self.put_key(&key)?;
                    self.decode_value(from, to, input, depth).map_err(|error| error.in_field(&key))?;
                } else {
                    self.decode_value(from, to, input, depth).map_err(|error| error.in_item(index))?;
                }
                index += 1;
            }
        }
        self.put_json(if has_keys { "}" } else { "]" })
    }

    fn decode_symbol(&mut self, from: &Enum, to: &Enum, input: &mut Cursor<'_>) -> Result<(), Mismatch> {
        let symbol = input.select_by_index(&from.symbols.list, "symbol")?;
        if self.keeps_symbols {
            return self.put(symbol);
        }
        match to.symbols.position(symbol).map(|_| symbol).or(to.default.as_ref()) {
            Some(symbol) => self.put(symbol),
            None => Err(Mismatch::new(format!(
                "the reader's enum has neither the symbol {symbol:.200} nor a default"
            ))),
        }
    }

    fn decode_scalar(&mut self, from: &Type, to: &Type, input: &mut Cursor<'_>) -> Result<(), Mismatch> {
        match (&from.kind, &to.kind) {
            (Kind::Null, _) => self.put_json("null"),
            (Kind::Boolean, _) => self.put(&input.boolean()?),
            (Kind::Int | Kind::Long, _) => self.put_integer(input.long()?, from, to),
            (Kind::Float, Kind::Float) => self.put_float(f32::from_le_bytes(input.array()?)),
            (Kind::Float, _) => self.put_float(f64::from(f32::from_le_bytes(input.array()?))),
            (Kind::Double, _) => self.put_float(f64::from_le_bytes(input.array()?)),
            (Kind::String, Kind::String) => self.decode_string(input.bytes()?),
            (Kind::Bytes, Kind::String) => self.put(input.string()?),
            (Kind::Bytes | Kind::String, _) => self.decode_bytes(input.bytes()?, from, to),
            (Kind::Fixed(_, size), Kind::Fixed(_, reader_size)) if size == reader_size => {
                self.decode_bytes(input.take(*size)?, from, to)
            }
            _ => Err(Mismatch::new(format!("the reader's {to} has a different size from the writer's"))),
        }
    }

    fn put_integer(&mut self, number: i64, from: &Type, to: &Type) -> Result<(), Mismatch> {
        match (&to.kind, to.logical) {
            (_, Some(reader)) => self.put_json(&logical::number_to_json(
                number,
                logical::effective_type(from.logical, reader)?,
                reader,
            )?),
            (Kind::Float, _) if number as f32 as i128 == i128::from(number) => self.put_float(number as f32),
            (Kind::Double, _) if number as f64 as i128 == i128::from(number) => self.put_float(number as f64),
            (Kind::Float | Kind::Double, _) => {
                Err(Mismatch::new(format!("the reader's {to} can't hold {number} exactly")))
            }
            _ => self.put(&number),
        }
    }

    fn put_float(&mut self, number: impl Serialize + Into<f64> + Copy) -> Result<(), Mismatch> {
        match number.into() {
            f64::INFINITY => self.put("Infinity"),
            f64::NEG_INFINITY => self.put("-Infinity"),
            wide if wide.is_nan() => self.put("NaN"),
            _ => self.put(&number),
        }
    }

    fn decode_bytes(&mut self, bytes: &[u8], from: &Type, to: &Type) -> Result<(), Mismatch> {
        let Some(reader) = to.logical else { return self.put(&STANDARD.encode(bytes)) };
        match logical::bytes_to_json(bytes, logical::effective_type(from.logical, reader)?, reader)? {
            Some(json) => self.put_json(&json),
            None => self.put(&json!({"base64": STANDARD.encode(bytes)})),
        }
    }

    fn decode_string(&mut self, bytes: &[u8]) -> Result<(), Mismatch> {
        match str::from_utf8(bytes) {
            Ok(text) => self.put(text),
            Err(_) => {
                self.put(&json!({"base64": STANDARD.encode(bytes), "text": String::from_utf8_lossy(bytes)}))
            }
        }
    }
}

fn type_mismatch(from: &Type, to: &Type) -> Mismatch {
    Mismatch::new(format!("the reader's {to} can't read the writer's {from}"))
}
