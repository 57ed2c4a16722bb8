//! Reads the schema file of `klamm schema register` and `klamm schema check`.

use std::{
    io::Read as _,
    path::{Path, PathBuf},
};

use clap::{Args, builder::NonEmptyStringValueParser};
use klamm_env::OpenMode;
use klamm_node::Env;
use klamm_registry_client::{Definition, Reference};
use klamm_schema::SchemaType;

use crate::cli::{CliError, InvalidValue};

/// The size limit of a schema file. No registry accepts more, and a data file given by mistake is rejected before it fills the memory.
const FILE_BYTES_MAX: usize = 8 << 20;

/// The arguments that name a subject, and the file, type and references of its schema.
#[derive(Debug, Args)]
pub(in crate::cli) struct SchemaFile {
    /// The subject, such as TOPIC-value
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub(super) subject: String,
    /// The schema's file; - is standard input
    file: PathBuf,
    /// The format: avro, protobuf or json (JSON Schema) [default: by the extension: .avsc, .proto, .json]
    #[arg(short = 't', long = "type", value_name = "TYPE")]
    kind: Option<SchemaType>,
    /// A schema that it refers to by this name; may be repeated
    #[arg(short, long = "reference", value_name = "NAME=SUBJECT:VERSION", value_parser = parse_reference)]
    references: Vec<Reference>,
}

/// Parses `NAME=SUBJECT:VERSION`. It splits from the right, because a name may be a URL with a query, and a subject with a context contains
/// colons.
fn parse_reference(text: &str) -> Result<Reference, InvalidValue> {
    let parts = text.rsplit_once('=').and_then(|(name, rest)| Some((name, rest.rsplit_once(':')?)));
    match parts.map(|(name, (subject, version))| (name, subject, version.parse())) {
        Some((name, subject, Ok(version @ 1..))) if !name.is_empty() && !subject.is_empty() => {
            Ok(Reference { name: name.to_owned(), subject: subject.to_owned(), version })
        }
        _ => Err(InvalidValue::SchemaReference),
    }
}

impl SchemaFile {
    /// Reads the schema in a file, without references.
    pub(in crate::cli) async fn read_path(
        file: PathBuf,
        kind: Option<SchemaType>,
    ) -> Result<Definition, CliError> {
        Self { subject: String::new(), file, kind, references: Vec::new() }.read().await
    }

    /// Returns the input's name for messages: its path, or `standard input`.
    pub(super) fn name(&self) -> String {
        if self.file == Path::new("-") {
            "standard input".to_owned()
        } else {
            self.file.display().to_string()
        }
    }

    pub(super) async fn read(&self) -> Result<Definition, CliError> {
        let name = self.name();
        let bytes =
            self.bytes().await.map_err(|error| CliError::failed(format!("can't read {name}: {error}")))?;
        if bytes.len() > FILE_BYTES_MAX {
            return Err(CliError::failed(format!(
                "{name} has more than {FILE_BYTES_MAX} bytes, which is too large for a schema"
            )));
        }
        let text =
            klamm_text_files::decode(&bytes).map_err(|cause| CliError::failed(format!("{name} {cause}")))?;
        if text.trim().is_empty() {
            return Err(CliError::failed(format!("{name} is empty")));
        }
        // Normalize line endings, so that a file gives the same schema on every system. No format allows a line break inside a string.
        let schema = text.replace("\r\n", "\n").replace('\r', "\n");
        let kind = self.kind.or_else(|| infer_schema_type(&self.file, &schema)).ok_or_else(|| {
            CliError::failed(format!(
                "{name} has none of the extensions .avsc, .proto and .json; pass --type avro, protobuf or json"
            ))
        })?;
        let schema_type = (kind != SchemaType::Avro).then(|| kind.name().to_owned());
        Ok(Definition { schema, schema_type, references: self.references.clone(), ..Definition::default() })
    }

    async fn bytes(&self) -> std::io::Result<Vec<u8>> {
        if self.file == Path::new("-") {
            let mut bytes = Vec::new();
            std::io::stdin().take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;
            return Ok(bytes);
        }
        let disk = Env::os().disk;
        match disk.open(&self.file, OpenMode::Read).await?.read_at(0, FILE_BYTES_MAX + 1).await {
            // A pipe, such as `<(git show main:order.avsc)`.
            Err(error) if error.kind() == std::io::ErrorKind::NotSeekable => {
                disk.read_input(&self.file).await
            }
            bytes => Ok(bytes?.to_vec()),
        }
    }
}

/// The schema type that the file's extension implies, if the extension is known.
fn infer_schema_type(file: &Path, text: &str) -> Option<SchemaType> {
    let is_avro = || {
        let json = serde_json::from_str::<serde_json::Value>(text).unwrap_or_default();
        json.is_array()
            || json.is_string()
            || matches!(json["type"].as_str(), Some("record" | "enum" | "fixed"))
    };
    match file.extension().unwrap_or_default().to_ascii_lowercase().to_str() {
        Some("avsc" | "avro") => Some(SchemaType::Avro),
        Some("proto") => Some(SchemaType::Protobuf),
        // Avro schemas are often saved as `.json`, and these forms are not valid JSON Schema.
        Some("json") if is_avro() => Some(SchemaType::Avro),
        Some("json") => Some(SchemaType::Json),
        _ => None,
    }
}
