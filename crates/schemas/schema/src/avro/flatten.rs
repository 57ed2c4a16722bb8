//! Decodes an Avro record to [`Datum`]s in one pass.

use super::{
    decode, time,
    types::{Kind, LogicalType, Type, TypeId, TypeTable},
    wire::Cursor,
};
use crate::{Datum, Guid, Mismatch, Shape, TimeUnit, limits::DATUMS_MAX};

pub(super) fn flatten<'a>(
    table: &'a TypeTable,
    shape: &Shape,
    body: &'a [u8],
    out: &mut Vec<Datum<'a>>,
) -> Result<(), Mismatch> {
    if table.is_root_bytes() {
        out.push(match shape {
            Shape::Json => decode::decode(table, table, body, false)?.into(),
            _ => bytes_datum(&table[table.root], body)?,
        });
        return Ok(());
    }
    let mut flattener = Flattener { table, input: Cursor(body), unchecked_body: Some(body), out };
    flattener.value(table.root, shape)?;
    flattener.input.finish()
}

struct Flattener<'a, 'o> {
    table: &'a TypeTable,
    input: Cursor<'a>,
    /// The whole record, until it has been validated for the JSON decoder.
    unchecked_body: Option<&'a [u8]>,
    out: &'o mut Vec<Datum<'a>>,
}

impl<'a> Flattener<'a, '_> {
    /// Appends the next value. The most frequent kinds need no call.
    #[inline(always)]
    fn value(&mut self, id: TypeId, shape: &Shape) -> Result<(), Mismatch> {
        let value_type = &self.table[id];
        match (&value_type.kind, &value_type.logical, shape) {
            (_, _, Shape::Json) => return self.any_value(id, shape),
            (Kind::String, ..) => self.out.push(Datum::Bytes(self.input.string_bytes()?.into())),
            (Kind::Long, None, _) => self.out.push(Datum::Integer(self.input.long()?)),
            _ => return self.any_value(id, shape),
        }
        Ok(())
    }

    /// The recursion follows `shape`, whose depth is limited.
    fn any_value(&mut self, id: TypeId, shape: &Shape) -> Result<(), Mismatch> {
        let table = self.table;
        let value_type = &table[id];
        let datum = match (&value_type.kind, shape) {
            (Kind::Null, _) => Datum::Null,
            (_, Shape::Json) => self.json(id)?,
            (Kind::Boolean, _) => Datum::Integer(self.input.boolean()?.into()),
            (Kind::Int, _) => number_datum(value_type, self.input.int()?.into())?,
            (Kind::Long, _) => number_datum(value_type, self.input.long()?)?,
            (Kind::Float, _) => Datum::Float(f32::from_le_bytes(self.input.array()?).into()),
            (Kind::Double, _) => Datum::Float(f64::from_le_bytes(self.input.array()?)),
            (Kind::String, _) => Datum::Bytes(self.input.string_bytes()?.into()),
            (Kind::Bytes, _) => bytes_datum(value_type, self.input.bytes()?)?,
            (Kind::Fixed(..), Shape::Record(members)) => {
                // A duration.
                self.out.push(Datum::Record);
                for _ in members {
                    self.out.push(Datum::Integer(u32::from_le_bytes(self.input.array()?).into()));
                }
                return Ok(());
            }
            (Kind::Fixed(_, size), _) => bytes_datum(value_type, self.input.take(*size)?)?,
            (Kind::Enum(symbols), _) => {
                Datum::Bytes(self.input.select_by_index(&symbols.symbols.list, "symbol")?.as_bytes().into())
            }
            (Kind::Union(branches), _) => return self.union(branches, shape),
            (Kind::Array(items), Shape::List(shape)) => return self.entries(*items, shape, false),
            (Kind::Map(values), Shape::Map(shape)) => return self.entries(*values, shape, true),
            (Kind::Record(record), Shape::Record(fields)) => {
                self.out.push(Datum::Record);
                return record.fields.iter().zip(fields).try_for_each(|(written, field)| {
                    self.value(written.type_id, &field.shape).map_err(|error| error.in_field(&field.name))
                });
            }
            _ => return Err(Mismatch::new("the shape is not that of the schema")),
        };
        self.out.push(datum);
        Ok(())
    }

    fn json(&mut self, id: TypeId) -> Result<Datum<'a>, Mismatch> {
        if let Some(body) = self.unchecked_body.take() {
            super::check::check_encoding(self.table, body)?;
        }
        let json = decode::decode_part(self.table, id, &mut self.input)?;
        Ok(if json == b"null" { Datum::Null } else { Datum::Bytes(json.into()) })
    }

    fn union(&mut self, branches: &[TypeId], shape: &Shape) -> Result<(), Mismatch> {
        let (table, selected) = (self.table, *self.input.select_by_index(branches, "branch")?);
        let is_tagged = table.is_tagged_union(branches) && !table[selected].is_null();
        let (true, Shape::Record(fields)) = (is_tagged, shape) else { return self.value(selected, shape) };
        self.out.push(Datum::Record);
        for (branch, field) in branches.iter().filter(|branch| !table[**branch].is_null()).zip(fields) {
            match *branch == selected {
                true => self.value(selected, &field.shape)?,
                false => self.out.push(Datum::Null),
            }
        }
        Ok(())
    }

    fn entries(&mut self, id: TypeId, shape: &Shape, has_keys: bool) -> Result<(), Mismatch> {
        let (position, mut count) = (self.out.len(), 0);
        self.out.push(Datum::Null);
        while let Some(block) = self.input.block_header()? {
            for _ in 0..block.count {
                if self.out.len() > DATUMS_MAX {
                    return Err(Mismatch::new(format!("the record has more than {DATUMS_MAX} values")));
                }
                if has_keys {
                    self.out.push(Datum::Bytes(self.input.string_bytes()?.into()));
                }
                self.value(id, shape).map_err(|error| error.in_item(count))?;
                count += 1;
            }
            if block.remaining_bytes.is_some_and(|bytes| bytes != self.input.0.len()) {
                return Err(Mismatch::new("a block's size differs from its declared size"));
            }
        }
        self.out[position] = Datum::Entries(count);
        Ok(())
    }
}

fn number_datum(value_type: &Type, number: i64) -> Result<Datum<'static>, Mismatch> {
    Ok(match value_type.logical {
        Some(LogicalType::Time(unit)) => {
            time::check_time_of_day(number, unit)?;
            time::format_time(time::to_nanos(number, unit)).into()
        }
        Some(LogicalType::Timestamp(unit) | LogicalType::LocalTimestamp(unit)) => {
            let (micros, nanos) = match unit {
                TimeUnit::Millis => (number.checked_mul(1000), 0),
                TimeUnit::Micros => (Some(number), 0),
                TimeUnit::Nanos => (Some(number.div_euclid(1000)), number.rem_euclid(1000) as u16),
            };
            let out_of_range = || Mismatch::new(format!("the timestamp {number} ms is out of range"));
            Datum::Timestamp { micros: micros.ok_or_else(out_of_range)?, nanos }
        }
        _ => Datum::Integer(number),
    })
}

fn bytes_datum<'a>(value_type: &Type, bytes: &'a [u8]) -> Result<Datum<'a>, Mismatch> {
    Ok(match value_type.logical {
        Some(LogicalType::Decimal { .. }) => {
            let (first, rest) =
                bytes.split_first().ok_or_else(|| Mismatch::new("the decimal has no bytes"))?;
            let append = |value: i128, byte: &u8| Some(value.checked_mul(256)? + i128::from(*byte));
            let unscaled = rest.iter().try_fold(first.cast_signed().into(), append);
            Datum::Decimal(unscaled.ok_or_else(|| Mismatch::new("the decimal has more than 38 digits"))?)
        }
        Some(LogicalType::Uuid) => Guid(Cursor(bytes).array()?).to_string().into(),
        _ => Datum::Bytes(bytes.into()),
    })
}
