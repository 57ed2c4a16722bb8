//! Matches topic names against patterns, in which `*` stands for any sequence of characters.

use klamm_api::mirror::Settings;

/// Returns true if `name` matches `pattern`.
pub(crate) fn matches(pattern: &str, name: &str) -> bool {
    let mut parts = pattern.split('*');
    let Some(mut rest) = parts.next().and_then(|first| name.strip_prefix(first)) else { return false };
    let Some(last) = parts.next_back() else { return rest.is_empty() };
    for part in parts {
        let Some((_, after)) = rest.split_once(part) else { return false };
        rest = after;
    }
    rest.ends_with(last)
}

/// Returns true if `name` matches one of the patterns, or there are no patterns.
pub(crate) fn matches_any_or_empty(patterns: &[String], name: &str) -> bool {
    patterns.is_empty() || patterns.iter().any(|pattern| matches(pattern, name))
}

/// Returns true if the mirror's include and exclude patterns select the topic `name`.
pub(crate) fn is_topic_selected(settings: &Settings, name: &str) -> bool {
    matches_any_or_empty(&settings.topics, name)
        && !settings.exclude_topics.iter().any(|pattern| matches(pattern, name))
}

/// A pattern that can't match any topic's name.
#[derive(Debug, thiserror::Error)]
#[error(
    "{pattern:.255?} fits no topic: a pattern has letters, digits, '.', '_' and '-', and '*' for any characters"
)]
pub(crate) struct InvalidPattern {
    pattern: String,
}

/// Rejects a pattern that no topic name can match, such as a regular expression.
pub(crate) fn validate_pattern(pattern: &str) -> Result<(), InvalidPattern> {
    let is_plain = pattern.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-*".contains(&byte));
    match is_plain && (1..=255).contains(&pattern.len()) {
        true => Ok(()),
        false => Err(InvalidPattern { pattern: pattern.to_owned() }),
    }
}

#[cfg(test)]
#[test]
fn a_star_matches_any_characters() {
    for (pattern, name) in
        [("a", "a"), ("*", "a.b"), ("a*", "a"), ("*b", "ab"), ("a*b*c", "a-b-b-c"), ("a**", "ab")]
    {
        assert!(matches(pattern, name), "{pattern} {name}");
    }
    for (pattern, name) in [("a", "ab"), ("a.b", "a-b"), ("a*a", "a"), ("*b", "ba"), ("a*b*c", "acb")] {
        assert!(!matches(pattern, name), "{pattern} {name}");
    }
    assert!(
        validate_pattern("orders-*").is_ok()
            && validate_pattern("^orders|users$").is_err()
            && validate_pattern("").is_err()
    );
}
