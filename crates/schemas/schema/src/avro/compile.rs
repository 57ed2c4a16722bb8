//! Has `apache-avro` parse tidy schemas, and makes a table of the result.
//!
//! The library gets only the structure. Defaults, aliases and logical types are read from the tidy JSON, since its rules for them are not
//! Java's, and it copies a whole type for each alias.

use std::collections::HashMap;

use apache_avro::{Schema, schema::RecordSchema};
use serde_json::{Value, json};

use super::{
    logical, names,
    tree::Json,
    types::{Enum, Field, Hollow, Kind, Name, Names, Record, Table, Type, TypeId},
};
use crate::InvalidSchema;

pub(super) fn compile(imports: &[Json], own: &Json) -> Result<Table, InvalidSchema> {
    names::accept_java_names();
    // The library imports only named types. As fields of one record, schemas of any type see each other's names.
    let all = || imports.iter().chain([own]);
    let fields = all().enumerate().map(|(index, schema)| field_structure(&format!("s{index}"), schema));
    let mut outer = json!({"type": "record", "name": "schemas"});
    outer["fields"] = fields.collect();
    let parsed = Schema::parse(outer).map_err(|why| InvalidSchema(format!("{:.1000}", why.to_string())))?;
    let Schema::Record(parsed) = parsed else { return Err(unexpected(own)) };
    let mut compiler = Compiler::default();
    let mut root = 0;
    for (field, json) in parsed.fields.iter().zip(all()) {
        root = compiler.schema(&field.schema, json)?;
    }
    compiler.types.shrink_to_fit();
    Ok(Table { types: compiler.types, root })
}

fn structure(json: &Json) -> Value {
    match json {
        Json::Null | Json::Bool(_) => Value::Null,
        Json::Number(digits) => digits.parse::<u64>().map_or(Value::Null, Value::from),
        Json::String(text) => text.as_str().into(),
        Json::Array(items) => items.iter().map(structure).collect(),
        Json::Object(members) => {
            let is_enum = json.text("type") == Some("enum");
            members
                .iter()
                .filter_map(|(key, value)| Some((key, member_structure(key, value, is_enum)?)))
                .collect()
        }
    }
}

fn member_structure(key: &str, value: &Json, is_enum: bool) -> Option<Value> {
    let field = |field: &Json| Some(field_structure(field.text("name")?, field.get("type")?));
    match key {
        "type" if value.as_str() == Some("error") => Some("record".into()),
        "type" | "name" | "items" | "values" | "size" | "symbols" => Some(structure(value)),
        "default" if is_enum => Some(structure(value)),
        "fields" => value.items().iter().map(field).collect(),
        _ => None,
    }
}

fn field_structure(name: &str, schema: &Json) -> Value {
    [("name", name.into()), ("type", structure(schema))].into_iter().collect()
}

#[derive(Default)]
struct Compiler {
    types: Vec<Type>,
    named: HashMap<Box<str>, TypeId>,
    unnamed: HashMap<Type, TypeId>,
}

impl Compiler {
    fn schema(&mut self, schema: &Schema, json: &Json) -> Result<TypeId, InvalidSchema> {
        let inner = |key| json.get(key).ok_or_else(|| unexpected(json));
        let kind = match schema {
            Schema::Ref { name } => {
                return self.named.get(name.as_ref()).copied().ok_or_else(|| unexpected(json));
            }
            Schema::Record(record) => return self.record(record, json),
            Schema::Null => Kind::Null,
            Schema::Boolean => Kind::Boolean,
            Schema::Int => Kind::Int,
            Schema::Long => Kind::Long,
            Schema::Float => Kind::Float,
            Schema::Double => Kind::Double,
            Schema::Bytes => Kind::Bytes,
            Schema::String => Kind::String,
            Schema::Array(array) => Kind::Array(self.schema(&array.items, inner("items")?)?),
            Schema::Map(map) => Kind::Map(self.schema(&map.types, inner("values")?)?),
            Schema::Union(union) => {
                let branches = union.variants().iter().zip(json.items());
                Kind::Union(
                    branches.map(|(branch, json)| self.schema(branch, json)).collect::<Result<_, _>>()?,
                )
            }
            Schema::Fixed(fixed) => Kind::Fixed(Box::new(name(fixed.name.as_ref(), json)), fixed.size),
            Schema::Enum(parsed) => Kind::Enum(Box::new(Enum {
                name: name(parsed.name.as_ref(), json),
                symbols: Names::new(parsed.symbols.iter()),
                default: parsed.default.as_deref().map(Box::from),
            })),
            _ => return Err(unexpected(json)),
        };
        self.add(Type { logical: logical::of(&kind, json), kind })
    }

    /// A name may be defined again in the same way, as when two imports each have their own copy of a type.
    fn add(&mut self, new: Type) -> Result<TypeId, InvalidSchema> {
        let next = self.types.len();
        let id = match new.name() {
            Some(name) => *self.named.entry(name.full.clone()).or_insert(next),
            None => *self.unnamed.entry(new.clone()).or_insert(next),
        };
        if id == next {
            self.types.push(new);
        } else if self.types[id] != new {
            return Err(InvalidSchema(format!("the type {} has two different definitions", new.label())));
        }
        Ok(id)
    }

    fn record(&mut self, parsed: &RecordSchema, json: &Json) -> Result<TypeId, InvalidSchema> {
        let mut record = Box::new(Record {
            name: name(parsed.name.as_ref(), json),
            field_names: Names::default(),
            fields: Box::default(),
            sized: Box::default(),
            hollow: None,
        });
        let as_type = |record| Type { kind: Kind::Record(record), logical: None };
        // Its fields may refer to it.
        let reserved = if self.named.contains_key(&record.name.full) {
            None
        } else {
            Some(self.add(as_type(record.clone()))?)
        };
        let (mut fields, mut sized, mut hollow) = (Vec::new(), Vec::new(), Hollow { values: 0, depth: 1 });
        for (field, json) in parsed.fields.iter().zip(json.list("fields")) {
            let of = self.schema(&field.schema, json.get("type").ok_or_else(|| unexpected(json))?)?;
            match self.types[of].hollow() {
                Some(Hollow { values, depth }) => {
                    hollow = Hollow {
                        values: hollow.values.saturating_add(values),
                        depth: hollow.depth.max(depth + 1),
                    };
                }
                None => sized.push(fields.len()),
            }
            fields.push(Field { of, default: json.get("default").cloned(), aliases: aliases(json) });
        }
        hollow.values = hollow.values.saturating_add(sized.is_empty().into());
        record.field_names = Names::new(parsed.fields.iter().map(|field| &field.name));
        (record.fields, record.sized, record.hollow) = (fields.into(), sized.into(), Some(hollow));
        let Some(id) = reserved else { return self.add(as_type(record)) };
        self.types[id] = as_type(record);
        Ok(id)
    }
}

fn name(full: &str, json: &Json) -> Name {
    Name { full: full.into(), aliases: aliases(json) }
}

fn aliases(json: &Json) -> Box<[Box<str>]> {
    let mut aliases: Box<[Box<str>]> =
        json.list("aliases").iter().filter_map(Json::as_str).map(Box::from).collect();
    aliases.sort();
    aliases
}

fn unexpected(json: &Json) -> InvalidSchema {
    InvalidSchema(format!("the type {:.200} is not supported", json.to_string()))
}
