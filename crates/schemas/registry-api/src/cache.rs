//! Parsed schemas. The key is a content's fingerprint, which covers all that it refers to, so an entry can't go stale.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use klamm_registry::{Content, Format, Guid, Reference, Registry, names};
use klamm_schema::{
    Import, InvalidSchema, Schema, SchemaId, SchemaType,
    limits::{CLOSURE_BYTES_MAX, IMPORTS_MAX},
};
use quick_cache::{OptionsBuilder, Weighter, sync::Cache};

/// The estimated memory of all entries.
const CAPACITY_BYTES: u64 = 128 << 20;
/// The estimated memory of a parsed schema: so much for each byte of its text and of its references' texts, a fixed part, and its patterns.
const BYTES_PER_TEXT_BYTE: u64 = 10;
const BYTES_PER_ENTRY: u64 = 4096;
const _: () = assert!(CLOSURE_BYTES_MAX as u64 * BYTES_PER_TEXT_BYTE < CAPACITY_BYTES * 3 / 4);

/// A schema, and the bytes of its text and of its references' texts.
type Entry = (Arc<Schema>, usize);

#[derive(Clone)]
struct ByText;

impl Weighter<[u8; 32], Entry> for ByText {
    fn weight(&self, _: &[u8; 32], (schema, text_bytes): &Entry) -> u64 {
        let bytes =
            BYTES_PER_ENTRY + *text_bytes as u64 * BYTES_PER_TEXT_BYTE + schema.pattern_bytes() as u64;
        // A heavier entry would not be admitted, and would be parsed for each use.
        bytes.min(CAPACITY_BYTES * 3 / 4)
    }
}

/// Why a schema cannot be loaded from the registry.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LoadError {
    /// The registry has no schema with this id.
    #[error("there is no schema {0}")]
    NotFound(SchemaId),
    /// A reference names a schema that the registry does not have.
    #[error("a referenced schema is missing")]
    MissingReference,
    /// A schema refers to itself, directly or indirectly.
    #[error("the references form a cycle")]
    ReferenceCycle,
    /// The direct and indirect references exceed [`IMPORTS_MAX`].
    #[error("the schema refers to more than {IMPORTS_MAX} others")]
    TooManyReferences,
    /// The referenced schemas together exceed [`CLOSURE_BYTES_MAX`].
    #[error("the schema and its references have more than {CLOSURE_BYTES_MAX} bytes")]
    TooLarge,
    /// The schema or one of its references does not parse.
    #[error(transparent)]
    Parse(#[from] InvalidSchema),
}

/// Parsed schemas, within a bound on their memory.
pub struct SchemaCache(Cache<[u8; 32], Entry, ByText>);

impl Default for SchemaCache {
    fn default() -> Self {
        // One shard, because an entry must fit its shard.
        let options = OptionsBuilder::new()
            .shards(1)
            .estimated_items_capacity(4096)
            .weight_capacity(CAPACITY_BYTES)
            .build();
        let options = options.expect("both capacities are set");
        Self(Cache::with_options(options, ByText, Default::default(), Default::default()))
    }
}

impl SchemaCache {
    /// The schema that a record names. An id is one of `subject`'s context.
    ///
    /// # Errors
    /// If there is no such schema.
    pub fn get(&self, registry: &Registry, subject: &str, id: SchemaId) -> Result<Arc<Schema>, LoadError> {
        let context = names::split(plain(subject)).0;
        let guid = match id {
            SchemaId::Guid(guid) => Some(registry.own_guid(guid.0)),
            SchemaId::Id(id) => {
                let guid = registry.guid_of(context, id);
                guid.filter(|guid| registry.uses_in(*guid, context).any(|found| found.id == id))
            }
        };
        let content = guid.and_then(|guid| registry.content(&guid));
        self.parsed(registry, content.ok_or(LoadError::NotFound(id))?)
    }

    /// A content of the registry, parsed.
    pub(crate) fn parsed(&self, registry: &Registry, content: &Content) -> Result<Arc<Schema>, LoadError> {
        if let Some((schema, _)) = self.0.get(&content.fingerprint) {
            return Ok(schema);
        }
        klamm_env::busy(|| {
            let imports = self.imports(registry, &content.references)?;
            self.parse(registry, content, imports)
        })
    }

    /// The schemas that `references` name. Too many or too large ones are refused before any is parsed.
    pub(crate) fn imports(
        &self,
        registry: &Registry,
        references: &[Reference],
    ) -> Result<Vec<Import>, LoadError> {
        let mut parsed = BTreeMap::new();
        let imports_of = |references: &[Reference], parsed: &BTreeMap<Guid, Arc<Schema>>| {
            let import = |to: &Reference| {
                Some(Import { name: to.name.clone(), schema: parsed.get(&to.guid)?.clone() })
            };
            references.iter().map(import).collect::<Option<Vec<_>>>().ok_or(LoadError::ReferenceCycle)
        };
        for content in closure(registry, references)? {
            let schema = match self.0.get(&content.fingerprint) {
                Some((schema, _)) => schema,
                None => self.parse(registry, content, imports_of(&content.references, &parsed)?)?,
            };
            parsed.insert(content.guid(), schema);
        }
        imports_of(references, &parsed)
    }

    fn parse(
        &self,
        registry: &Registry,
        content: &Content,
        imports: Vec<Import>,
    ) -> Result<Arc<Schema>, LoadError> {
        let imported = closure(registry, &content.references)?.iter().map(|it| it.text.len()).sum::<usize>();
        let schema = Arc::new(Schema::parse(schema_type(content.format), &content.text, imports)?);
        self.0.insert(content.fingerprint, (schema.clone(), content.text.len() + imported));
        Ok(schema)
    }
}

/// All contents that `references` lead to, each once, and each behind those that it refers to.
fn closure<'a>(registry: &'a Registry, references: &[Reference]) -> Result<Vec<&'a Content>, LoadError> {
    let (mut ordered, mut seen, mut bytes) = (Vec::new(), BTreeSet::new(), 0);
    let mut stack: Vec<_> = references.iter().map(|to| (to.guid, false)).collect();
    while let Some((guid, has_targets)) = stack.pop() {
        let content = registry.content(&guid).ok_or(LoadError::MissingReference)?;
        if has_targets {
            ordered.push(&**content);
        } else if seen.insert(guid) {
            bytes += content.text.len();
            if seen.len() > IMPORTS_MAX {
                return Err(LoadError::TooManyReferences);
            }
            if bytes > CLOSURE_BYTES_MAX {
                return Err(LoadError::TooLarge);
            }
            stack.push((guid, true));
            stack.extend(
                content.references.iter().filter(|to| !seen.contains(&to.guid)).map(|to| (to.guid, false)),
            );
        }
    }
    Ok(ordered)
}

/// Whether a version of `subject` that is not deleted has this schema. It parses nothing.
pub fn has_schema(registry: &Registry, subject: &str, id: SchemaId) -> bool {
    let subject = plain(subject);
    match id {
        SchemaId::Guid(guid) => {
            registry.uses_by(registry.own_guid(guid.0), subject).any(|found| !found.deleted)
        }
        SchemaId::Id(id) => registry.guid_of(names::split(subject).0, id).is_some_and(|guid| {
            registry.uses_by(guid, subject).any(|found| found.id == id && !found.deleted)
        }),
    }
}

/// A subject without the name of the default context.
fn plain(subject: &str) -> &str {
    subject.strip_prefix(names::DEFAULT).unwrap_or(subject)
}

pub(crate) fn schema_type(format: Format) -> SchemaType {
    match format {
        Format::Avro => SchemaType::Avro,
        Format::Protobuf => SchemaType::Protobuf,
        Format::Json => SchemaType::Json,
    }
}
