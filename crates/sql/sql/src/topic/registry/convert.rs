//! Converts the JSON of a decoded record to the form that the JSON reader expects, and finds fields that have no column. It performs no
//! I/O.
//!
//! Contract: bytes are converted from Base64 to Klamm's text form for bytes, and a map becomes a list of its entries. An integer that a
//! double would round becomes a misfit. No other value changes.

use std::collections::{BTreeMap, BTreeSet};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use datafusion::arrow::datatypes::{DataType, FieldRef, Fields};
use klamm_schema::Shape;
use klamm_sql_core::bytes::to_text;
use serde_json::{Value, value::RawValue};

use super::columns::field_named;

/// A JSON value that fits neither a numeric nor a list column. It replaces a value that the reader must report as a misfit.
const TYPE_MISMATCH_JSON: &str = "false";

/// Parses the members of a JSON object. Returns `None` for any other JSON.
pub(super) fn parse_object_members(json: &str) -> Option<BTreeMap<String, &RawValue>> {
    serde_json::from_str(json).ok()
}

/// Parses the items of a JSON array. Returns `None` for any other JSON.
pub(super) fn parse_array_items(json: &str) -> Option<Vec<&RawValue>> {
    serde_json::from_str(json).ok()
}

/// Returns the type of a map's values, given the field of its entries.
pub(super) fn map_value_type(entries: &FieldRef) -> &DataType {
    match entries.data_type() {
        DataType::Struct(entry) if entry.len() == 2 => entry[1].data_type(),
        other => other,
    }
}

/// Returns true if values of this type must be converted by [`object`], because they contain bytes or maps.
pub(super) fn needs_conversion(data_type: &DataType) -> bool {
    match data_type {
        DataType::Binary | DataType::Map(..) => true,
        DataType::List(item) => needs_conversion(item.data_type()),
        DataType::Struct(fields) => fields.iter().any(|field| needs_conversion(field.data_type())),
        _ => false,
    }
}

/// Returns true if the JSON may have a number that [`object`] must convert: `f32::MAX`, or an integer with more digits than a double holds.
pub(super) fn may_have_imprecise_number(json: &str, is_json_schema: bool) -> bool {
    let is_long = |token: &[u8]| token.len() > 15 && token.iter().all(u8::is_ascii_digit);
    json.contains("4028235")
        || is_json_schema && json.as_bytes().split(|byte| b":,[]}-".contains(byte)).any(is_long)
}

/// Converts a JSON object of the given shape, keeping only the members that have a column in `fields`. Returns `None` if the JSON is not an
/// object.
pub(super) fn object(json: &str, shape: &Shape, fields: &Fields) -> Option<String> {
    let members = parse_object_members(json)?;
    let taken = fields.iter().filter_map(|field| {
        let alike = || members.iter().find(|(name, _)| name.eq_ignore_ascii_case(field.name()));
        let (name, member) = members.get_key_value(field.name()).or_else(alike)?;
        let member =
            match needs_conversion(field.data_type()) || may_have_imprecise_number(member.get(), true) {
                true => {
                    let shape = field_named(shape, name).map_or(&Shape::Json, |field| &field.shape);
                    value(member.get(), shape, field.data_type())
                }
                false => member.get().to_owned(),
            };
        Some(format!("{}:{member}", Value::from(&**field.name())))
    });
    Some(format!("{{{}}}", taken.collect::<Vec<_>>().join(",")))
}

fn value(json: &str, shape: &Shape, data_type: &DataType) -> String {
    let inner = match shape {
        Shape::List(inner) | Shape::Map(inner) => inner,
        _ => &Shape::Json,
    };
    let list = |items: Vec<String>| format!("[{}]", items.join(","));
    let converted = match data_type {
        DataType::Binary if *shape == Shape::Bytes => serde_json::from_str::<String>(json)
            .ok()
            .and_then(|text| STANDARD.decode(text).ok())
            .map(|bytes| Value::from(to_text(&bytes)).to_string()),
        // The shortest decimal form of `f32::MAX` is slightly larger than `f32::MAX` itself, so write the exact value.
        DataType::Float32 if *shape == Shape::Float32 => json
            .parse::<f32>()
            .ok()
            .filter(|float| float.abs() == f32::MAX)
            .map(|float| f64::from(float).to_string()),
        DataType::Float64 if *shape == Shape::Float64 && !json.contains(['.', 'e', 'E']) => {
            let is_rounded = |double: &f64| double.to_string() != json && format!("{double:.0}") != json;
            json.parse().ok().filter(is_rounded).map(|_| TYPE_MISMATCH_JSON.to_owned())
        }
        DataType::Struct(fields) => object(json, shape, fields),
        DataType::List(item) => parse_array_items(json)
            .map(|items| list(items.iter().map(|one| value(one.get(), inner, item.data_type())).collect())),
        // Reject an array here, because the reader would mistake it for the map's list of entries.
        DataType::Map(..) if json.starts_with('[') => Some(TYPE_MISMATCH_JSON.to_owned()),
        DataType::Map(entries, _) => parse_object_members(json).map(|members| {
            let entry = |(key, member): (String, &RawValue)| {
                let member = value(member.get(), inner, map_value_type(entries));
                format!(r#"{{"keys":{},"values":{member}}}"#, Value::from(key))
            };
            list(members.into_iter().map(entry).collect())
        }),
        _ => None,
    };
    converted.unwrap_or_else(|| json.to_owned())
}

/// Returns the path of the first non-null member, at any depth, that is not in `fields`. Names in `aliases`, the earlier names of fields,
/// are ignored.
pub(super) fn first_unknown_field(json: &str, fields: &Fields, aliases: &BTreeSet<String>) -> Option<String> {
    parse_object_members(json)?.into_iter().filter(|(_, member)| member.get() != "null").find_map(
        |(name, member)| match fields.find(&name) {
            Some((_, field)) => first_unknown_nested_field(member.get(), field.data_type(), aliases)
                .map(|path| format!("{name}.{path}")),
            None => (!aliases.contains(&name)).then_some(name),
        },
    )
}

fn first_unknown_nested_field(
    json: &str,
    data_type: &DataType,
    aliases: &BTreeSet<String>,
) -> Option<String> {
    match data_type {
        DataType::Struct(fields) => first_unknown_field(json, fields, aliases),
        DataType::List(item) if item.data_type().is_nested() => parse_array_items(json)?
            .iter()
            .find_map(|one| first_unknown_nested_field(one.get(), item.data_type(), aliases)),
        DataType::Map(entries, _) if map_value_type(entries).is_nested() => parse_object_members(json)?
            .values()
            .find_map(|one| first_unknown_nested_field(one.get(), map_value_type(entries), aliases)),
        _ => None,
    }
}

/// Collects all aliases from the JSON text of an Avro schema.
pub(super) fn aliases(schema: &str) -> BTreeSet<String> {
    let schema: Value = serde_json::from_str(schema).unwrap_or_default();
    let (mut aliases, mut unvisited) = (BTreeSet::new(), vec![&schema]);
    while let Some(next) = unvisited.pop() {
        let own = next["aliases"].as_array().into_iter().flatten();
        aliases.extend(own.filter_map(Value::as_str).map(str::to_owned));
        unvisited.extend(next.as_array().into_iter().flatten());
        unvisited.extend(next.as_object().into_iter().flat_map(|object| object.values()));
    }
    aliases
}
