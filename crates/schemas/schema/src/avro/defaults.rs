//! Checks the defaults of fields by Java's rules: a default may fit any branch of a union, and any string passes for an enum, a fixed or
//! bytes. Registries hold such defaults; one that has no encoding fails where it is used.

use super::{
    tree::Json,
    types::{Kind, Table, TypeId},
};
use crate::InvalidSchema;

/// The values that may be tried for each byte of the schema. Unions of records make the same value be tried many times.
const STEPS_PER_BYTE: usize = 64;

pub(super) fn check(table: &Table, schema_bytes: usize) -> Result<(), InvalidSchema> {
    let mut checker = Checker { table, steps_left: schema_bytes * STEPS_PER_BYTE };
    for each in &table.types {
        let Kind::Record(record) = &each.kind else { continue };
        for (name, field) in record.named_fields() {
            let Some(default) = field.default.as_ref().filter(|default| !checker.fits(field.of, default))
            else {
                continue;
            };
            let why = match checker.steps_left {
                0 => "takes too many steps to check".to_owned(),
                _ => format!("does not fit the type {}", table[field.of]),
            };
            return Err(InvalidSchema(format!(
                "field {name:.200} of {each}: the default, {}, {why}",
                default.brief()
            )));
        }
    }
    Ok(())
}

struct Checker<'a> {
    table: &'a Table,
    steps_left: usize,
}

impl Checker<'_> {
    fn spend(&mut self, steps: usize) -> bool {
        self.steps_left = self.steps_left.saturating_sub(steps);
        self.steps_left > 0
    }

    fn fits(&mut self, id: TypeId, value: &Json) -> bool {
        if !self.spend(1) {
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
                self.spend(text.len()) && text.parse::<f64>().is_ok()
            }
            (Kind::Array(of), Json::Array(items)) => items.iter().all(|item| self.fits(*of, item)),
            (Kind::Map(of), Json::Object(members)) => members.iter().all(|(_, value)| self.fits(*of, value)),
            (Kind::Union(branches), _) => {
                self.spend(branches.len()) && branches.iter().any(|branch| self.fits(*branch, value))
            }
            (Kind::Record(record), Json::Object(members)) => {
                self.spend(record.fields.len() + members.len())
                    && record.fields.iter().zip(record.arrange(members)).all(|(field, value)| match value {
                        Some(value) => self.fits(field.of, value),
                        None => field.default.is_some(),
                    })
            }
            _ => false,
        }
    }
}
