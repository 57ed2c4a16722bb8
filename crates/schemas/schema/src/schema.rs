//! A parsed schema of any format. This module enforces the limits on sizes and references, and each format enforces its own nesting limits.

use std::{fmt, str::FromStr, sync::Arc};

use crate::{
    Datum, FieldIdentity, InvalidSchema, Mismatch, Shape, Side, Template, Window, avro,
    closure::{Reference, ReferenceClosure},
    json::{self, Policy, Source},
    limits::{IMPORT_DEPTH_MAX, INCOMPATIBILITIES_MAX, Origin, SCHEMA_BYTES_MAX},
    protobuf, template,
};

/// A schema format.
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
    /// Returns the format's name in the registry's REST API, such as `AVRO`.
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

/// A named reference from one schema to another.
#[derive(Debug, Clone)]
pub struct Import {
    /// The name that the referring schema uses: a type's full name in Avro, a file path in Protobuf, or a `$ref` URL in JSON Schema.
    pub name: String,
    /// The referenced schema.
    pub schema: Arc<Schema>,
}

enum ParsedSchema {
    Avro(avro::AvroSchema),
    Protobuf(Box<protobuf::ProtobufSchema>),
    Json(json::JsonSchema),
}

/// A parsed schema, together with the schemas that it refers to.
pub struct Schema {
    parsed: ParsedSchema,
    imports: Vec<Import>,
    /// The length of the longest chain of references that starts at this schema.
    depth: usize,
}

/// Evaluates `$call` with `$parsed` bound to the format-specific schema.
macro_rules! by_format {
    ($schema:expr, $parsed:ident => $call:expr) => {
        match &$schema.parsed {
            ParsedSchema::Avro($parsed) => $call,
            ParsedSchema::Protobuf($parsed) => $call,
            ParsedSchema::Json($parsed) => $call,
        }
    };
}

impl Schema {
    /// Parses a schema. For Protobuf, `text` may also be a file descriptor in Base64.
    ///
    /// # Errors
    /// If the schema is malformed, refers to something that is not in `imports`, or exceeds a limit.
    pub fn parse(kind: SchemaType, text: &str, imports: Vec<Import>) -> Result<Self, InvalidSchema> {
        Self::parse_with_origin(Origin::Registered, kind, text, imports)
    }

    /// Like [`Self::parse`], but applies the stricter limits for a schema that is being registered.
    ///
    /// # Errors
    /// The same as for [`Self::parse`].
    pub fn parse_new(kind: SchemaType, text: &str, imports: Vec<Import>) -> Result<Self, InvalidSchema> {
        Self::parse_with_origin(Origin::New, kind, text, imports)
    }

    fn parse_with_origin(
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
        let closure = ReferenceClosure::of(text, &imports)?;
        let text = text.trim_start_matches('\u{feff}');
        let parsed = match kind {
            SchemaType::Avro => ParsedSchema::Avro(avro::AvroSchema::new(text, &closure.imports)?),
            SchemaType::Protobuf => {
                let files = protobuf_files(&closure, &imports);
                ParsedSchema::Protobuf(Box::new(protobuf::ProtobufSchema::new(text, &files, origin)?))
            }
            SchemaType::Json => {
                let sources = json_sources(&closure);
                ParsedSchema::Json(json::JsonSchema::new(
                    &Source { name: "", text, imports: &closure.direct },
                    &sources,
                    origin,
                )?)
            }
        };
        let schema = Self { parsed, imports, depth };
        // The stored text must be parseable again, and printing may have made it longer than the input.
        if schema.text().len() > SCHEMA_BYTES_MAX {
            return Err(InvalidSchema(format!(
                "the schema has {} bytes in the form that is stored, and the limit is {SCHEMA_BYTES_MAX}",
                schema.text().len()
            )));
        }
        Ok(schema)
    }

    /// Runs the check of the registry's setting `validateNewSchemas`: Avro defaults must match their types. Other registries contain schemas
    /// with invalid defaults, so `parse` accepts them, and such a default fails only when it is used.
    ///
    /// # Errors
    /// The first default that does not match its type.
    pub fn check_as_new(&self) -> Result<(), InvalidSchema> {
        match &self.parsed {
            ParsedSchema::Avro(parsed) => parsed.check_defaults(),
            _ => Ok(()),
        }
    }

    /// Estimates the memory of the schema's compiled regular expressions, for cache accounting. A short text can compile to megabytes.
    pub fn pattern_bytes(&self) -> usize {
        match &self.parsed {
            ParsedSchema::Json(parsed) => parsed.pattern_bytes(),
            _ => 0,
        }
    }

    /// Returns the schema's format.
    pub fn kind(&self) -> SchemaType {
        match self.parsed {
            ParsedSchema::Avro(_) => SchemaType::Avro,
            ParsedSchema::Protobuf(_) => SchemaType::Protobuf,
            ParsedSchema::Json(_) => SchemaType::Json,
        }
    }

    /// Returns the text that a registry stores and serves. Parsing it yields the same text again.
    pub fn text(&self) -> &str {
        by_format!(self, parsed => parsed.text())
    }

    /// Returns the text that identifies the schema. It is equal for texts that differ only in formatting, and for a Protobuf file and its
    /// descriptor.
    pub fn canonical(&self) -> String {
        by_format!(self, parsed => parsed.canonical())
    }

    /// Returns the normalized text. Beyond formatting, it also ignores the order of unordered elements and whether names are qualified.
    pub fn normalized(&self) -> String {
        by_format!(self, parsed => parsed.normalized())
    }

    /// Returns the text of an Avro schema with each referenced type written out at its first use, as Java prints it. For other formats,
    /// returns [`Self::text`].
    ///
    /// # Errors
    /// If the result would nest too deeply.
    pub fn resolved(&self) -> Result<&str, InvalidSchema> {
        match &self.parsed {
            ParsedSchema::Avro(parsed) => parsed.resolved(&self.closure()?.imports),
            _ => Ok(self.text()),
        }
    }

    /// Returns a text that is equal for a schema and for the text that Confluent's Java serializers send for it. Unlike
    /// [`Self::canonical`], it may change between releases, and it costs about as much as parsing.
    ///
    /// Avro's referenced types are written out. Protobuf's declarations are reordered only where records are not affected; with
    /// `normalize`, the positions of map entries are ignored too. JSON Schema's numbers have one spelling for each value and precision.
    ///
    /// # Errors
    /// If the text would exceed a limit.
    pub fn lookup_key(&self, normalize: bool) -> Result<String, InvalidSchema> {
        match &self.parsed {
            ParsedSchema::Avro(parsed) => parsed.lookup_key(&self.closure()?.imports),
            ParsedSchema::Protobuf(parsed) => {
                parsed.lookup_key(&protobuf_files(&self.closure()?, &self.imports), normalize)
            }
            ParsedSchema::Json(parsed) => Ok(parsed.lookup_key()),
        }
    }

    fn closure(&self) -> Result<ReferenceClosure<'_>, InvalidSchema> {
        // The references were within their limits at parsing, and the stored text can be longer than the parsed one.
        ReferenceClosure::of("", &self.imports)
    }

    /// Returns the file descriptor of a Protobuf schema in Base64, and `None` for other formats.
    pub fn serialized(&self) -> Option<String> {
        match &self.parsed {
            ParsedSchema::Protobuf(parsed) => Some(parsed.serialized()),
            _ => None,
        }
    }

    /// Returns the reasons why this schema can't read records written with `writer`, or an empty list if it can. Each reason names a
    /// location in the schema, and calls the two schemas "the reader" and "the writer".
    pub fn incompatibilities(&self, writer: &Self) -> Vec<String> {
        self.compare(writer, Policy::Strict)
    }

    /// Like `incompatibilities`, but under Confluent's `LENIENT` policy, which differs only for JSON Schema: optional properties may be
    /// added to an open content model or removed from a closed one, and an open content model may be closed.
    pub fn incompatibilities_lenient(&self, writer: &Self) -> Vec<String> {
        self.compare(writer, Policy::Lenient)
    }

    fn compare(&self, writer: &Self, policy: Policy) -> Vec<String> {
        let mut reasons = match (&self.parsed, &writer.parsed) {
            (ParsedSchema::Avro(reader), ParsedSchema::Avro(writer)) => reader.incompatibilities(writer),
            (ParsedSchema::Protobuf(reader), ParsedSchema::Protobuf(writer)) => {
                reader.incompatibilities(writer)
            }
            (ParsedSchema::Json(reader), ParsedSchema::Json(writer)) => {
                reader.incompatibilities(writer, policy)
            }
            _ => vec![format!(
                "the reader is {}, and the writer is {}",
                self.kind().name(),
                writer.kind().name()
            )],
        };
        reasons.truncate(INCOMPATIBILITIES_MAX);
        reasons
    }

    /// Checks that `body`, as returned by [`crate::FramedPayload::body`], is exactly one record of this schema.
    ///
    /// # Errors
    /// The first field that does not match the schema.
    pub fn validate(&self, body: &[u8]) -> Result<(), Mismatch> {
        by_format!(self, parsed => parsed.validate(body))
    }

    /// Decodes a record that was written with this schema to single-line JSON. [`Shape`] documents the JSON form of each type. With a
    /// `reader` of the same format, the result has the reader's fields: fields that the writer lacks get their defaults, and renamed fields
    /// get their new names. A JSON Schema record is returned as it was written, regardless of the reader, and only has to be well-formed;
    /// [`Self::validate`] checks it against the schema.
    ///
    /// # Errors
    /// If the record does not match this schema, or the reader can't represent it.
    pub fn decode(&self, body: &[u8], reader: Option<&Self>) -> Result<String, Mismatch> {
        match (
            &self.parsed,
            reader.filter(|reader| !std::ptr::eq(*reader, self)).map(|reader| &reader.parsed),
        ) {
            (ParsedSchema::Avro(writer), Some(ParsedSchema::Avro(reader))) => {
                writer.decode(body, Some(reader))
            }
            (ParsedSchema::Protobuf(writer), Some(ParsedSchema::Protobuf(reader))) => {
                writer.decode(body, Some(reader))
            }
            (ParsedSchema::Avro(writer), _) => writer.decode(body, None),
            (ParsedSchema::Protobuf(writer), _) => writer.decode(body, None),
            (ParsedSchema::Json(writer), _) => writer.decode(body),
        }
    }

    /// Appends the values of an Avro record to `out`. `shape` is the schema's shape, in which any part may be replaced by [`Shape::Json`].
    ///
    /// # Errors
    /// If this is no Avro schema, the record does not match it, or a value exceeds its [`Datum`].
    pub fn flatten_avro<'a>(
        &'a self,
        shape: &Shape,
        body: &'a [u8],
        out: &mut Vec<Datum<'a>>,
    ) -> Result<(), Mismatch> {
        match &self.parsed {
            ParsedSchema::Avro(parsed) => parsed.flatten(shape, body, out),
            _ => Err(Mismatch::new("the schema is not an Avro schema")),
        }
    }

    /// Decodes a record's key or value like [`Self::decode`]. A key may be followed by a [`Window`], and then has the JSON form of
    /// [`Window::to_json`].
    ///
    /// # Errors
    /// If the record does not match this schema.
    pub fn decode_side(&self, side: Side, body: &[u8]) -> Result<String, Mismatch> {
        self.decode(body, None).or_else(|mismatch| {
            let mut windows = Window::split(body).filter(|_| side == Side::Key);
            windows
                .find_map(|(key, window)| Some(window.to_json(&self.decode(key, None).ok()?)))
                .ok_or(mismatch)
        })
    }

    /// Returns an example record for a user to edit and [`Self::encode`]. Its dates and times are those of `now_ms`, in milliseconds since
    /// 1970. `message` selects a Protobuf message other than the first.
    ///
    /// # Errors
    /// If there is no such message, or the schema has no record of a reasonable size.
    pub fn template(&self, message: Option<&str>, now_ms: i64) -> Result<Template, Mismatch> {
        match (&self.parsed, message) {
            (ParsedSchema::Protobuf(parsed), _) => parsed.template(message, now_ms),
            (_, Some(_)) => Err(Mismatch::new("only Protobuf schemas have messages to choose from")),
            (ParsedSchema::Avro(parsed), None) => {
                template::most_detailed(now_ms, &mut |attempt| parsed.template(attempt))
            }
            (ParsedSchema::Json(parsed), None) => {
                let closure = self.closure().map_err(|error| Mismatch::new(error.0))?;
                let root = Source { name: "", text: self.text(), imports: &closure.direct };
                parsed.template(&root, &json_sources(&closure), now_ms)
            }
        }
    }

    /// Like [`Self::decode`], for a caller that holds enums as text. Each enum value has the writer's symbol, whether or not the reader
    /// knows it. A Protobuf field that this schema lacks is skipped, and the number of the first one is returned with the JSON.
    ///
    /// # Errors
    /// If the record does not match this schema in any other way, or the reader can't represent it.
    pub fn decode_tolerant(
        &self,
        body: &[u8],
        reader: Option<&Self>,
    ) -> Result<(String, Option<u32>), Mismatch> {
        match (&self.parsed, reader.map(|reader| &reader.parsed)) {
            (ParsedSchema::Avro(writer), Some(ParsedSchema::Avro(reader))) => {
                Ok((writer.decode_keeping_symbols(body, reader)?, None))
            }
            (ParsedSchema::Protobuf(writer), Some(ParsedSchema::Protobuf(reader))) => {
                writer.decode_tolerant(body, Some(reader))
            }
            (ParsedSchema::Protobuf(writer), _) => writer.decode_tolerant(body, None),
            _ => Ok((self.decode(body, None)?, None)),
        }
    }

    /// Encodes JSON, in the form that [`Self::decode`] produces, as the body of a record. `message` selects a Protobuf message other than
    /// the first.
    ///
    /// # Errors
    /// If a field can't represent its value exactly, a field is unknown, or a field without a default is missing.
    pub fn encode(&self, json: &str, message: Option<&str>) -> Result<Vec<u8>, Mismatch> {
        match (&self.parsed, message) {
            (ParsedSchema::Protobuf(parsed), _) => parsed.encode(json, message),
            (_, Some(_)) => Err(Mismatch::new("only Protobuf schemas have messages to choose from")),
            (ParsedSchema::Avro(parsed), None) => parsed.encode(json),
            (ParsedSchema::Json(parsed), None) => parsed.encode(json),
        }
    }

    /// Returns the type of the schema's records. `message` selects a Protobuf message other than the first.
    ///
    /// # Errors
    /// If there is no such message.
    pub fn shape(&self, message: Option<&str>) -> Result<Shape, InvalidSchema> {
        self.shape_with_identities(message).map(|(shape, _)| shape)
    }

    /// Like [`Self::shape`], with the identity of each field, depth first. The list is empty for JSON Schema, whose fields have only names.
    ///
    /// # Errors
    /// If there is no such message.
    pub fn shape_with_identities(
        &self,
        message: Option<&str>,
    ) -> Result<(Shape, Vec<FieldIdentity>), InvalidSchema> {
        match &self.parsed {
            ParsedSchema::Protobuf(parsed) => parsed.shape(message),
            _ if message.is_some() => {
                Err(InvalidSchema("only Protobuf schemas have messages to choose from".to_owned()))
            }
            ParsedSchema::Avro(parsed) => Ok(parsed.shape()),
            ParsedSchema::Json(parsed) => Ok((parsed.shape(), Vec::new())),
        }
    }

    /// Returns the full name of the record's type, as Confluent's record name strategies use it: the Avro type's name, the Protobuf message
    /// that the indexes in `body` identify, or the JSON Schema's title.
    pub fn record_name(&self, body: &[u8]) -> Option<String> {
        match &self.parsed {
            ParsedSchema::Avro(parsed) => parsed.record_name(),
            ParsedSchema::Protobuf(parsed) => parsed.record_name(body),
            ParsedSchema::Json(parsed) => parsed.record_name(),
        }
    }
}

/// Lists the files that a schema may import. If the closure has two versions of a file, the directly referenced one wins, so it is last.
fn protobuf_files<'a>(closure: &ReferenceClosure<'a>, direct: &'a [Import]) -> Vec<(&'a str, &'a str)> {
    let direct = direct.iter().map(|import| (import.name.as_str(), import.schema.text()));
    closure.imports.iter().copied().chain(direct).collect()
}

fn json_sources<'a>(closure: &'a ReferenceClosure) -> Vec<Source<'a>> {
    let sources = closure.imports.iter().zip(&closure.edges);
    sources.map(|((name, text), imports)| Source { name, text, imports }).collect()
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
