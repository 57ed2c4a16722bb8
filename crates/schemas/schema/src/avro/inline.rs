//! Replaces the names of imported types in a tidied schema (see `tidy`) with their definitions.
//!
//! As in Java, a type is defined at its first use and named after that. If a type has several definitions, the first one in dependency
//! order is used.

use std::collections::{HashMap, HashSet};

use super::tree::Json;
use crate::{InvalidSchema, limits::RESOLVED_DEPTH_MAX};

/// Returns `root` with the definitions of all types that it uses from `imports`.
pub(super) fn inline(imports: &[Json], root: &Json) -> Result<Json, InvalidSchema> {
    let mut inliner = Inliner::default();
    imports.iter().chain([root]).for_each(|schema| inliner.collect_definitions(schema));
    inliner.inline_type(root, 0)
}

#[derive(Default)]
struct Inliner<'a> {
    definitions: HashMap<&'a str, &'a Json>,
    /// The types that the output already defines.
    written: HashSet<&'a str>,
}

impl<'a> Inliner<'a> {
    fn collect_definitions(&mut self, json: &'a Json) {
        if let Some(name) = json.text("name") {
            self.definitions.entry(name).or_insert(json);
        }
        let field_types = json.list("fields").iter().filter_map(|field| field.get("type"));
        for inner in field_types.chain(json.items()).chain(json.get("items")).chain(json.get("values")) {
            self.collect_definitions(inner);
        }
    }

    fn inline_type(&mut self, json: &'a Json, depth: usize) -> Result<Json, InvalidSchema> {
        if depth > RESOLVED_DEPTH_MAX {
            return Err(InvalidSchema(format!(
                "the schema nests deeper than {RESOLVED_DEPTH_MAX} types when its references are written out"
            )));
        }
        let name = json.as_str().or(json.text("name"));
        let definition = match name.and_then(|name| self.definitions.get_key_value(name)) {
            Some((name, _)) if !self.written.insert(name) => return Ok(Json::from(*name)),
            Some((_, definition)) => definition,
            None => json,
        };
        match definition {
            Json::Array(branches) => {
                let branches = branches.iter().map(|branch| self.inline_type(branch, depth + 1));
                branches.collect::<Result<_, _>>().map(Json::Array)
            }
            Json::Object(_) => map_members(definition, |key, value| match key {
                "items" | "values" => self.inline_type(value, depth + 1),
                "fields" => self.inline_fields(value.items(), depth + 1),
                _ => Ok(value.clone()),
            }),
            primitive => Ok(primitive.clone()),
        }
    }

    fn inline_fields(&mut self, fields: &'a [Json], depth: usize) -> Result<Json, InvalidSchema> {
        let mut inlined = Vec::new();
        for field in fields {
            inlined.push(map_members(field, |key, value| match key {
                "type" => self.inline_type(value, depth),
                _ => Ok(value.clone()),
            })?);
        }
        Ok(Json::Array(inlined))
    }
}

fn map_members<'a>(
    object: &'a Json,
    mut map: impl FnMut(&str, &'a Json) -> Result<Json, InvalidSchema>,
) -> Result<Json, InvalidSchema> {
    let mut members = Vec::new();
    for (key, value) in object.members() {
        members.push((key.clone(), map(key, value)?));
    }
    Ok(Json::Object(members))
}
