//! Prepares a decoded record for the JSON reader, and looks for fields that its columns lack. Pure.
//!
//! Contract: bytes go from Base64 to the text that stands for them, and a map becomes a list of its entries. A whole number that a
//! double would round becomes a misfit. No other value changes.

use std::collections::{BTreeMap, BTreeSet};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use datafusion::arrow::datatypes::{DataType, FieldRef, Fields};
use klamm_schema::Shape;
use klamm_sql_core::bytes::to_text;
use serde_json::{Value, value::RawValue};

use super::columns::field_named;

/// Neither a number nor a list takes it.
const MISFIT: &str = "false";

/// The members of an object. None for any other JSON.
pub(super) fn members(json: &str) -> Option<BTreeMap<String, &RawValue>> {
    serde_json::from_str(json).ok()
}

/// The items of an array. None for any other JSON.
pub(super) fn items(json: &str) -> Option<Vec<&RawValue>> {
    serde_json::from_str(json).ok()
}

/// The type of a map's values.
pub(super) fn value_type(entries: &FieldRef) -> &DataType {
    match entries.data_type() {
        DataType::Struct(entry) if entry.len() == 2 => entry[1].data_type(),
        other => other,
    }
}

/// Whether values of this type need [`object`].
pub(super) fn is_needed(data_type: &DataType) -> bool {
    match data_type {
        DataType::Binary | DataType::Map(..) => true,
        DataType::List(item) => is_needed(item.data_type()),
        DataType::Struct(fields) => fields.iter().any(|field| is_needed(field.data_type())),
        _ => false,
    }
}

/// Whether the JSON may have a number that needs [`object`]: the largest float, or a whole number beyond a double's digits.
pub(super) fn has_extreme_number(json: &str, is_json_schema: bool) -> bool {
    let is_long = |token: &[u8]| token.len() > 15 && token.iter().all(u8::is_ascii_digit);
    json.contains("4028235")
        || is_json_schema && json.as_bytes().split(|byte| b":,[]}-".contains(byte)).any(is_long)
}

/// An object of this shape with the members that `fields` take. None if the JSON is no object.
pub(super) fn object(json: &str, shape: &Shape, fields: &Fields) -> Option<String> {
    let members = members(json)?;
    let taken = fields.iter().filter_map(|field| {
        let alike = || members.iter().find(|(name, _)| name.eq_ignore_ascii_case(field.name()));
        let (name, member) = members.get_key_value(field.name()).or_else(alike)?;
        let member = match is_needed(field.data_type()) || has_extreme_number(member.get(), true) {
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
        // Its shortest digits are a little more than the largest float.
        DataType::Float32 if *shape == Shape::Float32 => json
            .parse::<f32>()
            .ok()
            .filter(|float| float.abs() == f32::MAX)
            .map(|float| f64::from(float).to_string()),
        DataType::Float64 if *shape == Shape::Float64 && !json.contains(['.', 'e', 'E']) => {
            let is_rounded = |double: &f64| double.to_string() != json && format!("{double:.0}") != json;
            json.parse().ok().filter(is_rounded).map(|_| MISFIT.to_owned())
        }
        DataType::Struct(fields) => object(json, shape, fields),
        DataType::List(item) => items(json)
            .map(|items| list(items.iter().map(|one| value(one.get(), inner, item.data_type())).collect())),
        // It would pass for the entries.
        DataType::Map(..) if json.starts_with('[') => Some(MISFIT.to_owned()),
        DataType::Map(entries, _) => members(json).map(|members| {
            let entry = |(key, member): (String, &RawValue)| {
                let member = value(member.get(), inner, value_type(entries));
                format!(r#"{{"keys":{},"values":{member}}}"#, Value::from(key))
            };
            list(members.into_iter().map(entry).collect())
        }),
        _ => None,
    };
    converted.unwrap_or_else(|| json.to_owned())
}

/// The first member with a value that `fields` have no place for, nested or not. `aliases` are earlier names of fields.
pub(super) fn lacking(json: &str, fields: &Fields, aliases: &BTreeSet<String>) -> Option<String> {
    members(json)?.into_iter().filter(|(_, member)| member.get() != "null").find_map(|(name, member)| {
        match fields.find(&name) {
            Some((_, field)) => {
                lacking_within(member.get(), field.data_type(), aliases).map(|path| format!("{name}.{path}"))
            }
            None => (!aliases.contains(&name)).then_some(name),
        }
    })
}

fn lacking_within(json: &str, data_type: &DataType, aliases: &BTreeSet<String>) -> Option<String> {
    match data_type {
        DataType::Struct(fields) => lacking(json, fields, aliases),
        DataType::List(item) if item.data_type().is_nested() => {
            items(json)?.iter().find_map(|one| lacking_within(one.get(), item.data_type(), aliases))
        }
        DataType::Map(entries, _) if value_type(entries).is_nested() => {
            members(json)?.values().find_map(|one| lacking_within(one.get(), value_type(entries), aliases))
        }
        _ => None,
    }
}

/// All aliases in the text of an Avro schema.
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
