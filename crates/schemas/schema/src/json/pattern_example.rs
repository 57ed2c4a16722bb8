//! Guesses a short text that a regular expression matches, for templates.
//!
//! The guess takes the first alternative of each group and skips assertions, so the caller must validate it. The pattern has already been
//! compiled, so this module reports no syntax errors.

use std::{iter::Peekable, str::Chars};

use crate::limits::DEPTH_MAX;

const EXAMPLE_BYTES_MAX: usize = 4096;

/// Returns a text for `pattern`. Quantifiers repeat as little as possible, but together add up to `extra` characters where they can.
pub(super) fn example(pattern: &str, extra: usize) -> Option<String> {
    Guesser { rest: pattern.chars().peekable(), extra }.group(0)
}

struct Guesser<'a> {
    rest: Peekable<Chars<'a>>,
    extra: usize,
}

impl Guesser<'_> {
    /// Reads up to the end of the current group, and returns the text of its first alternative.
    fn group(&mut self, depth: usize) -> Option<String> {
        let (mut text, mut first) = (String::new(), None);
        while let Some(next) = self.rest.next_if(|next| *next != ')') {
            let atom = match next {
                '^' | '$' => continue,
                '|' => {
                    first.get_or_insert((std::mem::take(&mut text), self.extra));
                    continue;
                }
                '(' if depth == DEPTH_MAX => return None,
                '(' => {
                    let is_assertion = self.group_prefix();
                    let example = self.group(depth + 1)?;
                    if is_assertion { String::new() } else { example }
                }
                '[' => self.class()?.into(),
                '\\' => self.escape().map(String::from).unwrap_or_default(),
                '.' => "a".into(),
                literal => literal.into(),
            };
            let (min, max) = self.quantifier();
            let added = self.extra.div_ceil(atom.len().max(1)).min(max.saturating_sub(min));
            let count = min.saturating_add(added);
            if count.saturating_mul(atom.len()).saturating_add(text.len()) > EXAMPLE_BYTES_MAX {
                return None;
            }
            self.extra = self.extra.saturating_sub(added * atom.len());
            text.push_str(&atom.repeat(count));
        }
        self.rest.next();
        (text, self.extra) = first.unwrap_or((text, self.extra));
        Some(text)
    }

    /// Reads a prefix such as `?:` or `?<name>`. Returns whether the group is a lookahead or a lookbehind.
    fn group_prefix(&mut self) -> bool {
        if self.rest.next_if_eq(&'?').is_some() {
            while let Some(next) = self.rest.next_if(|next| *next != ')') {
                if matches!(next, ':' | '>' | '=' | '!') {
                    return matches!(next, '=' | '!');
                }
            }
        }
        false
    }

    /// Reads a quantifier, and returns its least and greatest number of repetitions.
    fn quantifier(&mut self) -> (usize, usize) {
        let mut ahead = self.rest.clone();
        let range = match ahead.next() {
            Some('?') => (0, 1),
            Some('*') => (0, usize::MAX),
            Some('+') => (1, usize::MAX),
            Some('{') => {
                let bounds: String = ahead.by_ref().take(24).take_while(|next| *next != '}').collect();
                let (min, max) = bounds.split_once(',').unwrap_or((&bounds, &bounds));
                let Ok(min) = min.parse() else { return (1, 1) };
                (min, max.parse().unwrap_or(usize::MAX))
            }
            _ => return (1, 1),
        };
        self.rest = ahead;
        self.rest.next_if(|next| matches!(next, '?' | '+'));
        range
    }

    /// Reads the rest of a character class, and returns a character in it.
    fn class(&mut self) -> Option<char> {
        let (is_negated, mut ranges) = (self.rest.next_if_eq(&'^').is_some(), Vec::new());
        while self.rest.next_if_eq(&']').is_none() {
            let first = self.class_member()?;
            let mut ahead = self.rest.clone();
            let is_range = ahead.next() == Some('-') && ahead.peek() != Some(&']');
            let last = if is_range { self.rest.next().and_then(|_| self.class_member())? } else { first };
            ranges.push(first..=last.max(first));
        }
        let usual =
            "aA0_ ".chars().find(|usual| ranges.iter().any(|range| range.contains(usual)) != is_negated);
        usual.or(ranges.first().map(|range| *range.start()))
    }

    fn class_member(&mut self) -> Option<char> {
        let next = self.rest.next()?;
        Some(if next == '\\' { self.escape().unwrap_or('\u{8}') } else { next })
    }

    /// Reads the rest of an escape, and returns a character that it matches. Returns `None` for an assertion such as `\b`.
    fn escape(&mut self) -> Option<char> {
        Some(match self.rest.next()? {
            'b' | 'B' | 'A' | 'z' | 'Z' => return None,
            'd' => '0',
            'w' | 'D' | 'S' => 'a',
            's' | 'W' => ' ',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'x' => char::from_u32(u32::from_str_radix(&self.argument(2), 16).ok()?)?,
            'u' => char::from_u32(u32::from_str_radix(&self.argument(4), 16).ok()?)?,
            kind @ ('p' | 'P') => match self.argument(1).as_str() {
                "Lu" | "Upper" if kind == 'p' => 'A',
                "N" | "Nd" | "Digit" if kind == 'p' => '0',
                _ => 'a',
            },
            literal => literal,
        })
    }

    /// Reads the argument of an escape: text in braces, or else `length` characters.
    fn argument(&mut self, length: usize) -> String {
        match self.rest.next_if_eq(&'{') {
            Some(_) => self.rest.by_ref().take_while(|next| *next != '}').collect(),
            None => self.rest.by_ref().take(length).collect(),
        }
    }
}
