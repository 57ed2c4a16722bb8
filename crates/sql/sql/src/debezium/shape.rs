//! The columns of a topic's events: those of their schemas, and inferred ones for events without.
//!
//! Invariant: each value that was observed fits its column, and the columns don't depend on the order of the events.

use std::collections::{BTreeMap, BTreeSet};

use datafusion::arrow::datatypes::{DataType, Field, Fields};
use klamm_sql_core::{infer::Inference, number::decimal_type};

use super::connect::{Digits, Type, UncertainValue, base64};

/// As in PostgreSQL.
pub(super) const COLUMNS_MAX: usize = 1600;
/// A column that had more types is text.
const TYPES_MAX: usize = 16;

/// A column in an event's schema.
pub(super) struct Described {
    pub(super) place: usize,
    pub(super) kind: Type,
    /// Whether the source has a value for it in rows that are older than the column.
    pub(super) has_default: bool,
}

#[derive(Clone, Default)]
pub(super) struct Shape {
    columns: BTreeMap<String, Column>,
    /// Whether there are more than [`COLUMNS_MAX`].
    pub(super) is_too_wide: bool,
}

#[derive(Clone, Default)]
struct Column {
    /// The first that it has in a schema.
    place: Option<usize>,
    has_default: bool,
    kinds: BTreeSet<Type>,
    digits: Digits,
    /// Whether it has an integer that a double may round.
    has_long_integer: bool,
    /// Of the values without a schema, as the field `v`. None if all are NULL.
    inference: Option<Inference>,
    /// Whether one of them is base64 with padding, and whether one is no base64.
    has_padding: bool,
    has_other_text: bool,
}

impl Shape {
    fn column(&mut self, name: &str) -> Option<&mut Column> {
        if !self.columns.contains_key(name) {
            if self.columns.len() == COLUMNS_MAX {
                self.is_too_wide = true;
                return None;
            }
            self.columns.insert(name.to_owned(), Column::default());
        }
        self.columns.get_mut(name)
    }

    pub(super) fn describe(&mut self, name: &str, described: &Described) {
        let Some(column) = self.column(name) else { return };
        column.place = Some(column.place.map_or(described.place, |place| place.min(described.place)));
        column.has_default |= described.has_default;
        column.add(&described.kind);
    }

    /// Learns from a value, and gives it as plain JSON.
    pub(super) fn observe(
        &mut self,
        name: &str,
        kind: Option<&Type>,
        json: &str,
    ) -> Result<String, UncertainValue> {
        let Some(column) = self.column(name).filter(|_| json != "null") else { return Ok(json.to_owned()) };
        column.has_long_integer = column.has_long_integer || has_long_integer(json);
        if let Some(kind) = kind {
            column.add(kind);
            return kind.plain(json, &mut column.digits);
        }
        column.inference.get_or_insert_default().observe_json(format!("{{\"v\":{json}}}").as_bytes());
        column.has_other_text = column.has_other_text || base64(json).is_none();
        column.has_padding |= json.ends_with("=\"");
        Ok(json.to_owned())
    }

    /// In the order of the schemas, and then by name.
    pub(super) fn fields(&self, keeps_times_as_text: bool) -> Fields {
        let mut columns: Vec<_> = self.columns.iter().collect();
        columns.sort_by_key(|(_, column)| column.place.unwrap_or(usize::MAX));
        let field = |(name, column): (&String, &Column)| {
            Field::new(name, column.data_type(keeps_times_as_text), true)
        };
        columns.into_iter().map(field).collect()
    }

    /// Whether some texts without a schema are read as times.
    pub(super) fn has_inferred_times(&self) -> bool {
        self.columns.values().filter_map(|column| column.inference.as_ref()).any(Inference::has_times)
    }

    pub(super) fn has_inferred(&self) -> bool {
        self.columns.values().any(|column| column.inference.is_some())
    }

    /// Whether the source has a value for this column in rows whose events lack it.
    pub(super) fn has_default(&self, name: &str) -> bool {
        // SQL folds declared names to lower case.
        let alike = || {
            self.columns.iter().find(|(other, _)| other.eq_ignore_ascii_case(name)).map(|(_, column)| column)
        };
        self.columns.get(name).or_else(alike).is_some_and(|column| column.has_default)
    }

    /// The warnings for whoever reads this column.
    pub(super) fn remarks(&self, name: &str, table: &str) -> Vec<String> {
        let Some(column) = self.columns.get(name) else { return Vec::new() };
        let (subject, types) = (format!("the column {name} of {table}"), column.types(false));
        let inference = column.inference.as_ref().and_then(|inference| inference.field("v"));
        let mut remarks = inference.map(|inference| inference.text_fallback_warnings(&subject)).unwrap_or_default();
        if types.len() > 1 && column.data_type(false) == DataType::Utf8 {
            let types: Vec<_> = types.iter().map(ToString::to_string).collect();
            remarks.push(format!("{subject} is text, since its events have the types {}", types.join(", ")));
        }
        if column.has_padding && !column.has_other_text {
            remarks.push(format!(
                "{subject} looks like base64, and its events have no schema; if it has decimals or bytes, declare the table's columns"
            ));
        }
        remarks
    }
}

impl Column {
    fn add(&mut self, kind: &Type) {
        if !self.kinds.contains(kind) {
            self.kinds.insert(if self.kinds.len() < TYPES_MAX {
                kind.clone()
            } else {
                Type::Plain(DataType::Utf8)
            });
        }
    }

    fn data_type(&self, keeps_times_as_text: bool) -> DataType {
        let types = self.types(keeps_times_as_text).into_iter();
        types.reduce(|one, other| wider(one, other, self.has_long_integer)).unwrap_or(DataType::Utf8)
    }

    fn types(&self, keeps_times_as_text: bool) -> BTreeSet<DataType> {
        let mut inference = self.inference.clone();
        inference.iter_mut().filter(|_| keeps_times_as_text).for_each(Inference::keep_times_as_text);
        let inferred =
            inference.as_ref().and_then(|inference| inference.field("v")).map(Inference::data_type);
        self.kinds.iter().map(|kind| kind.data_type(self.digits)).chain(inferred).collect()
    }
}

/// Whether a number, or a list of them, has an integer beyond those that doubles all hold.
fn has_long_integer(json: &str) -> bool {
    let is_long = |item: &str| {
        item.trim().parse::<i64>().is_ok_and(|number| number.unsigned_abs() > 1 << f64::MANTISSA_DIGITS)
    };
    !json.starts_with(['"', '{']) && json.split(['[', ',', ']']).any(is_long)
}

/// A type for the values of both. Text takes any.
fn wider(one: DataType, other: DataType, has_long_integer: bool) -> DataType {
    use DataType::{
        Date32, Decimal128, Decimal256, Float32, Float64, Int16, Int32, Int64, List, Time64, Timestamp, Utf8,
    };
    // The order is that of Arrow's variants.
    match (one.clone().min(other.clone()), one.max(other)) {
        (one, other) if one == other => one,
        (Int16 | Int32, wide @ (Int32 | Int64)) => wide,
        (Int64, Float32 | Float64) if has_long_integer => Utf8,
        (Int16 | Int32 | Int64 | Float32, Float32 | Float64) => Float64,
        (Int16 | Int32 | Int64, wide @ (Decimal128(..) | Decimal256(..))) => wide,
        (Decimal128(_, one) | Decimal256(_, one), Decimal128(digits, other) | Decimal256(digits, other)) => {
            let scale = one.max(other).max(0).cast_unsigned().into();
            decimal_type(u32::from(digits).saturating_sub(scale), scale).unwrap_or(Utf8)
        }
        (Timestamp(_, zone), Timestamp(unit, other)) if zone.is_some() == other.is_some() => {
            Timestamp(unit, zone)
        }
        (wide @ Timestamp(_, None), Date32) => wide,
        (Time64(_), wide @ Time64(_)) => wide,
        (List(one), List(other)) => DataType::new_list(
            wider(one.data_type().clone(), other.data_type().clone(), has_long_integer),
            true,
        ),
        _ => Utf8,
    }
}
