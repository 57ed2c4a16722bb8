//! Validates or skips an Avro-encoded value without allocating. Values that encode to zero bytes are counted instead of visited, so the
//! cost is proportional to the input's length.

use super::{
    logical, time,
    types::{Kind, LogicalType, Record, Type, TypeId, TypeTable, ZeroSizeValues},
    wire::Cursor,
};
use crate::{Mismatch, limits::DEPTH_MAX};

/// The maximum number of zero-size values in a record, in addition to one for each byte of the record.
const ZERO_SIZE_VALUES_MAX: u64 = 1 << 20;

/// Checks that `body` is correctly encoded, and that its strings and the values of logical types are valid.
pub(super) fn validate(table: &TypeTable, body: &[u8]) -> Result<(), Mismatch> {
    check_body(table, body, true)
}

/// Checks that `body` is correctly encoded, and ignores the content of strings and logical types.
pub(super) fn check_encoding(table: &TypeTable, body: &[u8]) -> Result<(), Mismatch> {
    check_body(table, body, false)
}

/// Advances `input` past one value of type `id`. The record must already be known to be well-formed.
pub(super) fn skip(table: &TypeTable, id: TypeId, input: &mut Cursor<'_>) -> Result<(), Mismatch> {
    ValueChecker { table, checks_content: false, zero_size_values_left: u64::MAX }.check_value(id, input, 0)
}

fn check_body(table: &TypeTable, body: &[u8], checks_content: bool) -> Result<(), Mismatch> {
    let mut checker = ValueChecker {
        table,
        checks_content,
        zero_size_values_left: ZERO_SIZE_VALUES_MAX + body.len() as u64,
    };
    if table.is_root_bytes() {
        return checker.check_bytes(&table[table.root], body);
    }
    let mut input = Cursor(body);
    checker.check_value(table.root, &mut input, 0)?;
    input.finish()
}

/// Returns the nesting depth inside a record, array, map or tagged union, or an error if it would exceed `DEPTH_MAX`.
pub(super) fn nested_depth(depth: usize) -> Result<usize, Mismatch> {
    if depth < DEPTH_MAX { Ok(depth + 1) } else { Err(too_deep_error()) }
}

fn too_deep_error() -> Mismatch {
    Mismatch::new(format!("values nest deeper than {DEPTH_MAX} levels"))
}

struct ValueChecker<'a> {
    table: &'a TypeTable,
    checks_content: bool,
    zero_size_values_left: u64,
}

impl ValueChecker<'_> {
    fn check_value(&mut self, id: TypeId, input: &mut Cursor<'_>, depth: usize) -> Result<(), Mismatch> {
        let table = self.table;
        let value_type = &table[id];
        match &value_type.kind {
            Kind::Null => Ok(()),
            Kind::Boolean => input.boolean().map(drop),
            Kind::Int => self.check_number(value_type, input.int()?.into()),
            Kind::Long => self.check_number(value_type, input.long()?),
            Kind::Float => input.take(4).map(drop),
            Kind::Double => input.take(8).map(drop),
            Kind::String if self.checks_content => self.check_bytes(value_type, input.string_bytes()?),
            Kind::Bytes | Kind::String => self.check_bytes(value_type, input.bytes()?),
            Kind::Fixed(_, size) => self.check_bytes(value_type, input.take(*size)?),
            Kind::Enum(enumeration) => input.select_by_index(&enumeration.symbols.list, "symbol").map(drop),
            Kind::Union(branches) => {
                let branch = *input.select_by_index(branches, "branch")?;
                let is_tagged = !table[branch].is_null() && table.is_tagged_union(branches);
                self.check_value(branch, input, if is_tagged { nested_depth(depth)? } else { depth })
            }
            Kind::Array(items) => self.check_blocks(*items, false, input, nested_depth(depth)?),
            Kind::Map(values) => self.check_blocks(*values, true, input, nested_depth(depth)?),
            Kind::Record(record) => self.check_record(record, input, depth),
        }
    }

    fn check_number(&self, value_type: &Type, number: i64) -> Result<(), Mismatch> {
        match value_type.logical {
            Some(LogicalType::Time(unit)) if self.checks_content => time::check_time_of_day(number, unit),
            _ => Ok(()),
        }
    }

    fn check_bytes(&self, value_type: &Type, bytes: &[u8]) -> Result<(), Mismatch> {
        match value_type.logical {
            Some(logical) if self.checks_content => logical::check_bytes(bytes, &value_type.kind, logical),
            _ => Ok(()),
        }
    }

    fn charge_zero_size_values(
        &mut self,
        zero_size: ZeroSizeValues,
        count: u64,
        depth: usize,
    ) -> Result<(), Mismatch> {
        self.zero_size_values_left = self
            .zero_size_values_left
            .checked_sub(zero_size.values.saturating_mul(count))
            .ok_or_else(|| {
                Mismatch::new(format!(
                    "the record has more than {ZERO_SIZE_VALUES_MAX} values that take no bytes"
                ))
            })?;
        if depth + zero_size.depth > DEPTH_MAX { Err(too_deep_error()) } else { Ok(()) }
    }

    fn check_record(
        &mut self,
        record: &Record,
        input: &mut Cursor<'_>,
        depth: usize,
    ) -> Result<(), Mismatch> {
        if let Some(zero_size) = record.zero_size_values {
            self.charge_zero_size_values(zero_size, 1, depth)?;
        }
        let depth = nested_depth(depth)?;
        for &position in &record.sized_fields {
            self.check_value(record.fields[position].type_id, input, depth)
                .map_err(|error| error.in_field(&record.field_names.list[position]))?;
        }
        Ok(())
    }

    fn check_blocks(
        &mut self,
        item_type: TypeId,
        has_keys: bool,
        input: &mut Cursor<'_>,
        depth: usize,
    ) -> Result<(), Mismatch> {
        let mut index = 0;
        while let Some(block) = input.block_header()? {
            if let Some(zero_size) = self.table[item_type].zero_size_values().filter(|_| !has_keys) {
                self.charge_zero_size_values(zero_size, block.count, depth)?;
            } else {
                for _ in 0..block.count {
                    if has_keys {
                        let key =
                            if self.checks_content { input.string()?.into() } else { input.map_key()? };
                        self.check_value(item_type, input, depth).map_err(|error| error.in_field(&key))?;
                    } else {
                        self.check_value(item_type, input, depth).map_err(|error| error.in_item(index))?;
                    }
                    index += 1;
                }
            }
            if block.remaining_bytes.is_some_and(|rest_bytes| rest_bytes != input.0.len()) {
                return Err(Mismatch::new("a block's size differs from its declared size"));
            }
        }
        Ok(())
    }
}
