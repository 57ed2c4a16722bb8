//! Parses tidied schemas (see `tidy`) with `apache-avro`, and converts the result to a table of types.
//!
//! The library receives only the structure of the types. Defaults, aliases and logical types are read from the tidied JSON instead, because
//! the library's rules for them differ from Java's, and because it copies a whole type for each alias.

use std::collections::HashMap;

use apache_avro::{Schema, schema::RecordSchema};
use serde_json::{Value, json};

use super::{
    logical, names,
    tree::Json,
    types::{Enum, Field, Kind, NameList, Record, Type, TypeId, TypeName, TypeTable, ZeroSizeValues},
};
use crate::InvalidSchema;

pub(super) fn compile(imports: &[Json], root_schema: &Json) -> Result<TypeTable, InvalidSchema> {
    names::install_java_name_validator();
    // The library can import only named types. Wrapping all schemas as fields of one record lets schemas of any type use each other's
    // names.
    let all = || imports.iter().chain([root_schema]);
    let fields = all().enumerate().map(|(index, schema)| field_structure(&format!("s{index}"), schema));
    let mut outer = json!({"type": "record", "name": "schemas"});
    outer["fields"] = fields.collect();
    let parsed =
        Schema::parse(outer).map_err(|error| InvalidSchema(format!("{:.1000}", error.to_string())))?;
    let Schema::Record(parsed) = parsed else { return Err(unsupported_type(root_schema)) };
    let mut compiler = Compiler::default();
    let mut root = 0;
    for (field, json) in parsed.fields.iter().zip(all()) {
        root = compiler.compile_type(&field.schema, json)?;
    }
    compiler.types.shrink_to_fit();
    Ok(TypeTable { types: compiler.types, root })
}

fn strip_to_structure(json: &Json) -> Value {
    match json {
        Json::Null | Json::Bool(_) => Value::Null,
        Json::Number(digits) => digits.parse::<u64>().map_or(Value::Null, Value::from),
        Json::String(text) => text.as_str().into(),
        Json::Array(items) => items.iter().map(strip_to_structure).collect(),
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
        "type" | "name" | "items" | "values" | "size" | "symbols" => Some(strip_to_structure(value)),
        "default" if is_enum => Some(strip_to_structure(value)),
        "fields" => value.items().iter().map(field).collect(),
        _ => None,
    }
}

fn field_structure(name: &str, schema: &Json) -> Value {
    [("name", name.into()), ("type", strip_to_structure(schema))].into_iter().collect()
}

#[derive(Default)]
struct Compiler {
    types: Vec<Type>,
    named: HashMap<Box<str>, TypeId>,
    unnamed: HashMap<Type, TypeId>,
}

impl Compiler {
    fn compile_type(&mut self, schema: &Schema, json: &Json) -> Result<TypeId, InvalidSchema> {
        let inner = |key| json.get(key).ok_or_else(|| unsupported_type(json));
        let kind = match schema {
            Schema::Ref { name } => {
                return self.named.get(name.as_ref()).copied().ok_or_else(|| unsupported_type(json));
            }
            Schema::Record(record) => return self.compile_record(record, json),
            Schema::Null => Kind::Null,
            Schema::Boolean => Kind::Boolean,
            Schema::Int => Kind::Int,
            Schema::Long => Kind::Long,
            Schema::Float => Kind::Float,
            Schema::Double => Kind::Double,
            Schema::Bytes => Kind::Bytes,
            Schema::String => Kind::String,
            Schema::Array(array) => Kind::Array(self.compile_type(&array.items, inner("items")?)?),
            Schema::Map(map) => Kind::Map(self.compile_type(&map.types, inner("values")?)?),
            Schema::Union(union) => {
                let branches = union.variants().iter().zip(json.items());
                Kind::Union(
                    branches
                        .map(|(branch, json)| self.compile_type(branch, json))
                        .collect::<Result<_, _>>()?,
                )
            }
            Schema::Fixed(fixed) => Kind::Fixed(Box::new(name(fixed.name.as_ref(), json)), fixed.size),
            Schema::Enum(parsed) => Kind::Enum(Box::new(Enum {
                name: name(parsed.name.as_ref(), json),
                symbols: NameList::new(parsed.symbols.iter()),
                default: parsed.default.as_deref().map(Box::from),
            })),
            _ => return Err(unsupported_type(json)),
        };
        self.intern(Type { logical: logical::from_schema(&kind, json), kind })
    }

    /// Adds a type to the table unless it is already there, and returns its id. A name may be redefined identically, as when two imports
    /// each contain a copy of the same type.
    fn intern(&mut self, new: Type) -> Result<TypeId, InvalidSchema> {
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

    fn compile_record(&mut self, parsed: &RecordSchema, json: &Json) -> Result<TypeId, InvalidSchema> {
        let mut record = Box::new(Record {
            name: name(parsed.name.as_ref(), json),
            field_names: NameList::default(),
            fields: Box::default(),
            sized_fields: Box::default(),
            zero_size_values: None,
        });
        let as_type = |record| Type { kind: Kind::Record(record), logical: None };
        // Reserve the record's id before its fields are compiled, because they may refer to the record.
        let reserved = if self.named.contains_key(&record.name.full) {
            None
        } else {
            Some(self.intern(as_type(record.clone()))?)
        };
        let (mut fields, mut sized, mut zero_size) =
            (Vec::new(), Vec::new(), ZeroSizeValues { values: 0, depth: 1 });
        for (field, json) in parsed.fields.iter().zip(json.list("fields")) {
            let type_id =
                self.compile_type(&field.schema, json.get("type").ok_or_else(|| unsupported_type(json))?)?;
            match self.types[type_id].zero_size_values() {
                Some(ZeroSizeValues { values, depth }) => {
                    zero_size = ZeroSizeValues {
                        values: zero_size.values.saturating_add(values),
                        depth: zero_size.depth.max(depth + 1),
                    };
                }
                None => sized.push(fields.len()),
            }
            fields.push(Field { type_id, default: json.get("default").cloned(), aliases: aliases(json) });
        }
        zero_size.values = zero_size.values.saturating_add(sized.is_empty().into());
        record.field_names = NameList::new(parsed.fields.iter().map(|field| &field.name));
        (record.fields, record.sized_fields, record.zero_size_values) =
            (fields.into(), sized.into(), Some(zero_size));
        let Some(id) = reserved else { return self.intern(as_type(record)) };
        self.types[id] = as_type(record);
        Ok(id)
    }
}

fn name(full: &str, json: &Json) -> TypeName {
    TypeName { full: full.into(), aliases: aliases(json) }
}

fn aliases(json: &Json) -> Box<[Box<str>]> {
    let mut aliases: Box<[Box<str>]> =
        json.list("aliases").iter().filter_map(Json::as_str).map(Box::from).collect();
    aliases.sort();
    aliases
}

fn unsupported_type(json: &Json) -> InvalidSchema {
    InvalidSchema(format!("the type {:.200} is not supported", json.to_string()))
}
