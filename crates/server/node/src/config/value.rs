//! The kinds of values, and how each kind is parsed and printed.

use std::{fmt, path::PathBuf};

use klamm_model::StorageClass;

use super::address::{is_address, is_listener_list, is_wildcard_address, split_listener_list};

/// The type and range of a key's value. `Display` describes the accepted values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// `true` or `false`.
    Bool,
    /// A whole number.
    Int {
        /// The minimum, inclusive.
        min: i64,
        /// The maximum, inclusive.
        max: i64,
    },
    /// A number from 0, which may have a fraction.
    Float {
        /// The maximum, inclusive.
        max: u32,
    },
    /// A number of bytes.
    Bytes {
        /// The minimum, inclusive.
        min: i64,
        /// The maximum, inclusive.
        max: i64,
    },
    /// A number of milliseconds.
    Millis {
        /// The minimum, inclusive.
        min: i64,
        /// The maximum, inclusive.
        max: i64,
    },
    /// `host:port`; port 0 chooses a free port.
    Address,
    /// `host:port`, or a comma-separated list of `NAME://host:port`.
    Listeners,
    /// A `host:port` that other machines can connect to, a list of `NAME://host:port`, or empty.
    OptionalAddress,
    /// The path of a directory.
    Folder,
    /// Any text.
    Text,
    /// Comma-separated store URLs, or empty. They may contain secrets.
    Stores,
    /// Any text, which is never displayed.
    Secret,
    /// One of these words.
    Word(&'static [&'static str]),
    /// A comma-separated list of these words.
    Words(&'static [&'static str]),
    /// A value of the inner kind, or empty.
    Optional(&'static Kind),
    /// A log level, or levels by module.
    LogFilter,
}

/// A parsed value. `Display` produces text that [`Kind::read`] accepts.
#[derive(Debug, Clone, PartialEq)]
pub enum Value {
    /// A boolean.
    Bool(bool),
    /// A number: plain, bytes or milliseconds.
    Int(i64),
    /// A number with a fraction. It is finite.
    Float(f64),
    /// A string.
    Text(String),
}

const LOG_LEVELS: [&str; 6] = ["off", "error", "warn", "info", "debug", "trace"];

impl Kind {
    /// Parses a value. Returns `None` if it is not valid for this kind.
    pub fn read(&self, text: &str) -> Option<Value> {
        let text = text.trim();
        let within = |value: i64, min, max| (min..=max).contains(&value).then_some(Value::Int(value));
        let text_if = |is_valid: bool| is_valid.then(|| Value::Text(text.to_owned()));
        match *self {
            Self::Bool => match text.to_ascii_lowercase().as_str() {
                "true" => Some(Value::Bool(true)),
                "false" => Some(Value::Bool(false)),
                _ => None,
            },
            Self::Int { min, max } => within(text.parse().ok()?, min, max),
            Self::Float { max } => text
                .parse()
                .ok()
                .filter(|value: &f64| value.is_sign_positive() && *value <= max.into())
                .map(Value::Float),
            Self::Bytes { min, max } => within(parse_with_unit(text, bytes_per_unit)?, min, max),
            Self::Millis { min, max } => within(parse_with_unit(text, millis_per_unit)?, min, max),
            Self::Address => text_if(is_address(text, 0)),
            Self::Listeners => text_if(is_listener_list(text, 0)),
            Self::OptionalAddress => {
                let is_reachable =
                    || split_listener_list(text).all(|(_, address)| !is_wildcard_address(address));
                text_if(text.is_empty() || is_listener_list(text, 1) && is_reachable())
            }
            Self::Folder => text_if(!text.is_empty() && !text.contains('\0')),
            Self::Text | Self::Stores | Self::Secret => text_if(!text.contains('\0')),
            Self::Word(words) if words.contains(&"true") && Self::Bool.read(text).is_some() => {
                Some(Value::Text(text.to_ascii_lowercase()))
            }
            Self::Word(words) => text_if(words.contains(&text)),
            Self::Words(words) => {
                text_if(text.is_empty() || text.split(',').all(|word| words.contains(&word.trim())))
            }
            Self::Optional(_) if text.is_empty() => Some(Value::Text(String::new())),
            Self::Optional(kind) => kind.read(text),
            Self::LogFilter => text_if(text.split(',').all(is_log_directive)),
        }
    }
}

/// Parses a number with an optional unit suffix, which `unit` converts to a multiplier.
fn parse_with_unit(text: &str, unit: fn(&str) -> Option<i64>) -> Option<i64> {
    let end = text.find(|c: char| !c.is_ascii_digit() && c != '-').unwrap_or(text.len());
    let (number, name) = text.split_at(end);
    number.parse::<i64>().ok()?.checked_mul(unit(&name.trim_start().to_ascii_lowercase())?)
}

fn bytes_per_unit(unit: &str) -> Option<i64> {
    match unit {
        "" | "b" => Some(1),
        "k" | "kib" => Some(1 << 10),
        "m" | "mib" => Some(1 << 20),
        "g" | "gib" => Some(1 << 30),
        _ => None,
    }
}

fn millis_per_unit(unit: &str) -> Option<i64> {
    match unit {
        "" | "ms" => Some(1),
        "s" => Some(1000),
        "min" => Some(60_000),
        "h" => Some(3_600_000),
        "d" => Some(86_400_000),
        _ => None,
    }
}

fn is_log_directive(text: &str) -> bool {
    let (module, level) = text.split_once('=').unwrap_or(("klamm", text));
    let is_valid = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | ':');
    !module.is_empty() && module.chars().all(is_valid) && LOG_LEVELS.contains(&level)
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bool => write!(f, "true or false"),
            Self::Int { min, max } => write!(f, "a whole number from {min} to {max}"),
            Self::Float { max } => write!(f, "a number from 0 to {max}, such as 0.5"),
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
            Self::LogFilter => write!(f, "one of {}, or module=level,…", LOG_LEVELS.join(", ")),
        }
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bool(value) => write!(f, "{value}"),
            Self::Int(value) => write!(f, "{value}"),
            Self::Float(value) => write!(f, "{value}"),
            Self::Text(value) => write!(f, "{value}"),
        }
    }
}

/// A field type of `Config`, which converts to and from a `Value`.
pub(super) trait ConfigField: Sized {
    fn from_value(value: Value) -> Option<Self>;
    fn to_value(&self) -> Value;
}

macro_rules! numbers {
    ($($type:ty),*) => {$(
        impl ConfigField for $type {
            fn from_value(value: Value) -> Option<Self> {
                match value {
                    Value::Int(value) => value.try_into().ok(),
                    _ => None,
                }
            }

            fn to_value(&self) -> Value {
                Value::Int(i64::try_from(*self).expect("it was read as an i64"))
            }
        }
    )*};
}

numbers!(i16, i32, i64, u32, u64, usize);

impl ConfigField for Option<i64> {
    fn from_value(value: Value) -> Option<Self> {
        match value {
            Value::Int(value) => Some(Some(value)),
            Value::Text(text) => text.is_empty().then_some(None),
            _ => None,
        }
    }

    fn to_value(&self) -> Value {
        self.map_or_else(|| Value::Text(String::new()), Value::Int)
    }
}

impl ConfigField for f64 {
    fn from_value(value: Value) -> Option<Self> {
        match value {
            Value::Float(value) => Some(value),
            _ => None,
        }
    }

    fn to_value(&self) -> Value {
        Value::Float(*self)
    }
}

impl ConfigField for bool {
    fn from_value(value: Value) -> Option<Self> {
        match value {
            Value::Bool(value) => Some(value),
            _ => None,
        }
    }

    fn to_value(&self) -> Value {
        Value::Bool(*self)
    }
}

macro_rules! texts {
    ($($type:ty: |$text:ident| $read:expr, |$field:ident| $show:expr;)*) => {$(
        impl ConfigField for $type {
            fn from_value(value: Value) -> Option<Self> {
                match value {
                    Value::Text($text) => $read,
                    _ => None,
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
