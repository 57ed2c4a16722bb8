//! Parses the schema in a request, and computes its fingerprint.
//!
//! The fingerprint is a SHA-256 hash of the schema type, the canonical text, the references with the GUIDs of their targets, the metadata
//! and the rule set. A stored schema keeps its fingerprint. If a later release computes a different canonical text, the schema is still
//! found within its subject by comparing the stored text. If that fails too, registering the schema again creates a new version.

use std::{collections::BTreeMap, sync::Arc};

use klamm_registry::{
    CONTENT_BYTES_MAX, Content, Format, Guid, Reference, Registry, RequestedVersion, Version, names,
};
use klamm_schema::{
    Import, Schema, SchemaType,
    limits::{IMPORTS_MAX, SCHEMA_BYTES_MAX},
};
use serde::Deserialize;
use serde_json::{Value, value::RawValue};
use sha2::{Digest as _, Sha256};

use crate::{
    body::JsonBody,
    cache::schema_type,
    call::{RequestContext, find_version},
    error::{Code, Error, Result},
    host::Action,
};

const REFERENCE_NAME_BYTES_MAX: usize = 1024;
/// The size limit in bytes of each of the fields `metadata` and `ruleSet`.
const METADATA_OR_RULE_SET_BYTES_MAX: usize = 128 << 10;
/// The maximum number of a subject's newest versions that are compared in other ways when no fingerprint matches.
pub(crate) const COMPARED_VERSIONS_MAX: usize = 1000;

#[derive(Deserialize)]
struct SubmittedReference {
    name: String,
    subject: String,
    version: i32,
}

/// The body of a request that registers a schema, looks it up, or tests its compatibility.
pub(crate) struct SubmittedSchema {
    format: Format,
    /// Empty if the request has no schema.
    text: String,
    references: Vec<SubmittedReference>,
    /// `None` inherits the metadata of the subject's latest version. `Some(None)` stands for an empty object, which does not inherit.
    metadata: Option<Option<String>>,
    rule_set: Option<Option<String>>,
    pub(crate) id: Option<i32>,
    /// The GUID to import. Outside an import it is ignored, because clients may send back the GUID of an earlier response.
    pub(crate) guid: Option<Guid>,
    pub(crate) version: RequestedVersion,
}

/// A submitted schema after it was parsed and its references were resolved against an image.
pub(crate) struct CandidateSchema {
    pub(crate) schema: Arc<Schema>,
    /// The content that would be stored if the schema became a new version.
    pub(crate) content: Arc<Content>,
    /// The forms in which a subject may already have this schema, closest match first: normalized and original, each without and with
    /// inherited metadata and rules.
    pub(crate) forms: Vec<SchemaForm>,
    /// The GUID of each form in the subject.
    pub(crate) matches: Vec<Guid>,
    pub(crate) is_normalized: bool,
}

#[derive(Clone)]
pub(crate) struct SchemaForm {
    pub(crate) schema: Arc<Schema>,
    pub(crate) content: Arc<Content>,
}

impl CandidateSchema {
    /// Applies the stricter validation for new schemas, if `subject` has `validateNewSchemas`. Imports skip it.
    pub(crate) fn check_as_new(&self, registry: &Registry, subject: &str) -> Result<()> {
        if registry.strictness(subject) != Some(true) {
            return Ok(());
        }
        self.schema.check_as_new().map_err(|reason| {
            Code::InvalidSchema.with(format!("Invalid schema: {reason} (the subject has validateNewSchemas)"))
        })
    }
}

impl SubmittedSchema {
    pub(crate) fn parse(body: &[u8]) -> Result<Self> {
        Some(Self::parse_registration(body)?).filter(Self::has_schema).ok_or_else(missing_schema)
    }

    /// Like `parse`, but metadata or rules may come without a schema. [`Self::with_schema_of`] then completes them.
    pub(crate) fn parse_registration(body: &[u8]) -> Result<Self> {
        let invalid = Code::InvalidSchema;
        let mut body = JsonBody::parse(body)?;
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
            text: text.unwrap_or_default(),
            references: body.take("references", invalid)?.unwrap_or_default(),
            metadata: take_json_object(&mut body, "metadata")?,
            rule_set: take_json_object(&mut body, "ruleSet")?,
            id: body.take("id", invalid)?.filter(|id| *id >= 0),
            guid: match body.take::<String>("guid", invalid)?.filter(|text| !text.is_empty()) {
                Some(text) => {
                    let guid = text.parse::<klamm_schema::Guid>();
                    Some(
                        guid.map_err(|reason| {
                            invalid.with(format!("the field 'guid' is malformed: {reason}"))
                        })?
                        .0,
                    )
                }
                None => None,
            },
            version: match body.take("version", Code::InvalidVersion)? {
                None | Some(0) => RequestedVersion::Any,
                Some(-1) => RequestedVersion::Latest,
                Some(number @ 1..) => RequestedVersion::Number(number),
                Some(number) => {
                    return Err(Code::InvalidVersion.with(format!("there is no version {number}")));
                }
            },
        };
        if !submitted.has_schema() && submitted.inherits_metadata_and_rule_set() == (true, true) {
            return Err(missing_schema());
        }
        body.finish(&["subject", "ts", "deleted", "maxId"])?;
        check_size("the schema", submitted.text.len(), SCHEMA_BYTES_MAX)?;
        if submitted.references.len() > IMPORTS_MAX {
            return Err(invalid.with(format!("the schema refers to more than {IMPORTS_MAX} others")));
        }
        Ok(submitted)
    }

    pub(crate) fn has_schema(&self) -> bool {
        !self.text.is_empty()
    }

    /// Returns this request with the schema, type and references of `latest`, and with its metadata or rules if the request lacks them.
    pub(crate) fn with_schema_of(&self, latest: Option<&Version>) -> Result<Self> {
        let content = &latest.ok_or_else(missing_schema)?.content;
        let reference = |stored: &Reference| SubmittedReference {
            name: stored.name.clone(),
            subject: stored.subject.clone(),
            version: stored.version,
        };
        Ok(Self {
            format: content.format,
            text: content.text.clone(),
            references: content.references.iter().map(reference).collect(),
            metadata: self.metadata.clone().or_else(|| Some(content.metadata.clone())),
            rule_set: self.rule_set.clone().or_else(|| Some(content.rule_set.clone())),
            ..*self
        })
    }

    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    pub(crate) fn has_references(&self) -> bool {
        !self.references.is_empty()
    }

    /// Returns whether the metadata and the rule set, respectively, are inherited from the latest version.
    pub(crate) fn inherits_metadata_and_rule_set(&self) -> (bool, bool) {
        (self.metadata.is_none(), self.rule_set.is_none())
    }

    /// Returns whether this is a JSON Schema and `subject` has a version with the same JSON value, ignoring formatting.
    fn has_equal_json_version_in(&self, registry: &Registry, subject: &str) -> bool {
        let json = |text: &str| serde_json::from_str::<Value>(text).ok();
        let own = json(&self.text).filter(|_| self.format == Format::Json);
        own.is_some() && registry.versions(subject).any(|version| json(&version.content.text) == own)
    }

    /// Parses the schema for `subject`, and resolves its references. Missing metadata and rules are inherited from `latest`. References may
    /// point to soft-deleted versions if `include_deleted` is true.
    pub(crate) fn to_candidate(
        &self,
        call: &RequestContext,
        registry: &Registry,
        subject: &str,
        latest: Option<&Version>,
        include_deleted: bool,
    ) -> Result<CandidateSchema> {
        let invalid = |reason: String| Code::InvalidSchema.with(format!("Invalid schema: {reason}"));
        let mut references =
            self.resolve_references(call, registry, names::split(subject).0, include_deleted)?;
        let imports =
            call.host.schemas().imports(registry, &references).map_err(|error| invalid(error.to_string()))?;
        call.require_readable_references(registry, &references)?;
        let parse = |text: &str, imports: Vec<Import>| {
            let kind = schema_type(self.format);
            let parsed = match Schema::parse_new(kind, text, imports.clone()) {
                // The limits for new schemas must not reject a schema that was registered before those limits existed.
                Err(_) if self.has_equal_json_version_in(registry, subject) => {
                    Schema::parse(kind, text, imports)
                }
                // The same holds for Protobuf's rules, which bound no cost. So the text can be parsed before it is compared.
                Err(error) if self.format == Format::Protobuf => {
                    let is_registered = |schema: &Schema| {
                        registry.versions(subject).any(|version| version.content.text == schema.text())
                    };
                    Schema::parse(kind, text, imports).ok().filter(is_registered).ok_or(error)
                }
                parsed => parsed,
            };
            parsed.map_err(|error| invalid(error.0))
        };
        let own = [self.metadata.clone().flatten(), self.rule_set.clone().flatten()];
        let inherited = [
            self.metadata.clone().unwrap_or_else(|| latest?.content.metadata.clone()),
            self.rule_set.clone().unwrap_or_else(|| latest?.content.rule_set.clone()),
        ];
        let forms_of = |schema: Schema, references: &[Reference]| {
            let (canonical, schema) = (schema.canonical(), Arc::new(schema));
            [&own, &inherited].map(|opaque| SchemaForm {
                content: Arc::new(self.content(&schema, &canonical, references, opaque)),
                schema: schema.clone(),
            })
        };
        let mut forms = Vec::from(forms_of(parse(&self.text, imports.clone())?, &references));
        let is_normalized = call.query.normalize || registry.normalize(subject) == Some(true);
        if is_normalized {
            references.sort_by(|a, b| a.name.cmp(&b.name));
            references.dedup();
            let normalized = parse(&forms[0].schema.normalized(), imports)?;
            forms.splice(..0, forms_of(normalized, &references));
        }
        // A new version gets the second form, which has the inherited metadata and rules.
        let SchemaForm { schema, content } = forms[1].clone();
        let matches = forms.iter().map(|form| stored_guid(registry, subject, &form.content)).collect();
        check_size("the schema as it is stored", content.text.len(), SCHEMA_BYTES_MAX)?;
        check_size(
            "the schema with its references' names, metadata and rules",
            content.bytes(),
            CONTENT_BYTES_MAX,
        )?;
        Ok(CandidateSchema { schema, content, matches, forms, is_normalized })
    }

    fn resolve_references(
        &self,
        call: &RequestContext,
        registry: &Registry,
        context: &str,
        include_deleted: bool,
    ) -> Result<Vec<Reference>> {
        let mut guid_by_name = BTreeMap::new();
        let resolve = |SubmittedReference { name, subject, version }: &SubmittedReference| {
            let invalid = |reason: &str| {
                Code::InvalidSchema.with(format!("Invalid schema: the reference '{name:.100}' {reason}"))
            };
            if name.is_empty() || name.len() > REFERENCE_NAME_BYTES_MAX {
                return Err(invalid(&format!("needs a name of 1 to {REFERENCE_NAME_BYTES_MAX} bytes")));
            }
            let target = names::qualify(context, subject);
            names::check_subject(&target)
                .map_err(|reason| invalid(&format!("names no subject: {reason}")))?;
            call.require(Action::Read, &target)?;
            let found = find_version(
                registry,
                &target,
                Some(*version).filter(|number| *number != -1),
                include_deleted,
            )
            .map_err(|_| {
                invalid(&format!("names version {version} of subject '{target}', which does not exist"))
            })?;
            let guid = found.content.guid();
            if guid_by_name.insert(name.clone(), guid).is_some_and(|other| other != guid) {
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
            add(json.as_deref().map(canonical_json).unwrap_or_default().as_bytes());
        }
        for reference in references {
            [
                reference.name.as_bytes(),
                reference.subject.as_bytes(),
                &reference.version.to_be_bytes(),
                &reference.guid,
            ]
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

/// Returns the GUID under which `subject` stores `content`, which differs from the computed GUID if another release fingerprinted it.
/// Returns the computed GUID if the subject does not have the schema.
fn stored_guid(registry: &Registry, subject: &str, content: &Content) -> Guid {
    if registry.uses_in_subject(content.guid(), subject).next().is_some() {
        return content.guid();
    }
    let mut stored =
        registry.versions(subject).rev().take(COMPARED_VERSIONS_MAX).map(|version| &*version.content);
    stored.find(|stored| equal_except_fingerprint(stored, content)).unwrap_or(content).guid()
}

/// Returns whether two contents are equal in everything except their fingerprints.
pub(crate) fn equal_except_fingerprint(a: &Content, b: &Content) -> bool {
    (a.format, &a.text, &a.references, &a.metadata, &a.rule_set)
        == (b.format, &b.text, &b.references, &b.metadata, &b.rule_set)
}

/// Takes a field that holds a JSON object, and returns its text unchanged. Returns `None` if the field is absent or null, and `Some(None)`
/// if the object is empty.
fn take_json_object(body: &mut JsonBody, name: &str) -> Result<Option<Option<String>>> {
    let Some(raw) = body.take::<&RawValue>(name, Code::InvalidSchema)? else { return Ok(None) };
    check_size(&format!("the field '{name}'"), raw.get().len(), METADATA_OR_RULE_SET_BYTES_MAX)?;
    match serde_json::from_str(raw.get()) {
        Ok(Value::Object(fields)) => Ok(Some((!fields.is_empty()).then(|| raw.get().to_owned()))),
        Ok(_) => Err(Code::InvalidSchema.with(format!("the field '{name}' is not a JSON object"))),
        Err(error) => Err(Code::InvalidSchema.with(format!("the field '{name}' is malformed: {error}"))),
    }
}

/// Returns the JSON text with sorted keys and without white space, so that formatting does not affect the fingerprint.
fn canonical_json(json: &str) -> String {
    let Ok(mut value) = serde_json::from_str::<Value>(json) else { return json.to_owned() };
    value.sort_all_objects();
    value.to_string()
}

fn missing_schema() -> Error {
    Code::InvalidSchema.with("the field 'schema' is missing or empty")
}

fn check_size(description: &str, bytes: usize, bytes_max: usize) -> Result<()> {
    match bytes > bytes_max {
        true => Err(Code::SchemaTooLarge
            .with(format!("{description} has {bytes} bytes, and the limit is {bytes_max}"))),
        false => Ok(()),
    }
}
