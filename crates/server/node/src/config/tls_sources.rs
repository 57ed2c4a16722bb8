//! The sources of the broker's key and of the trusted certificates: Klamm's PEM files, Kafka's key and trust stores, or Kafka's inline PEM
//! values.
//!
//! Invariant: a configuration has at most one source of each. A listener that sets a source does not inherit the other sources.

use super::{Config, ConfigError, Key, Value};

/// The alternative sources of the broker's identity or of the trusted certificates, each as a list of its keys.
type TlsSourceAlternatives = [&'static [&'static str]; 3];

const IDENTITY_SOURCES: TlsSourceAlternatives = [
    &["ssl.certificate.location", "ssl.key.location"],
    &["ssl.keystore.location"],
    &["ssl.keystore.certificate.chain", "ssl.keystore.key"],
];
const TRUST_SOURCES: TlsSourceAlternatives =
    [&["ssl.ca.location"], &["ssl.truststore.location"], &["ssl.truststore.certificates"]];

impl Config {
    /// Fails if a certificate or key that TLS needs is not configured. `reason` tells the user why TLS is needed.
    pub(super) fn check_tls_sources(&self, reason: &str, connects_to_peers: bool) -> Result<(), ConfigError> {
        let (identity, trust) =
            (self.configured_source(IDENTITY_SOURCES)?, self.configured_source(TRUST_SOURCES)?);
        let needs_trust = connects_to_peers || self.ssl_client_auth != "none";
        let needed = identity
            .unwrap_or(IDENTITY_SOURCES[0])
            .iter()
            .chain(trust.unwrap_or(TRUST_SOURCES[0]).iter().filter(|_| needs_trust));
        let Some(key) = needed.copied().find(|key| !self.has_value(key)) else { return Ok(()) };
        let expected = match key {
            "ssl.certificate.location" if identity.is_none() => {
                format!("a PEM file: {reason}. Or set ssl.keystore.location")
            }
            "ssl.ca.location" => format!("a PEM file: {reason}. Or set ssl.truststore.location"),
            _ if key.ends_with(".location") => format!("a PEM file: {reason}"),
            _ => format!("PEM text: {reason}"),
        };
        Err(ConfigError::BadValue {
            key,
            value: String::new(),
            expected,
            source: self.sources.of(key).clone(),
        })
    }

    /// Whether any source of the broker's own key is configured.
    pub(super) fn has_certificate(&self) -> bool {
        IDENTITY_SOURCES.into_iter().flatten().any(|key| self.has_value(key))
    }

    /// Clears the alternative sources that a listener's override of `key` replaces.
    pub(super) fn clear_other_tls_sources(&mut self, key: &str) {
        let is_named = |keys: &&[&str]| keys.contains(&key);
        for alternatives in
            [IDENTITY_SOURCES, TRUST_SOURCES].iter().filter(|alternatives| alternatives.iter().any(is_named))
        {
            let others = alternatives.iter().copied().filter(|keys| !is_named(keys)).flatten();
            for other in others.filter_map(|name| Key::named(name)) {
                (other.set)(self, Value::Text(String::new()));
            }
        }
    }

    /// Returns the keys of the source that is configured, if any. Fails if there are several.
    fn configured_source(
        &self,
        alternatives: TlsSourceAlternatives,
    ) -> Result<Option<&'static [&'static str]>, ConfigError> {
        let mut used = alternatives
            .into_iter()
            .filter_map(|keys| Some((keys, *keys.iter().find(|key| self.has_value(key))?)));
        match (used.next(), used.next()) {
            (Some((_, key)), Some((_, other))) => Err(self.conflict(key, "keep either this or", other)),
            (only, _) => Ok(only.map(|(keys, _)| keys)),
        }
    }

    fn has_value(&self, key: &str) -> bool {
        self.get(key).is_some_and(|value| !value.is_empty())
    }
}
