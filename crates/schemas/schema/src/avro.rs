//! Apache Avro. Apache's Java library is the reference for which schemas are valid, how they are printed, and which are compatible.
//!
//! A schema's text is parsed as JSON (`tree`), its names are resolved (`tidy`), and `apache-avro` parses the result (`compile`) into a
//! table of types (`types`). `check`, `decode`, `encode`, `compatibility` and `shape` work on that table.

mod check;
mod compatibility;
mod compile;
mod decimal;
mod decode;
mod defaults;
mod encode;
mod flatten;
mod inline;
mod logical;
mod names;
mod print;
mod shape;
mod template;
mod tidy;
mod time;
mod tree;
mod types;
mod wire;

use std::{collections::HashSet, sync::OnceLock};

use self::{print::Style, tidy::SchemaTidier, tree::Json, types::TypeTable};
use crate::{Datum, FieldIdentity, InvalidSchema, Mismatch, Shape, Template, template::Attempt};

pub(crate) struct AvroSchema {
    text: Box<str>,
    normalized: Box<str>,
    /// The text with the imported types written out. Few callers need it, so it is computed on demand.
    resolved: OnceLock<Result<Box<str>, InvalidSchema>>,
    table: TypeTable,
    /// The total size of the schema's text and the texts of its imports.
    closure_bytes: usize,
}

/// A schema and its imports in the tidied form.
struct TidiedClosure {
    imported: Vec<Json>,
    /// The names of the types that the imports define.
    imported_names: HashSet<String>,
    schema: Json,
}

impl TidiedClosure {
    fn new(text: &str, imports: &[(&str, &str)]) -> Result<Self, InvalidSchema> {
        let mut tidier = SchemaTidier::default();
        let mut imported = Vec::new();
        for (name, text) in imports {
            let in_import = |error| InvalidSchema(format!("the reference {name:.200}: {error}"));
            imported.push(tidier.tidy(text).map_err(in_import)?);
        }
        let imported_names = tidier.defined().clone();
        let schema = tidier.tidy(text).map_err(|error| InvalidSchema(error.to_string()))?;
        Ok(Self { imported, imported_names, schema })
    }
}

impl AvroSchema {
    /// Parses a schema. `imports` holds the name and text of each schema that it refers to, directly or indirectly, in dependency order.
    pub(crate) fn new(text: &str, imports: &[(&str, &str)]) -> Result<Self, InvalidSchema> {
        let TidiedClosure { imported, imported_names, schema } = TidiedClosure::new(text, imports)?;
        let table = compile::compile(&imported, &schema)?;
        let closure_bytes = text.len() + imports.iter().map(|(_, text)| text.len()).sum::<usize>();
        let print = |style| print::print(&schema, &imported_names, style).into();
        Ok(Self {
            text: print(Style::Java),
            normalized: print(Style::Normalized),
            resolved: OnceLock::new(),
            table,
            closure_bytes,
        })
    }

    pub(crate) fn check_defaults(&self) -> Result<(), InvalidSchema> {
        defaults::check(&self.table, self.closure_bytes)
    }

    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    /// Returns the normalized text as the canonical form, because Java's schema equality ignores the order of properties and aliases, and
    /// whether names are qualified.
    pub(crate) fn canonical(&self) -> String {
        self.normalized()
    }

    pub(crate) fn normalized(&self) -> String {
        self.normalized.to_string()
    }

    /// Returns the text with the imported types written out. `imports` are those that the schema was parsed with.
    pub(crate) fn resolved(&self, imports: &[(&str, &str)]) -> Result<&str, InvalidSchema> {
        let print = || self.print_inlined(imports, Style::Java).map(Box::from);
        self.resolved.get_or_init(print).as_deref().map_err(Clone::clone)
    }

    pub(crate) fn lookup_key(&self, imports: &[(&str, &str)]) -> Result<String, InvalidSchema> {
        if imports.is_empty() {
            Ok(self.normalized())
        } else {
            self.print_inlined(imports, Style::Normalized)
        }
    }

    fn print_inlined(&self, imports: &[(&str, &str)], style: Style) -> Result<String, InvalidSchema> {
        let TidiedClosure { imported, schema, .. } = TidiedClosure::new(&self.text, imports)?;
        Ok(print::print(&inline::inline(&imported, &schema)?, &HashSet::new(), style))
    }

    pub(crate) fn incompatibilities(&self, writer: &Self) -> Vec<String> {
        compatibility::reasons(&self.table, &writer.table)
    }

    pub(crate) fn validate(&self, body: &[u8]) -> Result<(), Mismatch> {
        check::validate(&self.table, body)
    }

    pub(crate) fn decode(&self, body: &[u8], reader: Option<&Self>) -> Result<String, Mismatch> {
        decode::decode(&self.table, &reader.unwrap_or(self).table, body, false)
    }

    pub(crate) fn decode_keeping_symbols(&self, body: &[u8], reader: &Self) -> Result<String, Mismatch> {
        decode::decode(&self.table, &reader.table, body, true)
    }

    pub(crate) fn encode(&self, json: &str) -> Result<Vec<u8>, Mismatch> {
        encode::encode(&self.table, json)
    }

    pub(crate) fn flatten<'a>(
        &'a self,
        shape: &Shape,
        body: &'a [u8],
        out: &mut Vec<Datum<'a>>,
    ) -> Result<(), Mismatch> {
        flatten::flatten(&self.table, shape, body, out)
    }

    pub(crate) fn shape(&self) -> (Shape, Vec<FieldIdentity>) {
        shape::shape(&self.table)
    }

    pub(crate) fn template(&self, attempt: Attempt) -> Option<Template> {
        template::template(&self.table, attempt)
    }

    pub(crate) fn record_name(&self) -> Option<String> {
        self.table[self.table.root].name().map(|name| name.full.to_string())
    }
}
