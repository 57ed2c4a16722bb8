//! SQL's patterns: `%` matches any text, `_` one character, and a backslash makes the next character literal.
//!
//! A pattern is a nondeterministic automaton whose states are bits (shift-and). So each character of a field costs the same, whatever the
//! pattern is. The regex crate would need its largest features for this.

use std::{array, collections::BTreeMap};

use memchr::memmem::Finder;

/// The maximum length of a pattern, in bytes without its escaping backslashes.
pub(crate) const PATTERN_BYTES_MAX: usize = 256;

const STATE_SET_WORDS: usize = PATTERN_BYTES_MAX / 64 + 1;

/// A set of states. State N means that the pattern's first N characters have matched; `%` does not count.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
struct StateSet([u64; STATE_SET_WORDS]);

/// A compiled pattern.
#[derive(Debug, Clone)]
pub(crate) struct Like {
    /// For each character class, the states in which the pattern accepts that class. Class 0 has all characters that do not occur in the
    /// pattern.
    accepting: Vec<StateSet>,
    /// The class of each ASCII character.
    ascii_classes: [u16; 128],
    /// The classes of the pattern's non-ASCII characters, sorted by their encoding.
    other_classes: Vec<(String, u16)>,
    /// The states that are followed by `%`, and so stay active on any character.
    looping: StateSet,
    /// The state in which the whole pattern has matched.
    end: usize,
    /// A searcher for the pattern's longest literal, which every match must contain.
    literal: Finder<'static>,
}

/// A match in progress.
pub(crate) struct LikeMatcher<'a> {
    like: &'a Like,
    /// The text that has not been read yet.
    text: &'a [u8],
    states: StateSet,
}

impl StateSet {
    fn insert(&mut self, state: usize) {
        self.0[state / 64] |= 1 << (state % 64);
    }

    fn contains(self, state: usize) -> bool {
        self.0[state / 64] & (1 << (state % 64)) != 0
    }

    /// Returns the states after one character: the states in `accepting` advance, and the states in `looping` stay active.
    fn step(self, accepting: Self, looping: Self) -> Self {
        let advancing = |word: usize| self.0[word] & accepting.0[word];
        Self(array::from_fn(|word| {
            let carry = word.checked_sub(1).map_or(0, |lower| advancing(lower) >> 63);
            (advancing(word) << 1) | carry | (self.0[word] & looping.0[word])
        }))
    }
}

impl Like {
    /// Compiles a pattern. Returns `None` if it is too long.
    pub(crate) fn new(pattern: &str) -> Option<Self> {
        let (mut wildcards, mut looping, mut end) = (StateSet::default(), StateSet::default(), 0);
        let mut named = BTreeMap::<char, StateSet>::new();
        let (mut literal, mut longest, mut bytes) = (String::new(), String::new(), 0);
        let mut characters = pattern.chars();
        while let Some(written) = characters.next() {
            let character = if written == '\\' { characters.next().unwrap_or('\\') } else { written };
            bytes += character.len_utf8();
            if bytes > PATTERN_BYTES_MAX {
                return None;
            }
            match written {
                '%' => looping.insert(end),
                '_' => wildcards.insert(end),
                _ => named.entry(character).or_default().insert(end),
            }
            end += usize::from(written != '%');
            match written {
                '%' | '_' => literal.clear(),
                _ => literal.push(character),
            }
            if literal.len() > longest.len() {
                longest.clone_from(&literal);
            }
        }
        let (mut accepting, mut ascii_classes, mut other_classes) = (vec![wildcards], [0; 128], Vec::new());
        for (class, (character, states)) in (1..).zip(named) {
            accepting.push(StateSet(array::from_fn(|word| states.0[word] | wildcards.0[word])));
            match ascii_classes.get_mut(character as usize) {
                Some(ascii) => *ascii = class,
                None => other_classes.push((character.to_string(), class)),
            }
        }
        let literal = Finder::new(&longest).into_owned();
        Some(Self { accepting, ascii_classes, other_classes, looping, end, literal })
    }

    /// Returns false if no substring of `bytes` can match. This check is much faster than [`Self::matches`].
    pub(crate) fn may_match_in(&self, bytes: &[u8]) -> bool {
        self.literal.find(bytes).is_some()
    }

    pub(crate) fn matches(&self, text: &[u8]) -> bool {
        self.search(text).resume(usize::MAX) == Some(true)
    }

    pub(crate) fn search<'a>(&'a self, text: &'a [u8]) -> LikeMatcher<'a> {
        let mut states = StateSet::default();
        if self.may_match_in(text) {
            states.insert(0);
        }
        LikeMatcher { like: self, text, states }
    }

    fn character_class(&self, character: &[u8]) -> u16 {
        if let Some(class) = self.ascii_classes.get(usize::from(character[0])) {
            return *class;
        }
        let found = self.other_classes.binary_search_by(|(named, _)| named.as_bytes().cmp(character));
        found.map_or(0, |index| self.other_classes[index].1)
    }
}

impl LikeMatcher<'_> {
    /// Reads about `bytes` more of the text. Returns whether it matches, or None if that is not known yet.
    #[inline]
    pub(crate) fn resume(&mut self, bytes: usize) -> Option<bool> {
        let Self { like, mut text, mut states } = *self;
        let (ends_with_any, pause_at) = (like.looping.contains(like.end), text.len().saturating_sub(bytes));
        while !text.is_empty()
            && states != StateSet::default()
            && !(ends_with_any && states.contains(like.end))
        {
            if text.len() <= pause_at {
                (self.text, self.states) = (text, states);
                return None;
            }
            let (character, rest) = text.split_at(first_character_bytes(text));
            states = states.step(like.accepting[usize::from(like.character_class(character))], like.looping);
            text = rest;
        }
        Some(states.contains(like.end))
    }
}

/// Tests compare parsed conditions. A `Finder` has no equality, and follows from the other fields.
#[cfg(test)]
impl PartialEq for Like {
    fn eq(&self, other: &Self) -> bool {
        (&self.accepting, &self.ascii_classes, &self.other_classes, self.looping)
            == (&other.accepting, &other.ascii_classes, &other.other_classes, other.looping)
    }
}

/// Returns the length in bytes of the first UTF-8 character. A byte that starts no valid character counts as one character.
fn first_character_bytes(text: &[u8]) -> usize {
    let announced = text[0].leading_ones().clamp(1, 4) as usize;
    1 + text[1..].iter().take(announced - 1).take_while(|byte| byte.leading_ones() == 1).count()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn matches(pattern: &str, text: impl AsRef<[u8]>) -> bool {
        Like::new(pattern).unwrap().matches(text.as_ref())
    }

    /// A reference implementation of LIKE, without escapes.
    fn by_backtracking(pattern: &[char], text: &[char]) -> bool {
        match pattern {
            [] => text.is_empty(),
            ['%', rest @ ..] => (0..=text.len()).any(|skipped| by_backtracking(rest, &text[skipped..])),
            [first, rest @ ..] => {
                text.first().is_some_and(|found| *first == '_' || found == first)
                    && by_backtracking(rest, &text[1..])
            }
        }
    }

    #[test]
    fn matches_wildcards_escapes_and_multibyte_characters() {
        for (pattern, text) in [
            ("", ""),
            ("%", ""),
            ("a%", "ab"),
            ("%b", "abab"),
            ("%ab%c", "xabyabzc"),
            ("_", "ß"),
            ("%_ß", "aßß"),
            ("a\\%", "a%"),
            ("%a_a%", "aab_aca"),
        ] {
            assert!(matches(pattern, text), "{pattern} {text}");
        }
        for (pattern, text) in [("", "a"), ("%ab%c", "xabyabz"), ("__", "ß"), ("a\\%", "ab")] {
            assert!(!matches(pattern, text), "{pattern} {text}");
        }
        assert!(matches("é__", b"\xc3\xa9\x80\xff"));
    }

    #[test]
    fn the_longest_pattern_uses_all_states() {
        let longest = "a_".repeat(PATTERN_BYTES_MAX / 2);
        let results = [255, 256, 257].map(|length| matches(&longest, "a".repeat(length)));
        assert_eq!(results, [false, true, false]);
        assert!(Like::new(&"_".repeat(PATTERN_BYTES_MAX + 1)).is_none());
    }

    proptest! {
        #[test]
        fn agrees_with_backtracking(pattern in "[aß€%_]{0,6}", text in "[abß€]{0,8}") {
            let characters = |text: &str| text.chars().collect::<Vec<_>>();
            prop_assert_eq!(matches(&pattern, &text), by_backtracking(&characters(&pattern), &characters(&text)));
        }
    }
}
