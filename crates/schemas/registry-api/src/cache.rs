//! A cache of parsed schemas, and of the hashes that lookups compare. The key is the schema's fingerprint, which also covers all of its
//! references, so an entry cannot become stale.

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

use crate::identity::{Contract, Identity, SchemaHash};

/// The limit on the estimated memory of all cache entries.
const CAPACITY_BYTES: u64 = 128 << 20;
/// The estimated memory of a parsed schema for each byte of its text and of its references' texts. The total estimate adds
/// `ENTRY_OVERHEAD_BYTES` and the size of the schema's compiled patterns.
const MEMORY_BYTES_PER_TEXT_BYTE: u64 = 10;
const ENTRY_OVERHEAD_BYTES: u64 = 4096;
const _: () = assert!(CLOSURE_BYTES_MAX as u64 * MEMORY_BYTES_PER_TEXT_BYTE < CAPACITY_BYTES * 3 / 4);
/// The number of cached identities. Each takes about 150 bytes.
const IDENTITIES_MAX: usize = 50_000;

/// A parsed schema, and the total size in bytes of its text and its references' texts.
type CacheEntry = (Arc<Schema>, usize);

#[derive(Clone)]
struct TextSizeWeighter;

impl Weighter<[u8; 32], CacheEntry> for TextSizeWeighter {
    fn weight(&self, _: &[u8; 32], (schema, text_bytes): &CacheEntry) -> u64 {
        let bytes = ENTRY_OVERHEAD_BYTES
            + *text_bytes as u64 * MEMORY_BYTES_PER_TEXT_BYTE
            + schema.pattern_bytes() as u64;
        // Cap the weight: the cache would not admit a heavier entry, so the schema would be parsed on every use.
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

/// A memory-bounded cache of parsed schemas.
pub struct SchemaCache {
    parsed: Cache<[u8; 32], CacheEntry, TextSizeWeighter>,
    /// The second part of the key is true for lookups that normalize. These entries outlast the far larger parsed schemas.
    identities: Cache<([u8; 32], bool), Identity>,
}

impl Default for SchemaCache {
    fn default() -> Self {
        // Use a single cache shard, because an entry must fit into its shard's share of the capacity.
        let options = OptionsBuilder::new()
            .shards(1)
            .estimated_items_capacity(4096)
            .weight_capacity(CAPACITY_BYTES)
            .build();
        let options = options.expect("both capacities are set");
        Self {
            parsed: Cache::with_options(options, TextSizeWeighter, Default::default(), Default::default()),
            identities: Cache::new(IDENTITIES_MAX),
        }
    }
}

impl SchemaCache {
    /// Returns the parsed schema for the id or GUID in a record. A numeric id is looked up in the context of `subject`.
    ///
    /// # Errors
    /// If there is no such schema, or it cannot be parsed with its references.
    pub fn get(&self, registry: &Registry, subject: &str, id: SchemaId) -> Result<Arc<Schema>, LoadError> {
        let context = names::split(strip_default_context(subject)).0;
        let guid = match id {
            SchemaId::Guid(guid) => Some(registry.resolve_guid(guid.0)),
            SchemaId::Id(id) => {
                let guid = registry.guid_of(context, id);
                guid.filter(|guid| registry.uses_in_context(*guid, context).any(|found| found.id == id))
            }
        };
        let content = guid.and_then(|guid| registry.content(&guid));
        self.get_or_parse(registry, content.ok_or(LoadError::NotFound(id))?)
    }

    /// Returns the parsed form of a stored schema, and parses it on a cache miss.
    pub(crate) fn get_or_parse(
        &self,
        registry: &Registry,
        content: &Content,
    ) -> Result<Arc<Schema>, LoadError> {
        if let Some((schema, _)) = self.parsed.get(&content.fingerprint) {
            return Ok(schema);
        }
        klamm_env::busy(|| {
            let imports = self.imports(registry, &content.references)?;
            self.parse(registry, content, imports)
        })
    }

    pub(crate) fn cached_identity(&self, content: &Content, normalize: bool) -> Option<Identity> {
        self.identities.get(&(content.fingerprint, normalize))
    }

    /// Computes and caches the identity of a stored schema. One that does not parse is equivalent to no other.
    pub(crate) fn compute_identity(
        &self,
        registry: &Registry,
        content: &Content,
        normalize: bool,
    ) -> Identity {
        let schema =
            self.get_or_parse(registry, content).ok().and_then(|schema| SchemaHash::of(&schema, normalize));
        let identity = Identity { schema, contract: Contract::of(content) };
        self.identities.insert((content.fingerprint, normalize), identity);
        identity
    }

    /// Returns the parsed schemas that `references` point to. The limits on their number and size are checked before any of them is parsed.
    pub(crate) fn imports(
        &self,
        registry: &Registry,
        references: &[Reference],
    ) -> Result<Vec<Import>, LoadError> {
        let mut parsed = BTreeMap::new();
        let imports_of = |references: &[Reference], parsed: &BTreeMap<Guid, Arc<Schema>>| {
            let import = |reference: &Reference| {
                Some(Import { name: reference.name.clone(), schema: parsed.get(&reference.guid)?.clone() })
            };
            references.iter().map(import).collect::<Option<Vec<_>>>().ok_or(LoadError::ReferenceCycle)
        };
        for content in transitive_references(registry, references)? {
            let schema = match self.parsed.get(&content.fingerprint) {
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
        let imported_bytes = transitive_references(registry, &content.references)?
            .iter()
            .map(|it| it.text.len())
            .sum::<usize>();
        let schema = Arc::new(Schema::parse(schema_type(content.format), &content.text, imports)?);
        self.parsed.insert(content.fingerprint, (schema.clone(), content.text.len() + imported_bytes));
        Ok(schema)
    }
}

/// Returns the transitive closure of `references`. Each schema appears once, after the schemas that it references.
fn transitive_references<'a>(
    registry: &'a Registry,
    references: &[Reference],
) -> Result<Vec<&'a Content>, LoadError> {
    let (mut ordered, mut seen, mut bytes) = (Vec::new(), BTreeSet::new(), 0);
    let mut stack: Vec<_> = references.iter().map(|reference| (reference.guid, false)).collect();
    while let Some((guid, references_visited)) = stack.pop() {
        let content = registry.content(&guid).ok_or(LoadError::MissingReference)?;
        if references_visited {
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
                content
                    .references
                    .iter()
                    .filter(|reference| !seen.contains(&reference.guid))
                    .map(|reference| (reference.guid, false)),
            );
        }
    }
    Ok(ordered)
}

/// Returns whether a version of `subject` that is not soft-deleted uses the schema `id`. No schema is parsed.
pub fn subject_has_schema(registry: &Registry, subject: &str, id: SchemaId) -> bool {
    let subject = strip_default_context(subject);
    match id {
        SchemaId::Guid(guid) => {
            registry.uses_in_subject(registry.resolve_guid(guid.0), subject).any(|found| !found.deleted)
        }
        SchemaId::Id(id) => registry.guid_of(names::split(subject).0, id).is_some_and(|guid| {
            registry.uses_in_subject(guid, subject).any(|found| found.id == id && !found.deleted)
        }),
    }
}

/// Strips the explicit prefix of the default context (`:.:`) from a subject.
fn strip_default_context(subject: &str) -> &str {
    subject.strip_prefix(names::DEFAULT_CONTEXT_PREFIX).unwrap_or(subject)
}

pub(crate) fn schema_type(format: Format) -> SchemaType {
    match format {
        Format::Avro => SchemaType::Avro,
        Format::Protobuf => SchemaType::Protobuf,
        Format::Json => SchemaType::Json,
    }
}
