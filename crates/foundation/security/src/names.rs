//! Maps the subject of a client's certificate to a principal name, by Kafka's `ssl.principal.mapping.rules` (KIP-371).

mod kerberos;
mod rewrite;
#[cfg(test)]
mod tests;

pub use kerberos::{KerberosRules, UnmappedPrincipal};
use klamm_regex::InvalidPattern;
use rewrite::Rewrite;

/// An ordered list of rules that map certificate subjects to principal names. The first matching rule applies.
#[derive(Debug, Clone, Default)]
pub struct PrincipalMapper(Vec<Rule>);

#[derive(Debug, Clone)]
enum Rule {
    /// Uses the subject unchanged.
    Default,
    /// Rewrites the subject with a regular expression, and then converts its case.
    Rewrite(Box<Rewrite>, CaseConversion),
}

#[derive(Debug, Clone, Copy)]
enum CaseConversion {
    Keep,
    Lower,
    Upper,
}

impl CaseConversion {
    fn apply(self, name: String) -> String {
        match self {
            Self::Keep => name,
            Self::Lower => name.to_lowercase(),
            Self::Upper => name.to_uppercase(),
        }
    }
}

/// A mapping rule that is invalid or not supported.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{rule:?} is not a valid rule: {problem}")]
pub struct InvalidMappingRule {
    rule: String,
    problem: RuleError,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
enum RuleError {
    #[error(
        "expected DEFAULT or RULE:PATTERN/REPLACEMENT/ with an optional L or U, and commas between rules"
    )]
    Syntax,
    #[error(
        "expected DEFAULT or RULE:[COUNT:FORMAT](FILTER)s/PATTERN/REPLACEMENT/, and commas only between rules"
    )]
    KerberosSyntax,
    #[error("each $ in the format needs a number from 0 to {0}")]
    NoComponent(usize),
    #[error(transparent)]
    Untranslatable(#[from] InvalidPattern),
    #[error("the pattern is invalid: {0}")]
    Pattern(String),
    #[error("`${0}` refers to no group of the pattern; add the group, or write \\$ for a dollar sign")]
    NoGroup(String),
}

impl PrincipalMapper {
    /// Parses a comma-separated list of rules.
    pub fn read(text: &str) -> Result<Self, InvalidMappingRule> {
        let (mut rules, mut rest) = (Vec::new(), text.trim());
        let is_separator = |c: char| c == ',' || c.is_whitespace();
        while !rest.is_empty() {
            let read = parse_rule(rest.trim_start_matches(is_separator));
            let (rule, after) =
                read.map_err(|problem| InvalidMappingRule { rule: rest.to_owned(), problem })?;
            if !after.is_empty() && !after.trim_start().starts_with(',') {
                return Err(InvalidMappingRule { rule: rest.to_owned(), problem: RuleError::Syntax });
            }
            rules.push(rule);
            rest = after.trim_start_matches(is_separator);
        }
        Ok(Self(rules))
    }

    /// Returns the user name for a certificate's subject. Returns `None` if no rule matches, or if a rule exceeds the backtracking limit:
    /// falling through to a later rule could yield a different name.
    pub fn name(&self, subject: &str) -> Option<String> {
        for rule in &self.0 {
            let Rule::Rewrite(rewrite, case) = rule else { return Some(subject.to_owned()) };
            if let Some(name) = rewrite.apply(subject).ok()? {
                return Some(case.apply(name));
            }
        }
        self.0.is_empty().then(|| subject.to_owned())
    }
}

/// Parses the first rule, and returns it with the remaining text.
fn parse_rule(text: &str) -> Result<(Rule, &str), RuleError> {
    if let Some(after) = text.strip_prefix("DEFAULT") {
        return Ok((Rule::Default, after));
    }
    let (pattern, rest) = text.strip_prefix("RULE:").and_then(split_at_slash).ok_or(RuleError::Syntax)?;
    let (replacement, after) = split_at_slash(rest).ok_or(RuleError::Syntax)?;
    let (case, after) = match after.chars().next() {
        Some('L') => (CaseConversion::Lower, &after[1..]),
        Some('U') => (CaseConversion::Upper, &after[1..]),
        _ => (CaseConversion::Keep, after),
    };
    Ok((Rule::Rewrite(Box::new(Rewrite::new(pattern, replacement)?), case), after))
}

/// Splits at the first slash that no backslash escapes.
fn split_at_slash(text: &str) -> Option<(&str, &str)> {
    let mut is_escaped = false;
    text.split_once(|c: char| {
        let is_end = c == '/' && !is_escaped;
        is_escaped = c == '\\' && !is_escaped;
        is_end
    })
}
