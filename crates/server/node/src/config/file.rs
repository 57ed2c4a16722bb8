//! The configuration file: which format it has, its encoding, and what TOML and YAML have in common.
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

/// The size of the largest configuration file.
const FILE_BYTES_MAX: usize = 4 << 20;
/// The most settings in a file of TOML or properties.
const SETTINGS_MAX: usize = 10_000;
/// The length of the longest key, with the names of its tables.
const KEY_BYTES_MAX: usize = 256;
/// The remedy for a file with too many bytes or settings.
const SIZE_REMEDY: &str = "check that it is the right file, or shorten it";

/// The keys of any text whose values are lists with commas.
const TEXT_LISTS: &[&str] = &[
    "cluster.brokers",
    "cluster.seeds",
    "http.allowed.hosts",
    "listener.security.protocol.map",
    "sasl.oauthbearer.expected.audience",
    "ssl.principal.mapping.rules",
];

/// The settings of one of Klamm's own files.
pub(super) fn read(path: &Path, text: &str) -> Result<Vec<Setting>, ConfigError> {
    let text = text.trim_start_matches('\u{feff}');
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

/// A list as the text that its key takes. None if the key takes no list.
fn join(key: &str, items: &[String]) -> Option<String> {
    // An unknown key is refused later, with a better message.
    let Some(key) = key_of(key) else { return Some(items.join(",")) };
    let separator = match key.kind {
        Kind::Listeners | Kind::OptionalAddress | Kind::Stores | Kind::Words(_) | Kind::LogFilter => ",",
        _ if key.name == "super.users" => ";",
        _ if TEXT_LISTS.contains(&key.name) => ",",
        _ => return None,
    };
    Some(items.join(separator))
}

/// The key of this name, which may be a listener's.
fn key_of(name: &str) -> Option<&'static Key> {
    Key::named(overrides::split(name).map_or(name, |(_, key)| key))
}

/// The line of a byte.
fn source_at(path: &Path, text: &[u8], at: usize) -> Source {
    let line = text.iter().take(at).filter(|byte| **byte == b'\n').count() + 1;
    Source::File { path: path.to_owned(), line }
}
