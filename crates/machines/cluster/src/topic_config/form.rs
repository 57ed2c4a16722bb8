//! The types of configuration values: which values Kafka accepts, and how it formats them after parsing.

use std::fmt;

use super::double;

/// The type of a configuration value, with its valid range.
#[derive(Debug)]
pub enum ValueType {
    /// `true` or `false`.
    Bool,
    /// A 32-bit integer with this minimum.
    Int(i64),
    /// A 64-bit integer with this minimum.
    Long(i64),
    /// A number from 0 to 1.
    Ratio,
    /// A 32-bit integer within these inclusive bounds, such as a compression level.
    IntRange(i64, i64),
    /// A gzip compression level: 1 to 9, or -1.
    GzipLevel,
    /// One of these words.
    OneOf(&'static [&'static str]),
    /// A list of any of these words. Duplicates are removed.
    ListOf(&'static [&'static str]),
    /// A list of `partition:broker` pairs, or `*`.
    Replicas,
    /// Any text.
    Text,
}

/// The error of a value that is invalid for its configuration. It is displayed with Kafka's message.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub struct InvalidValue {
    name: String,
    /// The value, or the offending item of a list, as Kafka quotes it.
    value: String,
    violation: Violation,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Violation {
    NotBool,
    /// The value is not a number of the type with this Kafka name, such as `INT`.
    NotNumber(&'static str),
    BelowMinimum(i64),
    AboveMaximum(i64),
    NotGzipLevel,
    NotOneOf(&'static [&'static str]),
    EmptyItem,
    NotReplicaList,
}

impl fmt::Display for InvalidValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, value, violation } = self;
        if *violation != Violation::EmptyItem {
            write!(f, "Invalid value {} for configuration {name}: ", value.escape_debug())?;
        }
        match violation {
            Violation::NotBool => f.write_str("Expected value to be either true or false"),
            Violation::NotNumber(kind) => write!(f, "Not a number of type {kind}"),
            Violation::BelowMinimum(least) => write!(f, "Value must be at least {least}"),
            Violation::AboveMaximum(most) => write!(f, "Value must be no more than {most}"),
            Violation::NotGzipLevel => f.write_str("Value must be between 1 and 9 or equal to -1"),
            Violation::NotOneOf(words) => write!(f, "String must be one of: {}", words.join(", ")),
            Violation::EmptyItem => write!(f, "Configuration '{name}' values must not be empty."),
            Violation::NotReplicaList => write!(
                f,
                "{name} must be the literal '*' or a list of replicas in the following format: \
                 [partitionId]:[brokerId],[partitionId]:[brokerId],..."
            ),
        }
    }
}

/// Splits a list value into its items, as Kafka does.
pub(crate) fn items(value: &str) -> Vec<&str> {
    match value.trim() {
        "" => Vec::new(),
        value => value.split(',').map(str::trim).collect(),
    }
}

impl ValueType {
    /// Returns true if the value is a list, to which IncrementalAlterConfigs can append.
    pub fn is_list(&self) -> bool {
        matches!(self, Self::ListOf(_) | Self::Replicas)
    }

    /// Parses `raw` and returns the value as Kafka writes it.
    ///
    /// # Errors
    /// If the value is invalid for the configuration `name`.
    pub fn canonical(&self, name: &str, raw: &str) -> Result<String, InvalidValue> {
        let value = raw.trim();
        let invalid = |value: &str, violation: Violation| InvalidValue {
            name: name.to_owned(),
            value: value.to_owned(),
            violation,
        };
        let no_number = |kind: &'static str| invalid(raw, Violation::NotNumber(kind));
        let within = |number: i64, min: i64, max: i64| match number.to_string() {
            text if number < min => Err(invalid(&text, Violation::BelowMinimum(min))),
            text if number > max => Err(invalid(&text, Violation::AboveMaximum(max))),
            text => Ok(text),
        };
        let int = || value.parse::<i32>().map(i64::from).map_err(|_| no_number("INT"));
        match self {
            Self::Bool => match value.to_ascii_lowercase() {
                value if value == "true" || value == "false" => Ok(value),
                _ => Err(invalid(raw, Violation::NotBool)),
            },
            Self::Int(min) => within(int()?, *min, i32::MAX.into()),
            Self::Long(min) => within(value.parse().map_err(|_| no_number("LONG"))?, *min, i64::MAX),
            Self::IntRange(min, max) => within(int()?, *min, *max),
            Self::GzipLevel => match int()? {
                level if level == -1 || (1..=9).contains(&level) => Ok(level.to_string()),
                level => Err(invalid(&level.to_string(), Violation::NotGzipLevel)),
            },
            Self::Ratio => {
                let ratio = double::parse(value).ok_or_else(|| no_number("DOUBLE"))?;
                let text = double::to_java_string(ratio);
                match ratio {
                    _ if ratio > 1.0 => Err(invalid(&text, Violation::AboveMaximum(1))),
                    _ if ratio < 0.0 => Err(invalid(&text, Violation::BelowMinimum(0))),
                    _ => Ok(text),
                }
            }
            Self::Text => Ok(value.to_owned()),
            Self::OneOf(words) if words.contains(&value) => Ok(value.to_owned()),
            Self::OneOf(words) => Err(invalid(value, Violation::NotOneOf(words))),
            Self::ListOf(words) => {
                let mut list = Vec::new();
                let all = items(value);
                if all.contains(&"") {
                    return Err(invalid(value, Violation::EmptyItem));
                }
                for item in all {
                    if !words.contains(&item) {
                        return Err(invalid(item, Violation::NotOneOf(words)));
                    }
                    if !list.contains(&item) {
                        list.push(item);
                    }
                }
                Ok(list.join(","))
            }
            Self::Replicas => {
                let list = items(value);
                let is_integer =
                    |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
                let is_pair = |item: &&str| {
                    item.split_once(':').is_some_and(|(index, id)| is_integer(index) && is_integer(id))
                };
                if list == ["*"] || list.iter().all(|item| item.is_empty() || is_pair(item)) {
                    return Ok(list.join(","));
                }
                Err(invalid(&format!("[{}]", list.join(", ")), Violation::NotReplicaList))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::topic_config::find;

    /// The expected results are Apache Kafka's responses to the same values.
    #[test]
    fn values_are_canonical() {
        let check = |name: &str, raw: &str, expected: Option<&str>| {
            let value_type = &find(name).expect("a known name").value_type;
            assert_eq!(value_type.canonical(name, raw).ok().as_deref(), expected, "{name}={raw:?}");
        };
        for (raw, expected) in
            [(" 5 ", Some("5")), ("+5", Some("5")), ("007", Some("7")), ("-0", Some("0")), ("-1", Some("-1"))]
        {
            check("retention.ms", raw, expected);
        }
        for raw in ["-2", "a day", "", "5L", "0x10", "+ 5", "9223372036854775808"] {
            check("retention.ms", raw, None);
        }
        check("segment.index.bytes", "2147483648", None);
        check("preallocate", " True ", Some("true"));
        check("preallocate", "1", None);
        for (raw, expected) in [
            ("delete,delete", Some("delete")),
            (" delete , compact ", Some("delete,compact")),
            ("delete,compact,delete", Some("delete,compact")),
            ("", Some("")),
            ("delete,", None),
            ("compact, ,delete", None),
            ("Delete", None),
        ] {
            check("cleanup.policy", raw, expected);
        }
        check("compression.type", " gzip ", Some("gzip"));
        check("compression.type", "GZIP", None);
        check("compression.gzip.level", "-01", Some("-1"));
        check("compression.gzip.level", "0", None);
        check("compression.zstd.level", "22", Some("22"));
        check("compression.zstd.level", "23", None);
        check("min.cleanable.dirty.ratio", "0x1p-1", Some("0.5"));
        check("min.cleanable.dirty.ratio", "NaN", Some("NaN"));
        check("min.cleanable.dirty.ratio", "Infinity", None);
        for (raw, expected) in [
            ("0:1,,1:1", Some("0:1,,1:1")),
            (" 0:1 , 1:1 ", Some("0:1,1:1")),
            ("0:1,0:1", Some("0:1,0:1")),
            (" * ", Some("*")),
            ("*,0:1", None),
            ("x", None),
        ] {
            check("leader.replication.throttled.replicas", raw, expected);
        }
        check("max.decompressed.message.bytes", "0", None);
        check("max.decompressed.message.bytes", "2147483640", None);
        check("remote.copy.lag.ms", "-2", None);
        check("klamm.storage.class", "memory", Some("memory"));
        check("klamm.storage.class", "tape", None);
    }
}
