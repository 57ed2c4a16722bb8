//! The columns of a topic's change events. They come from the events' schemas, or are inferred for events without a schema.
//!
//! Invariant: every observed value fits its column, and the columns don't depend on the order of the events.

use std::collections::{BTreeMap, BTreeSet};

use datafusion::arrow::datatypes::{DataType, Field, Fields};
use klamm_sql_core::{infer::Inference, number::decimal_type};

use super::connect::{ConnectType, Digits, ValueError, decode_base64};

/// The maximum number of columns in a table, as in PostgreSQL.
pub(super) const COLUMNS_MAX: usize = 1600;
/// The maximum number of distinct types that are tracked for a column. A column with more becomes text.
const TYPES_PER_COLUMN_MAX: usize = 16;

/// A column as an event's schema describes it.
pub(super) struct SchemaColumn {
    pub(super) ordinal: usize,
    pub(super) kind: ConnectType,
    /// True if the source database has a value for this column in rows that are older than the column.
    pub(super) has_default: bool,
}

#[derive(Clone, Default)]
pub(super) struct ObservedSchema {
    columns: BTreeMap<String, ObservedColumn>,
    /// True if the events have more than [`COLUMNS_MAX`] columns.
    pub(super) is_too_wide: bool,
}

#[derive(Clone, Default)]
struct ObservedColumn {
    /// The lowest position that the column has in any schema.
    ordinal: Option<usize>,
    has_default: bool,
    kinds: BTreeSet<ConnectType>,
    digits: Digits,
    /// True if the column has an integer that a double may not represent exactly.
    has_long_integer: bool,
    /// The type inferred from the values without a schema, as the field `v`. `None` if all of them are NULL.
    inference: Option<Inference>,
    /// True if a value without a schema ends in base64 padding. `has_other_text` is true if such a value is not base64.
    has_padding: bool,
    has_other_text: bool,
}

impl ObservedSchema {
    fn column(&mut self, name: &str) -> Option<&mut ObservedColumn> {
        if !self.columns.contains_key(name) {
            if self.columns.len() == COLUMNS_MAX {
                self.is_too_wide = true;
                return None;
            }
            self.columns.insert(name.to_owned(), ObservedColumn::default());
        }
        self.columns.get_mut(name)
    }

    pub(super) fn describe(&mut self, name: &str, described: &SchemaColumn) {
        let Some(column) = self.column(name) else { return };
        column.ordinal = Some(column.ordinal.map_or(described.ordinal, |place| place.min(described.ordinal)));
        column.has_default |= described.has_default;
        column.add(&described.kind);
    }

    /// Updates the column's type with a value, and returns the value as plain JSON.
    pub(super) fn observe(
        &mut self,
        name: &str,
        kind: Option<&ConnectType>,
        json: &str,
    ) -> Result<String, ValueError> {
        let Some(column) = self.column(name).filter(|_| json != "null") else { return Ok(json.to_owned()) };
        column.has_long_integer = column.has_long_integer || has_long_integer(json);
        if let Some(kind) = kind {
            column.add(kind);
            return kind.to_plain_json(json, &mut column.digits);
        }
        column.inference.get_or_insert_default().observe_json(format!("{{\"v\":{json}}}").as_bytes());
        column.has_other_text = column.has_other_text || decode_base64(json).is_none();
        column.has_padding |= json.ends_with("=\"");
        Ok(json.to_owned())
    }

    /// Returns the columns in schema order, followed by the inferred ones in order of name.
    pub(super) fn fields(&self, keeps_times_as_text: bool) -> Fields {
        let mut columns: Vec<_> = self.columns.iter().collect();
        columns.sort_by_key(|(_, column)| column.ordinal.unwrap_or(usize::MAX));
        let field = |(name, column): (&String, &ObservedColumn)| {
            Field::new(name, column.data_type(keeps_times_as_text), true)
        };
        columns.into_iter().map(field).collect()
    }

    /// Returns true if some strings without a schema are inferred as timestamps.
    pub(super) fn has_inferred_times(&self) -> bool {
        self.columns.values().filter_map(|column| column.inference.as_ref()).any(Inference::has_times)
    }

    pub(super) fn has_inferred_columns(&self) -> bool {
        self.columns.values().any(|column| column.inference.is_some())
    }

    /// Returns true if the source database has a value for this column in rows whose events lack it.
    pub(super) fn has_default(&self, name: &str) -> bool {
        // Fall back to a case-insensitive match, because SQL folds declared names to lower case.
        let ignoring_case = || {
            self.columns.iter().find(|(other, _)| other.eq_ignore_ascii_case(name)).map(|(_, column)| column)
        };
        self.columns.get(name).or_else(ignoring_case).is_some_and(|column| column.has_default)
    }

    /// Returns the warnings for a query that reads this column.
    pub(super) fn column_warnings(&self, name: &str, table: &str) -> Vec<String> {
        let Some(column) = self.columns.get(name) else { return Vec::new() };
        let (subject, types) = (format!("the column {name} of {table}"), column.types(false));
        let inference = column.inference.as_ref().and_then(|inference| inference.field("v"));
        let mut remarks =
            inference.map(|inference| inference.text_fallback_warnings(&subject)).unwrap_or_default();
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

impl ObservedColumn {
    fn add(&mut self, kind: &ConnectType) {
        if !self.kinds.contains(kind) {
            self.kinds.insert(if self.kinds.len() < TYPES_PER_COLUMN_MAX {
                kind.clone()
            } else {
                ConnectType::Plain(DataType::Utf8)
            });
        }
    }

    fn data_type(&self, keeps_times_as_text: bool) -> DataType {
        let types = self.types(keeps_times_as_text).into_iter();
        types.reduce(|one, other| common_type(one, other, self.has_long_integer)).unwrap_or(DataType::Utf8)
    }

    fn types(&self, keeps_times_as_text: bool) -> BTreeSet<DataType> {
        let mut inference = self.inference.clone();
        inference.iter_mut().filter(|_| keeps_times_as_text).for_each(Inference::keep_times_as_text);
        let inferred =
            inference.as_ref().and_then(|inference| inference.field("v")).map(Inference::data_type);
        self.kinds.iter().map(|kind| kind.data_type(self.digits)).chain(inferred).collect()
    }
}

/// Returns true if a number, or a list of numbers, has an integer above 2^53 in magnitude, which a double may round.
fn has_long_integer(json: &str) -> bool {
    let is_long = |item: &str| {
        item.trim().parse::<i64>().is_ok_and(|number| number.unsigned_abs() > 1 << f64::MANTISSA_DIGITS)
    };
    !json.starts_with(['"', '{']) && json.split(['[', ',', ']']).any(is_long)
}

/// Returns a type that holds the values of both types. The fallback is text.
fn common_type(one: DataType, other: DataType, has_long_integer: bool) -> DataType {
    use DataType::{
        Date32, Decimal128, Decimal256, Float32, Float64, Int16, Int32, Int64, List, Time64, Timestamp, Utf8,
    };
    // The pair is sorted in the declaration order of Arrow's `DataType` variants.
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
            common_type(one.data_type().clone(), other.data_type().clone(), has_long_integer),
            true,
        ),
        _ => Utf8,
    }
}
