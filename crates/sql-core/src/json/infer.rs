//! Learns columns from a sample of JSON values.

use std::collections::BTreeMap;

use datafusion::arrow::datatypes::{DataType, Field, Fields};
use serde_json::Value;

/// An object with more names is used as a map: it stays JSON text. The values themselves keep their most frequent names.
const FIELDS_MAX: usize = 256;
/// Even an empty object takes room in each of its columns. So wider objects, and wider items of lists, stay JSON text.
const LEAVES_MAX: usize = 512;
const ITEM_LEAVES_MAX: usize = 32;
/// What is nested deeper stays JSON text.
const DEPTH_MAX: usize = 8;

/// The fields of the values, sorted by name. None unless most values are objects.
pub fn infer(values: &[&[u8]]) -> Option<Fields> {
    let parsed = values.iter().filter_map(|value| serde_json::from_slice(value).ok());
    let objects: Vec<Value> = parsed.filter(Value::is_object).collect();
    let fields = fields(&objects.iter().collect::<Vec<_>>(), 0);
    (objects.len() * 2 > values.len() && !fields.is_empty()).then_some(fields)
}

fn fields(objects: &[&Value], depth: usize) -> Fields {
    let mut by_name = BTreeMap::<&str, Vec<&Value>>::new();
    for (name, value) in objects.iter().filter_map(|value| value.as_object()).flatten() {
        by_name.entry(name).or_default().push(value);
    }
    let mut named: Vec<_> = by_name.into_iter().collect();
    named.sort_by_key(|(_, values)| std::cmp::Reverse(values.len()));
    named.truncate(FIELDS_MAX);
    named.sort_by_key(|(name, _)| *name);
    let mut left = LEAVES_MAX;
    let field = |(name, values)| {
        let data_type = Some(data_type(values, depth + 1))
            .filter(|found| leaves(found) <= left.max(1))
            .unwrap_or(DataType::Utf8);
        left = left.saturating_sub(leaves(&data_type));
        Field::new(name, data_type, true)
    };
    named.into_iter().map(field).collect()
}

fn leaves(data_type: &DataType) -> usize {
    match data_type {
        DataType::List(item) => leaves(item.data_type()),
        DataType::Struct(fields) => fields.iter().map(|field| leaves(field.data_type())).sum(),
        _ => 1,
    }
}

/// Text if the values don't fit together, or if nothing is known.
fn data_type(mut values: Vec<&Value>, depth: usize) -> DataType {
    values.retain(|value| !value.is_null());
    let all = |is: fn(&Value) -> bool| !values.is_empty() && values.iter().all(|value| is(value));
    if all(Value::is_i64) {
        DataType::Int64
    } else if all(Value::is_number) {
        DataType::Float64
    } else if all(Value::is_boolean) {
        DataType::Boolean
    } else if all(Value::is_array) && depth < DEPTH_MAX {
        let items = values.iter().filter_map(|value| value.as_array()).flatten();
        let item = data_type(items.collect(), depth + 1);
        DataType::new_list(if leaves(&item) > ITEM_LEAVES_MAX { DataType::Utf8 } else { item }, true)
    } else if all(Value::is_object)
        && depth < DEPTH_MAX
        && let fields = fields(&values, depth)
        && (1..FIELDS_MAX).contains(&fields.len())
    {
        DataType::Struct(fields)
    } else {
        DataType::Utf8
    }
}

#[cfg(test)]
#[test]
fn columns_of_samples() {
    let found = |values: &[&str]| {
        let fields = infer(&values.iter().map(|value| value.as_bytes()).collect::<Vec<_>>())?;
        Some(
            fields
                .iter()
                .map(|field| format!("{} {}", field.name(), field.data_type()))
                .collect::<Vec<_>>()
                .join(", "),
        )
    };
    assert_eq!((found(&[]), found(&["a", r#"{"a":1}"#, "b"])), (None, None));
    let sample = [r#"{"b":1,"a":"x","d":[{"e":1}]}"#, r#"{"a":1,"b":1.5,"c":null}"#, "?"];
    assert_eq!(found(&sample).unwrap(), r#"a Utf8, b Float64, c Utf8, d List(Struct("e": Int64))"#);
}
