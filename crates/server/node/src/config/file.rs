//! The configuration file: its format, its encoding, and the rules that TOML and YAML share.
//!
//! Invariant: no error quotes the file's text, except for the name of a key.

mod format;
#[cfg(test)]
mod tests;
mod toml;
mod yaml;

use std::{collections::BTreeMap, path::Path};

pub use self::format::{Format, decode};
use super::{ConfigError, Key, Kind, Setting, Source, overrides};

/// The maximum size of a configuration file.
const FILE_BYTES_MAX: usize = 4 << 20;
/// The maximum number of settings in a TOML or properties file.
const SETTINGS_MAX: usize = 10_000;
/// The maximum length of a key, including the names of its enclosing tables.
const KEY_BYTES_MAX: usize = 256;
/// The advice in the error for a file with too many bytes or settings.
const FILE_TOO_LARGE_ADVICE: &str = "check that it is the right file, or shorten it";

/// The keys of kind `Kind::Text` whose values are comma-separated lists.
const KEYS_WITH_COMMA_SEPARATED_VALUES: &[&str] = &[
    "cluster.brokers",
    "cluster.data.dirs",
    "cluster.seeds",
    "http.allowed.hosts",
    "klamm.mirror.allowed.aws.hosts",
    "klamm.mirror.allowed.kerberos.hosts",
    "klamm.mirror.allowed.token.urls",
    "listener.security.protocol.map",
    "sasl.kerberos.principal.to.local.rules",
    "sasl.oauthbearer.expected.audience",
    "ssl.principal.mapping.rules",
];

/// Parses a TOML or YAML configuration file into settings.
pub(super) fn read(path: &Path, text: &str) -> Result<Vec<Setting>, ConfigError> {
    let mut settings = match Format::of(path, text) {
        Format::Toml => toml::read(path, text)?,
        Format::Yaml => yaml::read(path, text)?,
        Format::Properties => {
            return Err(ConfigError::unreadable(path, "there are other settings of Kafka's; keep one file"));
        }
    };
    settings.sort_by(|a, b| a.source.cmp(&b.source));
    let mut seen: BTreeMap<String, Source> = BTreeMap::new();
    for setting in &settings {
        if let Some(first) = seen.insert(setting.key.clone(), setting.source.clone()) {
            let (key, second) = (setting.key.clone(), setting.source.clone());
            return Err(ConfigError::Twice { key, first, second });
        }
    }
    Ok(settings)
}

/// Joins the items of a list with the separator that `key` uses. Returns `None` if the key takes no list.
fn join_list(key: &str, items: &[String]) -> Option<String> {
    // An unknown key is rejected later, with a better message.
    let Some(key) = find_key(key) else { return Some(items.join(",")) };
    let separator = match key.kind {
        Kind::Listeners | Kind::OptionalAddress | Kind::Stores | Kind::Words(_) | Kind::LogFilter => ",",
        _ if key.name == "super.users" => ";",
        _ if KEYS_WITH_COMMA_SEPARATED_VALUES.contains(&key.name) => ",",
        _ => return None,
    };
    Some(items.join(separator))
}

/// Looks up a key by its name, which may have a `listener.name.NAME.` prefix.
fn find_key(name: &str) -> Option<&'static Key> {
    Key::named(overrides::split(name).map_or(name, |(_, key)| key))
}
