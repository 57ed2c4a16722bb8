//! The kinds of values, and how each kind is parsed and printed.

use std::{fmt, path::PathBuf};

use klamm_model::StorageClass;

use super::address::{is_listener_list, entries, is_address, is_unspecified};

/// What a key's value may be. `Display` says what is expected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// `true` or `false`.
    Bool,
    /// A whole number.
    Int {
        /// The smallest.
        min: i64,
        /// The largest.
        max: i64,
    },
    /// A number of bytes.
    Bytes {
        /// The smallest.
        min: i64,
        /// The largest.
        max: i64,
    },
    /// A number of milliseconds.
    Millis {
        /// The smallest.
        min: i64,
        /// The largest.
        max: i64,
    },
    /// `host:port`; port 0 is free to choose.
    Address,
    /// The same, or several with names before them.
    Listeners,
    /// `host:port` that other machines can connect to, or several with names before them, or empty.
    OptionalAddress,
    /// A path of a folder.
    Folder,
    /// Any text.
    Text,
    /// URLs of stores, with commas between, or nothing. They may hold secrets.
    Stores,
    /// Any text, which is not shown.
    Secret,
    /// One of some words.
    Word(&'static [&'static str]),
    /// Some of some words, with commas between.
    Words(&'static [&'static str]),
    /// Of another kind, or nothing.
    Optional(&'static Kind),
    /// A log level, or levels by module.
    LogFilter,
}

/// A value. `Display` gives a text that [`Kind::read`] reads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Value {
    /// A boolean.
    Bool(bool),
    /// A number: plain, bytes or milliseconds.
    Int(i64),
    /// A text.
    Text(String),
}

const LEVELS: [&str; 6] = ["off", "error", "warn", "info", "debug", "trace"];

impl Kind {
    /// Reads a value; `None` if it is not of this kind.
    pub fn read(&self, text: &str) -> Option<Value> {
        let text = text.trim();
        let within = |value: i64, min, max| (min..=max).contains(&value).then_some(Value::Int(value));
        let keep = |good: bool| good.then(|| Value::Text(text.to_owned()));
        match *self {
            Self::Bool => match text.to_ascii_lowercase().as_str() {
                "true" => Some(Value::Bool(true)),
                "false" => Some(Value::Bool(false)),
                _ => None,
            },
            Self::Int { min, max } => within(text.parse().ok()?, min, max),
            Self::Bytes { min, max } => within(scaled(text, bytes_in)?, min, max),
            Self::Millis { min, max } => within(scaled(text, millis_in)?, min, max),
            Self::Address => keep(is_address(text, 0)),
            Self::Listeners => keep(is_listener_list(text, 0)),
            Self::OptionalAddress => {
                let is_reachable = || entries(text).all(|(_, address)| !is_unspecified(address));
                keep(text.is_empty() || is_listener_list(text, 1) && is_reachable())
            }
            Self::Folder => keep(!text.is_empty() && !text.contains('\0')),
            Self::Text | Self::Stores | Self::Secret => keep(!text.contains('\0')),
            Self::Word(words) => keep(words.contains(&text)),
            Self::Words(words) => {
                keep(text.is_empty() || text.split(',').all(|word| words.contains(&word.trim())))
            }
            Self::Optional(_) if text.is_empty() => Some(Value::Text(String::new())),
            Self::Optional(kind) => kind.read(text),
            Self::LogFilter => keep(text.split(',').all(is_directive)),
        }
    }
}

/// A number with a unit behind it.
fn scaled(text: &str, unit: fn(&str) -> Option<i64>) -> Option<i64> {
    let end = text.find(|c: char| !c.is_ascii_digit() && c != '-').unwrap_or(text.len());
    let (number, name) = text.split_at(end);
    number.parse::<i64>().ok()?.checked_mul(unit(&name.trim_start().to_ascii_lowercase())?)
}

fn bytes_in(unit: &str) -> Option<i64> {
    match unit {
        "" | "b" => Some(1),
        "k" | "kib" => Some(1 << 10),
        "m" | "mib" => Some(1 << 20),
        "g" | "gib" => Some(1 << 30),
        _ => None,
    }
}

fn millis_in(unit: &str) -> Option<i64> {
    match unit {
        "" | "ms" => Some(1),
        "s" => Some(1000),
        "min" => Some(60_000),
        "h" => Some(3_600_000),
        "d" => Some(86_400_000),
        _ => None,
    }
}

fn is_directive(text: &str) -> bool {
    let (module, level) = text.split_once('=').unwrap_or(("klamm", text));
    let good = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | ':');
    !module.is_empty() && module.chars().all(good) && LEVELS.contains(&level)
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bool => write!(f, "true or false"),
            Self::Int { min, max } => write!(f, "a whole number from {min} to {max}"),
            Self::Bytes { min, max } => {
                write!(f, "bytes from {min} to {max}; k, M, G and KiB, MiB, GiB are powers of 1024")
            }
            Self::Millis { min, max } => {
                write!(f, "milliseconds from {min} to {max}, or with a unit: ms, s, min, h, d")
            }
            Self::Address | Self::Listeners => write!(f, "HOST:PORT, such as 0.0.0.0:9092 or [::]:9092"),
            Self::OptionalAddress => write!(
                f,
                "HOST:PORT where clients reach this broker, such as kafka.example.com:9092 \
                 (0.0.0.0, [::] and port 0 are for listen only), or empty"
            ),
            Self::Folder => write!(f, "the path of a directory"),
            Self::Text => write!(f, "a string"),
            Self::Stores => write!(f, "URLs of stores, or empty"),
            Self::Secret => write!(f, "a string; it is never shown"),
            Self::Word(words) => write!(f, "one of {}", words.join(", ")),
            Self::Words(words) => write!(f, "a comma-separated list of {}", words.join(", ")),
            Self::Optional(kind) => write!(f, "{kind}, or empty"),
            Self::LogFilter => write!(f, "one of {}, or module=level,…", LEVELS.join(", ")),
        }
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bool(value) => write!(f, "{value}"),
            Self::Int(value) => write!(f, "{value}"),
            Self::Text(value) => write!(f, "{value}"),
        }
    }
}

/// A type of a field of the configuration.
pub(super) trait Field: Sized {
    fn from_value(value: Value) -> Option<Self>;
    fn to_value(&self) -> Value;
}

macro_rules! numbers {
    ($($type:ty),*) => {$(
        impl Field for $type {
            fn from_value(value: Value) -> Option<Self> {
                match value {
                    Value::Int(value) => value.try_into().ok(),
                    Value::Bool(_) | Value::Text(_) => None,
                }
            }

            fn to_value(&self) -> Value {
                Value::Int(i64::try_from(*self).expect("it was read as an i64"))
            }
        }
    )*};
}

numbers!(i16, i32, i64, u32, u64, usize);

impl Field for Option<i64> {
    fn from_value(value: Value) -> Option<Self> {
        match value {
            Value::Int(value) => Some(Some(value)),
            Value::Text(text) => text.is_empty().then_some(None),
            Value::Bool(_) => None,
        }
    }

    fn to_value(&self) -> Value {
        self.map_or_else(|| Value::Text(String::new()), Value::Int)
    }
}

impl Field for bool {
    fn from_value(value: Value) -> Option<Self> {
        match value {
            Value::Bool(value) => Some(value),
            Value::Int(_) | Value::Text(_) => None,
        }
    }

    fn to_value(&self) -> Value {
        Value::Bool(*self)
    }
}

macro_rules! texts {
    ($($type:ty: |$text:ident| $read:expr, |$field:ident| $show:expr;)*) => {$(
        impl Field for $type {
            fn from_value(value: Value) -> Option<Self> {
                match value {
                    Value::Text($text) => $read,
                    Value::Bool(_) | Value::Int(_) => None,
                }
            }

            fn to_value(&self) -> Value {
                let $field = self;
                Value::Text($show)
            }
        }
    )*};
}

texts! {
    String: |text| Some(text), |field| field.clone();
    Option<String>: |text| Some(Some(text).filter(|text| !text.is_empty())), |field| field.clone().unwrap_or_default();
    PathBuf: |text| Some(text.into()), |field| field.display().to_string();
    Option<StorageClass>: |text| if text.is_empty() { Some(None) } else { StorageClass::parse(&text).map(Some) },
        |field| field.map(StorageClass::name).unwrap_or_default().to_owned();
}
