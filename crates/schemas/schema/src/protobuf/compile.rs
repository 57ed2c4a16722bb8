//! From a text or a descriptor to a file whose names are resolved. An import is a reference or a built-in file, and nothing else.

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    error::Error,
};

use prost::Message;
use prost_reflect::{
    DescriptorError, DescriptorPool, FileDescriptor,
    prost_types::{DescriptorProto, FileDescriptorProto, SourceCodeInfo},
};
use protox::file::File;

use super::{
    builtin,
    guard::{self, DeclarationError},
    source::{self, SourceError},
    wire::Fields,
};
use crate::{InvalidSchema, Mismatch, limits::IMPORT_DEPTH_MAX};

/// The name of the schema's own file in the pool. No import has it.
const OWN_NAME: &str = "";
/// The longest chain of imports among the built-in files.
const BUILTIN_DEPTH: usize = 3;
/// The extensions of a file and all that it imports.
const EXTENSIONS_MAX: usize = 1000;
/// An error's message is truncated to this length.
const MESSAGE_CHARS_MAX: usize = 1000;
/// The file that declares Confluent's options. Kafka Connect's schemas use them without importing it.
const META: &str = "confluent/meta.proto";

/// Why a file does not compile.
#[derive(Debug, thiserror::Error)]
enum CompileError {
    #[error(transparent)]
    Source(#[from] SourceError),
    #[error(transparent)]
    Declaration(#[from] DeclarationError),
    /// The message of `protox`, which does not expose its kinds of errors.
    #[error("{0}")]
    ParserMessage(String),
    /// The message of `prost-reflect`, which does not expose its kinds of errors.
    #[error("{0}")]
    PoolMessage(String),
    #[error("the schema is neither a .proto file nor a descriptor in Base64: {0}")]
    NotDescriptor(prost::DecodeError),
    #[error("the descriptor is malformed: {0}")]
    MalformedDescriptor(Mismatch),
    #[error(
        "the schema is neither a .proto file nor a descriptor in Base64: no descriptor of proto2 or proto3 has a field {number}"
    )]
    UnknownDescriptorField { number: u32 },
    #[error("a chain of imports is longer than {IMPORT_DEPTH_MAX}")]
    ImportsTooDeep,
    #[error("the import {name:.200} is neither a reference nor built in")]
    UnknownImport { name: String },
    #[error("in {name:.200}: {cause}")]
    InImport { name: String, cause: Box<CompileError> },
    #[error("the file '{name:.200}' imports itself")]
    ImportCycle { name: String },
    #[error("{name:.200} is imported twice")]
    DuplicateImport { name: String },
    #[error("the file and its imports declare more than {EXTENSIONS_MAX} extensions")]
    TooManyExtensions,
}

/// A schema's own file, in a pool with all that it imports.
pub(super) struct Compiled {
    pub(super) file: FileDescriptor,
    /// The file's syntax and imports as declared. In the pool, a file imports directly all that it sees.
    pub(super) header: FileDescriptorProto,
}

impl Compiled {
    /// The file's encoded descriptor, under the name that Confluent's clients give it.
    pub(super) fn descriptor(&self) -> Result<Vec<u8>, InvalidSchema> {
        let header = FileDescriptorProto { name: Some("default".to_owned()), ..self.header.clone() };
        with_header(&self.file.encode_to_vec(), &header).map_err(|error| InvalidSchema(error.to_string()))
    }
}

/// Compiles the text of a .proto file.
pub(super) fn text(text: &str, imports: &[(&str, &str)]) -> Result<Compiled, InvalidSchema> {
    compile(imports, |loader| loader.add(OWN_NAME, parse(text)?, None, 0))
}

/// Compiles an encoded `FileDescriptorProto`. With `knows_meta`, it may have Confluent's options without their import.
pub(super) fn descriptor(
    encoded: &[u8],
    imports: &[(&str, &str)],
    knows_meta: bool,
) -> Result<Compiled, InvalidSchema> {
    compile(imports, |loader| {
        let file = FileDescriptorProto::decode(encoded).map_err(CompileError::NotDescriptor)?;
        if knows_meta {
            loader.import(META, 1)?;
        }
        loader.add(OWN_NAME, file, Some(encoded), 0)
    })
}

fn compile(
    imports: &[(&str, &str)],
    add: impl FnOnce(&mut Loader) -> Result<FileDescriptorProto, CompileError>,
) -> Result<Compiled, InvalidSchema> {
    let mut loader = Loader {
        pool: DescriptorPool::new(),
        texts: imports.iter().copied().collect(),
        exports: HashMap::new(),
    };
    let header = add(&mut loader)
        .map_err(|error| InvalidSchema(error.to_string().chars().take(MESSAGE_CHARS_MAX).collect()))?;
    let file = loader.pool.get_file_by_name(OWN_NAME).expect("the file was added");
    Ok(Compiled { file, header })
}

fn parse(text: &str) -> Result<FileDescriptorProto, CompileError> {
    let text = source::prepare(text)?;
    let file = File::from_source(OWN_NAME, &text).map_err(|error| parser_error(&error))?;
    Ok(file.into())
}

/// Converts an error of `protox`, which shows the line and column only in its `Debug` form, after the file's name.
fn parser_error(error: &protox::Error) -> CompileError {
    CompileError::ParserMessage(match format!("{error:?}").strip_prefix(':') {
        Some(located) if located.starts_with(|first: char| first.is_ascii_digit()) => {
            format!("line {located}")
        }
        _ => error.to_string(),
    })
}

struct Loader<'a> {
    pool: DescriptorPool,
    texts: HashMap<&'a str, &'a str>,
    /// For each file in the pool, what its importers see: itself and its public imports, direct or not. `None` while it is being added.
    exports: HashMap<String, Option<BTreeSet<String>>>,
}

impl Loader<'_> {
    /// Adds a file to the pool unless it is there, and returns what its importers see.
    fn import(&mut self, name: &str, depth: usize) -> Result<BTreeSet<String>, CompileError> {
        if !self.exports.contains_key(name) {
            if depth > IMPORT_DEPTH_MAX + BUILTIN_DEPTH {
                return Err(CompileError::ImportsTooDeep);
            }
            let file = match self.texts.get(name) {
                Some(text) => parse(text),
                None => Ok(builtin::file(name)
                    .ok_or_else(|| CompileError::UnknownImport { name: name.to_owned() })?
                    .into()),
            };
            file.and_then(|file| self.add(name, file, None, depth))
                .map_err(|cause| CompileError::InImport { name: name.to_owned(), cause: Box::new(cause) })?;
        }
        self.exports
            .get(name)
            .cloned()
            .flatten()
            .ok_or_else(|| CompileError::ImportCycle { name: name.to_owned() })
    }

    /// Adds a file behind its imports, and returns its header. Only `encoded` has the custom options of a descriptor.
    fn add(
        &mut self,
        name: &str,
        mut file: FileDescriptorProto,
        encoded: Option<&[u8]>,
        depth: usize,
    ) -> Result<FileDescriptorProto, CompileError> {
        self.exports.insert(name.to_owned(), None);
        let mut has_meta = false;
        guard::file(&mut file, &mut |option| {
            for part in &mut option.name {
                has_meta |= is_meta(part.name_part.trim_start_matches('.'));
                qualify(&mut part.name_part);
            }
        })?;
        file.message_type.iter_mut().for_each(qualify_types);
        let header = FileDescriptorProto {
            syntax: file.syntax.take().filter(|syntax| syntax == "proto3"),
            dependency: std::mem::take(&mut file.dependency),
            public_dependency: std::mem::take(&mut file.public_dependency),
            weak_dependency: std::mem::take(&mut file.weak_dependency),
            ..FileDescriptorProto::default()
        };
        // The pool follows public imports for one step only, so it is given all that the file sees.
        let (mut seen, mut exports, mut listed) =
            (BTreeSet::new(), BTreeSet::from([name.to_owned()]), HashSet::new());
        for (index, import) in (0..).zip(&header.dependency) {
            if !listed.insert(import) {
                return Err(CompileError::DuplicateImport { name: import.clone() });
            }
            let imported = self.import(import, depth + 1)?;
            if header.public_dependency.contains(&index) {
                exports.extend(imported.iter().cloned());
            }
            seen.extend(imported);
        }
        let is_declared = self.pool.get_extension_by_name("confluent.field_meta").is_some();
        if has_meta && file.package() != "confluent" && (!is_declared || self.exports.contains_key(META)) {
            seen.extend(self.import(META, depth + 1)?);
        }
        let extensions = file.extension.len() + file.message_type.iter().map(extensions).sum::<usize>();
        if self.pool.all_extensions().len() + extensions > EXTENSIONS_MAX {
            return Err(CompileError::TooManyExtensions);
        }
        // With the places of declarations, the pool's work is quadratic.
        let places = file.source_code_info.take().filter(|_| encoded.is_none());
        let (name, syntax, dependency) = (Some(name.to_owned()), header.syntax.clone(), Vec::from_iter(seen));
        self.exports.extend(name.clone().map(|name| (name, Some(exports))));
        let added = match encoded {
            Some(encoded) => {
                let header =
                    FileDescriptorProto { name, syntax, dependency, ..FileDescriptorProto::default() };
                self.pool.decode_file_descriptor_proto(&with_header(encoded, &header)?[..])
            }
            None => {
                self.pool.add_file_descriptor_proto(FileDescriptorProto { name, syntax, dependency, ..file })
            }
        };
        added.map_err(|error| CompileError::PoolMessage(placed(&error, places)))?;
        Ok(header)
    }
}

fn extensions(message: &DescriptorProto) -> usize {
    message.extension.len() + message.nested_type.iter().map(extensions).sum::<usize>()
}

fn is_meta(option: &str) -> bool {
    let owner = option.strip_prefix("confluent.").and_then(|name| name.strip_suffix("_meta"));
    matches!(owner, Some("file" | "message" | "field" | "enum" | "enum_value"))
}

/// Confluent's tools write its own names without a leading dot also in a package such as `io.confluent.orders`, which hides them.
fn qualify(name: &mut String) {
    if is_meta(name) || matches!(name.as_str(), "confluent.type.Decimal" | "confluent.type.Variant") {
        name.insert(0, '.');
    }
}

fn qualify_types(message: &mut DescriptorProto) {
    message.field.iter_mut().filter_map(|field| field.type_name.as_mut()).for_each(qualify);
    message.nested_type.iter_mut().for_each(qualify_types);
}

/// An error with the line and column of the closest declaration.
fn placed(why: &DescriptorError, places: Option<SourceCodeInfo>) -> String {
    let (path, places) = (why.path().unwrap_or_default(), places.unwrap_or_default().location);
    let around = places.iter().filter(|place| !place.path.is_empty() && path.starts_with(&place.path));
    let why = why.source().map_or_else(|| why.to_string(), |cause| format!("{why}: {cause}"));
    match around.max_by_key(|place| place.path.len()).map(|place| &place.span[..]) {
        Some([line, column, ..]) => format!("line {}:{}: {why}", line + 1, column + 1),
        _ => why,
    }
}

/// An encoded file with the name, imports and syntax of `header`, and without the places of its declarations.
fn with_header(encoded: &[u8], header: &FileDescriptorProto) -> Result<Vec<u8>, CompileError> {
    /// The last field of a descriptor.
    const SYNTAX: u32 = 12;
    const NAME_IMPORTS_PLACES_SYNTAX: [u32; 6] = [1, 3, 10, 11, 9, SYNTAX];
    let (mut out, mut fields) = (header.encode_to_vec(), Fields(encoded));
    while !fields.0.is_empty() {
        let before = fields.0;
        let (number, _) = fields.field().map_err(CompileError::MalformedDescriptor)?;
        if number > SYNTAX {
            return Err(CompileError::UnknownDescriptorField { number });
        }
        if !NAME_IMPORTS_PLACES_SYNTAX.contains(&number) {
            out.extend_from_slice(&before[..before.len() - fields.0.len()]);
        }
    }
    Ok(out)
}
