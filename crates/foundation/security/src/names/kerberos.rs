//! Maps a Kerberos principal to a short name, by Kafka's `sasl.kerberos.principal.to.local.rules`.
//!
//! A rule is `DEFAULT`, or `RULE:[COUNT:FORMAT](FILTER)s/PATTERN/REPLACEMENT/g/L`, where all parts after the brackets are optional. As in
//! Kafka, no delimiter can be escaped. A reference to a missing component or group is an error here, where Kafka would fail the login.

use super::{
    CaseConversion, InvalidMappingRule, RuleError,
    rewrite::{BacktrackLimitExceeded, Rewrite},
};

/// An ordered list of rules. The first matching rule applies.
#[derive(Debug, Clone)]
pub struct KerberosRules(Vec<Rule>);

#[derive(Debug, Clone)]
enum Rule {
    /// Uses the first component of a principal in the default realm.
    Default,
    Format(Box<FormatRule>),
}

#[derive(Debug, Clone)]
struct FormatRule {
    components: usize,
    /// The format's text before its first `$`.
    prefix: String,
    /// The number of each `$N` in the format, and the text after it.
    references: Vec<(usize, String)>,
    filter: Option<Rewrite>,
    /// The substitution, and the maximum number of matches that it replaces.
    substitution: Option<(Rewrite, usize)>,
    case: CaseConversion,
}

/// No rule applies to a principal, or the first that does leaves a `/` or `@` in its name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("sasl.kerberos.principal.to.local.rules gives {0:?} no short name")]
pub struct UnmappedPrincipal(String);

impl KerberosRules {
    /// Parses a comma-separated list of rules.
    pub fn parse(text: &str) -> Result<Self, InvalidMappingRule> {
        let parse = |rule: &str| {
            parse_rule(rule).map_err(|problem| InvalidMappingRule { rule: rule.to_owned(), problem })
        };
        text.split(',').map(str::trim).map(parse).collect::<Result<_, _>>().map(Self)
    }

    /// Returns the short name of `primary[/instance]@REALM`.
    pub fn short_name(
        &self,
        principal: &str,
        default_realm: Option<&str>,
    ) -> Result<String, UnmappedPrincipal> {
        let unmapped = || UnmappedPrincipal(principal.to_owned());
        let (name, realm) = principal.split_once('@').ok_or_else(unmapped)?;
        let parts: Vec<_> = [realm].into_iter().chain(name.split('/')).collect();
        // A backslash escapes a separator inside a component, which a rule would mistake for a real one.
        if parts.len() > 3 || realm.contains(['/', '@']) || principal.contains('\\') {
            return Err(unmapped());
        }
        for rule in &self.0 {
            let mapped = match rule {
                Rule::Default => (default_realm == Some(realm)).then(|| parts[1].to_owned()),
                Rule::Format(rule) => rule.apply(&parts).map_err(|_| unmapped())?,
            };
            if let Some(name) = mapped {
                return if name.contains(['/', '@']) { Err(unmapped()) } else { Ok(name) };
            }
        }
        Err(unmapped())
    }
}

impl FormatRule {
    /// Applies the rule to a principal's realm and components. Returns None if it does not match.
    fn apply(&self, parts: &[&str]) -> Result<Option<String>, BacktrackLimitExceeded> {
        if parts.len() - 1 != self.components {
            return Ok(None);
        }
        let mut name = self.prefix.clone();
        name.extend(self.references.iter().flat_map(|(index, text)| [parts[*index], text.as_str()]));
        if let Some(filter) = &self.filter
            && !filter.matches(&name)?
        {
            return Ok(None);
        }
        if let Some((substitution, matches_max)) = &self.substitution {
            name = substitution.replace(&name, *matches_max)?;
        }
        Ok(Some(self.case.apply(name)))
    }
}

fn parse_rule(text: &str) -> Result<Rule, RuleError> {
    if text == "DEFAULT" {
        return Ok(Rule::Default);
    }
    let (components, rest) =
        text.strip_prefix("RULE:[").and_then(split_number).ok_or(RuleError::KerberosSyntax)?;
    let (format, mut rest) = split_enclosed(rest, ":", ']').ok_or(RuleError::KerberosSyntax)?;
    let mut pieces = format.split('$');
    let prefix = pieces.next().unwrap_or_default().to_owned();
    let references = pieces.map(|piece| match split_number(piece) {
        Some((index, text)) if index <= components => Ok((index, text.to_owned())),
        _ => Err(RuleError::NoComponent(components)),
    });
    let references = references.collect::<Result<_, _>>()?;
    let (mut filter, mut substitution) = (None, None);
    if let Some((pattern, after)) = split_enclosed(rest, "(", ')') {
        (filter, rest) = (Some(Rewrite::new(pattern, "")?), after);
    }
    if let Some((pattern, after)) = split_enclosed(rest, "s/", '/')
        && let Some((replacement, after)) = after.split_once('/')
    {
        let (matches_max, after) = after.strip_prefix('g').map_or((1, after), |after| (usize::MAX, after));
        (substitution, rest) = (Some((Rewrite::new(pattern, replacement)?, matches_max)), after);
    }
    let case = match rest.strip_prefix('/').unwrap_or(rest) {
        "" => CaseConversion::Keep,
        "L" => CaseConversion::Lower,
        "U" => CaseConversion::Upper,
        _ => return Err(RuleError::KerberosSyntax),
    };
    Ok(Rule::Format(Box::new(FormatRule { components, prefix, references, filter, substitution, case })))
}

/// Splits off a leading decimal number.
fn split_number(text: &str) -> Option<(usize, &str)> {
    let (digits, rest) = text.split_at(text.bytes().take_while(u8::is_ascii_digit).count());
    Some((digits.parse().ok()?, rest))
}

/// Splits off the text between a leading `open` and the next `close`.
fn split_enclosed<'a>(text: &'a str, open: &str, close: char) -> Option<(&'a str, &'a str)> {
    text.strip_prefix(open)?.split_once(close)
}
