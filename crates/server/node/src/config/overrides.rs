//! Per-listener overrides: `listener.name.NAME.KEY` overrides `KEY` for the listener `NAME` (KIP-103).

use std::collections::BTreeMap;

use super::{Config, ConfigError, Door, Setting, Source, nearest, secrets, variable_of};

const LISTENER_KEY_PREFIX: &str = "listener.name.";

/// The keys that a listener can override.
pub const LISTENER_KEYS: [&str; 31] = [
    "ssl.certificate.location",
    "ssl.key.location",
    "ssl.ca.location",
    "ssl.keystore.location",
    "ssl.keystore.type",
    "ssl.keystore.password",
    "ssl.key.password",
    "ssl.keystore.certificate.chain",
    "ssl.keystore.key",
    "ssl.truststore.location",
    "ssl.truststore.type",
    "ssl.truststore.password",
    "ssl.truststore.certificates",
    "ssl.client.auth",
    "ssl.principal.mapping.rules",
    "ssl.enabled.protocols",
    "ssl.cipher.suites",
    "sasl.enabled.mechanisms",
    "sasl.plain.users",
    "sasl.kerberos.keytab",
    "sasl.kerberos.principal",
    "sasl.kerberos.service.name",
    "sasl.kerberos.principal.to.local.rules",
    "sasl.oauthbearer.jwks.endpoint.url",
    "sasl.oauthbearer.jwks.endpoint.refresh.ms",
    "sasl.oauthbearer.expected.issuer",
    "sasl.oauthbearer.expected.audience",
    "sasl.oauthbearer.sub.claim.name",
    "sasl.oauthbearer.groups.claim.name",
    "sasl.oauthbearer.clock.skew.seconds",
    "connections.max.reauth.ms",
];

/// The per-listener values, by listener and key.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Overrides(BTreeMap<(String, &'static str), Setting>);

impl Overrides {
    /// Returns each override's full key, value and source.
    pub fn iter(&self) -> impl Iterator<Item = (String, &str, &Source)> {
        self.0.iter().map(|((listener, key), set)| (join(listener, key), set.value.as_str(), &set.source))
    }

    /// Like [`Self::iter`], with `(hidden)` in place of secrets.
    pub fn shown(&self) -> impl Iterator<Item = (String, &str, &Source)> {
        self.iter().map(|(key, value, source)| {
            let value = if secrets::is_secret(&key, value) { secrets::HIDDEN } else { value };
            (key, value, source)
        })
    }

    /// Whether both have the same keys and values, regardless of their sources.
    pub(super) fn has_same_values(&self, other: &Self) -> bool {
        let value = |(key, value, _)| (key, value);
        self.iter().map(value).eq(other.iter().map(value))
    }

    /// Validates a value and stores it as a listener's override.
    pub(super) fn set(
        &mut self,
        listener: String,
        key: &'static str,
        value: String,
        source: Source,
    ) -> Result<(), ConfigError> {
        let setting = Setting { key: key.to_owned(), value, source };
        Config::default().set(setting.clone())?;
        self.0.insert((listener, key), setting);
        Ok(())
    }
}

/// Normalizes the name of a listener or mechanism, because environment variables can't express lower case, dots or dashes.
pub(super) fn normalize_name(listener: &str) -> String {
    listener.to_ascii_lowercase().replace(['.', '-'], "_")
}

pub(super) fn join(listener: &str, key: &str) -> String {
    format!("{LISTENER_KEY_PREFIX}{listener}.{key}")
}

/// Splits `listener.name.NAME.KEY` into the normalized listener name and the key. Returns `None` for any other key.
pub(super) fn split(name: &str) -> Option<(String, &'static str)> {
    let rest = name.strip_prefix(LISTENER_KEY_PREFIX)?;
    LISTENER_KEYS
        .into_iter()
        .find_map(|key| Some((normalize_name(rest.strip_suffix(key)?.strip_suffix('.')?), key)))
}

/// Returns the key that a `KLAMM_LISTENER_NAME_…` variable sets.
pub(super) fn key_of_variable(variable: &str) -> Option<String> {
    let rest = variable.strip_prefix(&variable_of(LISTENER_KEY_PREFIX))?;
    let name = format!("{LISTENER_KEY_PREFIX}{}", rest.to_ascii_lowercase().replace('_', "."));
    split(&name).map(|(listener, key)| join(&listener, key))
}

/// Returns the listener key that is most similar to an unknown one. Only the part after the listener's name is compared.
pub(super) fn nearest_key(name: &str) -> Option<String> {
    let (listener, key) = name.strip_prefix(LISTENER_KEY_PREFIX)?.split_once('.')?;
    nearest(key, LISTENER_KEYS.into_iter().map(str::to_owned)).map(|key| join(listener, &key))
}

impl Config {
    /// Returns the effective configuration of a listener, with its overrides applied.
    pub fn of_listener(&self, name: &str) -> Self {
        let (mut config, name) = (self.clone(), normalize_name(name));
        let overrides = self.overrides.0.iter().filter(|((listener, _), _)| *listener == name);
        for ((_, key), _) in overrides.clone().filter(|(_, setting)| !setting.value.is_empty()) {
            config.clear_other_tls_sources(key);
        }
        for (_, setting) in overrides {
            config.set(setting.clone()).expect("the override was validated when it was stored");
        }
        config
    }

    /// Rejects overrides that can have no effect, because a listener would then be less secure than the operator intended.
    pub(super) fn check_overrides(&self, listeners: &[Door]) -> Result<(), ConfigError> {
        for ((listener, key), setting) in &self.overrides.0 {
            let refuse = |reason| ConfigError::WithoutEffect {
                key: join(listener, key),
                source: setting.source.clone(),
                why: reason,
            };
            let Some(configured) =
                listeners.iter().find(|configured| normalize_name(&configured.name) == *listener)
            else {
                let known: Vec<_> = listeners.iter().map(|configured| configured.name.as_str()).collect();
                return Err(refuse(format!("there is no such listener; name one of {}", known.join(", "))));
            };
            let (needs, has) = match key.starts_with("ssl.") {
                true => ("TLS", configured.protocol.has_tls()),
                false => ("SASL", configured.protocol.has_sasl()),
            };
            if !has {
                return Err(refuse(format!(
                    "{} has no {needs}; change its protocol, or remove the key",
                    configured.name
                )));
            }
        }
        Ok(())
    }
}
