//! The broker's configuration. It has layers, each of which overrides those before it: defaults, a file, `KLAMM_…` environment variables,
//! and flags.
//!
//! Contract: one table ([`KEYS`]) has every key with its default, its range and its help text. Unknown keys and values outside their range
//! are rejected in every layer. Each value records its source. Loading does no I/O: the caller passes the file's text and the environment.

pub(crate) mod access;
mod address;
mod caveats;
mod changed_defaults;
mod changing;
mod cleaner;
mod console;
mod consumer_groups;
mod encryption;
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
pub(crate) mod secrets;
mod streams_groups;
mod tls_sources;
mod users;
mod value;
mod zones;

use std::{
    collections::BTreeMap,
    fmt,
    path::{Path, PathBuf},
};

pub(crate) use address::is_loopback;
pub use encryption::TlsMode;
pub use environment::variable_of;
pub use error::ConfigError;
pub use file::{Format, decode};
pub use keys::{Config, KEYS, Key};
pub use listeners::{Door, Protocol};
pub use open_files::Fit;
pub use overrides::{LISTENER_KEYS, Overrides};
pub use value::{Kind, Value};

/// The minimum length of `cluster.secret`. Anyone who can connect to a broker could guess a shorter secret with an offline brute-force
/// search.
pub(crate) const SECRET_BYTES_MIN: usize = 20;

/// Where a value came from.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    /// The key was not set, so it has its default.
    #[default]
    Default,
    /// The default was lowered to fit this limit on open files.
    OpenFiles(u64),
    /// A Kafka configuration lacks the key, and Kafka's default differs from Klamm's.
    KafkaDefault,
    /// The configuration file.
    File {
        /// The file's path.
        path: PathBuf,
        /// The line number, starting at 1.
        line: usize,
    },
    /// An environment variable, by its name.
    Environment(String),
    /// A client changed the value while the broker was running.
    Client,
    /// A flag on the command line, as it is written there (`-c`, `--listen`).
    Flag(&'static str),
}

impl Source {
    /// Whether the value was set explicitly, and is not a default.
    pub fn is_set(&self) -> bool {
        !matches!(self, Self::Default | Self::OpenFiles(_))
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Default => write!(f, "default"),
            Self::OpenFiles(limit) => write!(f, "default, fitted to the limit of {limit} open files"),
            Self::KafkaDefault => write!(f, "Kafka's default"),
            Self::File { path, line } => write!(f, "{}, line {line}", path.display()),
            Self::Environment(name) => write!(f, "environment variable {name}"),
            Self::Client => write!(f, "a client"),
            Self::Flag(name) => write!(f, "flag {name}"),
        }
    }
}

/// The source of each key's value.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Sources(BTreeMap<&'static str, Source>);

impl Sources {
    /// Returns the source of the value of `key`.
    pub fn of(&self, key: &str) -> &Source {
        self.0.get(key).unwrap_or(&Source::Default)
    }
}

/// The inputs from which a configuration is loaded.
#[derive(Debug, Clone, Default)]
pub struct Inputs {
    /// The configuration file's path and text; see [`decode`] and [`Format::of`].
    pub file: Option<(PathBuf, String)>,
    /// The environment variables. Names that do not start with `KLAMM_` are ignored.
    pub environment: Vec<(String, String)>,
    /// The flags, in order. If a key is set twice, the later flag wins.
    pub flags: Vec<Flag>,
}

/// A key set on the command line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Flag {
    /// The flag as it is written (`-c`, `--listen`).
    pub flag: &'static str,
    /// The configuration key.
    pub key: String,
    /// The key's value.
    pub value: String,
}

/// A key and its unparsed value, with the place where they were set.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Setting {
    key: String,
    value: String,
    source: Source,
}

impl Inputs {
    /// Returns the settings of all layers, in order of increasing precedence.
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
    /// Applies the inputs on top of the defaults, and validates the result.
    pub fn load(inputs: &Inputs) -> Result<Self, ConfigError> {
        match &inputs.file {
            Some((path, text)) if Format::of(path, text) == Format::Properties => {
                kafka::Container::new(Some((path, text)), &[]).load(&Inputs { file: None, ..inputs.clone() })
            }
            _ => Self::load_with_base_settings(Vec::new(), inputs),
        }
    }

    /// Like [`Self::load`], with an additional layer of `settings` between the defaults and the file.
    fn load_with_base_settings(mut settings: Vec<Setting>, inputs: &Inputs) -> Result<Self, ConfigError> {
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
            return Err(unknown_key_error(name, source));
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

    /// Validates the rules that involve several keys, and those that a key's range can't express.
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
        self.check_secret_placeholders()?;
        self.plain_users()?;
        self.initial_users()?;
        let listeners = self.listeners()?;
        self.check_token_issuers(&listeners)?;
        for listener in listeners {
            let listener_config = self.of_listener(&listener.name);
            listener_config.principal_mapper()?;
            if listener_config.sasl_enabled_mechanisms.contains("GSSAPI") {
                listener_config.kerberos_rules()?;
            }
            listener_config.plain_users()?;
            listener_config.cipher_suites()?;
        }
        self.principal_mapper()?;
        self.cipher_suites()?;
        self.check_cleaner()?;
        self.check_consumer_groups()?;
        self.check_streams_groups()?;
        self.check_registry()?;
        self.path_prefix()?;
        self.zone_map()?;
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
        // At startup this is only a caveat, because Kafka starts with such values. A client would not see a caveat, so it gets an error.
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

    /// Returns a key's value as text that [`Config::load`] would accept, or `None` for an unknown key.
    pub fn get(&self, key: &str) -> Option<String> {
        Key::named(key).map(|key| (key.get)(self).to_string())
    }
}

impl ConfigError {
    /// Creates the error for a configuration file that could not be read.
    pub fn unreadable(path: &Path, problem: impl fmt::Display) -> Self {
        Self::Unreadable { path: path.to_owned(), problem: problem.to_string() }
    }
}

/// Returns the error for a key that Klamm does not have. For a known Kafka key, it explains why the key has no effect.
fn unknown_key_error(key: String, source: Source) -> ConfigError {
    let known = KEYS.iter().map(|known| known.name.to_owned());
    let renamed = kafka::klamm_name_of(&key).map(str::to_owned);
    let nearest = renamed.or_else(|| overrides::nearest_key(&key)).or_else(|| nearest(&key, known));
    let is_typo = nearest.as_ref().is_some_and(|nearest| strsim::damerau_levenshtein(nearest, &key) <= 2);
    match kafka::ignore_reason(&key) {
        Some(reason) if !is_typo => {
            let (key, reason) = (key.escape_debug().to_string(), format!("{reason}; remove it"));
            ConfigError::WithoutEffect { key, source, why: reason }
        }
        _ => ConfigError::UnknownKey { key, source, nearest },
    }
}

/// Returns the known name with the smallest edit distance to `name`, if it is close enough to be a likely typo.
fn nearest(name: &str, known: impl Iterator<Item = String>) -> Option<String> {
    let distance = |known: &String| strsim::damerau_levenshtein(known, &name.to_lowercase());
    let (distance, known) = known.map(|known| (distance(&known.to_lowercase()), known)).min()?;
    (distance <= (name.len() / 3).max(2)).then_some(known)
}

#[cfg(test)]
mod tests;
