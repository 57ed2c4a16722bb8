//! Protocol Buffers, with the syntaxes proto2 and proto3, and the editions 2023, 2024 and 2026.
//!
//! A schema is compiled once, into its printed forms and a table of its messages. The text is authoritative: an uploaded descriptor is
//! first printed as text, and that text is compiled, so the schema has the same meaning after it is stored and loaded.
//!
//! `parser` or `deserialize` adds a file to a `pool`. `compile` then loads its imports, and runs `link`, `interpret`, `features` and
//! `check`. `print`, `serialize` and `model` read the result.

mod builtin;
mod check;
mod compatibility;
mod compile;
mod decode;
mod deserialize;
mod encode;
mod error;
mod features;
mod interpret;
mod lexer;
mod link;
mod literal;
mod logical;
mod model;
mod options;
mod parser;
mod pool;
mod print;
mod scalar;
mod serialize;
mod shape;
mod symbols;
mod template;
mod validate;
mod wire;

use base64::{Engine, prelude::BASE64_STANDARD};

use self::{
    compile::CompiledFile,
    error::{CompileError, ErrorKind},
    model::Model,
    print::Style,
    validate::UnknownFields,
};
use crate::{
    FieldIdentity, InvalidSchema, Mismatch, Shape, Template,
    limits::{Origin, SCHEMA_BYTES_MAX},
    template::most_detailed,
};

/// The number of characters to which an error message is truncated.
const ERROR_MESSAGE_CHARS_MAX: usize = 1000;

pub(crate) struct ProtobufSchema {
    text: String,
    canonical: String,
    normalized: String,
    descriptor: Vec<u8>,
    model: Model,
}

impl ProtobufSchema {
    /// Parses a schema. `imports` holds the name and text of each schema that it refers to, directly or indirectly. If two have the same
    /// name, the later one wins.
    pub(crate) fn new(text: &str, imports: &[(&str, &str)], origin: Origin) -> Result<Self, InvalidSchema> {
        Self::parse(text, imports, origin).map_err(invalid_schema)
    }

    fn parse(text: &str, imports: &[(&str, &str)], origin: Origin) -> Result<Self, CompileError> {
        let Some(descriptor) = decode_base64_descriptor(text) else {
            return Self::from_compiled(text.to_owned(), &compile::from_text(text, imports, origin)?);
        };
        let uploaded = compile::from_descriptor(&descriptor, imports)?;
        let text = print::file(&uploaded, Style::Stored)?;
        if text.len() > SCHEMA_BYTES_MAX {
            return Err(ErrorKind::DescriptorTooLarge.into());
        }
        let printed = compile::from_text(&text, imports, origin).map_err(ErrorKind::InvalidAsText)?;
        if print::file(&printed, Style::Stored)? != text {
            return Err(ErrorKind::NoEquivalentText.into());
        }
        // Text has no syntax for an option that is known only by its number.
        let notes = uploaded.unknown_options.iter().map(|(message, number)| {
            format!(
                "// Left out: field {number} of {}, which no imported file declares.\n",
                message.escape_debug()
            )
        });
        Self::from_compiled(notes.chain([text]).collect(), &printed)
    }

    fn from_compiled(text: String, compiled: &CompiledFile) -> Result<Self, CompileError> {
        Ok(Self {
            text,
            canonical: print::file(compiled, Style::Canonical)?,
            normalized: print::file(compiled, Style::Normalized)?,
            descriptor: serialize::write(&compiled.pool, compiled.file()),
            model: Model::new(compiled),
        })
    }

    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    pub(crate) fn canonical(&self) -> String {
        self.canonical.clone()
    }

    pub(crate) fn normalized(&self) -> String {
        self.normalized.clone()
    }

    /// Compiles the text again, with the `imports` that it was parsed with, and prints it for a lookup.
    pub(crate) fn lookup_key(
        &self,
        imports: &[(&str, &str)],
        normalize: bool,
    ) -> Result<String, InvalidSchema> {
        let style = Style::Lookup { keeps_entry_positions: !normalize };
        compile::from_text(&self.text, imports, Origin::Registered)
            .and_then(|compiled| print::file(&compiled, style))
            .map_err(invalid_schema)
    }

    pub(crate) fn serialized(&self) -> String {
        BASE64_STANDARD.encode(&self.descriptor)
    }

    pub(crate) fn incompatibilities(&self, writer: &Self) -> Vec<String> {
        compatibility::reasons(&self.model, &writer.model)
    }

    pub(crate) fn validate(&self, body: &[u8]) -> Result<(), Mismatch> {
        let (message, bytes) = self.model.read_message_indexes(body)?;
        validate::check_message(&self.model, message, bytes, 0)
    }

    pub(crate) fn decode(&self, body: &[u8], reader: Option<&Self>) -> Result<String, Mismatch> {
        self.decode_with(body, reader, &mut UnknownFields::Refuse)
    }

    pub(crate) fn decode_tolerant(
        &self,
        body: &[u8],
        reader: Option<&Self>,
    ) -> Result<(String, Option<u32>), Mismatch> {
        let mut unknown = UnknownFields::Skip(None);
        let json = self.decode_with(body, reader, &mut unknown)?;
        Ok((json, if let UnknownFields::Skip(first) = unknown { first } else { None }))
    }

    fn decode_with(
        &self,
        body: &[u8],
        reader: Option<&Self>,
        unknown: &mut UnknownFields,
    ) -> Result<String, Mismatch> {
        let (written, bytes) = self.model.read_message_indexes(body)?;
        validate::check_fields(&self.model, written, bytes, 0, unknown)?;
        let reader = &reader.unwrap_or(self).model;
        let read = reader.message_named(&written.name).ok_or_else(|| {
            Mismatch::new(format!("it is a message {}, which the reader does not have", written.name))
        })?;
        decode::to_json(
            (&self.model, written),
            (reader, read),
            bytes,
            matches!(unknown, UnknownFields::Skip(_)),
        )
    }

    pub(crate) fn encode(&self, json: &str, message: Option<&str>) -> Result<Vec<u8>, Mismatch> {
        let message = self.model.select_message(message).map_err(|error| Mismatch::new(error.0))?;
        let bytes = encode::from_json(&self.model, message, json)?;
        validate::check_message(&self.model, message, &bytes, 0)?;
        Ok([wire::encode_message_indexes(&message.indexes), bytes].concat())
    }

    pub(crate) fn shape(&self, message: Option<&str>) -> Result<(Shape, Vec<FieldIdentity>), InvalidSchema> {
        Ok(shape::from_message(&self.model, self.model.select_message(message)?))
    }

    pub(crate) fn template(&self, name: Option<&str>, now_ms: i64) -> Result<Template, Mismatch> {
        let message = self.model.select_message(name).map_err(|error| Mismatch::new(error.0))?;
        most_detailed(now_ms, &mut |attempt| {
            let json = template::json(&self.model, message, attempt)?;
            Some(Template { mismatch: self.encode(&json, name).err(), json })
        })
    }

    pub(crate) fn record_name(&self, body: &[u8]) -> Option<String> {
        self.model.read_message_indexes(body).ok().map(|(message, _)| message.name.clone())
    }
}

fn invalid_schema(error: CompileError) -> InvalidSchema {
    InvalidSchema(error.to_string().chars().take(ERROR_MESSAGE_CHARS_MAX).collect())
}

/// Decodes `text` if it is Base64. A .proto declaration is never valid Base64, because it contains a `;` or a `{`.
fn decode_base64_descriptor(text: &str) -> Option<Vec<u8>> {
    let text = text.trim();
    let is_base64 = !text.is_empty() && !text.starts_with("//") && !text.contains([' ', ';', '{']);
    is_base64.then(|| scalar::base64(&text.replace(['\r', '\n'], ""))).flatten()
}
