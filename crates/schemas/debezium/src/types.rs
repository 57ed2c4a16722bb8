//! The types of Kafka Connect and Debezium, from the schemas of `JsonConverter`, `AvroConverter` and `JsonSchemaConverter`.

use serde_json::{Value, json};

use crate::avro;

/// The unit of a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs, reason = "the names are the units")]
pub enum Unit {
    Millis,
    Micros,
    Nanos,
}

impl Unit {
    /// Returns the number of digits in a fraction of a second.
    pub fn digits(self) -> u32 {
        3 * (self as u32 + 1)
    }
}

/// The meaning and the encoding of a field's values.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs, reason = "the plain types have Connect's names")]
pub enum Type {
    Boolean,
    /// An integer of 8 or 16 bits.
    Int16,
    Int32,
    Int64,
    Float32,
    Float64,
    /// Any text, also JSON, a UUID or an enum.
    String,
    Bytes,
    /// The unscaled value, as bytes in two's complement. In JSON it may also be a number.
    Decimal {
        scale: Option<i32>,
        precision: Option<u32>,
    },
    /// A struct of a decimal's `scale` and its unscaled `value`.
    VariableDecimal,
    /// Days since 1970.
    Date,
    /// The time since midnight. MySQL's may be negative, or longer than a day.
    Time(Unit),
    /// A timestamp without a time zone, counted from 1970.
    Timestamp(Unit),
    /// Connect's own timestamp, in milliseconds since 1970.
    ConnectTimestamp,
    /// An instant in ISO 8601.
    ZonedTimestamp,
    /// A length of time.
    Duration(Unit),
    List(Box<Type>),
    /// A map with string keys.
    Map(Box<Type>),
    Struct(Vec<Field>),
    /// A type that Connect lacks, a map with other keys, or an empty struct.
    Other,
}

/// A field of a struct.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Field {
    /// The field's name.
    pub name: String,
    /// The field's type.
    pub kind: Type,
    /// True if the source database has a value for this column in rows that are older than the column.
    pub has_default: bool,
}

impl Type {
    /// Reads a schema that `JsonConverter` has sent with a record.
    pub fn from_connect(schema: &Value) -> Self {
        use Unit::{Micros, Millis, Nanos};
        let full_name = schema["name"].as_str().unwrap_or_default();
        let namespaces = ["io.debezium.time.", "io.debezium.data.", "org.apache.kafka.connect.data."];
        let name = namespaces.iter().find_map(|namespace| full_name.strip_prefix(namespace));
        let parameter = |name: &str| schema["parameters"][name].as_str();
        match (schema["type"].as_str().unwrap_or_default(), name.unwrap_or_default()) {
            ("bytes", "Decimal") => Self::Decimal {
                scale: parameter("scale").and_then(|scale| scale.parse().ok()),
                precision: parameter("connect.decimal.precision").and_then(|digits| digits.parse().ok()),
            },
            ("struct", "VariableScaleDecimal") => Self::VariableDecimal,
            ("int32" | "int64", "Date") => Self::Date,
            ("int32" | "int64", "Time") => Self::Time(Millis),
            ("int64", "MicroTime") => Self::Time(Micros),
            ("int64", "NanoTime") => Self::Time(Nanos),
            ("int64", "Timestamp") if full_name.starts_with("org.") => Self::ConnectTimestamp,
            ("int64", "Timestamp") => Self::Timestamp(Millis),
            ("int64", "MicroTimestamp") => Self::Timestamp(Micros),
            ("int64", "NanoTimestamp") => Self::Timestamp(Nanos),
            ("string", "ZonedTimestamp") => Self::ZonedTimestamp,
            ("int64", "MicroDuration") => Self::Duration(Micros),
            ("int64", "NanoDuration") => Self::Duration(Nanos),
            ("boolean", _) => Self::Boolean,
            ("int8" | "int16", _) => Self::Int16,
            ("int32", _) => Self::Int32,
            ("int64", _) => Self::Int64,
            ("float" | "float32", _) => Self::Float32,
            ("double" | "float64", _) => Self::Float64,
            ("string", _) => Self::String,
            ("bytes", _) => Self::Bytes,
            ("array", _) => Self::List(Box::new(Self::from_connect(&schema["items"]))),
            ("map", _) if schema["keys"]["type"] == "string" => {
                Self::Map(Box::new(Self::from_connect(&schema["values"])))
            }
            ("struct", _) => {
                let fields = schema["fields"].as_array().into_iter().flatten().filter_map(|field| {
                    Some(Field {
                        name: field["field"].as_str()?.to_owned(),
                        kind: Self::from_connect(field),
                        has_default: !field["default"].is_null() || field["optional"] == false,
                    })
                });
                Some(Vec::from_iter(fields))
                    .filter(|fields| !fields.is_empty())
                    .map_or(Self::Other, Self::Struct)
            }
            _ => Self::Other,
        }
    }

    /// Reads the text of an Avro schema.
    pub fn from_avro(schema: &str) -> Self {
        Self::from_connect(&avro::to_connect(&serde_json::from_str(schema).unwrap_or_default()))
    }

    /// Reads the text of a JSON Schema from `JsonSchemaConverter`.
    pub fn from_json_schema(schema: &str) -> Self {
        Self::from_connect(&json_schema_to_connect(&serde_json::from_str(schema).unwrap_or_default()))
    }

    /// Returns the fields of a struct, and none for another type.
    pub fn fields(&self) -> &[Field] {
        if let Self::Struct(fields) = self { fields } else { &[] }
    }

    /// Returns the field of a struct with this name.
    pub fn field(&self, name: &str) -> Option<&Field> {
        self.fields().iter().find(|field| field.name == name)
    }
}

/// The converter inlines all types, and writes an optional one as a choice between it and null.
fn json_schema_to_connect(schema: &Value) -> Value {
    if let Some([null, only]) = schema["oneOf"].as_array().map(Vec::as_slice)
        && null["type"] == "null"
    {
        let mut optional = json_schema_to_connect(only);
        optional["optional"] = true.into();
        return optional;
    }
    let kind = match schema["connect.type"].as_str().or(schema["type"].as_str()) {
        Some("object") => Some("struct"),
        other => other,
    };
    let fields = schema["properties"].as_object().into_iter().flatten().map(|(name, field)| {
        let mut field = json_schema_to_connect(field);
        field["field"] = json!(name);
        field
    });
    json!({
        "type": kind, "name": schema["title"], "parameters": schema["connect.parameters"], "default": schema["default"],
        "optional": false, "items": schema.get("items").map(json_schema_to_connect), "fields": Vec::from_iter(fields),
    })
}

#[test]
fn converters_describe_the_same_types() {
    let connect = json!({"type": "struct", "fields": [
        {"field": "at", "type": "int64", "name": "io.debezium.time.MicroTimestamp", "optional": true},
        {"field": "days", "type": "array", "items": {"type": "int32", "name": "io.debezium.time.Date"}, "optional": false},
    ]});
    let avro = r#"{"type": "record", "name": "Value", "fields": [
        {"name": "at", "type": ["null", {"type": "long", "connect.name": "io.debezium.time.MicroTimestamp"}], "default": null},
        {"name": "days", "type": {"type": "array", "items": {"type": "int", "connect.name": "io.debezium.time.Date"}}}]}"#;
    let json_schema = r#"{"type": "object", "properties": {
        "at": {"oneOf": [{"type": "null"}, {"type": "integer", "connect.type": "int64", "title": "io.debezium.time.MicroTimestamp"}]},
        "days": {"type": "array", "items": {"type": "integer", "connect.type": "int32", "title": "io.debezium.time.Date"}}}}"#;
    let expected = Type::Struct(vec![
        Field { name: "at".to_owned(), kind: Type::Timestamp(Unit::Micros), has_default: false },
        Field { name: "days".to_owned(), kind: Type::List(Box::new(Type::Date)), has_default: true },
    ]);
    for found in [Type::from_connect(&connect), Type::from_avro(avro), Type::from_json_schema(json_schema)] {
        assert_eq!(found, expected);
    }
}
