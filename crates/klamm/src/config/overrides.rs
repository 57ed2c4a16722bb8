//! What a listener has of its own: `listener.name.NAME.KEY` overrides `KEY` for the listener `NAME` (KIP-103).

use std::collections::BTreeMap;

use super::{Config, ConfigError, Door, Setting, Source, variable_of};

const PREFIX: &str = "listener.name.";

/// The keys that a listener can override.
pub const LISTENER_KEYS: [&str; 7] = [
    "ssl.certificate.location",
    "ssl.key.location",
    "ssl.ca.location",
    "ssl.client.auth",
    "ssl.principal.mapping.rules",
    "sasl.enabled.mechanisms",
    "connections.max.reauth.ms",
];

/// The values that listeners have of their own, by listener and key.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Overrides(BTreeMap<(String, &'static str), Setting>);

impl Overrides {
    /// Each whole key, its value, and where that came from.
    pub fn iter(&self) -> impl Iterator<Item = (String, &str, &Source)> {
        self.0.iter().map(|((listener, key), set)| (join(listener, key), set.value.as_str(), &set.source))
    }

    /// Whether the values are the same, wherever they came from.
    pub(super) fn same_as(&self, other: &Self) -> bool {
        let value = |(key, value, _)| (key, value);
        self.iter().map(value).eq(other.iter().map(value))
    }

    /// Keeps a value, if the key allows it.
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

/// A listener's name in one spelling: the environment has neither small letters, nor dots, nor dashes.
pub(super) fn normal(listener: &str) -> String {
    listener.to_ascii_lowercase().replace(['.', '-'], "_")
}

fn join(listener: &str, key: &str) -> String {
    format!("{PREFIX}{listener}.{key}")
}

/// The listener and the key in `listener.name.NAME.KEY`.
pub(super) fn split(name: &str) -> Option<(String, &'static str)> {
    let rest = name.strip_prefix(PREFIX)?;
    LISTENER_KEYS.into_iter().find_map(|key| Some((normal(rest.strip_suffix(key)?.strip_suffix('.')?), key)))
}

/// The key that `KLAMM_LISTENER_NAME_…` sets.
pub(super) fn key_of_variable(variable: &str) -> Option<String> {
    let rest = variable.strip_prefix(&variable_of(PREFIX))?;
    let name = format!("{PREFIX}{}", rest.to_ascii_lowercase().replace('_', "."));
    split(&name).map(|(listener, key)| join(&listener, key))
}

/// The keys of the listener that an unknown key is about, if it is about one.
pub(super) fn keys_like(name: &str) -> impl Iterator<Item = String> {
    let listener = name.strip_prefix(PREFIX).and_then(|rest| rest.split('.').next());
    listener.into_iter().flat_map(|listener| LISTENER_KEYS.map(|key| join(listener, key)))
}

impl Config {
    /// The configuration as a listener has it.
    pub fn of_listener(&self, name: &str) -> Self {
        let (mut config, name) = (self.clone(), normal(name));
        for (_, setting) in self.overrides.0.iter().filter(|((listener, _), _)| *listener == name) {
            config.set(setting.clone()).expect("it was checked when it was kept");
        }
        config
    }

    /// Refuses values that can have no effect: a listener would ask less of its clients than was meant.
    pub(super) fn check_overrides(&self, doors: &[Door]) -> Result<(), ConfigError> {
        for ((listener, key), setting) in &self.overrides.0 {
            let source = setting.source.clone();
            let Some(door) = doors.iter().find(|door| normal(&door.name) == *listener) else {
                let known = doors.iter().map(|door| door.name.clone()).collect();
                return Err(ConfigError::UnknownListener { key: join(listener, key), source, known });
            };
            let (needs, has) = match key.starts_with("ssl.") {
                true => ("TLS", door.protocol.has_tls()),
                false => ("SASL", door.protocol.has_sasl()),
            };
            if !has {
                let expected = format!("no such key for the listener {}, which has no {needs}", door.name);
                return Err(ConfigError::BadValue { key, value: setting.value.clone(), expected, source });
            }
        }
        Ok(())
    }
}
