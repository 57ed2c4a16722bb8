//! Prints a tidied schema (see `tidy`) as compact JSON. A type that is defined twice is printed in full once, and by its name after that.

use std::collections::HashSet;

use super::{
    names::{PRIMITIVES, split},
    tree::Json,
};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Style {
    /// The form that Java prints: names are relative to the enclosing namespace, and properties keep their order.
    Java,
    /// The normalized form: names are fully qualified, properties and aliases are sorted, each fractional number has one spelling, and a
    /// type that an import defines is printed by name only.
    Normalized,
}

/// The keys that come first in an object of the normalized form, in this order.
const LEADING_KEYS: [&str; 8] = ["name", "type", "namespace", "fields", "symbols", "items", "values", "size"];

/// Prints `schema` in the given style. `imported` holds the names of the types that its imports define.
pub(super) fn print(schema: &Json, imported: &HashSet<String>, style: Style) -> String {
    Printer { imported, printed: HashSet::new(), style }.print_schema(schema, "").to_string()
}

struct Printer<'a> {
    imported: &'a HashSet<String>,
    printed: HashSet<&'a str>,
    style: Style,
}

impl<'a> Printer<'a> {
    fn print_schema(&mut self, json: &'a Json, outer_namespace: &str) -> Json {
        match (json, json.text("name")) {
            (Json::String(name), _) => self.print_reference(name, outer_namespace),
            (Json::Array(branches), _) => {
                Json::Array(branches.iter().map(|each| self.print_schema(each, outer_namespace)).collect())
            }
            (_, Some(name)) if self.style == Style::Normalized && self.imported.contains(name) => {
                self.print_reference(name, outer_namespace)
            }
            (_, Some(name)) if !self.printed.insert(name) => self.print_reference(name, outer_namespace),
            (_, name) => self.print_definition(json, name, outer_namespace),
        }
    }

    fn is_already_defined(&self, name: &str) -> bool {
        self.imported.contains(name) || self.printed.contains(name)
    }

    fn print_reference(&self, name: &str, outer_namespace: &str) -> Json {
        let (namespace, simple) = split(name);
        let is_short = match namespace {
            "" => {
                outer_namespace.is_empty()
                    || PRIMITIVES.contains(&name)
                    || !self.is_already_defined(&format!("{outer_namespace}.{simple}"))
            }
            _ => self.style == Style::Java && namespace == outer_namespace && !PRIMITIVES.contains(&simple),
        };
        Json::from(if is_short { simple } else { name })
    }

    fn print_definition(&mut self, json: &'a Json, name: Option<&str>, outer_namespace: &str) -> Json {
        let (namespace, simple) = name.map_or((outer_namespace, ""), split);
        let mut members = Vec::new();
        for (key, value) in json.members() {
            let value = match key.as_str() {
                "name" if self.style == Style::Java || namespace.is_empty() => {
                    members.push((key.clone(), simple.into()));
                    members.extend(
                        (namespace != outer_namespace).then(|| ("namespace".to_owned(), namespace.into())),
                    );
                    continue;
                }
                "items" | "values" => self.print_schema(value, namespace),
                "fields" => Json::Array(
                    value.items().iter().map(|field| self.print_field(field, namespace)).collect(),
                ),
                _ => self.print_member(key, value),
            };
            members.push((key.clone(), value));
        }
        self.print_object(members)
    }

    fn print_field(&mut self, json: &'a Json, namespace: &str) -> Json {
        let mut members = Vec::new();
        for (key, value) in json.members() {
            members.push((
                key.clone(),
                if key == "type" {
                    self.print_schema(value, namespace)
                } else {
                    self.print_member(key, value)
                },
            ));
        }
        self.print_object(members)
    }

    fn print_member(&self, key: &str, value: &Json) -> Json {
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

    fn print_object(&self, mut members: Vec<(String, Json)>) -> Json {
        if self.style == Style::Normalized {
            let rank =
                |key: &str| LEADING_KEYS.iter().position(|each| *each == key).unwrap_or(LEADING_KEYS.len());
            members.sort_by(|(a, _), (b, _)| (rank(a), a).cmp(&(rank(b), b)));
        }
        Json::Object(members)
    }
}

/// Sorts object keys, and rewrites fractional numbers in one spelling, because clients parse them as doubles and each prints them
/// differently.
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
