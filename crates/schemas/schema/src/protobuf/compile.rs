//! Compiles a .proto text or a descriptor to a file whose names are resolved. An import must be a schema reference or a built-in file.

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
    wire::FieldReader,
};
use crate::{InvalidSchema, Mismatch, limits::IMPORT_DEPTH_MAX};

/// The name of the schema's own file in the descriptor pool. No import can have this name.
const ROOT_FILE_NAME: &str = "";
/// The length of the longest chain of imports among the built-in files.
const BUILTIN_IMPORT_DEPTH: usize = 3;
/// The maximum number of extensions in a file and all of its imports.
const EXTENSIONS_MAX: usize = 1000;
/// The number of characters to which an error message is truncated.
const ERROR_MESSAGE_CHARS_MAX: usize = 1000;
/// The file that declares Confluent's options. Kafka Connect's schemas use them without importing it.
const CONFLUENT_META_FILE: &str = "confluent/meta.proto";

/// An error in compiling a .proto file or a descriptor.
#[derive(Debug, thiserror::Error)]
enum CompileError {
    #[error(transparent)]
    Source(#[from] SourceError),
    #[error(transparent)]
    Declaration(#[from] DeclarationError),
    /// An error message from `protox`, which does not expose typed errors.
    #[error("{0}")]
    ParserMessage(String),
    /// An error message from `prost-reflect`, which does not expose typed errors.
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

/// A schema's compiled file, in a descriptor pool with all of its imports.
pub(super) struct CompiledFile {
    pub(super) file: FileDescriptor,
    /// The file's syntax and imports as they were declared. The pool's copy instead lists every visible file as a direct import.
    pub(super) header: FileDescriptorProto,
}

impl CompiledFile {
    /// Returns the file's encoded descriptor, with the file name `default` that Confluent's clients use.
    pub(super) fn descriptor(&self) -> Result<Vec<u8>, InvalidSchema> {
        let header = FileDescriptorProto { name: Some("default".to_owned()), ..self.header.clone() };
        reencode_with_header(&self.file.encode_to_vec(), &header)
            .map_err(|error| InvalidSchema(error.to_string()))
    }
}

/// Compiles the text of a .proto file.
pub(super) fn from_text(text: &str, imports: &[(&str, &str)]) -> Result<CompiledFile, InvalidSchema> {
    compile(imports, |loader| loader.add(ROOT_FILE_NAME, parse(text)?, None, 0))
}

/// Compiles an encoded `FileDescriptorProto`. If `preload_meta` is set, it may use Confluent's options without importing them.
pub(super) fn from_descriptor(
    encoded: &[u8],
    imports: &[(&str, &str)],
    preload_meta: bool,
) -> Result<CompiledFile, InvalidSchema> {
    compile(imports, |loader| {
        let file = FileDescriptorProto::decode(encoded).map_err(CompileError::NotDescriptor)?;
        if preload_meta {
            loader.import(CONFLUENT_META_FILE, 1)?;
        }
        loader.add(ROOT_FILE_NAME, file, Some(encoded), 0)
    })
}

fn compile(
    imports: &[(&str, &str)],
    add: impl FnOnce(&mut ImportLoader) -> Result<FileDescriptorProto, CompileError>,
) -> Result<CompiledFile, InvalidSchema> {
    let mut loader = ImportLoader {
        pool: DescriptorPool::new(),
        texts: imports.iter().copied().collect(),
        exports: HashMap::new(),
    };
    let header = add(&mut loader)
        .map_err(|error| InvalidSchema(error.to_string().chars().take(ERROR_MESSAGE_CHARS_MAX).collect()))?;
    let file = loader.pool.get_file_by_name(ROOT_FILE_NAME).expect("the file was added");
    Ok(CompiledFile { file, header })
}

fn parse(text: &str) -> Result<FileDescriptorProto, CompileError> {
    let text = source::prepare_for_parser(text)?;
    let file = File::from_source(ROOT_FILE_NAME, &text).map_err(|error| parser_error(&error))?;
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

struct ImportLoader<'a> {
    pool: DescriptorPool,
    texts: HashMap<&'a str, &'a str>,
    /// For each file in the pool, the files that importing it makes visible: itself and its transitive public imports. The value is `None`
    /// while the file is being added, which detects cycles.
    exports: HashMap<String, Option<BTreeSet<String>>>,
}

impl ImportLoader<'_> {
    /// Adds a file to the pool unless it is already there, and returns the files that importing it makes visible.
    fn import(&mut self, name: &str, depth: usize) -> Result<BTreeSet<String>, CompileError> {
        if !self.exports.contains_key(name) {
            if depth > IMPORT_DEPTH_MAX + BUILTIN_IMPORT_DEPTH {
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

    /// Adds a file's imports and then the file itself to the pool, and returns its header. For an uploaded descriptor, `encoded` holds the
    /// original bytes, because decoding them to `file` drops custom options.
    fn add(
        &mut self,
        name: &str,
        mut file: FileDescriptorProto,
        encoded: Option<&[u8]>,
        depth: usize,
    ) -> Result<FileDescriptorProto, CompileError> {
        self.exports.insert(name.to_owned(), None);
        let mut has_meta = false;
        guard::check_file(&mut file, &mut |option| {
            for part in &mut option.name {
                has_meta |= is_confluent_meta_option(part.name_part.trim_start_matches('.'));
                qualify_builtin_name(&mut part.name_part);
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
        // The pool follows public imports for only one level, so list every visible file as a direct import.
        let (mut visible, mut exports, mut listed) =
            (BTreeSet::new(), BTreeSet::from([name.to_owned()]), HashSet::new());
        for (index, import) in (0..).zip(&header.dependency) {
            if !listed.insert(import) {
                return Err(CompileError::DuplicateImport { name: import.clone() });
            }
            let imported = self.import(import, depth + 1)?;
            if header.public_dependency.contains(&index) {
                exports.extend(imported.iter().cloned());
            }
            visible.extend(imported);
        }
        let is_declared = self.pool.get_extension_by_name("confluent.field_meta").is_some();
        if has_meta
            && file.package() != "confluent"
            && (!is_declared || self.exports.contains_key(CONFLUENT_META_FILE))
        {
            visible.extend(self.import(CONFLUENT_META_FILE, depth + 1)?);
        }
        let extensions = file.extension.len() + file.message_type.iter().map(count_extensions).sum::<usize>();
        if self.pool.all_extensions().len() + extensions > EXTENSIONS_MAX {
            return Err(CompileError::TooManyExtensions);
        }
        // Remove the source locations, because they make the pool's work quadratic. They are only used for error messages.
        let source_info = file.source_code_info.take().filter(|_| encoded.is_none());
        let (name, syntax, dependency) =
            (Some(name.to_owned()), header.syntax.clone(), Vec::from_iter(visible));
        self.exports.extend(name.clone().map(|name| (name, Some(exports))));
        let added = match encoded {
            Some(encoded) => {
                let header =
                    FileDescriptorProto { name, syntax, dependency, ..FileDescriptorProto::default() };
                self.pool.decode_file_descriptor_proto(&reencode_with_header(encoded, &header)?[..])
            }
            None => {
                self.pool.add_file_descriptor_proto(FileDescriptorProto { name, syntax, dependency, ..file })
            }
        };
        added.map_err(|error| CompileError::PoolMessage(error_with_position(&error, source_info)))?;
        Ok(header)
    }
}

fn count_extensions(message: &DescriptorProto) -> usize {
    message.extension.len() + message.nested_type.iter().map(count_extensions).sum::<usize>()
}

fn is_confluent_meta_option(option: &str) -> bool {
    let owner = option.strip_prefix("confluent.").and_then(|name| name.strip_suffix("_meta"));
    matches!(owner, Some("file" | "message" | "field" | "enum" | "enum_value"))
}

/// Adds a leading dot to Confluent's built-in names. Confluent's tools omit it even in a package such as `io.confluent.orders`, which
/// shadows those names.
fn qualify_builtin_name(name: &mut String) {
    if is_confluent_meta_option(name)
        || matches!(name.as_str(), "confluent.type.Decimal" | "confluent.type.Variant")
    {
        name.insert(0, '.');
    }
}

fn qualify_types(message: &mut DescriptorProto) {
    message.field.iter_mut().filter_map(|field| field.type_name.as_mut()).for_each(qualify_builtin_name);
    message.nested_type.iter_mut().for_each(qualify_types);
}

/// Formats a pool error with the line and column of the innermost enclosing declaration.
fn error_with_position(error: &DescriptorError, source_info: Option<SourceCodeInfo>) -> String {
    let (path, source_info) = (error.path().unwrap_or_default(), source_info.unwrap_or_default().location);
    let enclosing =
        source_info.iter().filter(|location| !location.path.is_empty() && path.starts_with(&location.path));
    let error = error.source().map_or_else(|| error.to_string(), |cause| format!("{error}: {cause}"));
    match enclosing.max_by_key(|location| location.path.len()).map(|location| &location.span[..]) {
        Some([line, column, ..]) => format!("line {}:{}: {error}", line + 1, column + 1),
        _ => error,
    }
}

/// Re-encodes a file descriptor with the name, imports and syntax of `header`, and without source locations.
fn reencode_with_header(encoded: &[u8], header: &FileDescriptorProto) -> Result<Vec<u8>, CompileError> {
    /// The number of `syntax`, the highest field of a proto2 or proto3 file descriptor.
    const SYNTAX_FIELD_NUMBER: u32 = 12;
    const REPLACED_FIELDS: [u32; 6] = [1, 3, 10, 11, 9, SYNTAX_FIELD_NUMBER];
    let (mut out, mut fields) = (header.encode_to_vec(), FieldReader(encoded));
    while !fields.0.is_empty() {
        let before = fields.0;
        let (number, _) = fields.field().map_err(CompileError::MalformedDescriptor)?;
        if number > SYNTAX_FIELD_NUMBER {
            return Err(CompileError::UnknownDescriptorField { number });
        }
        if !REPLACED_FIELDS.contains(&number) {
            out.extend_from_slice(&before[..before.len() - fields.0.len()]);
        }
    }
    Ok(out)
}
