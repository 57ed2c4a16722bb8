//! Walks over an encoded value without allocating. Values that take no bytes are counted, not visited, so the cost follows the input's length.

use super::{
    logical, time,
    types::{Hollow, Kind, Logical, Record, Table, Type, TypeId},
    wire::Cursor,
};
use crate::{Mismatch, limits::DEPTH_MAX};

/// The values without bytes that a record may have, beyond one for each of its bytes.
const HOLLOW_VALUES_MAX: u64 = 1 << 20;

/// Checks the encoding and the logical types.
pub(super) fn validate(table: &Table, body: &[u8]) -> Result<(), Mismatch> {
    whole(table, body, true)
}

/// Checks only the encoding.
pub(super) fn well_formed(table: &Table, body: &[u8]) -> Result<(), Mismatch> {
    whole(table, body, false)
}

/// Moves over a value of a well-formed record.
pub(super) fn skip(table: &Table, id: TypeId, input: &mut Cursor<'_>) -> Result<(), Mismatch> {
    Checker { table, checks_logical: false, hollow_left: u64::MAX }.value(id, input, 0)
}

fn whole(table: &Table, body: &[u8], checks_logical: bool) -> Result<(), Mismatch> {
    let mut checker = Checker { table, checks_logical, hollow_left: HOLLOW_VALUES_MAX + body.len() as u64 };
    if table.is_raw() {
        return checker.bytes(&table[table.root], body);
    }
    let mut input = Cursor(body);
    checker.value(table.root, &mut input, 0)?;
    input.finish()
}

/// The depth inside a record, an array, a map or a tagged union.
pub(super) fn deeper(depth: usize) -> Result<usize, Mismatch> {
    if depth < DEPTH_MAX { Ok(depth + 1) } else { Err(too_deep()) }
}

fn too_deep() -> Mismatch {
    Mismatch::new(format!("values nest deeper than {DEPTH_MAX} levels"))
}

struct Checker<'a> {
    table: &'a Table,
    checks_logical: bool,
    hollow_left: u64,
}

impl Checker<'_> {
    fn value(&mut self, id: TypeId, input: &mut Cursor<'_>, depth: usize) -> Result<(), Mismatch> {
        let table = self.table;
        let of = &table[id];
        match &of.kind {
            Kind::Null => Ok(()),
            Kind::Boolean => input.boolean().map(drop),
            Kind::Int => self.number(of, input.int()?.into()),
            Kind::Long => self.number(of, input.long()?),
            Kind::Float => input.take(4).map(drop),
            Kind::Double => input.take(8).map(drop),
            Kind::Bytes => self.bytes(of, input.bytes()?),
            Kind::String => self.bytes(of, input.string()?.as_bytes()),
            Kind::Fixed(_, size) => self.bytes(of, input.take(*size)?),
            Kind::Enum(of) => input.choice(&of.symbols.list, "symbol").map(drop),
            Kind::Union(branches) => {
                let branch = *input.choice(branches, "branch")?;
                let is_tagged = !table[branch].is_null() && table.is_tagged(branches);
                self.value(branch, input, if is_tagged { deeper(depth)? } else { depth })
            }
            Kind::Array(items) => self.blocks(*items, false, input, deeper(depth)?),
            Kind::Map(values) => self.blocks(*values, true, input, deeper(depth)?),
            Kind::Record(record) => self.record(record, input, depth),
        }
    }

    fn number(&self, of: &Type, number: i64) -> Result<(), Mismatch> {
        match of.logical {
            Some(Logical::Time(unit)) if self.checks_logical => time::check_time(number, unit),
            _ => Ok(()),
        }
    }

    fn bytes(&self, of: &Type, bytes: &[u8]) -> Result<(), Mismatch> {
        match of.logical {
            Some(logical) if self.checks_logical => logical::check_bytes(bytes, &of.kind, logical),
            _ => Ok(()),
        }
    }

    fn hollow(&mut self, hollow: Hollow, count: u64, depth: usize) -> Result<(), Mismatch> {
        self.hollow_left =
            self.hollow_left.checked_sub(hollow.values.saturating_mul(count)).ok_or_else(|| {
                Mismatch::new(format!(
                    "the record has more than {HOLLOW_VALUES_MAX} values that take no bytes"
                ))
            })?;
        if depth + hollow.depth > DEPTH_MAX { Err(too_deep()) } else { Ok(()) }
    }

    fn record(&mut self, record: &Record, input: &mut Cursor<'_>, depth: usize) -> Result<(), Mismatch> {
        if let Some(hollow) = record.hollow {
            self.hollow(hollow, 1, depth)?;
        }
        let depth = deeper(depth)?;
        for &position in &record.sized {
            self.value(record.fields[position].of, input, depth)
                .map_err(|why| why.in_field(&record.field_names.list[position]))?;
        }
        Ok(())
    }

    fn blocks(
        &mut self,
        of: TypeId,
        has_keys: bool,
        input: &mut Cursor<'_>,
        depth: usize,
    ) -> Result<(), Mismatch> {
        let mut index = 0;
        while let Some(block) = input.block()? {
            if let Some(hollow) = self.table[of].hollow().filter(|_| !has_keys) {
                self.hollow(hollow, block.count, depth)?;
            } else {
                for _ in 0..block.count {
                    if has_keys {
                        let key = input.string()?;
                        self.value(of, input, depth).map_err(|why| why.in_field(key))?;
                    } else {
                        self.value(of, input, depth).map_err(|why| why.in_item(index))?;
                    }
                    index += 1;
                }
            }
            if block.rest_bytes.is_some_and(|rest_bytes| rest_bytes != input.0.len()) {
                return Err(Mismatch::new("a block has another size than it states"));
            }
        }
        Ok(())
    }
}
