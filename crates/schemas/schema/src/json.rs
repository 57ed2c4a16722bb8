//! JSON Schema, drafts 4 to 2020-12. A schema whose `$schema` names none of these drafts is treated as draft 7.
//!
//! Parsing reads the texts (`syntax`, `documents`), rewrites what only lenient validators accept (`repairs`, `translations`), resolves each
//! `$ref` (`subschemas`), and rejects schemas that would be too expensive (`guard`). The `jsonschema` crate validates records
//! (`validation`). Shapes and compatibility are computed from a simplified model (`model`).

mod compatibility;
mod constraints;
mod documents;
mod goals;
mod guard;
mod keywords;
mod meter;
mod model;
mod numbers;
mod pattern_cost;
mod pattern_example;
mod pattern_width;
mod patterns;
mod repairs;
mod rules;
mod shape;
mod subschemas;
mod syntax;
mod template;
mod translations;
mod validation;
mod walk;

pub(crate) use documents::Source;
pub(crate) use goals::Policy;

use crate::{
    InvalidSchema, Mismatch, Shape, Template,
    limits::{Origin, RECORD_JSON_BYTES_MAX},
    template::most_detailed,
};
use documents::{Documents, Reading};
use model::Model;
use subschemas::Subschemas;
use syntax::{RepeatedKeys, VerbatimJson};
use validation::Validator;

pub(crate) struct JsonSchema {
    text: String,
    title: Option<String>,
    model: Model,
    validator: Validator,
    reading: Reading,
}

impl JsonSchema {
    /// Parses the schema `root`. `imports` holds all schemas that it refers to, directly or indirectly.
    pub(crate) fn new(root: &Source, imports: &[Source], origin: Origin) -> Result<Self, InvalidSchema> {
        // A repair can remove the target of an unusual reference, and a translation can exceed a limit. Such a schema may be registered.
        let parse = |reading| Self::from_documents(&Documents::read(root, imports, reading)?, origin);
        parse(Reading::Lenient(origin)).or_else(|error| parse(Reading::Strict).map_err(|_| error))
    }

    fn from_documents(documents: &Documents, origin: Origin) -> Result<Self, InvalidSchema> {
        let registry = documents.registry()?;
        let subschemas = Subschemas::resolve(documents, &registry)?;
        guard::check(&subschemas)?;
        let patterns = patterns::MemoryBudget::of(&subschemas, &documents.translations, origin)?;
        let root = documents.root();
        Ok(Self {
            validator: Validator::compile(documents, &registry, patterns)?,
            reading: documents.reading,
            model: keywords::build_model(&subschemas, &documents.translations, patterns),
            title: root.value["title"].as_str().map(str::to_owned),
            text: root.tree.to_string(),
        })
    }

    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    pub(crate) fn pattern_bytes(&self) -> usize {
        self.model.patterns.used_bytes
    }

    pub(crate) fn canonical(&self) -> String {
        self.text.clone()
    }

    pub(crate) fn normalized(&self) -> String {
        let mut tree = VerbatimJson::from_checked_text(&self.text);
        tree.sort();
        tree.to_string()
    }

    pub(crate) fn lookup_key(&self) -> String {
        let mut tree = VerbatimJson::from_checked_text(&self.text);
        tree.respell_numbers();
        tree.to_string()
    }

    pub(crate) fn incompatibilities(&self, writer: &Self, policy: Policy) -> Vec<String> {
        compatibility::reasons(&self.model, &writer.model, policy)
    }

    pub(crate) fn validate(&self, body: &[u8]) -> Result<(), Mismatch> {
        self.validator.check(&parse_record(body)?.1, body.len())
    }

    /// Returns the record as compact JSON. Any well-formed record is accepted, because JSON can be read without its schema, and Confluent's
    /// Java serializers don't validate by default.
    pub(crate) fn decode(&self, body: &[u8]) -> Result<String, Mismatch> {
        Ok(syntax::compact(parse_record(body)?.0))
    }

    pub(crate) fn encode(&self, json: &str) -> Result<Vec<u8>, Mismatch> {
        self.validate(json.as_bytes())?;
        Ok(syntax::compact(json).into_bytes())
    }

    pub(crate) fn shape(&self) -> Shape {
        shape::from_model(&self.model)
    }

    /// Builds a template. It reads the texts again, because the model has no defaults, examples or formats.
    pub(crate) fn template(
        &self,
        root: &Source,
        imports: &[Source],
        now_ms: i64,
    ) -> Result<Template, Mismatch> {
        let invalid = |error: InvalidSchema| Mismatch::new(error.0);
        let documents = Documents::read(root, imports, self.reading).map_err(invalid)?;
        let registry = documents.registry().map_err(invalid)?;
        let subschemas = Subschemas::resolve(&documents, &registry).map_err(invalid)?;
        let mut drafts_left = template::DRAFTS_MAX;
        most_detailed(now_ms, &mut |attempt| {
            template::search(&subschemas, attempt, &mut drafts_left, &|json| self.validate(json.as_bytes()))
        })
    }

    pub(crate) fn record_name(&self) -> Option<String> {
        self.title.clone()
    }
}

/// Parses a record, and returns its text and its JSON value.
fn parse_record(body: &[u8]) -> Result<(&str, serde_json::Value), Mismatch> {
    if body.len() > RECORD_JSON_BYTES_MAX {
        return Err(Mismatch::new(format!(
            "it has {} bytes, and the limit is {RECORD_JSON_BYTES_MAX}",
            body.len()
        )));
    }
    let text = str::from_utf8(body).map_err(|error| Mismatch::new(format!("it is not UTF-8: {error}")))?;
    let value = syntax::parse(text, RepeatedKeys::Refuse)
        .map_err(|error| Mismatch::new(format!("it is not valid JSON: {error}")))?;
    Ok((text, value))
}
