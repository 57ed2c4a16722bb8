//! The forms of configuration values: which values Kafka accepts, and how it writes them after parsing.

use super::double;

/// The form of a configuration value.
#[derive(Debug)]
pub enum Form {
    /// `true` or `false`.
    Bool,
    /// A whole number of 32 bits, from this minimum.
    Int(i64),
    /// A whole number of 64 bits, from this minimum.
    Long(i64),
    /// A number from 0 to 1.
    Ratio,
    /// A whole number of 32 bits within bounds, such as a compression level.
    Level(i64, i64),
    /// A level of gzip: 1 to 9, or -1.
    Gzip,
    /// One of these words.
    OneOf(&'static [&'static str]),
    /// A list of these words, each once.
    SomeOf(&'static [&'static str]),
    /// A list of partition:broker, or `*`.
    Replicas,
    /// Any text.
    Text,
}

/// The error that Kafka reports for a value.
fn invalid(name: &str, value: impl std::fmt::Display, why: impl std::fmt::Display) -> String {
    format!("Invalid value {} for configuration {name}: {why}", value.to_string().escape_debug())
}

fn outside(number: i64, least: i64, most: i64) -> Option<String> {
    match number {
        _ if number < least => Some(format!("Value must be at least {least}")),
        _ if number > most => Some(format!("Value must be no more than {most}")),
        _ => None,
    }
}

/// The items of a list, as Kafka splits it.
pub(crate) fn items(value: &str) -> Vec<&str> {
    match value.trim() {
        "" => Vec::new(),
        value => value.split(',').map(str::trim).collect(),
    }
}

impl Form {
    /// Whether the value is a list, to which IncrementalAlterConfigs can append.
    pub fn is_list(&self) -> bool {
        matches!(self, Self::SomeOf(_) | Self::Replicas)
    }

    /// Parses `raw` and returns the value as Kafka writes it.
    ///
    /// # Errors
    /// If the value is invalid for the configuration `name`. The text is Kafka's.
    pub fn canonical(&self, name: &str, raw: &str) -> Result<String, String> {
        let value = raw.trim();
        let no_number = |kind: &str| invalid(name, raw, format!("Not a number of type {kind}"));
        let within = |number: i64, least: i64, most: i64| match outside(number, least, most) {
            Some(why) => Err(invalid(name, number, why)),
            None => Ok(number.to_string()),
        };
        let int = || value.parse::<i32>().map(i64::from).map_err(|_| no_number("INT"));
        let unknown_word = |word: &str, words: &[&str]| {
            invalid(name, word, format!("String must be one of: {}", words.join(", ")))
        };
        match self {
            Self::Bool => match value.to_ascii_lowercase() {
                value if value == "true" || value == "false" => Ok(value),
                _ => Err(invalid(name, raw, "Expected value to be either true or false")),
            },
            Self::Int(least) => within(int()?, *least, i32::MAX.into()),
            Self::Long(least) => within(value.parse().map_err(|_| no_number("LONG"))?, *least, i64::MAX),
            Self::Level(least, most) => within(int()?, *least, *most),
            Self::Gzip => match int()? {
                level if level == -1 || (1..=9).contains(&level) => Ok(level.to_string()),
                level => Err(invalid(name, level, "Value must be between 1 and 9 or equal to -1")),
            },
            Self::Ratio => {
                let ratio = double::parse(value).ok_or_else(|| no_number("DOUBLE"))?;
                let text = double::text(ratio);
                match ratio {
                    _ if ratio > 1.0 => Err(invalid(name, text, "Value must be no more than 1")),
                    _ if ratio < 0.0 => Err(invalid(name, text, "Value must be at least 0")),
                    _ => Ok(text),
                }
            }
            Self::Text => Ok(value.to_owned()),
            Self::OneOf(words) if words.contains(&value) => Ok(value.to_owned()),
            Self::OneOf(words) => Err(unknown_word(value, words)),
            Self::SomeOf(words) => {
                let mut list = Vec::new();
                let all = items(value);
                if all.contains(&"") {
                    return Err(format!("Configuration '{name}' values must not be empty."));
                }
                for item in all {
                    if !words.contains(&item) {
                        return Err(unknown_word(item, words));
                    }
                    if !list.contains(&item) {
                        list.push(item);
                    }
                }
                Ok(list.join(","))
            }
            Self::Replicas => {
                let list = items(value);
                let whole = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
                let pair =
                    |item: &&str| item.split_once(':').is_some_and(|(index, id)| whole(index) && whole(id));
                if list == ["*"] || list.iter().all(|item| item.is_empty() || pair(item)) {
                    return Ok(list.join(","));
                }
                let why = "must be the literal '*' or a list of replicas in the following format: \
                           [partitionId]:[brokerId],[partitionId]:[brokerId],...";
                Err(invalid(name, format!("[{}]", list.join(", ")), format!("{name} {why}")))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::topic_config::find;

    /// What Apache Kafka answered to the same values.
    #[test]
    fn values_are_canonical() {
        let check = |name: &str, raw: &str, expected: Option<&str>| {
            let form = &find(name).expect("a known name").form;
            assert_eq!(form.canonical(name, raw).ok().as_deref(), expected, "{name}={raw:?}");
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
