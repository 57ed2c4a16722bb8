//! A schema and its imports as documents that `jsonschema` can resolve without retrieving anything.
//!
//! Each document gets a draft and a URI of its own, and each `$ref` that names an import is rewritten to that URI. So a name need not be
//! a URL, and two versions of a schema may share a name or an `$id`. Only the values change, never the text that is stored.

use std::collections::{HashMap, HashSet};

use jsonschema::{Draft, ReferencingError, Registry, Uri, uri};
use serde_json::Value;

use super::syntax::{self, Tree};
use crate::{InvalidSchema, limits::JSON_POINTER_BYTES_MAX};

/// The base of documents without an `$id`.
const BASE: &str = "json-schema:///";
const DEFAULT_DRAFT: &str = "http://json-schema.org/draft-07/schema#";

/// A schema's text.
pub(crate) struct Source<'a> {
    /// What its referrer calls it; empty for the root.
    pub(crate) name: &'a str,
    pub(crate) text: &'a str,
    /// The indexes of the imports that it refers to directly.
    pub(crate) imports: &'a [usize],
}

pub(super) struct Document {
    name: String,
    pub(super) tree: Tree,
    pub(super) value: Value,
    pub(super) draft: Draft,
    pub(super) uri: Uri<String>,
    /// The URI that it claims, which another document may have taken.
    base: Uri<String>,
}

/// The root, then its imports.
pub(super) struct Documents(Vec<Document>);

/// Where a value is written.
pub(super) struct Location {
    /// A JSON pointer, behind the name of the import.
    pub(super) pointer: String,
    /// It grows in the order of the text.
    pub(super) ordinal: usize,
}

/// The locations of objects and booleans, by their addresses.
pub(super) type Locations = HashMap<*const Value, Location>;

impl Documents {
    pub(super) fn read(root: &Source, imports: &[Source]) -> Result<Self, InvalidSchema> {
        let sources = || std::iter::once(root).chain(imports);
        let mut taken = HashSet::new();
        let mut documents =
            sources().map(|source| Document::read(source, &mut taken)).collect::<Result<Vec<_>, _>>()?;
        // A `$ref` may grow by the URI of any import.
        let uri_bytes = documents.iter().map(|document| document.base.as_str().len()).max().unwrap_or(0);
        let pointer_bytes: usize =
            documents.iter().map(|it| weigh(&it.value, it.name.len() + uri_bytes)).sum();
        if pointer_bytes > JSON_POINTER_BYTES_MAX {
            return Err(InvalidSchema(format!(
                "the JSON pointers and ids of all values have more than {JSON_POINTER_BYTES_MAX} bytes: use shorter names or less nesting"
            )));
        }
        let uris: Vec<_> = documents[1..].iter().map(|document| document.uri.to_string()).collect();
        let named = |index: usize| (split(imports[index].name).0, uris[index].as_str());
        let indirect: HashMap<_, _> = (0..imports.len()).map(named).collect();
        for (document, source) in documents.iter_mut().zip(sources()) {
            let base = &document.base;
            let key = |name: &str| resolve(base, name).map_or_else(|| name.to_owned(), Uri::into_string);
            let direct = source.imports.iter().map(|index| named(*index));
            let direct: HashMap<_, _> = direct.map(|(name, uri)| (key(name), uri)).collect();
            redirect(&mut document.value, &|name| direct.get(&key(name)).or(indirect.get(name)).copied());
        }
        Ok(Self(documents))
    }

    pub(super) fn root(&self) -> &Document {
        &self.0[0]
    }

    /// It holds these documents and the drafts' metaschemas, and has no retriever.
    pub(super) fn registry(&self) -> Result<Registry<'_>, InvalidSchema> {
        let resources = self.0.iter().map(|it| (it.uri.as_str(), it.draft.create_resource_ref(&it.value)));
        let registry = Registry::new().extend(resources).and_then(|builder| builder.prepare());
        registry.map_err(|error| InvalidSchema(unresolved(&error)))
    }

    pub(super) fn locations(&self) -> Locations {
        let mut locations = Locations::new();
        for document in &self.0 {
            locate(&document.tree, &document.value, format!("{}#", document.name), &mut locations);
        }
        locations
    }
}

impl Document {
    fn read(source: &Source, taken: &mut HashSet<Uri<String>>) -> Result<Self, InvalidSchema> {
        let mut value = syntax::parse(source.text)
            .map_err(|error| InvalidSchema(format!("the schema is not valid JSON: {error}")))?;
        if !value.is_object() && !value.is_boolean() {
            return Err(InvalidSchema("a JSON Schema is an object or a boolean".to_owned()));
        }
        let declared = value["$schema"].as_str().filter(|uri| uri.contains("/draft"));
        let declared = declared.map(Draft::from_schema_uri).filter(|draft| *draft != Draft::Unknown);
        let draft = declared.unwrap_or(Draft::Draft7);
        let default = uri::from_str(BASE).expect("the base is a URI");
        let id = value[draft.id_keyword()].as_str().filter(|id| !id.starts_with('#'));
        let claimed = id.and_then(|id| resolve(&default, split(id).0));
        let base = claimed.clone().unwrap_or_else(|| default.clone());
        let mut uri = base.clone();
        let mut number = taken.len();
        while !taken.insert(uri.clone()) {
            uri = resolve(&default, &format!("?import={number}")).expect("a query is a URI reference");
            number += 1;
        }
        if let Some(members) = value.as_object_mut() {
            if declared.is_none() && members.get("$schema").is_none_or(Value::is_string) {
                members.insert("$schema".to_owned(), DEFAULT_DRAFT.into());
            }
            if claimed.is_some() {
                members.insert(draft.id_keyword().to_owned(), uri.as_str().into());
            }
        }
        let name = format!("{:.200}", split(source.name).0);
        Ok(Self { name, tree: Tree::of_checked(source.text), value, draft, uri, base })
    }
}

/// Why a reference does not resolve.
pub(super) fn unresolved(error: &ReferencingError) -> String {
    match error {
        ReferencingError::Unretrievable { uri, .. } => format!(
            "{:.200} is neither a part of the schema nor one of its references, and schemas are never fetched",
            uri.strip_prefix(BASE).unwrap_or(uri)
        ),
        error => format!("{:.300}", error.to_string()),
    }
}

/// A reference's document and fragment.
fn split(reference: &str) -> (&str, &str) {
    reference.split_at(reference.find('#').unwrap_or(reference.len()))
}

fn resolve(base: &Uri<String>, reference: &str) -> Option<Uri<String>> {
    uri::resolve_against(&base.borrow(), reference).ok()
}

/// Rewrites the references for whose document `import` has a URI.
fn redirect<'a>(schema: &mut Value, import: &impl Fn(&str) -> Option<&'a str>) {
    match schema {
        Value::Array(schemas) => schemas.iter_mut().for_each(|schema| redirect(schema, import)),
        Value::Object(members) => {
            for (keyword, value) in members {
                match (keyword.as_str(), value) {
                    ("const" | "enum" | "default" | "examples", _) => {}
                    ("$ref" | "$dynamicRef", Value::String(reference)) => {
                        let (name, fragment) = split(reference);
                        if let Some(uri) = Some(name).filter(|name| !name.is_empty()).and_then(import) {
                            *reference = format!("{uri}{fragment}");
                        }
                    }
                    (
                        "properties" | "patternProperties" | "definitions" | "$defs" | "dependencies"
                        | "dependentSchemas",
                        Value::Object(schemas),
                    ) => schemas.values_mut().for_each(|schema| redirect(schema, import)),
                    (_, value) => redirect(value, import),
                }
            }
        }
        _ => {}
    }
}

/// The bytes of the absolute locations of a value and all within it. A validator keeps one for each keyword.
fn weigh(value: &Value, prefix_bytes: usize) -> usize {
    let within: usize = match value {
        Value::Array(items) => items.iter().map(|item| weigh(item, prefix_bytes + 2)).sum(),
        Value::Object(members) => {
            let id_bytes: usize =
                ["$id", "id"].iter().filter_map(|id| value[id].as_str()).map(str::len).sum();
            members.iter().map(|(key, value)| weigh(value, prefix_bytes + id_bytes + key.len() + 1)).sum()
        }
        _ => 0,
    };
    prefix_bytes + within
}

fn locate(tree: &Tree, value: &Value, pointer: String, locations: &mut Locations) {
    match tree {
        Tree::Array(items) => {
            for (index, item) in items.iter().enumerate() {
                locate(item, &value[index], format!("{pointer}/{index}"), locations);
            }
        }
        Tree::Object(members) => {
            for (key, member) in members {
                locate(member, &value[key], format!("{pointer}/{}", syntax::segment(key)), locations);
            }
        }
        Tree::Literal(_) | Tree::String(_) => {}
    }
    if value.is_object() || value.is_boolean() {
        locations.insert(value, Location { pointer, ordinal: locations.len() });
    }
}
