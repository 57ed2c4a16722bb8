//! Apache Avro, with Apache's Java library as the reference for what is a schema, how it is printed, and what is compatible.
//!
//! A text becomes a JSON `tree`, gets its names resolved in `tidy`, and is parsed by `apache-avro` in `compile`, which makes a table of `types`.
//! `check`, `decode`, `encode`, `compatibility` and `shape` work on that table.

mod check;
mod compatibility;
mod compile;
mod decimal;
mod decode;
mod defaults;
mod encode;
mod logical;
mod names;
mod print;
mod shape;
mod tidy;
mod time;
mod tree;
mod types;
mod wire;

use self::{print::Style, tidy::Tidier, types::Table};
use crate::{InvalidSchema, Mismatch, Shape};

pub(crate) struct Parsed {
    text: Box<str>,
    normalized: Box<str>,
    table: Table,
    /// The bytes of the text with its imports.
    closure_bytes: usize,
}

impl Parsed {
    /// `imports` has the name and text of all schemas that this one refers to, directly or not, each behind those that it needs.
    pub(crate) fn new(text: &str, imports: &[(&str, &str)]) -> Result<Self, InvalidSchema> {
        let mut tidier = Tidier::default();
        let mut imported = Vec::new();
        for (name, text) in imports {
            let in_import = |why| InvalidSchema(format!("the reference {name:.200}: {why}"));
            imported.push(tidier.tidy(text).map_err(in_import)?);
        }
        let imported_names = tidier.defined().clone();
        let own = tidier.tidy(text).map_err(|why| InvalidSchema(why.to_string()))?;
        let table = compile::compile(&imported, &own)?;
        let closure_bytes = text.len() + imports.iter().map(|(_, text)| text.len()).sum::<usize>();
        let print = |style| print::print(&own, &imported_names, style).into();
        Ok(Self { text: print(Style::Java), normalized: print(Style::Normalized), table, closure_bytes })
    }

    pub(crate) fn check_defaults(&self) -> Result<(), InvalidSchema> {
        defaults::check(&self.table, self.closure_bytes)
    }

    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    /// Java's equality of schemas sees neither the order of properties and aliases nor the spelling of names.
    pub(crate) fn canonical(&self) -> String {
        self.normalized()
    }

    pub(crate) fn normalized(&self) -> String {
        self.normalized.to_string()
    }

    pub(crate) fn incompatibilities(&self, writer: &Self) -> Vec<String> {
        compatibility::reasons(&self.table, &writer.table)
    }

    pub(crate) fn validate(&self, body: &[u8]) -> Result<(), Mismatch> {
        check::validate(&self.table, body)
    }

    pub(crate) fn decode(&self, body: &[u8], reader: Option<&Self>) -> Result<String, Mismatch> {
        decode::decode(&self.table, &reader.unwrap_or(self).table, body)
    }

    pub(crate) fn encode(&self, json: &str) -> Result<Vec<u8>, Mismatch> {
        encode::encode(&self.table, json)
    }

    pub(crate) fn shape(&self) -> Shape {
        shape::shape(&self.table)
    }

    pub(crate) fn record_name(&self) -> Option<String> {
        self.table[self.table.root].name().map(|name| name.full.to_string())
    }
}
