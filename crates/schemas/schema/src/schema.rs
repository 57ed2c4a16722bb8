//! A parsed schema of any format. The limits on sizes and references are checked here, those on nesting by each format.

use std::{fmt, str::FromStr, sync::Arc};

use crate::{
    InvalidSchema, Mismatch, Shape, avro,
    closure::{Closure, Reference},
    json::{self, Policy, Source},
    limits::{IMPORT_DEPTH_MAX, Origin, REASONS_MAX, SCHEMA_BYTES_MAX},
    protobuf,
};

/// A format of schemas.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum SchemaType {
    /// Apache Avro.
    Avro,
    /// Protocol Buffers.
    Protobuf,
    /// JSON Schema.
    Json,
}

impl SchemaType {
    /// Its name in the REST API.
    pub fn name(self) -> &'static str {
        match self {
            Self::Avro => "AVRO",
            Self::Protobuf => "PROTOBUF",
            Self::Json => "JSON",
        }
    }
}

impl FromStr for SchemaType {
    type Err = InvalidSchema;

    fn from_str(name: &str) -> Result<Self, InvalidSchema> {
        let known = [Self::Avro, Self::Protobuf, Self::Json]
            .into_iter()
            .find(|known| known.name().eq_ignore_ascii_case(name));
        known.ok_or_else(|| {
            InvalidSchema(format!("the schema type '{name:.50}' is none of AVRO, PROTOBUF and JSON"))
        })
    }
}

/// A schema that another one refers to.
#[derive(Debug, Clone)]
pub struct Import {
    /// What the referrer calls it: a type's full name in Avro, a file's path in Protobuf, a `$ref`'s URL in JSON Schema.
    pub name: String,
    /// The schema.
    pub schema: Arc<Schema>,
}

enum Parsed {
    Avro(avro::AvroSchema),
    Protobuf(Box<protobuf::ProtobufSchema>),
    Json(json::JsonSchema),
}

/// A schema with all that it refers to.
pub struct Schema {
    parsed: Parsed,
    imports: Vec<Import>,
    /// The longest chain of references from here.
    depth: usize,
}

/// Calls the same method of whichever format a schema has.
macro_rules! by_format {
    ($schema:expr, $parsed:ident => $call:expr) => {
        match &$schema.parsed {
            Parsed::Avro($parsed) => $call,
            Parsed::Protobuf($parsed) => $call,
            Parsed::Json($parsed) => $call,
        }
    };
}

impl Schema {
    /// Parses a schema. For Protobuf, `text` may also be a file descriptor in Base64.
    ///
    /// # Errors
    /// If it is malformed, refers to something that `imports` lack, or exceeds a limit.
    pub fn parse(kind: SchemaType, text: &str, imports: Vec<Import>) -> Result<Self, InvalidSchema> {
        Self::parse_from(Origin::Registered, kind, text, imports)
    }

    /// [`Self::parse`] with the stricter limits for a schema that is being registered.
    ///
    /// # Errors
    /// As that.
    pub fn parse_new(kind: SchemaType, text: &str, imports: Vec<Import>) -> Result<Self, InvalidSchema> {
        Self::parse_from(Origin::New, kind, text, imports)
    }

    fn parse_from(
        origin: Origin,
        kind: SchemaType,
        text: &str,
        imports: Vec<Import>,
    ) -> Result<Self, InvalidSchema> {
        if text.len() > SCHEMA_BYTES_MAX {
            return Err(InvalidSchema(format!(
                "the schema has {} bytes, and the limit is {SCHEMA_BYTES_MAX}",
                text.len()
            )));
        }
        let depth = imports.iter().map(|import| import.schema.depth + 1).max().unwrap_or(0);
        if depth > IMPORT_DEPTH_MAX {
            return Err(InvalidSchema(format!("a chain of references is longer than {IMPORT_DEPTH_MAX}")));
        }
        if let Some(Import { name, schema }) = imports.iter().find(|import| import.schema.kind() != kind) {
            return Err(InvalidSchema(format!(
                "the reference {name:.200} is {}, not {}",
                schema.kind().name(),
                kind.name()
            )));
        }
        let closure = Closure::of(text, &imports)?;
        let text = text.trim_start_matches('\u{feff}');
        let parsed = match kind {
            SchemaType::Avro => Parsed::Avro(avro::AvroSchema::new(text, &closure.imports)?),
            SchemaType::Protobuf => {
                // Of two versions of a file, the one that the schema itself refers to counts.
                let mut files = closure.imports.clone();
                files.extend(imports.iter().map(|import| (import.name.as_str(), import.schema.text())));
                Parsed::Protobuf(Box::new(protobuf::ProtobufSchema::new(text, &files)?))
            }
            SchemaType::Json => {
                let sources = closure.imports.iter().zip(&closure.edges);
                let sources: Vec<_> =
                    sources.map(|((name, text), imports)| Source { name, text, imports }).collect();
                Parsed::Json(json::JsonSchema::new(
                    &Source { name: "", text, imports: &closure.direct },
                    &sources,
                    origin,
                )?)
            }
        };
        let schema = Self { parsed, imports, depth };
        // What is stored must parse again, and printing may make a text longer.
        if schema.text().len() > SCHEMA_BYTES_MAX {
            return Err(InvalidSchema(format!(
                "the schema has {} bytes in the form that is stored, and the limit is {SCHEMA_BYTES_MAX}",
                schema.text().len()
            )));
        }
        Ok(schema)
    }

    /// Checks what only a newly registered schema must satisfy: that Avro's defaults fit their types. Other registries hold schemas whose
    /// defaults do not, so those parse, and such a default fails only where it is used.
    ///
    /// # Errors
    /// The first default that does not fit.
    pub fn check_as_new(&self) -> Result<(), InvalidSchema> {
        match &self.parsed {
            Parsed::Avro(parsed) => parsed.check_defaults(),
            _ => Ok(()),
        }
    }

    /// An estimate of the memory of its compiled regular expressions, for caches. A short text can compile to megabytes.
    pub fn pattern_bytes(&self) -> usize {
        match &self.parsed {
            Parsed::Json(parsed) => parsed.pattern_bytes(),
            _ => 0,
        }
    }

    /// Its format.
    pub fn kind(&self) -> SchemaType {
        match self.parsed {
            Parsed::Avro(_) => SchemaType::Avro,
            Parsed::Protobuf(_) => SchemaType::Protobuf,
            Parsed::Json(_) => SchemaType::Json,
        }
    }

    /// The text that a registry stores and returns. Parsing it gives the same text again.
    pub fn text(&self) -> &str {
        by_format!(self, parsed => parsed.text())
    }

    /// What identifies the schema: it is the same for texts that differ only in layout, and for a Protobuf file and its descriptor.
    pub fn canonical(&self) -> String {
        by_format!(self, parsed => parsed.canonical())
    }

    /// A text that is also the same for schemas that differ only in the order of what has no order, or in how they spell names.
    pub fn normalized(&self) -> String {
        by_format!(self, parsed => parsed.normalized())
    }

    /// For Protobuf, the file's descriptor in Base64.
    pub fn serialized(&self) -> Option<String> {
        match &self.parsed {
            Parsed::Protobuf(parsed) => Some(parsed.serialized()),
            _ => None,
        }
    }

    /// Why this schema can't read what `writer` wrote; nothing if it can. Each reason names a place in the schema, and calls the two
    /// schemas "the reader" and "the writer".
    pub fn incompatibilities(&self, writer: &Self) -> Vec<String> {
        self.compare(writer, Policy::Strict)
    }

    /// The same under Confluent's policy `LENIENT`, which differs only for JSON Schema: optional properties may be added to an open content
    /// model and removed from a closed one, and an open one may be closed.
    pub fn incompatibilities_lenient(&self, writer: &Self) -> Vec<String> {
        self.compare(writer, Policy::Lenient)
    }

    fn compare(&self, writer: &Self, policy: Policy) -> Vec<String> {
        let mut reasons = match (&self.parsed, &writer.parsed) {
            (Parsed::Avro(reader), Parsed::Avro(writer)) => reader.incompatibilities(writer),
            (Parsed::Protobuf(reader), Parsed::Protobuf(writer)) => reader.incompatibilities(writer),
            (Parsed::Json(reader), Parsed::Json(writer)) => reader.incompatibilities(writer, policy),
            _ => vec![format!(
                "the reader is {}, and the writer is {}",
                self.kind().name(),
                writer.kind().name()
            )],
        };
        reasons.truncate(REASONS_MAX);
        reasons
    }

    /// Checks that [`crate::Framed::body`] is one record of this schema, and nothing more.
    ///
    /// # Errors
    /// The first field that does not fit.
    pub fn validate(&self, body: &[u8]) -> Result<(), Mismatch> {
        by_format!(self, parsed => parsed.validate(body))
    }

    /// A record that was written with this schema, as JSON on one line; [`Shape`] has the forms. With a `reader` of the same format, it has
    /// the reader's fields: those that the writer lacks have their defaults, and renamed ones their new names. A record of a JSON Schema
    /// is given as it was written, whatever the reader, and need only be well-formed: [`Self::validate`] checks it.
    ///
    /// # Errors
    /// If the record does not fit this schema, or the reader can't hold it.
    pub fn decode(&self, body: &[u8], reader: Option<&Self>) -> Result<String, Mismatch> {
        match (
            &self.parsed,
            reader.filter(|reader| !std::ptr::eq(*reader, self)).map(|reader| &reader.parsed),
        ) {
            (Parsed::Avro(writer), Some(Parsed::Avro(reader))) => writer.decode(body, Some(reader)),
            (Parsed::Protobuf(writer), Some(Parsed::Protobuf(reader))) => writer.decode(body, Some(reader)),
            (Parsed::Avro(writer), _) => writer.decode(body, None),
            (Parsed::Protobuf(writer), _) => writer.decode(body, None),
            (Parsed::Json(writer), _) => writer.decode(body),
        }
    }

    /// The body of a record from JSON, as [`Self::decode`] writes it. `message` chooses a Protobuf message other than the first.
    ///
    /// # Errors
    /// If a value does not fit its field exactly, a field is unknown, or one without a default is missing.
    pub fn encode(&self, json: &str, message: Option<&str>) -> Result<Vec<u8>, Mismatch> {
        match (&self.parsed, message) {
            (Parsed::Protobuf(parsed), _) => parsed.encode(json, message),
            (_, Some(_)) => Err(Mismatch::new("only Protobuf schemas have messages to choose from")),
            (Parsed::Avro(parsed), None) => parsed.encode(json),
            (Parsed::Json(parsed), None) => parsed.encode(json),
        }
    }

    /// The type of its records. `message` chooses a Protobuf message other than the first.
    ///
    /// # Errors
    /// If there is no such message.
    pub fn shape(&self, message: Option<&str>) -> Result<Shape, InvalidSchema> {
        match &self.parsed {
            Parsed::Protobuf(parsed) => parsed.shape(message),
            _ if message.is_some() => {
                Err(InvalidSchema("only Protobuf schemas have messages to choose from".to_owned()))
            }
            Parsed::Avro(parsed) => Ok(parsed.shape()),
            Parsed::Json(parsed) => Ok(parsed.shape()),
        }
    }

    /// The full name of the record's type, which Confluent's strategies by record name use: Avro's name, the Protobuf message that `body`
    /// names, or JSON Schema's title.
    pub fn record_name(&self, body: &[u8]) -> Option<String> {
        match &self.parsed {
            Parsed::Avro(parsed) => parsed.record_name(),
            Parsed::Protobuf(parsed) => parsed.record_name(body),
            Parsed::Json(parsed) => parsed.record_name(),
        }
    }
}

impl Reference for Import {
    fn name(&self) -> &str {
        &self.name
    }

    fn text(&self) -> &str {
        self.schema.text()
    }

    fn references(&self) -> &[Self] {
        &self.schema.imports
    }
}

impl fmt::Debug for Schema {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple(self.kind().name()).field(&self.text()).finish()
    }
}
