//! Brings a schema's JSON into one form: the members that Java keeps, in the order in which it prints them, with every name resolved.
//!
//! In that form a type's name and each reference to it is `namespace.name`, also if the namespace is empty, and there is no member `namespace`.
//! An alias has a dot only if it is in another namespace than its type. A primitive without properties is a string.

use std::collections::HashSet;

use super::{
    names::{NAME_BYTES_MAX, PRIMITIVES, split},
    tree::{Dialect, Json},
};
use crate::Mismatch;

/// Members that are no custom properties. Java drops them where they mean nothing, so its clients look the schema up without them.
const RESERVED: [&str; 10] =
    ["type", "name", "namespace", "doc", "aliases", "fields", "symbols", "size", "items", "values"];
const RESERVED_IN_FIELDS: [&str; 6] = ["name", "type", "doc", "default", "order", "aliases"];

type Members = Vec<(String, Json)>;

/// Tidies schemas that may refer to the types of earlier ones.
#[derive(Default)]
pub(super) struct Tidier {
    defined: HashSet<String>,
}

impl Tidier {
    pub(super) fn tidy(&mut self, text: &str) -> Result<Json, Mismatch> {
        self.schema(
            &Json::parse(text, Dialect::Schema).map_err(|error| Mismatch::new(error.to_string()))?,
            "",
        )
    }

    pub(super) fn defined(&self) -> &HashSet<String> {
        &self.defined
    }

    fn schema(&mut self, json: &Json, space: &str) -> Result<Json, Mismatch> {
        match json {
            Json::String(name) => self.reference(name, space),
            Json::Array(branches) => self.union(branches, space),
            Json::Object(_) => self.object(json, space),
            other => Err(Mismatch::new(format!("{} is no type", other.brief()))),
        }
    }

    fn reference(&self, name: &str, space: &str) -> Result<Json, Mismatch> {
        if PRIMITIVES.contains(&name) {
            return Ok(name.into());
        }
        let known = [qualified(name, space), qualified(name, "")]
            .into_iter()
            .find(|full| self.defined.contains(full));
        known.map(Json::String).ok_or_else(|| {
            Mismatch::new(format!(
                "the type '{name:.200}' is defined neither earlier in the schema nor in a reference"
            ))
        })
    }

    fn union(&mut self, branches: &[Json], space: &str) -> Result<Json, Mismatch> {
        let (mut tidy, mut labels) = (Vec::new(), HashSet::new());
        for branch in branches {
            let branch = self.schema(branch, space)?;
            let Some(label) = branch.as_str().or(branch.text("name")).or(branch.text("type")) else {
                return Err(Mismatch::new("a union has a union as a branch"));
            };
            if !labels.insert(label.to_owned()) {
                return Err(Mismatch::new(format!("a union has {} twice", label.trim_start_matches('.'))));
            }
            tidy.push(branch);
        }
        Ok(Json::Array(tidy))
    }

    fn object(&mut self, json: &Json, space: &str) -> Result<Json, Mismatch> {
        let kind = required_text(json, "type", "a type")?;
        let mut members = vec![member("type", kind.into())];
        match kind {
            "record" | "error" | "enum" | "fixed" => return self.named(json, kind, space),
            "array" | "map" => {
                let key = if kind == "array" { "items" } else { "values" };
                members.push(member(key, self.schema(required(json, key, kind)?, space)?));
            }
            _ if PRIMITIVES.contains(&kind) => {}
            _ => return self.reference(kind, space),
        }
        members.extend(properties(json, &RESERVED));
        Ok(if members.len() == 1 { kind.into() } else { Json::Object(members) })
    }

    fn named(&mut self, json: &Json, kind: &str, space: &str) -> Result<Json, Mismatch> {
        let full = qualified(required_text(json, "name", kind)?, json.text("namespace").unwrap_or(space));
        let (space, simple) = split(&full);
        if full.len() > NAME_BYTES_MAX {
            return Err(Mismatch::new(format!(
                "the full name of {simple:.50} has more than {NAME_BYTES_MAX} bytes"
            )));
        }
        if space.is_empty() && PRIMITIVES.contains(&simple) {
            return Err(Mismatch::new(format!("the name {simple} belongs to a primitive type")));
        }
        self.defined.insert(full.clone());
        let mut members = vec![member("type", kind.into()), member("name", full.as_str().into())];
        members.extend(doc(json));
        let owner = format!("{kind} {simple}");
        match kind {
            "fixed" => members.push(member("size", size(json, &owner)?)),
            "enum" => {
                members
                    .push(member("symbols", Json::Array(required_list(json, "symbols", &owner)?.to_vec())));
                members.extend(json.text("default").map(|symbol| member("default", symbol.into())));
            }
            _ => {
                let mut fields = Vec::new();
                for field in required_list(json, "fields", &owner)? {
                    let name = required_text(field, "name", "a field")?;
                    fields.push(self.field(field, name, space).map_err(|why| why.in_field(name))?);
                }
                members.push(member("fields", Json::Array(fields)));
            }
        }
        members.extend(properties(json, &RESERVED).filter(|(key, _)| kind != "enum" || key != "default"));
        members.extend(aliases(json, Some(space))?);
        Ok(Json::Object(members))
    }

    fn field(&mut self, json: &Json, name: &str, space: &str) -> Result<Json, Mismatch> {
        let schema = self.schema(required(json, "type", "it")?, space)?;
        let mut members: Members = vec![member("name", name.into()), member("type", schema)];
        members.extend(doc(json));
        members.extend(json.get("default").map(|default| member("default", default.clone())));
        members.extend(order(json)?);
        members.extend(aliases(json, None)?);
        members.extend(properties(json, &RESERVED_IN_FIELDS));
        Ok(Json::Object(members))
    }
}

fn qualified(name: &str, space: &str) -> String {
    if name.contains('.') { name.to_owned() } else { format!("{space}.{name}") }
}

fn member(key: &str, value: Json) -> (String, Json) {
    (key.to_owned(), value)
}

fn required<'a>(json: &'a Json, key: &str, owner: &str) -> Result<&'a Json, Mismatch> {
    json.get(key).ok_or_else(|| Mismatch::new(format!("{owner} lacks \"{key}\"")))
}

fn required_text<'a>(json: &'a Json, key: &str, owner: &str) -> Result<&'a str, Mismatch> {
    let value = required(json, key, owner)?;
    value
        .as_str()
        .ok_or_else(|| Mismatch::new(format!("\"{key}\" of {owner} is {}, not a string", value.brief())))
}

fn required_list<'a>(json: &'a Json, key: &str, owner: &str) -> Result<&'a [Json], Mismatch> {
    match required(json, key, owner)? {
        Json::Array(items) => Ok(items),
        other => Err(Mismatch::new(format!("\"{key}\" of {owner} is {}, not an array", other.brief()))),
    }
}

fn properties(json: &Json, reserved: &[&str]) -> impl Iterator<Item = (String, Json)> {
    json.members().iter().filter(|(key, _)| !reserved.contains(&key.as_str())).cloned()
}

fn doc(json: &Json) -> Option<(String, Json)> {
    json.text("doc").map(|doc| member("doc", doc.into()))
}

fn size(json: &Json, owner: &str) -> Result<Json, Mismatch> {
    match required(json, "size", owner)? {
        size @ Json::Number(digits) if digits.parse::<u32>().is_ok_and(|size| size < 1 << 31) => {
            Ok(size.clone())
        }
        other => {
            Err(Mismatch::new(format!("the size of {owner} is {}, not a number of bytes", other.brief())))
        }
    }
}

fn order(json: &Json) -> Result<Option<(String, Json)>, Mismatch> {
    let Some(order) = json.get("order") else { return Ok(None) };
    match order.as_str().map(str::to_lowercase).as_deref() {
        Some("ascending") => Ok(None),
        Some(order @ ("descending" | "ignore")) => Ok(Some(member("order", order.into()))),
        _ => Err(Mismatch::new(format!(
            "the order {} is none of ascending, descending and ignore",
            order.brief()
        ))),
    }
}

/// The aliases of a type in `space`, or of a field.
fn aliases(json: &Json, space: Option<&str>) -> Result<Option<(String, Json)>, Mismatch> {
    if json.get("aliases").is_none() {
        return Ok(None);
    }
    let (mut tidy, mut seen) = (Vec::new(), HashSet::new());
    for alias in required_list(json, "aliases", required_text(json, "name", "it")?)? {
        let alias = alias.as_str().ok_or_else(|| Mismatch::new(format!("{} is no alias", alias.brief())))?;
        let (alias_space, simple) = split(alias);
        let alias = if space == Some(alias_space) { simple } else { alias };
        if seen.insert(alias) {
            tidy.push(alias.into());
        }
    }
    Ok((!tidy.is_empty()).then(|| member("aliases", Json::Array(tidy))))
}
