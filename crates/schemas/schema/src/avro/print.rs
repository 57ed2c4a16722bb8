//! A tidy schema as compact text. A type that is defined twice is printed once, and then by its name.

use std::collections::HashSet;

use super::{
    names::{PRIMITIVES, split},
    tree::Json,
};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Style {
    /// As Java prints it: names are relative to the enclosing namespace, and properties keep their order.
    Java,
    /// Full names, sorted properties and aliases, one spelling for each fraction, and only the name of a type that an import defines.
    Normalized,
}

/// The members that come first in the normalized form, in their order.
const LEADING: [&str; 8] = ["name", "type", "namespace", "fields", "symbols", "items", "values", "size"];

/// `imported` has the names of the types that imports define.
pub(super) fn print(schema: &Json, imported: &HashSet<String>, style: Style) -> String {
    Printer { imported, printed: HashSet::new(), style }.schema(schema, "").to_string()
}

struct Printer<'a> {
    imported: &'a HashSet<String>,
    printed: HashSet<&'a str>,
    style: Style,
}

impl<'a> Printer<'a> {
    fn schema(&mut self, json: &'a Json, outer: &str) -> Json {
        match (json, json.text("name")) {
            (Json::String(name), _) => self.reference(name, outer),
            (Json::Array(branches), _) => {
                Json::Array(branches.iter().map(|each| self.schema(each, outer)).collect())
            }
            (_, Some(name)) if self.style == Style::Normalized && self.imported.contains(name) => {
                self.reference(name, outer)
            }
            (_, Some(name)) if !self.printed.insert(name) => self.reference(name, outer),
            (_, name) => self.definition(json, name, outer),
        }
    }

    fn is_known(&self, name: &str) -> bool {
        self.imported.contains(name) || self.printed.contains(name)
    }

    fn reference(&self, name: &str, outer: &str) -> Json {
        let (space, simple) = split(name);
        let is_short = match space {
            "" => {
                outer.is_empty() || PRIMITIVES.contains(&name) || !self.is_known(&format!("{outer}.{simple}"))
            }
            _ => self.style == Style::Java && space == outer && !PRIMITIVES.contains(&simple),
        };
        Json::from(if is_short { simple } else { name })
    }

    fn definition(&mut self, json: &'a Json, name: Option<&str>, outer: &str) -> Json {
        let (space, simple) = name.map_or((outer, ""), split);
        let mut members = Vec::new();
        for (key, value) in json.members() {
            let value = match key.as_str() {
                "name" if self.style == Style::Java || space.is_empty() => {
                    members.push((key.clone(), simple.into()));
                    members.extend((space != outer).then(|| ("namespace".to_owned(), space.into())));
                    continue;
                }
                "items" | "values" => self.schema(value, space),
                "fields" => Json::Array(value.items().iter().map(|field| self.field(field, space)).collect()),
                _ => self.member(key, value),
            };
            members.push((key.clone(), value));
        }
        self.object(members)
    }

    fn field(&mut self, json: &'a Json, space: &str) -> Json {
        let mut members = Vec::new();
        for (key, value) in json.members() {
            members.push((
                key.clone(),
                if key == "type" { self.schema(value, space) } else { self.member(key, value) },
            ));
        }
        self.object(members)
    }

    fn member(&self, key: &str, value: &Json) -> Json {
        let mut value = value.clone();
        match (self.style, &mut value) {
            (Style::Java, _) => {}
            (Style::Normalized, Json::Array(aliases)) if key == "aliases" => {
                aliases.sort_by(|a, b| a.as_str().cmp(&b.as_str()));
            }
            (Style::Normalized, value) => normalize(value),
        }
        value
    }

    fn object(&self, mut members: Vec<(String, Json)>) -> Json {
        if self.style == Style::Normalized {
            let rank = |key: &str| LEADING.iter().position(|each| *each == key).unwrap_or(LEADING.len());
            members.sort_by(|(a, _), (b, _)| (rank(a), a).cmp(&(rank(b), b)));
        }
        Json::Object(members)
    }
}

/// Clients read a fraction as a double, and print it in their own way.
fn normalize(json: &mut Json) {
    match json {
        Json::Number(digits) if digits.contains(['.', 'e', 'E']) => {
            if let Some(number) = digits.parse().ok().and_then(serde_json::Number::from_f64) {
                *digits = number.to_string();
            }
        }
        Json::Array(items) => items.iter_mut().for_each(normalize),
        Json::Object(members) => {
            members.sort_by(|(a, _), (b, _)| a.cmp(b));
            members.iter_mut().for_each(|(_, value)| normalize(value));
        }
        _ => {}
    }
}
