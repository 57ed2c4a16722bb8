//! The configuration. It has layers, and each one overrides those before it: defaults, a file, `KLAMM_…` in the
//! environment, flags.
//!
//! Contract: one table ([`KEYS`]) has every key with its default, its range and its line of help. Unknown keys and
//! values outside their range are refused in every layer. Each value remembers its source. Loading does no I/O: the
//! caller passes the file's text and the environment.

pub(crate) mod access;
mod address;
mod caveats;
mod changing;
mod cleaner;
mod console;
mod consumer_groups;
mod environment;
mod error;
mod file;
mod interfaces;
pub mod kafka;
mod keys;
mod listeners;
mod open_files;
mod overrides;
mod registry;
mod secrets;
mod tls_sources;
mod users;
mod value;

use std::{
    collections::BTreeMap,
    fmt,
    path::{Path, PathBuf},
};

pub(crate) use address::is_loopback;
pub(crate) use cleaner::CLEANABLE_RATIO;
pub use environment::variable_of;
pub use error::ConfigError;
pub use file::{Format, decode};
pub use keys::{Config, KEYS, Key};
pub use listeners::{Door, Protocol};
pub use open_files::Fit;
pub use overrides::{LISTENER_KEYS, Overrides};
pub use value::{Kind, Value};

/// A `cluster.secret` that is shorter could be guessed: whoever connects can try one after the other at home.
pub(crate) const SECRET_BYTES_MIN: usize = 20;

/// Where a value came from.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    /// Nobody said anything.
    #[default]
    Default,
    /// The default gave way to the limit of open files, which is this many.
    OpenFiles(u64),
    /// The configuration file.
    File {
        /// The file.
        path: PathBuf,
        /// The line, from 1.
        line: usize,
    },
    /// An environment variable, by its name.
    Environment(String),
    /// A client, while the broker runs.
    Client,
    /// A flag on the command line, as it is written there (`-c`, `--listen`).
    Flag(&'static str),
}

impl Source {
    /// Whether somebody said it.
    pub fn is_set(&self) -> bool {
        !matches!(self, Self::Default | Self::OpenFiles(_))
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Default => write!(f, "default"),
            Self::OpenFiles(limit) => write!(f, "default, fitted to the limit of {limit} open files"),
            Self::File { path, line } => write!(f, "{}, line {line}", path.display()),
            Self::Environment(name) => write!(f, "environment variable {name}"),
            Self::Client => write!(f, "a client"),
            Self::Flag(name) => write!(f, "flag {name}"),
        }
    }
}

/// Where each value came from.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Sources(BTreeMap<&'static str, Source>);

impl Sources {
    /// Where the value of `key` came from.
    pub fn of(&self, key: &str) -> &Source {
        self.0.get(key).unwrap_or(&Source::Default)
    }
}

/// What a configuration is loaded from.
#[derive(Debug, Clone, Default)]
pub struct Inputs {
    /// The configuration file's path and text; see [`decode`] and [`Format::of`].
    pub file: Option<(PathBuf, String)>,
    /// The environment; names that do not begin with `KLAMM_` do not matter.
    pub environment: Vec<(String, String)>,
    /// Flags in order; of two for the same key the later one holds.
    pub flags: Vec<Flag>,
}

/// A key set on the command line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Flag {
    /// The flag as it is written (`-c`, `--listen`).
    pub flag: &'static str,
    /// The key.
    pub key: String,
    /// Its value.
    pub value: String,
}

/// A key and a value somebody wrote.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Setting {
    key: String,
    value: String,
    source: Source,
}

impl Inputs {
    /// The settings of all layers, the weakest first.
    fn settings(&self) -> Result<Vec<Setting>, ConfigError> {
        let mut settings = Vec::new();
        if let Some((path, text)) = &self.file {
            settings.extend(file::read(path, text)?);
        }
        settings.extend(environment::read(&self.environment)?);
        settings.extend(self.flags.iter().map(|Flag { flag, key, value }| Setting {
            key: key.clone(),
            value: value.clone(),
            source: Source::Flag(flag),
        }));
        Ok(settings)
    }
}

impl Config {
    /// Lays the inputs over the defaults.
    pub fn load(inputs: &Inputs) -> Result<Self, ConfigError> {
        match &inputs.file {
            Some((path, text)) if Format::of(path, text) == Format::Properties => {
                kafka::Container::new(Some((path, text)), &[]).load(&Inputs { file: None, ..inputs.clone() })
            }
            _ => Self::load_over(Vec::new(), inputs),
        }
    }

    /// As [`Self::load`], with a layer of `settings` between the defaults and the file.
    fn load_over(mut settings: Vec<Setting>, inputs: &Inputs) -> Result<Self, ConfigError> {
        settings.extend(inputs.settings()?);
        let mut config = Self::default();
        for setting in settings {
            config.set(setting)?;
        }
        config.check()?;
        Ok(config)
    }

    fn set(&mut self, Setting { key: name, value: text, source }: Setting) -> Result<(), ConfigError> {
        if let Some((listener, key)) = overrides::split(&name) {
            return self.overrides.set(listener, key, text, source);
        }
        let Some(key) = Key::named(&name) else {
            return Err(unknown(name, source));
        };
        let value = key.kind.read(&text);
        if !value.is_some_and(|value| (key.set)(self, value)) {
            let expected = key.kind.to_string();
            let value = if secrets::is_secret(key.name, &text) { secrets::HIDDEN.to_owned() } else { text };
            return Err(ConfigError::BadValue { key: key.name, value, expected, source });
        }
        self.sources.0.insert(key.name, source);
        Ok(())
    }

    /// What concerns two keys, and what ranges don't say.
    fn check(&self) -> Result<(), ConfigError> {
        let zeros = [
            ("log.retention.ms", self.log_retention_ms == Some(0)),
            ("log.retention.minutes", self.log_retention_minutes == Some(0)),
            ("log.retention.hours", self.log_retention_hours == 0),
            ("compression.gzip.level", self.compression_gzip_level == 0),
        ];
        if let Some((key, _)) = zeros.into_iter().find(|(_, zero)| *zero) {
            let (expected, source) = ("-1, or 1 and above".to_owned(), self.sources.of(key).clone());
            return Err(ConfigError::BadValue { key, value: "0".to_owned(), expected, source });
        }
        self.check_placeholders()?;
        self.plain_users()?;
        self.initial_users()?;
        for door in self.listeners()? {
            let of_listener = self.of_listener(&door.name);
            of_listener.names()?;
            of_listener.plain_users()?;
            of_listener.cipher_suites()?;
        }
        self.names()?;
        self.cipher_suites()?;
        self.check_cleaner()?;
        self.check_consumer_groups()?;
        self.check_registry()?;
        self.path_prefix()?;
        if self
            .klamm_format_level_initial
            .zip(self.klamm_format_level_max)
            .is_some_and(|(initial, max)| initial > max)
        {
            return Err(ConfigError::Conflict {
                key: "klamm.format.level.initial",
                source: self.sources.of("klamm.format.level.initial").clone(),
                problem: "this broker could not join its own cluster: it must not be above",
                other: "klamm.format.level.max",
                other_source: self.sources.of("klamm.format.level.max").clone(),
            });
        }
        // At a start this is a caveat, because Kafka starts with it. A client would not see one.
        if self.message_max_bytes > self.socket_request_max_bytes
            && *self.sources.of("message.max.bytes") == Source::Client
        {
            return Err(ConfigError::Conflict {
                key: "message.max.bytes",
                source: self.sources.of("message.max.bytes").clone(),
                problem: "a message could not be sent: it must not be above",
                other: "socket.request.max.bytes",
                other_source: self.sources.of("socket.request.max.bytes").clone(),
            });
        }
        Ok(())
    }

    /// A key's value, as text that [`Config::load`] would read.
    pub fn get(&self, key: &str) -> Option<String> {
        Key::named(key).map(|key| (key.get)(self).to_string())
    }
}

impl ConfigError {
    /// The configuration file could not be read.
    pub fn unreadable(path: &Path, problem: impl fmt::Display) -> Self {
        Self::Unreadable { path: path.to_owned(), problem: problem.to_string() }
    }
}

/// The error for a key that Klamm does not have. For one of Kafka's, it says why.
fn unknown(key: String, source: Source) -> ConfigError {
    let known = KEYS.iter().map(|known| known.name.to_owned());
    let renamed = kafka::renamed(&key).map(str::to_owned);
    let nearest = renamed.or_else(|| overrides::nearest_key(&key)).or_else(|| nearest(&key, known));
    let is_typo = nearest.as_ref().is_some_and(|nearest| strsim::damerau_levenshtein(nearest, &key) <= 2);
    match kafka::why_ignored(&key) {
        Some(why) if !is_typo => {
            let (key, why) = (key.escape_debug().to_string(), format!("{why}; remove it"));
            ConfigError::WithoutEffect { key, source, why }
        }
        _ => ConfigError::UnknownKey { key, source, nearest },
    }
}

/// The known name that is most like `name`, if one is.
fn nearest(name: &str, known: impl Iterator<Item = String>) -> Option<String> {
    let distance = |known: &String| strsim::damerau_levenshtein(known, &name.to_lowercase());
    let (distance, known) = known.map(|known| (distance(&known.to_lowercase()), known)).min()?;
    (distance <= (name.len() / 3).max(2)).then_some(known)
}

#[cfg(test)]
mod tests;
