//! The schema of a request, and its identity.
//!
//! The fingerprint is a SHA-256 over the type, the canonical text, the references with the contents that they name, the metadata and the rules.
//! A stored schema keeps its fingerprint. If a release has another canonical text for it, its subject still finds it by the stored text; where
//! that fails too, registering it again makes a new version.

use std::{collections::BTreeMap, sync::Arc};

use klamm_registry::{CONTENT_BYTES_MAX, Content, Format, Guid, Reference, Registry, Version, Wanted, names};
use klamm_schema::{
    Import, Schema, SchemaType,
    limits::{IMPORTS_MAX, SCHEMA_BYTES_MAX},
};
use serde::Deserialize;
use serde_json::{Value, value::RawValue};
use sha2::{Digest as _, Sha256};

use crate::{
    body::Body,
    cache::schema_type,
    call::{Call, find_version},
    error::{Code, Result},
    host::Action,
};

const REFERENCE_NAME_BYTES_MAX: usize = 1024;
/// The bytes of `metadata`, and those of `ruleSet`.
const OPAQUE_BYTES_MAX: usize = 128 << 10;
/// How many of a subject's newest versions are compared by their stored text.
const COMPARED_MAX: usize = 1000;

#[derive(Deserialize)]
struct WrittenReference {
    name: String,
    subject: String,
    version: i32,
}

/// The body of a registration, a lookup or a test of compatibility.
pub(crate) struct Submitted {
    format: Format,
    text: String,
    references: Vec<WrittenReference>,
    /// None inherits those of the latest version. An empty object, `Some(None)`, does not.
    metadata: Option<Option<String>>,
    rule_set: Option<Option<String>>,
    pub(crate) id: Option<i32>,
    /// It counts only in an import. Elsewhere it is a part of a response that was sent back.
    pub(crate) guid: Option<Guid>,
    pub(crate) version: Wanted,
}

/// A submitted schema, parsed against an image.
pub(crate) struct Candidate {
    pub(crate) schema: Schema,
    /// What a new version would have.
    pub(crate) content: Arc<Content>,
    /// The contents of the versions that count as this schema, the closest match first: with and without what it inherits, and normalized or not.
    pub(crate) matches: Vec<Guid>,
}

impl Candidate {
    /// Refuses what only an import may bring.
    pub(crate) fn check_as_new(&self) -> Result<()> {
        self.schema.check_as_new().map_err(|why| Code::InvalidSchema.with(format!("Invalid schema: {why}")))
    }
}

impl Submitted {
    pub(crate) fn parse(body: &[u8]) -> Result<Self> {
        let invalid = Code::InvalidSchema;
        let mut body = Body::parse(body)?;
        let kind = body.take::<String>("schemaType", invalid)?.filter(|name| !name.is_empty());
        let format = match kind.map(|name| name.parse()).transpose() {
            Ok(None | Some(SchemaType::Avro)) => Format::Avro,
            Ok(Some(SchemaType::Protobuf)) => Format::Protobuf,
            Ok(Some(SchemaType::Json)) => Format::Json,
            Err(error) => return Err(invalid.with(error.to_string())),
        };
        let text = body.take::<String>("schema", invalid)?.filter(|text| !text.trim().is_empty());
        let submitted = Self {
            format,
            text: text.ok_or_else(|| invalid.with("the field 'schema' is missing or empty"))?,
            references: body.take("references", invalid)?.unwrap_or_default(),
            metadata: opaque(&mut body, "metadata")?,
            rule_set: opaque(&mut body, "ruleSet")?,
            id: body.take("id", invalid)?.filter(|id| *id >= 0),
            guid: match body.take::<String>("guid", invalid)?.filter(|text| !text.is_empty()) {
                Some(text) => {
                    let guid = text.parse::<klamm_schema::Guid>();
                    Some(guid.map_err(|why| invalid.with(format!("the field 'guid' is malformed: {why}")))?.0)
                }
                None => None,
            },
            version: match body.take("version", Code::InvalidVersion)? {
                None | Some(0) => Wanted::Any,
                Some(-1) => Wanted::Latest,
                Some(number @ 1..) => Wanted::Number(number),
                Some(number) => {
                    return Err(Code::InvalidVersion.with(format!("there is no version {number}")));
                }
            },
        };
        body.finish(&["subject", "ts", "deleted", "maxId"])?;
        check_size("the schema", submitted.text.len(), SCHEMA_BYTES_MAX)?;
        if submitted.references.len() > IMPORTS_MAX {
            return Err(invalid.with(format!("the schema refers to more than {IMPORTS_MAX} others")));
        }
        Ok(submitted)
    }

    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    /// Whether the metadata, and whether the rules, are left to the latest version.
    pub(crate) fn inherits(&self) -> (bool, bool) {
        (self.metadata.is_none(), self.rule_set.is_none())
    }

    /// Whether the subject has a version with the same JSON, however it is formatted.
    fn is_json_version_of(&self, registry: &Registry, subject: &str) -> bool {
        let json = |text: &str| serde_json::from_str::<Value>(text).ok();
        let own = json(&self.text).filter(|_| self.format == Format::Json);
        own.is_some() && registry.versions(subject).any(|version| json(&version.content.text) == own)
    }

    /// Parses it for `subject`. It inherits from `latest`. With `deleted`, it may refer to soft-deleted versions.
    pub(crate) fn candidate(
        &self,
        call: &Call,
        registry: &Registry,
        subject: &str,
        latest: Option<&Version>,
        deleted: bool,
    ) -> Result<Candidate> {
        let invalid = |why: String| Code::InvalidSchema.with(format!("Invalid schema: {why}"));
        let mut references = self.resolve(call, registry, names::split(subject).0, deleted)?;
        let imports =
            call.host.schemas().imports(registry, &references).map_err(|error| invalid(error.to_string()))?;
        call.require_references(registry, &references)?;
        let parse = |text: &str, imports: Vec<Import>| {
            let kind = schema_type(self.format);
            let parsed = match Schema::parse_new(kind, text, imports.clone()) {
                // The limits for new schemas must not lock out the clients of a version that predates them.
                Err(_) if self.is_json_version_of(registry, subject) => Schema::parse(kind, text, imports),
                parsed => parsed,
            };
            parsed.map_err(|error| invalid(error.0))
        };
        let own = [self.metadata.clone().flatten(), self.rule_set.clone().flatten()];
        let inherited = [
            self.metadata.clone().unwrap_or_else(|| latest?.content.metadata.clone()),
            self.rule_set.clone().unwrap_or_else(|| latest?.content.rule_set.clone()),
        ];
        let contents = |schema: &Schema, references: &[Reference]| {
            let canonical = schema.canonical();
            [&inherited, &own].map(|opaque| self.content(schema, &canonical, references, opaque))
        };
        let mut schema = parse(&self.text, imports.clone())?;
        let [mut content, without] = contents(&schema, &references);
        let mut matches = [&without, &content].map(|it| stored_guid(registry, subject, it)).to_vec();
        if call.query.normalize || registry.normalize(subject) == Some(true) {
            schema = parse(&schema.normalized(), imports)?;
            references.sort_by(|a, b| a.name.cmp(&b.name));
            references.dedup();
            let [normalized, without] = contents(&schema, &references);
            matches.splice(..0, [&without, &normalized].map(|it| stored_guid(registry, subject, it)));
            content = normalized;
        }
        check_size("the schema as it is stored", content.text.len(), SCHEMA_BYTES_MAX)?;
        check_size(
            "the schema with its references' names, metadata and rules",
            content.bytes(),
            CONTENT_BYTES_MAX,
        )?;
        Ok(Candidate { schema, content: Arc::new(content), matches })
    }

    fn resolve(
        &self,
        call: &Call,
        registry: &Registry,
        context: &str,
        deleted: bool,
    ) -> Result<Vec<Reference>> {
        let mut named = BTreeMap::new();
        let resolve = |WrittenReference { name, subject, version }: &WrittenReference| {
            let invalid = |why: &str| {
                Code::InvalidSchema.with(format!("Invalid schema: the reference '{name:.100}' {why}"))
            };
            if name.is_empty() || name.len() > REFERENCE_NAME_BYTES_MAX {
                return Err(invalid(&format!("needs a name of 1 to {REFERENCE_NAME_BYTES_MAX} bytes")));
            }
            let target = names::qualify(context, subject);
            names::check_subject(&target).map_err(|why| invalid(&format!("names no subject: {why}")))?;
            call.require(Action::Read, &target)?;
            let found =
                find_version(registry, &target, Some(*version).filter(|number| *number != -1), deleted)
                    .map_err(|_| {
                        invalid(&format!(
                            "names version {version} of subject '{target}', which does not exist"
                        ))
                    })?;
            let guid = found.content.guid();
            if named.insert(name.clone(), guid).is_some_and(|other| other != guid) {
                return Err(invalid("names two schemas"));
            }
            Ok(Reference { name: name.clone(), subject: subject.clone(), version: found.number, guid })
        };
        self.references.iter().map(resolve).collect()
    }

    fn content(
        &self,
        schema: &Schema,
        canonical: &str,
        references: &[Reference],
        opaque: &[Option<String>; 2],
    ) -> Content {
        let mut hash = Sha256::new();
        let mut add = |part: &[u8]| {
            hash.update((part.len() as u64).to_be_bytes());
            hash.update(part);
        };
        add(schema.kind().name().as_bytes());
        add(canonical.as_bytes());
        for json in opaque {
            add(json.as_deref().map(sorted).unwrap_or_default().as_bytes());
        }
        for to in references {
            [to.name.as_bytes(), to.subject.as_bytes(), &to.version.to_be_bytes(), &to.guid]
                .into_iter()
                .for_each(&mut add);
        }
        let [metadata, rule_set] = opaque.clone();
        Content {
            fingerprint: hash.finalize().into(),
            format: self.format,
            text: schema.text().to_owned(),
            references: references.to_vec(),
            metadata,
            rule_set,
        }
    }
}

/// The GUID by which `subject` has a content, if it has it.
fn stored_guid(registry: &Registry, subject: &str, content: &Content) -> Guid {
    if registry.uses_by(content.guid(), subject).next().is_some() {
        return content.guid();
    }
    let mut stored = registry.versions(subject).rev().take(COMPARED_MAX).map(|version| &*version.content);
    stored.find(|stored| is_written_alike(stored, content)).unwrap_or(content).guid()
}

/// Whether two contents differ in nothing but their fingerprints.
pub(crate) fn is_written_alike(a: &Content, b: &Content) -> bool {
    (a.format, &a.text, &a.references, &a.metadata, &a.rule_set)
        == (b.format, &b.text, &b.references, &b.metadata, &b.rule_set)
}

/// A field with a JSON object that is kept as it was written.
fn opaque(body: &mut Body, name: &str) -> Result<Option<Option<String>>> {
    let Some(raw) = body.take::<&RawValue>(name, Code::InvalidSchema)? else { return Ok(None) };
    check_size(&format!("the field '{name}'"), raw.get().len(), OPAQUE_BYTES_MAX)?;
    match serde_json::from_str(raw.get()) {
        Ok(Value::Object(fields)) => Ok(Some((!fields.is_empty()).then(|| raw.get().to_owned()))),
        Ok(_) => Err(Code::InvalidSchema.with(format!("the field '{name}' is no JSON object"))),
        Err(error) => Err(Code::InvalidSchema.with(format!("the field '{name}' is malformed: {error}"))),
    }
}

/// JSON without its layout and the order of its keys.
fn sorted(json: &str) -> String {
    let Ok(mut value) = serde_json::from_str::<Value>(json) else { return json.to_owned() };
    value.sort_all_objects();
    value.to_string()
}

fn check_size(what: &str, bytes: usize, bytes_max: usize) -> Result<()> {
    match bytes > bytes_max {
        true => {
            Err(Code::SchemaTooLarge.with(format!("{what} has {bytes} bytes, and the limit is {bytes_max}")))
        }
        false => Ok(()),
    }
}
