//! Reads YAML files. Keys are nested or dotted, as in TOML. A scalar keeps the text that was written, so `no`, `010` and `1e3` are not
//! converted.
//!
//! Aliases and merge keys are resolved, up to a size limit. Not supported: tags, null, and more than one document.

use std::{collections::BTreeMap, path::Path};

use saphyr_parser::{Event, Parser, ScalarStyle, StrInput, Tag};

use super::{KEY_BYTES_MAX, find_key, join_list};
use crate::config::{ConfigError, Kind, Setting, Source};

const DEPTH_MAX: usize = 16;
/// The limit on the estimated size of all nodes, including the copies that aliases expand to.
const EXPANDED_BYTES_MAX: usize = 4 << 20;
/// The estimated size of a node, excluding its text.
const NODE_OVERHEAD_BYTES: usize = 256;

const MERGE_KEY: &str = "<<";

#[derive(Clone)]
enum Node {
    Null,
    Text(String),
    List(Vec<Node>),
    /// A mapping. Each entry has the line number of its key.
    Map(BTreeMap<String, (usize, Node)>),
}

struct Reader<'a> {
    path: &'a Path,
    parser: Parser<'a, StrInput<'a>>,
    /// The line of the most recent parser event.
    line: usize,
    /// The anchored nodes by anchor id, each with its estimated size.
    anchors: BTreeMap<usize, (Node, usize)>,
    expanded_bytes: usize,
}

pub(super) fn read(path: &Path, text: &str) -> Result<Vec<Setting>, ConfigError> {
    let parser = Parser::new_from_str(text);
    let mut reader = Reader { path, parser, line: 1, anchors: BTreeMap::new(), expanded_bytes: 0 };
    let mut settings = None;
    loop {
        match reader.next()? {
            Event::StreamEnd => return Ok(settings.unwrap_or_default()),
            Event::StreamStart | Event::DocumentStart(_) | Event::DocumentEnd => {}
            event => match (reader.line, reader.node(event, 0)?) {
                (_, Node::Null) => {}
                (line, _) if settings.is_some() => {
                    return Err(
                        reader.syntax_error(line, "a second YAML document begins; remove the --- above it")
                    );
                }
                (line, node @ Node::Map(_)) => reader.flatten("", line, node, settings.insert(Vec::new()))?,
                (line, _) => {
                    return Err(
                        reader.syntax_error(line, "expected KEY: VALUE, with a space after the colon")
                    );
                }
            },
        }
    }
}

impl<'a> Reader<'a> {
    fn next(&mut self) -> Result<Event<'a>, ConfigError> {
        let Some(next) = self.parser.next_event() else { return Ok(Event::StreamEnd) };
        let (event, span) = next.map_err(|error| {
            let hint = match error.info() {
                info if info.contains("tab ") || info.contains("tabs ") || info.ends_with(" tab") => {
                    "indent with spaces"
                }
                _ => "check the indentation, and quote values with special characters",
            };
            self.syntax_error(error.marker().line(), &format!("not valid YAML: {}; {hint}", error.info()))
        })?;
        self.line = span.start.line();
        Ok(event)
    }

    /// Parses the node that starts with `event`.
    fn node(&mut self, event: Event<'a>, depth: usize) -> Result<Node, ConfigError> {
        if depth > DEPTH_MAX {
            return Err(
                self.syntax_error(self.line, &format!("it is nested more than {DEPTH_MAX} levels deep"))
            );
        }
        let before = self.expanded_bytes;
        self.count_expanded_bytes(NODE_OVERHEAD_BYTES)?;
        let (anchor, node) = match event {
            Event::Scalar(text, style, anchor, tag) => {
                self.check_tag(tag.as_deref())?;
                self.count_expanded_bytes(text.len())?;
                let is_null = matches!(&*text, "" | "~" | "null" | "Null" | "NULL");
                match is_null && style == ScalarStyle::Plain && tag.is_none() {
                    true => (anchor, Node::Null),
                    false => (anchor, Node::Text(text.into_owned())),
                }
            }
            Event::SequenceStart(anchor, tag) => {
                self.check_tag(tag.as_deref())?;
                (anchor, self.list(depth)?)
            }
            Event::MappingStart(anchor, tag) => {
                self.check_tag(tag.as_deref())?;
                (anchor, self.map(depth)?)
            }
            Event::Alias(anchor) => {
                let known = self.anchors.get(&anchor).cloned();
                let (node, size) =
                    known.ok_or_else(|| self.syntax_error(self.line, "an alias is inside its own anchor"))?;
                self.count_expanded_bytes(size)?;
                (0, node)
            }
            _ => return Err(self.syntax_error(self.line, "not valid YAML: expected a value")),
        };
        if anchor != 0 {
            self.anchors.insert(anchor, (node.clone(), self.expanded_bytes - before));
        }
        Ok(node)
    }

    fn list(&mut self, depth: usize) -> Result<Node, ConfigError> {
        let mut items = Vec::new();
        loop {
            match self.next()? {
                Event::SequenceEnd => return Ok(Node::List(items)),
                event => items.push(self.node(event, depth + 1)?),
            }
        }
    }

    fn map(&mut self, depth: usize) -> Result<Node, ConfigError> {
        let mut entries = BTreeMap::new();
        loop {
            let (event, line) = match self.next()? {
                Event::MappingEnd => return self.resolve_merge_key(entries),
                event => (event, self.line),
            };
            // Text that is not a valid key may be a misplaced value, and so a secret. The error must not quote it.
            let is_key_char = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
            let name = match self.node(event, depth + 1)? {
                Node::Text(name) if name == MERGE_KEY || name.chars().all(is_key_char) => name,
                _ => {
                    return Err(self
                        .syntax_error(line, "expected KEY: VALUE, with a key of letters, digits and dots"));
                }
            };
            let event = self.next()?;
            if let Some((first, _)) = entries.insert(name.clone(), (line, self.node(event, depth + 1)?)) {
                return Err(ConfigError::Twice {
                    key: name,
                    first: self.source(first),
                    second: self.source(line),
                });
            }
        }
    }

    /// Resolves the merge key. A mapping's own entries override merged ones, and earlier merged mappings override later ones.
    fn resolve_merge_key(&self, mut entries: BTreeMap<String, (usize, Node)>) -> Result<Node, ConfigError> {
        let (line, merged) = match entries.remove(MERGE_KEY) {
            None => return Ok(Node::Map(entries)),
            Some((line, Node::List(several))) => (line, several),
            Some((line, one)) => (line, vec![one]),
        };
        for node in merged {
            let Node::Map(more) = node else { return Err(self.syntax_error(line, "<< takes mappings")) };
            for (name, entry) in more {
                entries.entry(name).or_insert(entry);
            }
        }
        Ok(Node::Map(entries))
    }

    fn flatten(
        &self,
        key: &str,
        line: usize,
        node: Node,
        settings: &mut Vec<Setting>,
    ) -> Result<(), ConfigError> {
        if key.len() > KEY_BYTES_MAX {
            return Err(self.syntax_error(line, &format!("a key is longer than {KEY_BYTES_MAX} bytes")));
        }
        let value = match node {
            Node::Text(text) => text,
            // Reject null, because an unquoted password that starts with `#` or `&` would otherwise become empty.
            Node::Null => {
                let problem = format!(
                    "{key} has no value; put its value in quotes, \"\" for an empty one, or remove it"
                );
                return Err(self.syntax_error(line, &problem));
            }
            Node::List(items) => {
                let text = |item| if let Node::Text(text) = item { Some(text) } else { None };
                let items: Option<Vec<_>> = items.into_iter().map(text).collect();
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
                return entries.into_iter().try_for_each(|(name, (line, node))| {
                    self.flatten(&format!("{key}{dot}{name}"), line, node, settings)
                });
            }
        };
        settings.push(Setting { key: key.to_owned(), value, source: self.source(line) });
        Ok(())
    }

    fn check_tag(&self, tag: Option<&Tag>) -> Result<(), ConfigError> {
        match tag.is_none_or(|tag| tag.is_yaml_core_schema() && tag.suffix == "str") {
            true => Ok(()),
            false => {
                Err(self
                    .syntax_error(self.line, "YAML's tags are not read; quote a value that begins with !"))
            }
        }
    }

    fn count_expanded_bytes(&mut self, more: usize) -> Result<(), ConfigError> {
        self.expanded_bytes += more;
        match self.expanded_bytes > EXPANDED_BYTES_MAX {
            true => Err(self.syntax_error(
                self.line,
                "the file is too large, with what its aliases repeat; use fewer aliases",
            )),
            false => Ok(()),
        }
    }

    fn source(&self, line: usize) -> Source {
        Source::File { path: self.path.to_owned(), line }
    }

    fn syntax_error(&self, line: usize, problem: &str) -> ConfigError {
        ConfigError::Syntax { source: self.source(line), problem: problem.to_owned() }
    }
}
