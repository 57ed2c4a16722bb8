//! What regular expressions may cost. They match in linear time, except those with lookaround or backreferences, which have a limit on
//! backtracking. The patterns of a schema share one budget of memory.

use std::collections::HashSet;

use jsonschema::{Draft, FancyRegex, PatternOptions};
use serde_json::{Value, json};

use super::{
    meter::{Metered, View},
    subschemas::Subschemas,
};
use crate::{
    InvalidSchema,
    limits::{JSON_BACKTRACKS_MAX, JSON_PATTERN_MEMORY_BYTES_MAX, JSON_PATTERNS_MAX},
};

/// The memory of each automaton of a schema.
#[derive(Clone, Copy, PartialEq)]
pub(super) struct Budget {
    bytes: usize,
}

impl Budget {
    pub(super) fn of(subschemas: &Subschemas) -> Result<Self, InvalidSchema> {
        let mut patterns = HashSet::new();
        for schema in &subschemas.all {
            patterns.extend(schema.get("pattern").and_then(Value::as_str));
            let named = schema.get("patternProperties").and_then(Value::as_object);
            patterns.extend(named.into_iter().flatten().map(|(pattern, _)| pattern.as_str()));
            if patterns.len() > JSON_PATTERNS_MAX {
                return Err(schema
                    .invalid(format_args!("there are more than {JSON_PATTERNS_MAX} different patterns")));
            }
        }
        // Only braces make an automaton much larger than its text, and lookaround may put each pair into an automaton of its own.
        let shares: usize = patterns.iter().map(|pattern| pattern.matches('{').count().max(1)).sum();
        Ok(Self { bytes: JSON_PATTERN_MEMORY_BYTES_MAX / shares.max(4) })
    }

    pub(super) fn options(self) -> PatternOptions<FancyRegex> {
        PatternOptions::fancy_regex().backtrack_limit(JSON_BACKTRACKS_MAX).size_limit(self.bytes)
    }

    /// Returns `None` if the pattern is malformed.
    pub(super) fn matcher(self, pattern: &str) -> Option<Matcher> {
        jsonschema::options_for::<Metered>()
            .with_draft(Draft::Draft7)
            .with_pattern_options(self.options())
            .build(&json!({ "pattern": pattern }))
            .ok()
            .map(Matcher)
    }
}

/// A compiled pattern. It uses the records' representation of JSON, because each representation compiles all of `jsonschema` again.
pub(super) struct Matcher(jsonschema::Validator<Metered>);

impl Matcher {
    pub(super) fn is_match(&self, text: &str) -> bool {
        self.0.is_valid(View::unmetered(&text.into()))
    }
}
