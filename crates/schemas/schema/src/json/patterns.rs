//! Limits on the cost of a JSON Schema's regular expressions. Patterns match in linear time, except those with lookaround or
//! backreferences, which have a backtracking limit. All patterns of a schema share one memory budget.

use std::collections::HashSet;

use jsonschema::{Draft, FancyRegex, PatternOptions};
use serde_json::{Value, json};

use super::{
    meter::{MeteredJson, MeteredView},
    pattern_cost::ParseCost,
    pattern_width::width,
    subschemas::Subschemas,
    translations::Translations,
};
use crate::{
    InvalidSchema,
    limits::{JSON_BACKTRACKS_MAX, JSON_PATTERN_MEMORY_BYTES_MAX, JSON_PATTERNS_MAX, Origin},
};

/// The memory budget of a schema's compiled patterns. `bytes` is the size limit of each automaton.
#[derive(Clone, Copy, PartialEq)]
pub(super) struct MemoryBudget {
    bytes: usize,
    /// The estimated memory use of all automata of the schema.
    pub(super) used_bytes: usize,
    /// The largest [`width`] of the schema's patterns.
    pub(super) width: usize,
}

/// Estimates the memory of a compiled pattern from its text, because the regex library does not report it.
fn estimate_compiled_bytes(pattern: &str) -> usize {
    const FIXED_BYTES: usize = 4 << 10;
    const BYTES_PER_CHARACTER: usize = 32;
    const BYTES_PER_UNICODE_CLASS: usize = 48 << 10;
    // A counted repetition copies its operand. Repetitions of groups can nest, so their counts multiply.
    let (mut copies, mut group_copies, mut start) = (1, 1, 0);
    while let Some(open) = pattern[start..].find('{').map(|index| start + index) {
        start = open + 1;
        let bounds = pattern[start..].split(|next: char| next != ',' && !next.is_ascii_digit()).next();
        let counts = bounds.unwrap_or_default().split(',').filter_map(|bound| bound.parse::<usize>().ok());
        let count = counts.max().unwrap_or(1).max(1);
        match pattern[..open].ends_with([')', '}']) {
            true => group_copies = count.saturating_mul(group_copies),
            false => copies = count.max(copies),
        }
    }
    let unicode_classes = pattern.matches("\\p").count() + pattern.matches("\\P").count();
    let once = pattern.len() * BYTES_PER_CHARACTER + unicode_classes.saturating_mul(BYTES_PER_UNICODE_CLASS);
    once.saturating_mul(copies).saturating_mul(group_copies).saturating_add(FIXED_BYTES)
}

impl MemoryBudget {
    pub(super) fn of(
        subschemas: &Subschemas,
        translations: &Translations,
        origin: Origin,
    ) -> Result<Self, InvalidSchema> {
        let (mut patterns, mut cost) = (HashSet::new(), ParseCost::default());
        for schema in &subschemas.all {
            let own = schema.get("pattern").and_then(Value::as_str);
            let named = schema.get("patternProperties").and_then(Value::as_object);
            for pattern in named.into_iter().flatten().map(|(pattern, _)| pattern.as_str()).chain(own) {
                if patterns.insert(pattern) && origin == Origin::New {
                    cost.add(translations.written(pattern))
                        .map_err(|excess| schema.invalid(format_args!("{excess}")))?;
                }
            }
            if patterns.len() > JSON_PATTERNS_MAX {
                return Err(schema
                    .invalid(format_args!("there are more than {JSON_PATTERNS_MAX} different patterns")));
            }
        }
        // Divide the budget by the number of counted repetitions: only they make an automaton much larger than its text, and lookaround may
        // compile each into a separate automaton.
        let shares: usize = patterns.iter().map(|pattern| pattern.matches('{').count().max(1)).sum();
        let bytes = JSON_PATTERN_MEMORY_BYTES_MAX / shares.max(4);
        let used_bytes =
            patterns.iter().map(|pattern| estimate_compiled_bytes(pattern)).fold(0, usize::saturating_add);
        let width = patterns.into_iter().map(width).max().unwrap_or_default();
        Ok(Self { bytes, width, used_bytes: used_bytes.min(JSON_PATTERN_MEMORY_BYTES_MAX) })
    }

    pub(super) fn options(self) -> PatternOptions<FancyRegex> {
        PatternOptions::fancy_regex().backtrack_limit(JSON_BACKTRACKS_MAX).size_limit(self.bytes)
    }

    /// Returns `None` if the pattern is malformed.
    pub(super) fn matcher(self, pattern: &str) -> Option<Matcher> {
        jsonschema::options_for::<MeteredJson>()
            .with_draft(Draft::Draft7)
            .with_pattern_options(self.options())
            .build(&json!({ "pattern": pattern }))
            .ok()
            .map(Matcher)
    }
}

/// A compiled pattern. It uses the records' representation of JSON, because each representation compiles all of `jsonschema` again.
pub(super) struct Matcher(jsonschema::Validator<MeteredJson>);

impl Matcher {
    pub(super) fn is_match(&self, text: &str) -> bool {
        self.0.is_valid(MeteredView::unmetered(&text.into()))
    }
}
