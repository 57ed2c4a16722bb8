//! Translates the `server.properties` of an Apache Kafka broker into Klamm's settings. Each setting is classified as applied, harmless or
//! blocking. A blocking setting stops the broker from starting; harmless ones are reported.

mod blocking;
mod client;
mod cluster;
mod container;
mod equivalents;
mod ignored;
pub(crate) mod inert;
pub(crate) mod jaas;
pub(super) mod properties;
mod sasl;
mod security;
mod summary;

use std::{collections::BTreeMap, fmt, path::Path};

pub use client::{ClientFile, InvalidClientFile, KerberosLogin, OAuthLogin, TokenLogin};
pub use container::Container;
use klamm_tls::CipherSuites;
pub use summary::Summary;

use super::{Key, Setting, Source, address::split_listener_list, overrides, secrets};

/// The outcome of translating a Kafka setting.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fate {
    /// The setting applies, as this key and value.
    Applies {
        /// Klamm's key.
        key: String,
        /// The value for Klamm's key.
        value: String,
    },
    /// The setting is blocking: Klamm can't honor it, and ignoring it would affect clients, durability, limits or security.
    Unfit {
        /// A description of the values that Klamm accepts instead.
        expected: String,
    },
    /// The setting is harmless: it has no effect, for the given reason.
    Ignored(&'static str),
}

/// A Kafka setting and its translation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Translated {
    /// Kafka's key.
    pub key: String,
    /// The value of Kafka's key.
    pub value: String,
    /// The outcome of the translation.
    pub fate: Fate,
}

/// The reason reported for a key that neither Klamm nor Kafka defines.
const UNKNOWN_KEY_REASON: &str = "Klamm has no such setting";

/// Kafka's keys that have another name in Klamm, as (Kafka's name, Klamm's name).
const RENAMED_KEYS: [(&str, &str); 6] = [
    ("listeners", "listen"),
    ("advertised.listeners", "advertised.address"),
    ("log.dirs", "data"),
    ("log.dir", "data"),
    ("broker.id", "node.id"),
    ("log4j.root.loglevel", "klamm.log"),
];

/// Returns Klamm's name for a Kafka key, if it differs.
pub(super) fn klamm_name_of(key: &str) -> Option<&'static str> {
    RENAMED_KEYS.into_iter().find(|(kafka_key, _)| *kafka_key == key).map(|(_, klamm_key)| klamm_key)
}

/// Returns the reason why a Kafka key has no effect, if one is known.
pub(super) fn ignore_reason(key: &str) -> Option<&'static str> {
    let has_key = |prefixes: &[&str]| prefixes.iter().any(|prefix| key.starts_with(prefix));
    ignored::IGNORE_REASONS_BY_PREFIX
        .iter()
        .find(|(prefixes, _)| has_key(prefixes))
        .map(|(_, reason)| *reason)
}

/// Translates each setting in the text of a `server.properties` file.
pub fn translate(text: &str) -> Vec<Translated> {
    let settings = properties::read(Path::new("server.properties"), text);
    translate_settings(&settings, &[]).into_iter().map(|(one, _)| one).collect()
}

/// Translates Kafka's settings. `klamm_settings` has the settings from Klamm's own file, variables and flags.
fn translate_settings(all: &[Setting], klamm_settings: &[Setting]) -> Vec<(Translated, Source)> {
    let mut last = BTreeMap::new();
    last.extend(all.iter().enumerate().map(|(index, setting)| (setting.key.as_str(), index)));
    let get = |key: &str| last.get(key).map(|index| all[*index].value.as_str());
    let controllers = get("controller.listener.names").unwrap_or("CONTROLLER");
    let controllers: Vec<_> = controllers.split(',').map(|name| name.trim().to_ascii_lowercase()).collect();
    let mut cluster_fates = cluster::fates(all, klamm_settings);
    let is_seed = get("process.roles") == Some("controller");
    // A seed has only the controller listener, so that listener's TLS keys become the node-wide ones.
    let seed_prefix = format!("listener.name.{}.", controllers[0]);
    let is_seed_tls_key =
        |key: &str| is_seed && key.strip_prefix(&seed_prefix).is_some_and(|key| key.starts_with("ssl."));
    let sasl = sasl::SaslTranslator::new(all);
    let mut translated = Vec::new();
    for (index, Setting { key, value, source }) in all.iter().enumerate() {
        let is_overridden = last[key.as_str()] != index
            || is_seed && key.starts_with("ssl.") && get(&format!("{seed_prefix}{key}")).is_some()
            || key == "log.dir" && get("log.dirs").is_some_and(|folders| !folders.is_empty());
        // If the key is the location of a key store or trust store of type PEM, returns the part of the key before the store's name.
        let pem_store_prefix = |store: &str| {
            let prefix = key.strip_suffix(&format!("{store}.location"))?;
            let kind = get(&format!("{prefix}{store}.type")).or_else(|| get(&format!("ssl.{store}.type")))?;
            kind.eq_ignore_ascii_case("PEM").then_some(prefix)
        };
        let fates = if is_overridden {
            vec![Fate::Ignored("another setting overrides it")]
        } else if let Some(fates) = cluster_fates.remove(key.as_str()) {
            fates
        } else if !is_seed_tls_key(key)
            && controllers.iter().any(|name| key.starts_with(&format!("listener.name.{name}.")))
        {
            vec![Fate::Ignored("each broker can be the controller")]
        } else if value.contains(properties::MALFORMED_ESCAPE_MARKER) {
            vec![fate(key, value)]
        } else if let Some(fates) = sasl.fates(key, value) {
            fates
        } else if let Some(prefix) = pem_store_prefix("keystore") {
            ["certificate", "key"].map(|part| fate(&format!("{prefix}{part}.location"), value)).to_vec()
        } else if let Some(prefix) = pem_store_prefix("truststore") {
            vec![fate(&format!("{prefix}ca.location"), value)]
        } else if matches!(key.as_str(), "listeners" | "advertised.listeners") {
            vec![fate(key, &translate_listeners(value, &controllers, key != "listeners"))]
        } else if let Some(offered) = supported_tls_subset(key, value) {
            let reason = "Klamm lacks some of its entries; only the others apply: docs/operate/security.md";
            vec![fate(key, &offered), Fate::Ignored(reason)]
        } else {
            vec![fate(key, value)]
        };
        let uses_provider =
            blocking::uses_config_provider(value, get("config.providers").unwrap_or_default());
        let fates = fates.into_iter().map(|fate| match fate {
            Fate::Applies { .. } | Fate::Unfit { .. } if uses_provider => Fate::Unfit {
                expected: "the value itself, because config.providers are not asked".to_owned(),
            },
            Fate::Applies { key, value } if is_seed_tls_key(&key) => {
                Fate::Applies { key: key[seed_prefix.len()..].to_owned(), value }
            }
            fate if is_seed => cluster::adjust_for_seed_node(fate),
            fate => fate,
        });
        let with_fate = |fate| (Translated { key: key.clone(), value: value.clone(), fate }, source.clone());
        translated.extend(fates.map(with_fate));
    }
    if !is_seed {
        translated.extend(sasl.defaults(klamm_settings));
    }
    translated
}

/// Returns the TLS versions or cipher suites in a list that Klamm supports, if it supports some but not all. Accepting fewer than the
/// operator allows is safe.
fn supported_tls_subset(key: &str, value: &str) -> Option<String> {
    let offered = match overrides::split(key).map_or(key, |(_, key)| key) {
        "ssl.enabled.protocols" => CipherSuites::PROTOCOLS,
        "ssl.cipher.suites" => CipherSuites::NAMES,
        _ => return None,
    };
    let (supported, unsupported): (Vec<&str>, Vec<&str>) =
        value.split(',').map(str::trim).partition(|entry| offered.contains(entry));
    (!supported.is_empty() && !unsupported.is_empty()).then(|| supported.join(","))
}

fn fate(name: &str, value: &str) -> Fate {
    let klamm_key = klamm_name_of(name).unwrap_or(name);
    let value = match name {
        _ if value.contains(properties::MALFORMED_ESCAPE_MARKER) => {
            return Fate::Unfit { expected: properties::EXPECTED_ESCAPE_SYNTAX.to_owned() };
        }
        "listeners" if value.is_empty() => {
            return Fate::Unfit {
                expected: "a listener for clients, or process.roles=controller".to_owned(),
            };
        }
        "authorizer.class.name" if security::is_acl_authorizer(value) => {
            return fate("authorization", "acls");
        }
        "group.streams.assignors" if value != "sticky" => {
            return Fate::Ignored("Klamm can't load Java classes, so streams groups use its sticky assignor");
        }
        "log.dirs" | "log.dir" => value.split(',').next().unwrap_or_default().trim().to_owned(),
        _ => equivalents::convert_value(name, value),
    };
    if let Some(expected) = blocking::accepted_values_if_blocking(name, &value) {
        return Fate::Unfit { expected: expected.to_owned() };
    }
    // Kafka also has `listener.name.NAME.MECHANISM.KEY`, which must not be mistaken for a listener named `NAME.MECHANISM`.
    let is_whole_listener_name = |listener: &str| {
        klamm_key.split('.').nth(2).is_some_and(|name| overrides::normalize_name(name) == listener)
    };
    let overridden = overrides::split(klamm_key).filter(|(listener, _)| is_whole_listener_name(listener));
    match Key::named(overridden.map_or(klamm_key, |(_, key)| key)) {
        Some(key) if key.kind.read(&value).is_some() => Fate::Applies { key: klamm_key.to_owned(), value },
        Some(key) => Fate::Unfit { expected: key.kind.to_string() },
        None if security::is_security_key(name) => security::fate(name, &value),
        None => Fate::Ignored(ignore_reason(name).unwrap_or(UNKNOWN_KEY_REASON)),
    }
}

/// Translates a listener list: drops the controller listeners, and converts names to upper case, as Kafka does. A listener without a host
/// binds all addresses, and advertises the one that a client connected to.
fn translate_listeners(value: &str, controllers: &[String], are_advertised: bool) -> String {
    let address = |(name, address): (&str, &str)| {
        let name = name.to_ascii_uppercase();
        match address.strip_prefix(':') {
            Some(_) if are_advertised => None,
            Some(port) => Some(format!("{name}://0.0.0.0:{port}")),
            None => Some(format!("{name}://{address}")),
        }
    };
    let all =
        split_listener_list(value).filter(|(name, _)| !controllers.contains(&name.to_ascii_lowercase()));
    all.filter_map(address).collect::<Vec<_>>().join(",")
}

impl Translated {
    /// Returns the reason why no broker may start with this setting, if it is blocking. The text never contains the value.
    pub fn refusal(&self) -> Option<String> {
        match &self.fate {
            Fate::Unfit { expected } if security::is_security_key(&self.key) => {
                Some(format!("Klamm can't honour this security setting; expected {expected}"))
            }
            Fate::Unfit { expected } => Some(format!("Klamm can't honour this setting; expected {expected}")),
            Fate::Applies { .. } | Fate::Ignored(_) => None,
        }
    }
}

/// Formats the setting as a line of a Klamm TOML file.
impl fmt::Display for Translated {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { key: kafka_key, value: given, fate } = self;
        if let Some(reason) = self.refusal() {
            // A broker refuses to start with an unknown key, so this line can't be overlooked.
            return write!(f, "{:?} = {reason:?}", format!("unsupported.{kafka_key}"));
        }
        // A line break would end the comment.
        let one_line = |text: &str| text.replace(char::is_control, " ");
        // The value of an unknown key might be a secret.
        let is_unknown = Key::named(klamm_name_of(kafka_key).unwrap_or(kafka_key)).is_none()
            && ignore_reason(kafka_key).is_none();
        let is_hidden =
            is_unknown || security::is_security_key(kafka_key) || secrets::looks_secret(kafka_key, given);
        let given = if is_hidden { "…".to_owned() } else { one_line(given) };
        let kafka_key = &one_line(kafka_key);
        match fate {
            Fate::Applies { key, value } if secrets::is_secret(key, value) => {
                let (placeholder, variable) = (secrets::PLACEHOLDER, secrets::variable(key));
                write!(f, "\"{key}\" = \"{placeholder}\" # from {kafka_key}: fill it in, or set {variable}")
            }
            Fate::Applies { key, value } => {
                let is_bare = value.parse::<i64>().is_ok_and(|number| number.to_string() == *value)
                    || matches!(value.as_str(), "true" | "false");
                match is_bare {
                    true => write!(f, "\"{key}\" = {value}")?,
                    false => write!(f, "\"{key}\" = {}", toml::Value::from(value.as_str()))?,
                }
                if kafka_key != key { write!(f, " # {kafka_key}") } else { Ok(()) }
            }
            Fate::Unfit { expected } => write!(f, "# {kafka_key}={given} does not fit: expected {expected}"),
            Fate::Ignored(reason) => write!(f, "# {kafka_key}={given} has no effect: {reason}"),
        }
    }
}

#[cfg(test)]
mod tests;
