//! Which names are valid. Java accepts more than the specification: letters of any script, and before Avro 1.12 any namespace, so registries
//! hold namespaces such as `my-server.shop`.

use std::sync::Once;

use apache_avro::{
    AvroResult,
    error::Details,
    validator::{self, EnumSymbolNameValidator, RecordFieldNameValidator, SchemaNameValidator},
};

/// The bytes of a full name. A namespace is a part of every name in it, so its length multiplies.
pub(super) const NAME_BYTES_MAX: usize = 512;

pub(super) const PRIMITIVES: [&str; 8] =
    ["null", "boolean", "int", "long", "float", "double", "bytes", "string"];

/// The namespace, which may be empty, and the simple name.
pub(super) fn split(name: &str) -> (&str, &str) {
    name.rsplit_once('.').unwrap_or(("", name))
}

fn is_simple(name: &str) -> bool {
    name.starts_with(|first: char| first.is_alphabetic() || first == '_')
        && name.chars().all(|each| each.is_alphanumeric() || each == '_')
}

/// Makes `apache-avro` judge names as Java does. It has one such setting for the whole process.
pub(super) fn accept_java_names() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        // A program that has chosen its own rules keeps them.
        validator::set_schema_name_validator(Box::new(JavaNames)).ok();
        validator::set_record_field_name_validator(Box::new(JavaNames)).ok();
        validator::set_enum_symbol_name_validator(Box::new(JavaNames)).ok();
    });
}

struct JavaNames;

impl SchemaNameValidator for JavaNames {
    fn validate(&self, name: &str) -> AvroResult<usize> {
        let (space, simple) = split(name);
        if is_simple(simple) && !space.contains(|each: char| each.is_whitespace() || each.is_control()) {
            return Ok(name.len() - simple.len());
        }
        let shown = name.trim_start_matches('.').to_owned();
        Err(Details::InvalidSchemaName(shown, r"(\S+\.)?[\p{L}_]\w*").into())
    }
}

impl RecordFieldNameValidator for JavaNames {
    fn validate(&self, name: &str) -> AvroResult<()> {
        if is_simple(name) { Ok(()) } else { Err(Details::FieldName(name.to_owned()).into()) }
    }
}

impl EnumSymbolNameValidator for JavaNames {
    fn validate(&self, name: &str) -> AvroResult<()> {
        if is_simple(name) { Ok(()) } else { Err(Details::EnumSymbolName(name.to_owned()).into()) }
    }
}
