//! All subschemas that the root contains or reaches, with their references resolved. The root has the index 0.
//!
//! The walk keeps its own queue, so no chain of references costs stack. It passes over keywords of the wrong type: the validator's
//! compiler refuses those.

use std::{collections::HashMap, sync::Arc};

use jsonschema::{Draft, Registry, Uri};
use serde_json::Value;

use super::documents::{Documents, Location, Locations, unresolved_message};
use crate::InvalidSchema;

/// How a keyword holds its subschemas.
#[derive(Clone, Copy)]
enum Holds {
    /// One, or an array of them.
    Listed,
    /// An object of them.
    Named,
}

/// Keywords whose subschemas apply to the same value as the schema that has them.
const IN_PLACE: [(&str, Holds); 9] = [
    ("allOf", Holds::Listed),
    ("anyOf", Holds::Listed),
    ("oneOf", Holds::Listed),
    ("not", Holds::Listed),
    ("if", Holds::Listed),
    ("then", Holds::Listed),
    ("else", Holds::Listed),
    ("dependencies", Holds::Named),
    ("dependentSchemas", Holds::Named),
];

/// Keywords whose subschemas apply to parts of the value.
const NESTED: [(&str, Holds); 10] = [
    ("properties", Holds::Named),
    ("patternProperties", Holds::Named),
    ("additionalProperties", Holds::Listed),
    ("unevaluatedProperties", Holds::Listed),
    ("propertyNames", Holds::Listed),
    ("items", Holds::Listed),
    ("prefixItems", Holds::Listed),
    ("additionalItems", Holds::Listed),
    ("unevaluatedItems", Holds::Listed),
    ("contains", Holds::Listed),
];

/// Keywords whose subschemas apply only where they are referred to.
const DEFINITIONS: [(&str, Holds); 2] = [("definitions", Holds::Named), ("$defs", Holds::Named)];

pub(super) struct Subschema<'a> {
    pub(super) value: &'a Value,
    pub(super) draft: Draft,
    pub(super) location: Location,
    /// The targets of its references; for a dynamic one, the target outside any dynamic scope.
    pub(super) targets: Vec<usize>,
    /// The subschemas within it that apply to the same value.
    pub(super) in_place: Vec<usize>,
    /// Those that apply to parts of the value.
    pub(super) nested: Vec<usize>,
    base: Arc<Uri<String>>,
}

impl<'a> Subschema<'a> {
    /// A keyword's value, if it has an effect: the draft knows it, and no `$ref` of an old draft hides it.
    pub(super) fn get(&self, keyword: &str) -> Option<&'a Value> {
        let value = self.value.get(keyword)?;
        let is_hidden = self.draft <= Draft::Draft7 && keyword != "$ref" && self.value.get("$ref").is_some();
        let has_effect = self.draft.is_known_keyword(keyword) && !is_hidden;
        (has_effect || matches!(keyword, "definitions" | "$defs")).then_some(value)
    }

    fn children(&self, keywords: &[(&str, Holds)]) -> Vec<&'a Value> {
        let mut children = Vec::new();
        for (keyword, holds) in keywords {
            match (self.get(keyword), holds) {
                (Some(Value::Array(listed)), Holds::Listed) => children.extend(listed),
                (Some(one), Holds::Listed) => children.push(one),
                (Some(Value::Object(named)), Holds::Named) => children.extend(named.values()),
                _ => {}
            }
        }
        children.retain(|child| is_schema(child));
        children
    }

    /// Whether it has a keyword that runs the others again, to learn what those evaluate.
    pub(super) fn has_unevaluated(&self) -> bool {
        self.get("unevaluatedProperties").or(self.get("unevaluatedItems")).is_some()
    }

    /// Refuses the schema because of this part.
    pub(super) fn invalid(&self, why: impl std::fmt::Display) -> InvalidSchema {
        InvalidSchema(format!("at {:.300}: {why}", self.location.pointer))
    }
}

fn is_schema(value: &Value) -> bool {
    value.is_object() || value.is_boolean()
}

pub(super) struct Subschemas<'a> {
    pub(super) all: Vec<Subschema<'a>>,
    indexes: HashMap<*const Value, usize>,
    locations: Locations,
}

impl<'a> Subschemas<'a> {
    pub(super) fn resolve(
        documents: &'a Documents,
        registry: &'a Registry<'a>,
    ) -> Result<Self, InvalidSchema> {
        let mut found = Self { all: Vec::new(), indexes: HashMap::new(), locations: documents.locations() };
        let root = documents.root();
        found.add(&root.value, root.draft, Arc::new(root.uri.clone()));
        let mut next = 0;
        while next < found.all.len() {
            found.visit(next, registry)?;
            next += 1;
        }
        Ok(found)
    }

    /// The index of the subschema that a keyword holds.
    pub(super) fn index(&self, value: &Value) -> Option<usize> {
        self.indexes.get(&std::ptr::from_ref(value)).copied()
    }

    fn add(&mut self, value: &'a Value, draft: Draft, base: Arc<Uri<String>>) -> usize {
        *self.indexes.entry(value).or_insert_with(|| {
            // Only the parts of metaschemas have no location.
            let location = self.locations.remove(&std::ptr::from_ref(value));
            let location = location.unwrap_or_else(|| Location { pointer: base.to_string(), ordinal: 0 });
            let draft = Some(draft.detect(value)).filter(|own| *own != Draft::Unknown).unwrap_or(draft);
            self.all.push(Subschema {
                value,
                draft,
                location,
                targets: Vec::new(),
                in_place: Vec::new(),
                nested: Vec::new(),
                base,
            });
            self.all.len() - 1
        })
    }

    fn visit(&mut self, index: usize, registry: &'a Registry<'a>) -> Result<(), InvalidSchema> {
        let schema = &self.all[index];
        let (draft, resolver) = (schema.draft, registry.resolver(Uri::clone(&schema.base)));
        let mut add_children = |keywords: &[(&str, Holds)]| {
            let mut indexes = Vec::new();
            for child in self.all[index].children(keywords) {
                let inner = resolver.in_subresource(draft.create_resource_ref(child));
                let inner = inner.map_err(|error| self.all[index].invalid(unresolved_message(&error)))?;
                indexes.push(self.add(child, draft, inner.base_uri()));
            }
            Ok(indexes)
        };
        let (in_place, nested) = (add_children(&IN_PLACE)?, add_children(&NESTED)?);
        add_children(&DEFINITIONS)?;
        (self.all[index].in_place, self.all[index].nested) = (in_place, nested);
        for keyword in ["$ref", "$dynamicRef", "$recursiveRef"] {
            let schema = &self.all[index];
            let Some(reference) = schema.get(keyword).and_then(Value::as_str) else { continue };
            let refuse = |why: &str| schema.invalid(format_args!("the {keyword} '{reference:.200}' {why}"));
            let resolved = resolver.lookup(reference);
            let resolved =
                resolved.map_err(|error| refuse(&format!("does not resolve: {}", unresolved_message(&error))))?;
            let (value, resolver, draft) = resolved.into_inner();
            if !is_schema(value) {
                return Err(refuse("points at something that is no schema"));
            }
            let target = self.add(value, draft, resolver.base_uri());
            self.all[index].targets.push(target);
        }
        Ok(())
    }
}
