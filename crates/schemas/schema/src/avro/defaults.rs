//! Validates the default values of fields by Java's rules: a default may match any branch of a union, and any string is accepted for an
//! enum, a fixed or bytes. Existing registries contain such defaults. A default that can't be encoded fails only when it is used.

use super::{
    tree::Json,
    types::{Kind, TypeId, TypeTable},
};
use crate::InvalidSchema;

/// The budget of validation steps for each byte of the schema. With unions of records, the same value is tried many times.
const STEPS_PER_SCHEMA_BYTE: usize = 64;

pub(super) fn check(table: &TypeTable, schema_bytes: usize) -> Result<(), InvalidSchema> {
    let mut checker = DefaultChecker { table, steps_left: schema_bytes * STEPS_PER_SCHEMA_BYTE };
    for record_type in &table.types {
        let Kind::Record(record) = &record_type.kind else { continue };
        for (name, field) in record.named_fields() {
            let Some(default) =
                field.default.as_ref().filter(|default| !checker.value_fits_type(field.type_id, default))
            else {
                continue;
            };
            let reason = match checker.steps_left {
                0 => "takes too many steps to check".to_owned(),
                _ => format!("does not fit the type {}", table[field.type_id]),
            };
            return Err(InvalidSchema(format!(
                "field {name:.200} of {record_type}: the default, {}, {reason}",
                default.short_description()
            )));
        }
    }
    Ok(())
}

struct DefaultChecker<'a> {
    table: &'a TypeTable,
    steps_left: usize,
}

impl DefaultChecker<'_> {
    fn spend_steps(&mut self, steps: usize) -> bool {
        self.steps_left = self.steps_left.saturating_sub(steps);
        self.steps_left > 0
    }

    fn value_fits_type(&mut self, id: TypeId, value: &Json) -> bool {
        if !self.spend_steps(1) {
            return false;
        }
        let table = self.table;
        match (&table[id].kind, value) {
            (Kind::Null, Json::Null)
            | (Kind::Boolean, Json::Bool(_))
            | (Kind::Float | Kind::Double, Json::Number(_))
            | (Kind::String | Kind::Bytes | Kind::Fixed(..) | Kind::Enum(_), Json::String(_)) => true,
            (Kind::Int, Json::Number(digits)) => digits.parse::<i32>().is_ok(),
            (Kind::Long, Json::Number(digits)) => digits.parse::<i64>().is_ok(),
            (Kind::Float | Kind::Double, Json::String(text)) => {
                self.spend_steps(text.len()) && text.parse::<f64>().is_ok()
            }
            (Kind::Array(item_type), Json::Array(items)) => {
                items.iter().all(|item| self.value_fits_type(*item_type, item))
            }
            (Kind::Map(value_type), Json::Object(members)) => {
                members.iter().all(|(_, value)| self.value_fits_type(*value_type, value))
            }
            (Kind::Union(branches), _) => {
                self.spend_steps(branches.len())
                    && branches.iter().any(|branch| self.value_fits_type(*branch, value))
            }
            (Kind::Record(record), Json::Object(members)) => {
                self.spend_steps(record.fields.len() + members.len())
                    && record.fields.iter().zip(record.values_by_field(members)).all(|(field, value)| {
                        match value {
                            Some(value) => self.value_fits_type(field.type_id, value),
                            None => field.default.is_some(),
                        }
                    })
            }
            _ => false,
        }
    }
}
