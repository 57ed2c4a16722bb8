//! Derives Arrow types from the values that an inference has observed.

use datafusion::arrow::datatypes::{DataType, Field, Fields, TimeUnit};

use super::{Inference, flag};
use crate::number::decimal_type;

/// List items with more leaf columns than this stay JSON text, because even an empty object uses memory in each of its columns.
const LIST_ITEM_LEAF_COLUMNS_MAX: usize = 32;

/// The category of values that an inferred column accepts.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum ValueCategory {
    /// Only NULL has been observed.
    Unknown,
    /// Scalar values of this type.
    Scalar(DataType),
    /// JSON strings only.
    Text,
    /// Any value, which is stored as its JSON text.
    Any,
    List,
    Object,
}

impl Inference {
    /// Returns the columns of the records, sorted by name. They are the first `count_max` fields that were observed. Their leaf columns
    /// total at most about twice `count_max`; a nested field beyond that budget stays text.
    pub fn fields(&self, count_max: usize) -> Fields {
        let mut named: Vec<_> = self.fields.iter().collect();
        named.sort_by_key(|(_, field)| field.rank);
        named.truncate(count_max);
        named.sort_by_key(|(name, _)| *name);
        let mut leaves_left = 2 * count_max;
        let field = |(name, field): (&String, &Self)| {
            let data_type = Some(field.data_type())
                .filter(|found| leaf_count(found) <= leaves_left.max(1))
                .unwrap_or(DataType::Utf8);
            leaves_left = leaves_left.saturating_sub(leaf_count(&data_type));
            Field::new(name, data_type, true)
        };
        named.into_iter().map(field).collect()
    }

    /// Returns the inferred type. It is text if the values have no common type, or if only NULL was observed.
    pub fn data_type(&self) -> DataType {
        match self.class() {
            ValueCategory::Scalar(data_type) => data_type,
            ValueCategory::Unknown | ValueCategory::Text | ValueCategory::Any => DataType::Utf8,
            ValueCategory::List => {
                let item = self
                    .item()
                    .map(Self::data_type)
                    .filter(|item| leaf_count(item) <= LIST_ITEM_LEAF_COLUMNS_MAX);
                DataType::new_list(item.unwrap_or(DataType::Utf8), true)
            }
            ValueCategory::Object => DataType::Struct(self.fields(super::OBJECT_FIELDS_MAX)),
        }
    }

    /// Returns whether this column or any nested field is inferred as a timestamp.
    pub fn has_times(&self) -> bool {
        matches!(self.class(), ValueCategory::Scalar(DataType::Timestamp(..)))
            || self.fields.values().chain(self.item()).any(Self::has_times)
    }

    /// Returns warnings for the column `name` if it is read as text although all or most of its values are not text. Such a column sorts
    /// and compares as text.
    pub fn text_fallback_warnings(&self, name: &str) -> Vec<String> {
        let is_mostly_typed =
            self.texts * 2 < self.count && !self.has(flag::LEADING_ZERO_OR_PLUS | flag::TIMES_AS_TEXT);
        let is_mixed = (self.flags & flag::KIND_MASK).count_ones() > 1;
        let as_text = |reason: &str| {
            vec![format!("{name} {reason}, and is read as text; use CAST or try_cast to compare or add it")]
        };
        match self.class() {
            ValueCategory::Object => self
                .fields
                .iter()
                .flat_map(|(inner, field)| field.text_fallback_warnings(&format!("{name}.{inner}")))
                .collect(),
            ValueCategory::List => {
                self.item().map(|item| item.text_fallback_warnings(&format!("{name}[]"))).unwrap_or_default()
            }
            ValueCategory::Any if self.flags & flag::KIND_MASK == flag::NUMBER => {
                as_text("has numbers that no type holds together")
            }
            ValueCategory::Any if is_mixed && (!self.has(flag::CSV_CELL) || is_mostly_typed) => {
                as_text("has values of several types")
            }
            ValueCategory::Text
                if is_mixed && is_mostly_typed && self.has(flag::ZONED_TIME | flag::LOCAL_TIME) =>
            {
                as_text("has times of several forms, or other texts among them")
            }
            _ => Vec::new(),
        }
    }

    pub(crate) fn class(&self) -> ValueCategory {
        const STRING_KINDS: u32 = flag::TEXT | flag::QUOTED_NUMBER | flag::ZONED_TIME | flag::LOCAL_TIME;
        let kinds = self.flags & flag::KIND_MASK;
        let only = |allowed: u32| kinds & !allowed == 0;
        match kinds {
            0 => ValueCategory::Unknown,
            _ if self.has(flag::TOO_WIDE_OR_DEEP) => ValueCategory::Any,
            flag::BOOLEAN => ValueCategory::Scalar(DataType::Boolean),
            flag::DATE => ValueCategory::Scalar(DataType::Date32),
            flag::LIST => ValueCategory::List,
            flag::OBJECT if !self.fields.is_empty() => ValueCategory::Object,
            _ if self.has(flag::NUMBER) && only(flag::NUMBER | flag::QUOTED_NUMBER) => {
                self.number_type().map_or(ValueCategory::Any, ValueCategory::Scalar)
            }
            _ if (kinds == flag::ZONED_TIME || only(flag::LOCAL_TIME | flag::DATE))
                && let Some(data_type) = self.time_type() =>
            {
                ValueCategory::Scalar(data_type)
            }
            _ if only(STRING_KINDS) => ValueCategory::Text,
            _ => ValueCategory::Any,
        }
    }

    fn number_type(&self) -> Option<DataType> {
        match (self.has(flag::FRACTION), self.has(flag::BEYOND_I64)) {
            (false, false) => Some(DataType::Int64),
            (true, _) if !self.has(flag::BEYOND_DOUBLE) => Some(DataType::Float64),
            _ => decimal_type(self.digits.0, self.digits.1).filter(|_| !self.has(flag::NOT_FINITE)),
        }
    }

    fn time_type(&self) -> Option<DataType> {
        let unit = match (self.has(flag::NANOSECONDS), self.has(flag::BEYOND_NANOSECOND_RANGE)) {
            _ if self.has(flag::TIMES_AS_TEXT) => return None,
            (true, true) => return None,
            (true, false) => TimeUnit::Nanosecond,
            (false, _) => TimeUnit::Microsecond,
        };
        Some(DataType::Timestamp(unit, self.has(flag::ZONED_TIME).then(|| "+00:00".into())))
    }
}

fn leaf_count(data_type: &DataType) -> usize {
    match data_type {
        DataType::List(item) => leaf_count(item.data_type()),
        DataType::Struct(fields) => fields.iter().map(|field| leaf_count(field.data_type())).sum(),
        _ => 1,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_values_widen_their_column() {
        for (values, expected, warning_count) in [
            (&["null"][..], "Utf8", 0),
            (&["1", "null"], "Int64", 0),
            (&["9", "\"25\""], "Int64", 0),
            (&["\"9\"", "\"25\""], "Utf8", 0),
            (&["1", "2.5", "NaN"], "Float64", 0),
            (&["1", "\"-Infinity\""], "Float64", 0),
            (&["9223372036854775808"], "Decimal128(38, 0)", 0),
            (&["9007199254740993", "0.25"], "Decimal128(38, 2)", 0),
            (&["1e400"], "Utf8", 1),
            (&["1", "\"01067\""], "Utf8", 1),
            (&["true", "1"], "Utf8", 1),
            (&["\"9999-12-31T00:00:00+01:00\""], "Timestamp(µs, \"+00:00\")", 0),
            (&["\"2026-01-01 00:00:00.000000001\""], "Timestamp(ns)", 0),
            (&["\"2026-01-01T00:00:00Z\"", "\"2026-01-01T00:00:00\""], "Utf8", 1),
            (&["[]", "[{\"e\":1}]"], "List(Struct(\"e\": Int64))", 0),
            (&["{}"], "Utf8", 0),
        ] {
            let mut inference = Inference::default();
            values
                .iter()
                .for_each(|value| assert!(inference.observe_json(format!("{{\"a\":{value}}}").as_bytes())));
            let field = inference.field("a").unwrap();
            assert_eq!(
                (&*field.data_type().to_string(), field.text_fallback_warnings("a").len()),
                (expected, warning_count),
                "{values:?}"
            );
        }
    }

    #[test]
    fn cells_keep_their_leading_zeros() {
        for (cells, expected, warning_count) in [
            (&["1", " 2"][..], "Int64", 0),
            (&["10115", "20095", "01067"], "Utf8", 0),
            (&["1", "2", "n/a"], "Utf8", 1),
            (&["TRUE", "false"], "Boolean", 0),
            (&["2026-01-31"], "Date32", 0),
            (&["2026-01-31", "2026-01-31 12:00:00"], "Timestamp(µs)", 0),
        ] {
            let mut inference = Inference::default();
            cells.iter().for_each(|cell| inference.observe_cell(cell));
            assert_eq!(
                (&*inference.data_type().to_string(), inference.text_fallback_warnings("a").len()),
                (expected, warning_count),
                "{cells:?}"
            );
        }
    }

    #[test]
    fn map_like_objects_stay_text_and_field_count_is_bounded() {
        let mut inference = Inference::default();
        for key in 0..10_000 {
            inference.observe_json(format!("{{\"map\":{{\"{key}\":1}},\"{key}\":1}}").as_bytes());
        }
        assert_eq!(inference.field("map").unwrap().data_type(), DataType::Utf8);
        assert_eq!((inference.field_count(), inference.fields(10).len()), (4096, 10));
        assert!(!inference.observe_json(b"{\"late\":1,") && !inference.observe_json(b"[1]"));
    }
}
