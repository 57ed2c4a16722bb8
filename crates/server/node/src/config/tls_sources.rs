//! Where the broker's key and the trusted certificates come from: Klamm's PEM files, one of Kafka's stores, or Kafka's PEM values.
//!
//! Invariant: a configuration has at most one source of each. A listener that names a source does not inherit the others.

use super::{Config, ConfigError, Key, Value};

/// The sources of one thing, each with its keys.
type Alternatives = [&'static [&'static str]; 3];

const IDENTITY: Alternatives = [
    &["ssl.certificate.location", "ssl.key.location"],
    &["ssl.keystore.location"],
    &["ssl.keystore.certificate.chain", "ssl.keystore.key"],
];
const TRUST: Alternatives =
    [&["ssl.ca.location"], &["ssl.truststore.location"], &["ssl.truststore.certificates"]];

impl Config {
    /// Refuses TLS without the certificates that it needs. `why` says who uses it.
    pub(super) fn check_tls_sources(&self, why: &str, calls_others: bool) -> Result<(), ConfigError> {
        let (identity, trust) = (self.source_among(IDENTITY)?, self.source_among(TRUST)?);
        let needs_trust = calls_others || self.ssl_client_auth != "none";
        let needed = identity
            .unwrap_or(IDENTITY[0])
            .iter()
            .chain(trust.unwrap_or(TRUST[0]).iter().filter(|_| needs_trust));
        let Some(key) = needed.copied().find(|key| !self.has(key)) else { return Ok(()) };
        let expected = match key {
            "ssl.certificate.location" if identity.is_none() => {
                format!("a PEM file: {why}. Or set ssl.keystore.location")
            }
            "ssl.ca.location" => format!("a PEM file: {why}. Or set ssl.truststore.location"),
            _ if key.ends_with(".location") => format!("a PEM file: {why}"),
            _ => format!("PEM text: {why}"),
        };
        Err(ConfigError::BadValue {
            key,
            value: String::new(),
            expected,
            source: self.sources.of(key).clone(),
        })
    }

    /// Empties the sources that a listener's `key` replaces.
    pub(super) fn clear_tls_sources_beside(&mut self, key: &str) {
        let is_named = |keys: &&[&str]| keys.contains(&key);
        for alternatives in [IDENTITY, TRUST].iter().filter(|alternatives| alternatives.iter().any(is_named))
        {
            let others = alternatives.iter().copied().filter(|keys| !is_named(keys)).flatten();
            for other in others.filter_map(|name| Key::named(name)) {
                (other.set)(self, Value::Text(String::new()));
            }
        }
    }

    /// The keys of the source that is used, if one is.
    fn source_among(
        &self,
        alternatives: Alternatives,
    ) -> Result<Option<&'static [&'static str]>, ConfigError> {
        let mut used =
            alternatives.into_iter().filter_map(|keys| Some((keys, *keys.iter().find(|key| self.has(key))?)));
        match (used.next(), used.next()) {
            (Some((_, key)), Some((_, other))) => Err(self.conflict(key, "keep either this or", other)),
            (only, _) => Ok(only.map(|(keys, _)| keys)),
        }
    }

    fn has(&self, key: &str) -> bool {
        self.get(key).is_some_and(|value| !value.is_empty())
    }
}
