//! Protobuf.

mod compatibility;
mod records;
mod schemas;

use std::sync::Arc;

use klamm_schema::{Import, InvalidSchema, Schema, SchemaType};

/// Parses a text with references, each of which may refer to those before it.
fn parse_with(text: &str, named: &[(&str, &str)]) -> Result<Schema, InvalidSchema> {
    let mut imports = Vec::new();
    for (name, text) in named {
        let schema = Arc::new(Schema::parse(SchemaType::Protobuf, text, imports.clone())?);
        imports.push(Import { name: (*name).to_owned(), schema });
    }
    Schema::parse(SchemaType::Protobuf, text, imports)
}

#[track_caller]
fn parse(text: &str) -> Schema {
    parse_with(text, &[]).unwrap()
}

#[track_caller]
fn proto3(declarations: &str) -> Schema {
    parse(&format!("syntax = 'proto3'; {declarations}"))
}

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(result: Result<T, impl std::fmt::Display>, part: &str) {
    match result {
        Ok(value) => panic!("expected an error with '{part}', got {value:?}"),
        Err(why) => assert!(why.to_string().contains(part), "expected '{part}' in: {why}"),
    }
}
