//! One rule's pattern and replacement. As in Kafka, the pattern must match the whole subject, and then every match of it is
//! replaced (`String.replaceAll`). A reference to a missing group is an error: as literal text it would give many subjects one name.

use fancy_regex::Regex;
use klamm_regex::{Dialect, translate};

use super::RuleError;

#[derive(Debug, Clone)]
pub(super) struct Rewrite {
    anchored: Regex,
    pattern: Regex,
    replacement: Vec<ReplacementPart>,
}

#[derive(Debug, Clone, Copy)]
enum ReplacementPart {
    Literal(char),
    Group(usize),
}

/// The regex engine hit its backtracking limit, so it is unknown whether the rule applies.
pub(super) struct BacktrackLimitExceeded;

impl Rewrite {
    pub(super) fn new(pattern: &str, replacement: &str) -> Result<Self, RuleError> {
        let compile = |text: &str| Regex::new(text).map_err(|error| RuleError::Pattern(error.to_string()));
        let translated = translate(pattern, Dialect::Java)?;
        let pattern = compile(&translated)?;
        let anchored = compile(&format!(r"\A(?:{translated})\z"))?;
        Ok(Self { anchored, replacement: parse_replacement(replacement, &pattern)?, pattern })
    }

    /// Returns the rewritten subject, or `None` if the pattern does not match the whole subject.
    pub(super) fn apply(&self, subject: &str) -> Result<Option<String>, BacktrackLimitExceeded> {
        self.matches(subject)?.then(|| self.replace(subject, usize::MAX)).transpose()
    }

    /// Whether the pattern matches the whole subject.
    pub(super) fn matches(&self, subject: &str) -> Result<bool, BacktrackLimitExceeded> {
        self.anchored.is_match(subject).map_err(|_| BacktrackLimitExceeded)
    }

    /// Replaces the first `matches_max` matches of the pattern.
    pub(super) fn replace(
        &self,
        subject: &str,
        mut matches_max: usize,
    ) -> Result<String, BacktrackLimitExceeded> {
        // Unlike `replace_all`, Java also replaces an empty match that follows another match.
        let (mut name, mut copied, mut from) = (String::new(), 0, 0);
        while from <= subject.len()
            && matches_max > 0
            && let Some(groups) =
                self.pattern.captures_from_pos(subject, from).map_err(|_| BacktrackLimitExceeded)?
            && let Some(found) = groups.get(0)
        {
            matches_max -= 1;
            name += &subject[copied..found.start()];
            for piece in &self.replacement {
                match *piece {
                    ReplacementPart::Literal(c) => name.push(c),
                    ReplacementPart::Group(index) => {
                        name += groups.get(index).map_or("", |group| group.as_str())
                    }
                }
            }
            (copied, from) = (found.end(), found.end());
            if found.range().is_empty() {
                from += subject[from..].chars().next().map_or(1, char::len_utf8);
            }
        }
        Ok(name + &subject[copied..])
    }
}

fn parse_replacement(replacement: &str, pattern: &Regex) -> Result<Vec<ReplacementPart>, RuleError> {
    let (mut pieces, mut chars) = (Vec::new(), replacement.chars());
    while let Some(c) = chars.next() {
        pieces.push(match c {
            '\\' => ReplacementPart::Literal(chars.next().ok_or(RuleError::Syntax)?),
            '$' => {
                let text = chars.as_str();
                let (index, rest) = parse_group_reference(text, pattern)
                    .ok_or_else(|| RuleError::NoGroup(text.to_owned()))?;
                chars = rest.chars();
                ReplacementPart::Group(index)
            }
            c => ReplacementPart::Literal(c),
        });
    }
    Ok(pieces)
}

/// Parses the group reference after a `$`, and returns the group's index and the remaining text. A number consumes as many digits as still
/// refer to an existing group.
fn parse_group_reference<'a>(text: &'a str, pattern: &Regex) -> Option<(usize, &'a str)> {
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
