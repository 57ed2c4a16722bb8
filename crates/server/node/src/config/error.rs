//! Configuration errors. Each message states the problem, where it is, and how to fix it.

use std::{error, fmt, path::PathBuf};

use super::Source;

/// An error in a configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConfigError {
    /// There is no such key.
    UnknownKey {
        /// The unknown key.
        key: String,
        /// Where the key was set.
        source: Source,
        /// The most similar known key, if any is close.
        nearest: Option<String>,
    },
    /// A `KLAMM_…` environment variable corresponds to no key.
    UnknownVariable {
        /// The variable's name.
        name: String,
        /// The most similar known variable, if any is close.
        nearest: Option<String>,
    },
    /// A Kafka key that does not apply to Klamm, or a key for a listener that does not exist or can't use it.
    WithoutEffect {
        /// The key that would have no effect.
        key: String,
        /// Where the key was set.
        source: Source,
        /// The reason, and how to fix it.
        why: String,
    },
    /// A value outside what the key allows.
    BadValue {
        /// The key whose value is invalid.
        key: &'static str,
        /// The invalid value.
        value: String,
        /// A description of the allowed values.
        expected: String,
        /// Where the value was set.
        source: Source,
    },
    /// A value that is not a string, a number or a boolean.
    BadType {
        /// The key whose value has the wrong type.
        key: String,
        /// The type that the value has.
        found: &'static str,
        /// Where the value was set.
        source: Source,
    },
    /// A key is set twice in the file, for example once dotted and once nested.
    Twice {
        /// The duplicate key.
        key: String,
        /// The first occurrence.
        first: Source,
        /// The second occurrence.
        second: Source,
    },
    /// The values of two keys conflict.
    Conflict {
        /// The first key.
        key: &'static str,
        /// Where its value came from.
        source: Source,
        /// The violated rule, as a phrase that the other key's name completes.
        problem: &'static str,
        /// The other key.
        other: &'static str,
        /// Where the other value came from.
        other_source: Source,
    },
    /// An address is reachable from other machines without authentication, and `insecure` is not set.
    Open {
        /// The unprotected address.
        address: String,
    },
    /// The file breaks the rules of its format or encoding.
    Syntax {
        /// The file and line of the error.
        source: Source,
        /// The parser's message.
        problem: String,
    },
    /// The file could not be read.
    Unreadable {
        /// The file's path.
        path: PathBuf,
        /// The cause of the failure.
        problem: String,
    },
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let did_you_mean = |f: &mut fmt::Formatter<'_>, nearest: &Option<String>| match nearest {
            Some(nearest) => write!(f, "did you mean {nearest}?"),
            None => write!(f, "`klamm serve --help` lists all keys"),
        };
        match self {
            Self::UnknownKey { key, source, nearest } => {
                write!(f, "unknown configuration key {key:?} ({source}); ")?;
                did_you_mean(f, nearest)
            }
            Self::UnknownVariable { name, nearest } => {
                write!(f, "environment variable {name} is not a configuration key; ")?;
                did_you_mean(f, nearest)
            }
            Self::WithoutEffect { key, source, why } => {
                write!(f, "{key} ({source}) would have no effect: {why}")
            }
            Self::BadValue { key, value, expected, source } => {
                write!(f, "{key} is {value:?} ({source}); expected {expected}")
            }
            Self::BadType { key, found, source } => {
                write!(f, "{key:?} has the type {found} ({source}); expected a string, a number or a boolean")
            }
            Self::Twice { key, first, second } => {
                write!(f, "{key:?} is set twice ({first}; {second}); keep one of them")
            }
            Self::Conflict { key, source, problem, other, other_source } => {
                write!(f, "{key} ({source}): {problem} {other} ({other_source})")
            }
            Self::Open { address } => write!(
                f,
                "anyone who reaches {address} could read and change everything; enable authentication (docs/operate/security.md), \
                 or pass --insecure if the network is trusted"
            ),
            Self::Syntax { source, problem } => write!(f, "{source}: {problem}"),
            Self::Unreadable { path, problem } => {
                write!(f, "can't read the configuration file {}: {problem}", path.display())
            }
        }
    }
}

impl error::Error for ConfigError {}
