//! Validation of Avro names. Java accepts more than the specification does: letters of any script, and before Avro 1.12 any namespace.
//! Existing registries therefore contain namespaces such as `my-server.shop`.

use std::sync::Once;

use apache_avro::{
    AvroResult,
    error::Details,
    validator::{self, EnumSymbolNameValidator, RecordFieldNameValidator, SchemaNameValidator},
};

/// The maximum length of a full name. A namespace is repeated in every name that it contains, so a long one multiplies memory use.
pub(super) const NAME_BYTES_MAX: usize = 512;

pub(super) const PRIMITIVES: [&str; 8] =
    ["null", "boolean", "int", "long", "float", "double", "bytes", "string"];

/// Splits a full name into its namespace, which may be empty, and its simple name.
pub(super) fn split(name: &str) -> (&str, &str) {
    name.rsplit_once('.').unwrap_or(("", name))
}

fn is_valid_simple_name(name: &str) -> bool {
    name.starts_with(|first: char| first.is_alphabetic() || first == '_')
        && name.chars().all(|each| each.is_alphanumeric() || each == '_')
}

/// Configures `apache-avro` to validate names as Java does. The setting is global to the process.
pub(super) fn install_java_name_validator() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        // If the embedding program has already set its own validators, these calls fail and leave them in place.
        validator::set_schema_name_validator(Box::new(JavaNameValidator)).ok();
        validator::set_record_field_name_validator(Box::new(JavaNameValidator)).ok();
        validator::set_enum_symbol_name_validator(Box::new(JavaNameValidator)).ok();
    });
}

struct JavaNameValidator;

impl SchemaNameValidator for JavaNameValidator {
    fn validate(&self, name: &str) -> AvroResult<usize> {
        let (namespace, simple) = split(name);
        if is_valid_simple_name(simple)
            && !namespace.contains(|each: char| each.is_whitespace() || each.is_control())
        {
            return Ok(name.len() - simple.len());
        }
        let shown = name.trim_start_matches('.').to_owned();
        Err(Details::InvalidSchemaName(shown, r"(\S+\.)?[\p{L}_]\w*").into())
    }
}

impl RecordFieldNameValidator for JavaNameValidator {
    fn validate(&self, name: &str) -> AvroResult<()> {
        if is_valid_simple_name(name) { Ok(()) } else { Err(Details::FieldName(name.to_owned()).into()) }
    }
}

impl EnumSymbolNameValidator for JavaNameValidator {
    fn validate(&self, name: &str) -> AvroResult<()> {
        if is_valid_simple_name(name) { Ok(()) } else { Err(Details::EnumSymbolName(name.to_owned()).into()) }
    }
}
