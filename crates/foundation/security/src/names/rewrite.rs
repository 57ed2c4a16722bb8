//! One rule's pattern and replacement. As in Kafka, the pattern must match the whole subject, and then every match of it is
//! replaced (`String.replaceAll`). A reference to a missing group is an error: as literal text it would give many subjects one name.

use fancy_regex::Regex;

use super::{Problem, java_regex::translate};

#[derive(Debug, Clone)]
pub(super) struct Rewrite {
    anchored: Regex,
    pattern: Regex,
    replacement: Vec<Piece>,
}

#[derive(Debug, Clone, Copy)]
enum Piece {
    Literal(char),
    Group(usize),
}

/// Matching gave up, so it is unknown whether the rule applies.
pub(super) struct BacktrackLimit;

impl Rewrite {
    pub(super) fn new(pattern: &str, replacement: &str) -> Result<Self, Problem> {
        let compile = |text: &str| Regex::new(text).map_err(|error| Problem::Pattern(error.to_string()));
        let translated = translate(pattern)?;
        let pattern = compile(&translated)?;
        let anchored = compile(&format!(r"\A(?:{translated})\z"))?;
        Ok(Self { anchored, replacement: pieces(replacement, &pattern)?, pattern })
    }

    /// None if the pattern does not match.
    pub(super) fn apply(&self, subject: &str) -> Result<Option<String>, BacktrackLimit> {
        if !self.anchored.is_match(subject).map_err(|_| BacktrackLimit)? {
            return Ok(None);
        }
        // Unlike `replace_all`, Java also replaces an empty match that follows another match.
        let (mut name, mut copied, mut from) = (String::new(), 0, 0);
        while from <= subject.len()
            && let Some(groups) = self.pattern.captures_from_pos(subject, from).map_err(|_| BacktrackLimit)?
            && let Some(found) = groups.get(0)
        {
            name += &subject[copied..found.start()];
            for piece in &self.replacement {
                match *piece {
                    Piece::Literal(c) => name.push(c),
                    Piece::Group(index) => name += groups.get(index).map_or("", |group| group.as_str()),
                }
            }
            (copied, from) = (found.end(), found.end());
            if found.range().is_empty() {
                from += subject[from..].chars().next().map_or(1, char::len_utf8);
            }
        }
        Ok(Some(name + &subject[copied..]))
    }
}

fn pieces(replacement: &str, pattern: &Regex) -> Result<Vec<Piece>, Problem> {
    let (mut pieces, mut chars) = (Vec::new(), replacement.chars());
    while let Some(c) = chars.next() {
        pieces.push(match c {
            '\\' => Piece::Literal(chars.next().ok_or(Problem::Syntax)?),
            '$' => {
                let text = chars.as_str();
                let (index, rest) = group(text, pattern).ok_or_else(|| Problem::NoGroup(text.to_owned()))?;
                chars = rest.chars();
                Piece::Group(index)
            }
            c => Piece::Literal(c),
        });
    }
    Ok(pieces)
}

/// The group that the text after `$` refers to, and the remaining text. A number takes as many digits as still name a group.
fn group<'a>(text: &'a str, pattern: &Regex) -> Option<(usize, &'a str)> {
    if let Some(named) = text.strip_prefix('{') {
        let (name, rest) = named.split_once('}')?;
        return Some((pattern.capture_names().position(|known| known == Some(name))?, rest));
    }
    let digits = text.bytes().take_while(u8::is_ascii_digit).count();
    (1..=digits).rev().find_map(|length| {
        let index: usize = text[..length].parse().ok()?;
        (index < pattern.captures_len()).then_some((index, &text[length..]))
    })
}
