//! Translates a schema of Kafka Connect's `AvroConverter` back to a Connect schema, in `JsonConverter`'s format.
//!
//! Contract: a type's meaning comes from its `connect.name`, or else from its logical type. A type that Connect lacks has no `type`.

use std::collections::HashMap;

use serde_json::{Value, json};

/// The maximum nesting depth that is translated, which also ends a recursive type.
const DEPTH_MAX: usize = 13;
/// The maximum number of types that are translated. A named type counts each time that it is used, so a row counts twice.
const TYPES_MAX: usize = 32_768;

pub(crate) fn to_connect(schema: &Value) -> Value {
    let mut translator = Translator { named: HashMap::new(), types: 0 };
    translator.collect_named_types(schema, "");
    translator.translate(schema, "", 0)
}

struct Translator<'a> {
    /// The records, enums and fixed types by full name, each with the namespace that encloses it.
    named: HashMap<String, (&'a Value, &'a str)>,
    types: usize,
}

impl<'a> Translator<'a> {
    fn collect_named_types(&mut self, schema: &'a Value, enclosing: &'a str) {
        let namespace = namespace_of(schema, enclosing);
        if let Some(name) = schema["name"].as_str() {
            self.named.insert(full_name(name, namespace), (schema, enclosing));
        }
        let items = ["items", "values"].into_iter().filter_map(|member| schema.get(member));
        let branches = schema.as_array().into_iter().flatten();
        for inner in fields(schema).map(|field| &field["type"]).chain(items).chain(branches) {
            self.collect_named_types(inner, namespace);
        }
    }

    fn translate(&mut self, schema: &Value, enclosing: &str, depth: usize) -> Value {
        self.types += 1;
        if depth > DEPTH_MAX || self.types > TYPES_MAX {
            return json!({});
        }
        if let Some(branches) = schema.as_array() {
            let mut values = branches.iter().filter(|branch| *branch != "null");
            return match (values.next(), values.next()) {
                (Some(only), None) => self.translate(only, enclosing, depth),
                _ => json!({}),
            };
        }
        if let Some(name) = schema.as_str()
            && let Some(&(named, enclosing)) = self.named.get(&full_name(name, enclosing))
        {
            return self.translate(named, enclosing, depth);
        }
        let namespace = namespace_of(schema, enclosing);
        let kind = match schema.as_str().or(schema["type"].as_str()).unwrap_or_default() {
            "int" => schema["connect.type"].as_str().unwrap_or("int32"),
            "long" => "int64",
            "fixed" if schema["logicalType"] != "uuid" => "bytes",
            "record" => "struct",
            other => other,
        };
        // Avro's decimals are decoded with the scale of their logical type, so that one takes precedence.
        let scale = schema["scale"].as_i64().map(|scale| scale.to_string());
        let scale = scale.as_deref().or(schema["connect.parameters"]["scale"].as_str()).unwrap_or("0");
        // The converter gives a decimal without a declared precision 64 digits in Avro, so only Connect's parameter counts.
        let precision = &schema["connect.parameters"]["connect.decimal.precision"];
        let name = schema["connect.name"].as_str().or_else(|| connect_name(schema["logicalType"].as_str()?));
        let items = schema.get("items").map(|items| self.translate(items, namespace, depth + 1));
        let values = schema.get("values").map(|values| self.translate(values, namespace, depth + 1));
        let fields = fields(schema).map(|field| {
            let mut translated = self.translate(&field["type"], namespace, depth + 1);
            let is_optional =
                field["type"].as_array().is_some_and(|branches| branches.contains(&"null".into()));
            translated["field"] = field["name"].clone();
            translated["optional"] = is_optional.into();
            translated["default"] = (!field["default"].is_null()).then_some(true).into();
            translated
        });
        let fields = Vec::from_iter(fields);
        json!({
            "type": kind, "name": name, "parameters": {"scale": scale, "connect.decimal.precision": precision},
            "items": items, "keys": {"type": "string"}, "values": values, "fields": fields,
        })
    }
}

fn fields(record: &Value) -> impl Iterator<Item = &Value> {
    record["fields"].as_array().into_iter().flatten()
}

fn namespace_of<'a>(schema: &'a Value, enclosing: &'a str) -> &'a str {
    let in_name = schema["name"].as_str().and_then(|name| Some(name.rsplit_once('.')?.0));
    in_name.or(schema["namespace"].as_str()).unwrap_or(enclosing)
}

fn full_name(name: &str, namespace: &str) -> String {
    if name.contains('.') || namespace.is_empty() { name.to_owned() } else { format!("{namespace}.{name}") }
}

/// Returns the name of the Connect type that corresponds to a logical type of Avro.
fn connect_name(logical_type: &str) -> Option<&'static str> {
    Some(match logical_type {
        "decimal" => "org.apache.kafka.connect.data.Decimal",
        "date" => "io.debezium.time.Date",
        "time-millis" => "io.debezium.time.Time",
        "time-micros" => "io.debezium.time.MicroTime",
        "timestamp-millis" | "local-timestamp-millis" => "io.debezium.time.Timestamp",
        "timestamp-micros" | "local-timestamp-micros" => "io.debezium.time.MicroTimestamp",
        "timestamp-nanos" | "local-timestamp-nanos" => "io.debezium.time.NanoTimestamp",
        _ => return None,
    })
}
