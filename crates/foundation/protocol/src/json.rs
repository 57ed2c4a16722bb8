//! Converts messages to JSON as Kafka's own converters do, with the same field names, base64 encoding and omitted fields. It is meant for
//! comparison and display, so record batches appear only as their size.

use crate::{Blob, ErrorCode, Records, Str, Uuid};
use base64::{Engine as _, prelude::BASE64_STANDARD};
pub use serde_json::Value;
use serde_json::{Map, json};

/// A value that can be converted to JSON, with the fields of a given protocol version.
pub trait ToJson {
    /// Returns this value as JSON.
    fn to_json(&self, version: i16) -> Value;
}

/// Builds the JSON object for a struct's fields.
#[derive(Default)]
pub(crate) struct Object(Map<String, Value>);

impl Object {
    pub(crate) fn put(&mut self, name: &str, value: &impl ToJson, version: i16) {
        self.0.insert(name.to_owned(), value.to_json(version));
    }

    pub(crate) fn done(self) -> Value {
        Value::Object(self.0)
    }
}

macro_rules! plain {
    ($($type:ty),*) => {$(
        impl ToJson for $type {
            fn to_json(&self, _version: i16) -> Value {
                json!(self)
            }
        }
    )*};
}
plain!(bool, i8, i16, u16, i32, i64, f64, Str<'_>);

impl ToJson for Uuid {
    fn to_json(&self, _version: i16) -> Value {
        json!(self.to_string())
    }
}

impl ToJson for ErrorCode {
    fn to_json(&self, _version: i16) -> Value {
        json!(self.0)
    }
}

impl ToJson for Blob<'_> {
    fn to_json(&self, _version: i16) -> Value {
        json!(BASE64_STANDARD.encode(self))
    }
}

impl ToJson for Records<'_> {
    fn to_json(&self, _version: i16) -> Value {
        json!(self.len())
    }
}

impl<T: ToJson> ToJson for Vec<T> {
    fn to_json(&self, version: i16) -> Value {
        Value::Array(self.iter().map(|item| item.to_json(version)).collect())
    }
}

impl<T: ToJson> ToJson for Option<T> {
    fn to_json(&self, version: i16) -> Value {
        self.as_ref().map_or(Value::Null, |value| value.to_json(version))
    }
}
