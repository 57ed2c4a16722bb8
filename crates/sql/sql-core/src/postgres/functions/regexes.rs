//! The functions of regular expressions, and `SIMILAR TO`.
//!
//! Contract: as in PostgreSQL, `.` matches a newline, and of the matches that begin first, the longest counts, unless the pattern has a lazy
//! quantifier. Back references and look-around are refused.

use std::{cell::RefCell, ops::Range};

use datafusion::{
    common::{exec_datafusion_err, exec_err},
    error::Result,
};
use regex_automata::{Anchored, Input, MatchKind, meta::Regex, util::syntax};

use super::overload::{
    Function,
    Kind::{Boolean, Integer, Text, Texts},
    Overload, Row, Value,
};
use crate::excerpt;

pub(super) const FUNCTIONS: &[&Function] = &[
    &Function { name: "regexp_count", overloads: &[Overload(&[Text, Text], Integer, count)] },
    &Function {
        name: "regexp_like",
        overloads: &[
            Overload(&[Text, Text], Boolean, is_match),
            Overload(&[Text, Text, Text], Boolean, is_match),
        ],
    },
    &Function {
        name: "regexp_match",
        overloads: &[Overload(&[Text, Text], Texts, groups), Overload(&[Text, Text, Text], Texts, groups)],
    },
    &Function {
        name: "regexp_replace",
        overloads: &[
            Overload(&[Text, Text, Text], Text, replace),
            Overload(&[Text, Text, Text, Text], Text, replace),
        ],
    },
    &Function {
        name: "regexp_split_to_array",
        overloads: &[Overload(&[Text, Text], Texts, split), Overload(&[Text, Text, Text], Texts, split)],
    },
    &Function {
        name: "regexp_substr",
        overloads: &[Overload(&[Text, Text], Text, |row| first_match(row, 0))],
    },
    &Function { name: "substr", overloads: &[Overload(&[Text, Text], Text, |row| first_match(row, 1))] },
    &Function { name: "__similar_pattern", overloads: &[Overload(&[Text, Text], Text, similar_pattern)] },
];

struct Pattern {
    first: Regex,
    /// Finds the longest match from a given start, for a pattern in which the first need not be the longest.
    longest: Option<Regex>,
}

/// The ranges of a match and of its groups.
type Groups = Vec<Option<Range<usize>>>;

impl Pattern {
    fn new(given: &str, flags: &str) -> Result<Self> {
        let mut syntax = syntax::Config::new().dot_matches_new_line(true);
        for flag in flags.chars() {
            syntax = match flag {
                'i' | 'c' => syntax.case_insensitive(flag == 'i'),
                'm' | 'n' | 's' => syntax.multi_line(flag != 's').dot_matches_new_line(flag == 's'),
                'x' => syntax.ignore_whitespace(true),
                'g' => syntax,
                _ => return exec_err!("the flag {flag} of regular expressions is not supported"),
            };
        }
        let (pattern, is_lazy) = translate(given, syntax.get_case_insensitive());
        let build = |kind| {
            let built =
                Regex::builder().syntax(syntax).configure(Regex::config().match_kind(kind)).build(&pattern);
            built.map_err(|error| {
                let cause = error.syntax_error().map_or(error.to_string(), ToString::to_string);
                let cause = cause.lines().last().unwrap_or_default().trim_start_matches("error: ");
                exec_datafusion_err!(
                    "the regular expression '{}' is not supported: {cause}",
                    excerpt(given.as_bytes())
                )
            })
        };
        let has_choices =
            !is_lazy && (pattern.contains('|') || pattern.matches(['*', '+', '?', '{']).count() > 1);
        Ok(Self {
            first: build(MatchKind::LeftmostFirst)?,
            longest: has_choices.then(|| build(MatchKind::All)).transpose()?,
        })
    }

    fn find(&self, text: &str, from: usize) -> Option<Groups> {
        let mut groups = self.first.create_captures();
        self.first.search_captures(&Input::new(text).range(from..), &mut groups);
        let found = groups.get_match()?;
        let rest = Input::new(text).range(found.start()..).anchored(Anchored::Yes);
        if let Some(longest) = self
            .longest
            .as_ref()
            .filter(|longest| longest.search_half(&rest).is_some_and(|end| end.offset() > found.end()))
        {
            groups = longest.create_captures();
            longest.search_captures(&rest, &mut groups);
        }
        Some(groups.iter().map(|group| Some(group?.range())).collect())
    }

    /// Returns each match with its groups. Unlike in Rust, an empty match may follow another match directly.
    fn matches(&self, text: &str) -> impl Iterator<Item = (Range<usize>, Groups)> {
        let mut from = Some(0);
        std::iter::from_fn(move || {
            let groups = self.find(text, from?)?;
            let whole = groups[0].clone()?;
            from = if whole.is_empty() {
                text[whole.end..].chars().next().map(|next| whole.end + next.len_utf8())
            } else {
                Some(whole.end)
            };
            Some((whole, groups))
        })
    }
}

/// Rewrites what Rust's syntax reads in another way. Also returns whether the pattern has a lazy quantifier.
fn translate(given: &str, ignores_case: bool) -> (String, bool) {
    let (mut pattern, mut is_lazy, mut rest) = (String::new(), false, given);
    // The position in `pattern` at which the items of the open class begin.
    let mut class_start = None;
    while let Some(next) = rest.chars().next() {
        let mut length = next.len_utf8();
        let replacement = match (next, class_start) {
            ('\\', _) => {
                length += rest[1..].chars().next().map_or(0, char::len_utf8);
                match &rest[1..length] {
                    "m" => r"\b{start}",
                    "M" => r"\b{end}",
                    "y" => r"\b",
                    "Y" => r"\B",
                    "Z" => r"\z",
                    "b" => r"\x08",
                    "B" => r"\\",
                    "d" => "[0-9]",
                    "D" => "[^0-9]",
                    plain @ ("<" | ">") => plain,
                    _ => &rest[..length],
                }
            }
            ('[', None) => {
                length += usize::from(rest.starts_with("[^"));
                class_start = Some(pattern.len() + length);
                &rest[..length]
            }
            ('[', Some(_))
                if rest.starts_with("[:")
                    && let Some(end) = rest.find(":]") =>
            {
                length = end + 2;
                match &rest[2..end.max(2)] {
                    "alpha" => r"\p{Alphabetic}",
                    "upper" | "lower" if ignores_case => r"\p{Alphabetic}",
                    "alnum" => r"\p{Alphabetic}0-9",
                    "upper" => r"\p{Uppercase}",
                    "lower" => r"\p{Lowercase}",
                    _ => &rest[..length],
                }
            }
            ('[', Some(_)) => r"\[",
            ('&', Some(_)) => r"\&",
            ('~', Some(_)) => r"\~",
            (']', Some(start)) if start < pattern.len() => {
                class_start = None;
                "]"
            }
            ('{', None)
                if !rest[1..].starts_with(|first: char| first.is_ascii_digit())
                    && !pattern.ends_with(r"\p") =>
            {
                r"\{"
            }
            ('*' | '+' | '?' | '}', None) => {
                is_lazy |= rest[1..].starts_with('?');
                &rest[..1]
            }
            _ => &rest[..length],
        };
        pattern += replacement;
        rest = &rest[length..];
    }
    (pattern, is_lazy)
}

/// Calls `each` with the text in the first argument and the compiled pattern in the second. Consecutive rows share the compilation.
fn with_pattern(row: &Row<'_>, flags: &str, each: impl FnOnce(&str, &Pattern) -> Value) -> Result<Value> {
    thread_local! {
        static LAST: RefCell<Option<(String, String, Pattern)>> = const { RefCell::new(None) };
    }
    LAST.with_borrow_mut(|last| {
        let given = row.text(1);
        let (.., pattern) = match last {
            Some(last) if (&*last.0, &*last.1) == (given, flags) => last,
            _ => last.insert((given.to_owned(), flags.to_owned(), Pattern::new(given, flags)?)),
        };
        Ok(each(row.text(0), pattern))
    })
}

fn is_match(row: &Row<'_>) -> Result<Value> {
    with_pattern(row, row.text(2), |text, pattern| Value::Boolean(pattern.first.is_match(text)))
}

fn count(row: &Row<'_>) -> Result<Value> {
    with_pattern(row, "", |text, pattern| Value::Integer(pattern.matches(text).count() as i64))
}

fn groups(row: &Row<'_>) -> Result<Value> {
    with_pattern(row, row.text(2), |text, pattern| {
        let Some(groups) = pattern.find(text, 0) else { return Value::Null };
        let wanted = groups.iter().skip(usize::from(groups.len() > 1));
        Value::Texts(wanted.map(|group| Some(text[group.clone()?].to_owned())).collect())
    })
}

/// Returns a group of the first match, or the whole match if the pattern has no such group.
fn first_match(row: &Row<'_>, group: usize) -> Result<Value> {
    with_pattern(row, "", |text, pattern| {
        let range = pattern.find(text, 0).and_then(|groups| groups.get(group).unwrap_or(&groups[0]).clone());
        range.map_or(Value::Null, |range| Value::Text(text[range].to_owned()))
    })
}

fn replace(row: &Row<'_>) -> Result<Value> {
    with_pattern(row, row.text(3), |text, pattern| {
        let (mut result, mut copied) = (String::new(), 0);
        for (whole, groups) in
            pattern.matches(text).take(if row.text(3).contains('g') { usize::MAX } else { 1 })
        {
            result += &text[copied..whole.start];
            copied = whole.end;
            let mut characters = row.text(2).chars().peekable();
            while let Some(character) = characters.next() {
                match characters.next_if(|next| character == '\\' && matches!(next, '1'..='9' | '&' | '\\')) {
                    None | Some('\\') => result.push(character),
                    Some(name) => {
                        let group = groups.get(name.to_digit(10).unwrap_or(0) as usize).cloned().flatten();
                        result += &text[group.unwrap_or_default()];
                    }
                }
            }
        }
        Value::Text(result + &text[copied..])
    })
}

fn split(row: &Row<'_>) -> Result<Value> {
    with_pattern(row, row.text(2), |text, pattern| {
        let (mut parts, mut start) = (Vec::new(), 0);
        for (separator, _) in pattern.matches(text) {
            if separator.start < text.len() && separator.end > start {
                parts.push(Some(text[start..separator.start].to_owned()));
                start = separator.end;
            }
        }
        parts.push(Some(text[start..].to_owned()));
        Value::Texts(parts)
    })
}

/// Converts a pattern of `SIMILAR TO` and its escape character to a regular expression.
fn similar_pattern(row: &Row<'_>) -> Result<Value> {
    let (escape, mut characters) = (row.text(1).chars().next(), row.text(0).chars());
    let (mut pattern, mut is_in_class) = ("^(?:".to_owned(), false);
    while let Some(character) = characters.next() {
        match character {
            _ if Some(character) == escape => {
                pattern.extend(characters.next().into_iter().flat_map(|escaped| ['\\', escaped]))
            }
            '\\' => pattern += r"\\",
            '[' | ']' => {
                is_in_class = character == '[';
                pattern.push(character);
            }
            _ if is_in_class => pattern.push(character),
            '%' => pattern += ".*",
            '_' => pattern.push('.'),
            '.' | '^' | '$' => pattern.extend(['\\', character]),
            other => pattern.push(other),
        }
    }
    Ok(Value::Text(pattern + ")$"))
}
