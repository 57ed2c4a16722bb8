//! Reads YAML files. Keys are nested or dotted, as in TOML. A scalar keeps the text that was written, so `no`, `010` and `1e3` are not
//! converted.
//!
//! Invariant: no error quotes a value, so the library's own messages are used only where they quote nothing.

use std::{fmt, path::Path};

use serde::{
    Deserialize, Deserializer,
    de::{self, MapAccess, SeqAccess, Visitor},
};
use serde_saphyr::{Error, NonFiniteFloatPolicy, Spanned, budget::BudgetBreach, options::TagPolicy};

use super::{KEY_BYTES_MAX, find_key, join_list};
use crate::config::{ConfigError, Kind, Setting, Source};

const DEPTH_MAX: usize = 16;
/// The limits include the copies that aliases expand to.
const NODES_MAX: usize = 32_000;
const TEXT_BYTES_MAX: usize = 4 << 20;

enum Node {
    Null,
    Text(String),
    /// A number or a boolean, whose spelling is taken from the file.
    Literal,
    List(Vec<Spanned<Node>>),
    Map(Vec<(Spanned<String>, Spanned<Node>)>),
}

pub(super) fn read(path: &Path, text: &str) -> Result<Vec<Setting>, ConfigError> {
    let options = serde_saphyr::options! {
        with_snippet: false,
        tag_policy: TagPolicy::RejectUnsupportedAndBinary,
        non_finite_float_policy: NonFiniteFloatPolicy::PassThrough,
        budget: serde_saphyr::budget! {
            max_depth: DEPTH_MAX,
            max_nodes: NODES_MAX,
            max_total_scalar_bytes: TEXT_BYTES_MAX,
            enforce_alias_anchor_ratio: false,
        },
    };
    let file = File { path, text };
    let documents = serde_saphyr::from_multiple_with_options::<Spanned<Node>>(text, options);
    let mut documents = documents.map_err(|error| file.parse_error(&error))?;
    documents.retain(|document| !matches!(document.value, Node::Null));
    let mut settings = Vec::new();
    for (index, document) in documents.into_iter().enumerate() {
        let line = document.defined.line() as usize;
        if index > 0 {
            return Err(file.syntax_error(line, "a second YAML document begins; remove the --- above it"));
        } else if !matches!(document.value, Node::Map(_)) {
            return Err(file.syntax_error(line, "expected KEY: VALUE, with a space after the colon"));
        }
        file.flatten("", line, document, &mut settings)?;
    }
    Ok(settings)
}

struct File<'a> {
    path: &'a Path,
    text: &'a str,
}

impl File<'_> {
    fn flatten(
        &self,
        key: &str,
        line: usize,
        node: Spanned<Node>,
        settings: &mut Vec<Setting>,
    ) -> Result<(), ConfigError> {
        if key.len() > KEY_BYTES_MAX {
            return Err(self.syntax_error(line, &format!("a key is longer than {KEY_BYTES_MAX} bytes")));
        }
        let value = match node.value {
            Node::Text(_) | Node::Literal => self.text(node).unwrap_or_default(),
            // Reject null, because an unquoted password that starts with `#` or `&` would otherwise become empty.
            Node::Null => {
                let problem = format!(
                    "{key} has no value; put its value in quotes, \"\" for an empty one, or remove it"
                );
                return Err(self.syntax_error(line, &problem));
            }
            Node::List(items) => {
                let items: Option<Vec<_>> = items.into_iter().map(|item| self.text(item)).collect();
                items.and_then(|items| join_list(key, &items)).ok_or_else(|| ConfigError::BadType {
                    key: key.to_owned(),
                    found: "list",
                    source: self.source(line),
                })?
            }
            // A secret in braces parses as a mapping, whose keys must not be shown.
            Node::Map(_) if find_key(key).is_some_and(|key| key.kind == Kind::Secret) => {
                return Err(ConfigError::BadType {
                    key: key.to_owned(),
                    found: "mapping",
                    source: self.source(line),
                });
            }
            Node::Map(entries) => {
                let dot = if key.is_empty() { "" } else { "." };
                return entries.into_iter().try_for_each(|(name, node)| {
                    // Text that is not a valid key may be a misplaced value, and so a secret. The error must not quote it.
                    let is_key_char = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
                    let line = name.defined.line() as usize;
                    if !name.value.chars().all(is_key_char) {
                        return Err(self.syntax_error(
                            line,
                            "expected KEY: VALUE, with a key of letters, digits and dots",
                        ));
                    }
                    self.flatten(&format!("{key}{dot}{}", name.value), line, node, settings)
                });
            }
        };
        settings.push(Setting { key: key.to_owned(), value, source: self.source(line) });
        Ok(())
    }

    /// Returns a scalar as it was written.
    fn text(&self, node: Spanned<Node>) -> Option<String> {
        match node.value {
            Node::Text(text) => Some(text),
            Node::Literal => {
                let span = node.defined.span();
                let written =
                    self.text.get(span.byte_offset()? as usize..)?.get(..span.byte_len()? as usize)?;
                // With a tag such as `!!bool`, a literal may be in quotes.
                Some(written.trim_matches(['"', '\'']).to_owned())
            }
            _ => None,
        }
    }

    fn parse_error(&self, error: &Error) -> ConfigError {
        let problem = match error {
            Error::ExternalMessage { msg, .. } if msg.contains("tab") => {
                "not valid YAML: indent with spaces".to_owned()
            }
            Error::DuplicateMappingKey { .. } => "this key is set twice".to_owned(),
            Error::MergeValueNotMapOrSeqOfMaps { .. } => "<< takes mappings".to_owned(),
            Error::UnsupportedTag { .. } | Error::TagNotAllowed { .. } => {
                "YAML's tags are not read; quote a value that begins with !".to_owned()
            }
            Error::Budget { breach: BudgetBreach::Depth { .. }, .. } => {
                format!("it is nested more than {DEPTH_MAX} levels deep")
            }
            Error::Budget { .. } => {
                "the file is too large, with what its aliases repeat; use fewer aliases".to_owned()
            }
            Error::AliasError { .. } => {
                "an alias can't be resolved, or repeats too much; use fewer aliases".to_owned()
            }
            _ => "not valid YAML; check the indentation, and quote values with special characters".to_owned(),
        };
        self.syntax_error(error.location().map_or(1, |at| at.line() as usize), &problem)
    }

    fn source(&self, line: usize) -> Source {
        Source::File { path: self.path.to_owned(), line }
    }

    fn syntax_error(&self, line: usize, problem: &str) -> ConfigError {
        ConfigError::Syntax { source: self.source(line), problem: problem.to_owned() }
    }
}

impl<'de> Deserialize<'de> for Node {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(NodeVisitor)
    }
}

struct NodeVisitor;

macro_rules! visit_literals {
    ($($method:ident: $type:ty),*) => {
        $(fn $method<E: de::Error>(self, _: $type) -> Result<Node, E> {
            Ok(Node::Literal)
        })*
    };
}

impl<'de> Visitor<'de> for NodeVisitor {
    type Value = Node;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value")
    }

    visit_literals!(visit_bool: bool, visit_i64: i64, visit_u64: u64, visit_i128: i128, visit_u128: u128, visit_f64: f64);

    fn visit_unit<E: de::Error>(self) -> Result<Node, E> {
        Ok(Node::Null)
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Node, E> {
        Ok(Node::Text(text.to_owned()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Node, A::Error> {
        std::iter::from_fn(|| items.next_element().transpose()).collect::<Result<_, _>>().map(Node::List)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Node, A::Error> {
        std::iter::from_fn(|| entries.next_entry().transpose()).collect::<Result<_, _>>().map(Node::Map)
    }
}
