//! JSON parsing and printing. Only [`parse`] checks that a text is well-formed. The other functions expect text that it accepted, and
//! preserve all digits of numbers.

use std::{collections::HashMap, fmt, iter::Peekable};

use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};

use crate::limits::DEPTH_MAX;

/// The treatment of a key that an object has more than once.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum RepeatedKeys {
    /// For records: a reader that takes the first value would see one that was never validated.
    Refuse,
    /// For schemas, as in the JSON parsers of Java, JavaScript and Python. The stored text has the key only once.
    KeepLast,
}

/// Parses one JSON value. Rejects nesting deeper than `DEPTH_MAX`.
pub(super) fn parse(text: &str, repeated_keys: RepeatedKeys) -> serde_json::Result<Value> {
    let mut deserializer = serde_json::Deserializer::from_str(text);
    let value = StrictVisitor { depth: 0, repeated_keys }.deserialize(&mut deserializer)?;
    deserializer.end()?;
    Ok(value)
}

#[derive(Clone, Copy)]
struct StrictVisitor {
    depth: usize,
    repeated_keys: RepeatedKeys,
}

impl StrictVisitor {
    fn nested<E: Error>(self) -> Result<Self, E> {
        if self.depth == DEPTH_MAX {
            return Err(E::custom(format_args!("brackets nest deeper than {DEPTH_MAX}")));
        }
        Ok(Self { depth: self.depth + 1, ..self })
    }
}

impl<'de> DeserializeSeed<'de> for StrictVisitor {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

macro_rules! scalars {
    ($($method:ident($type:ty)),*) => {
        $(fn $method<E>(self, value: $type) -> Result<Value, E> {
            Ok(value.into())
        })*
    };
}

impl<'de> Visitor<'de> for StrictVisitor {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    scalars!(visit_bool(bool), visit_i64(i64), visit_u64(u64), visit_f64(f64), visit_str(&str));

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut access: A) -> Result<Value, A::Error> {
        let nested = self.nested()?;
        let mut items = Vec::new();
        while let Some(item) = access.next_element_seed(nested)? {
            items.push(item);
        }
        Ok(Value::Array(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<Value, A::Error> {
        let nested = self.nested()?;
        let mut members = Map::new();
        while let Some(key) = access.next_key::<String>()? {
            if self.repeated_keys == RepeatedKeys::Refuse && members.contains_key(&key) {
                let key = format!("{key:.200}");
                return Err(A::Error::custom(format_args!("the key {key:?} appears twice")));
            }
            members.insert(key, access.next_value_seed(nested)?);
        }
        Ok(Value::Object(members))
    }
}

/// Splits well-formed JSON into tokens.
fn tokens(mut text: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        text = text.trim_ascii_start();
        let bytes = text.as_bytes();
        let length = match bytes.first()? {
            b'{' | b'}' | b'[' | b']' | b',' | b':' => 1,
            b'"' => {
                let mut end = 1;
                while *bytes.get(end)? != b'"' {
                    end += if bytes[end] == b'\\' { 2 } else { 1 };
                }
                end + 1
            }
            _ => bytes.iter().position(|byte| b",]} \t\r\n".contains(byte)).unwrap_or(bytes.len()),
        };
        let (token, rest) = text.split_at(length);
        text = rest;
        Some(token)
    })
}

/// Removes the white space between the tokens of well-formed JSON.
pub(super) fn compact(text: &str) -> String {
    tokens(text).collect()
}

/// A JSON value that preserves the order of keys and the spelling of numbers. `Display` prints it as compact JSON.
pub(super) enum VerbatimJson {
    /// A number, a boolean or null.
    Literal(String),
    String(String),
    Array(Vec<VerbatimJson>),
    Object(Vec<(String, VerbatimJson)>),
}

impl VerbatimJson {
    /// Builds the tree of a text that [`parse`] accepted. A repeated key keeps its first position and its last value.
    pub(super) fn from_checked_text(text: &str) -> Self {
        Self::read(&mut tokens(text).filter(|token| !matches!(*token, "," | ":")).peekable())
    }

    fn read<'a>(tokens: &mut Peekable<impl Iterator<Item = &'a str>>) -> Self {
        let unquote = |token| serde_json::from_str::<String>(token).expect("the text is well-formed");
        match tokens.next().expect("the text is well-formed") {
            "[" => {
                let mut items = Vec::new();
                while tokens.next_if_eq(&"]").is_none() {
                    items.push(Self::read(tokens));
                }
                Self::Array(items)
            }
            "{" => {
                let (mut members, mut positions) = (Vec::new(), HashMap::new());
                while let Some(key) = tokens.next().filter(|token| *token != "}") {
                    let member = (unquote(key), Self::read(tokens));
                    let position = *positions.entry(member.0.clone()).or_insert(members.len());
                    match members.get_mut(position) {
                        Some(earlier) => *earlier = member,
                        None => members.push(member),
                    }
                }
                Self::Object(members)
            }
            token if token.starts_with('"') => Self::String(unquote(token)),
            token => Self::Literal(token.to_owned()),
        }
    }

    /// Sorts the keys of all objects.
    pub(super) fn sort(&mut self) {
        match self {
            Self::Literal(_) | Self::String(_) => {}
            Self::Array(items) => items.iter_mut().for_each(Self::sort),
            Self::Object(members) => {
                members.sort_by(|(a, _), (b, _)| a.cmp(b));
                members.iter_mut().for_each(|(_, value)| value.sort());
            }
        }
    }

    /// Gives numbers one spelling if Java reads them as equal decimals, which have the same digits and the same scale.
    pub(super) fn respell_numbers(&mut self) {
        match self {
            Self::Literal(text) => {
                if let Some(spelling) = decimal_spelling(text) {
                    *text = spelling;
                }
            }
            Self::String(_) => {}
            Self::Array(items) => items.iter_mut().for_each(Self::respell_numbers),
            Self::Object(members) => members.iter_mut().for_each(|(_, value)| value.respell_numbers()),
        }
    }
}

/// Spells a number as an integer with an exponent: `1.50` is `150e-2`. Returns `None` for other literals, and for a huge exponent.
fn decimal_spelling(literal: &str) -> Option<String> {
    let (sign, unsigned) = literal.strip_prefix('-').map_or(("", literal), |unsigned| ("-", unsigned));
    if !unsigned.starts_with(|first: char| first.is_ascii_digit()) {
        return None;
    }
    let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let exponent = exponent.parse::<i64>().ok()?.checked_sub(fraction.len().try_into().ok()?)?;
    Some(match [whole, fraction].concat().trim_start_matches('0') {
        "" => format!("0e{exponent}"),
        digits => format!("{sign}{digits}e{exponent}"),
    })
}

impl fmt::Display for VerbatimJson {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let comma = |index| if index == 0 { "" } else { "," };
        match self {
            Self::Literal(text) => f.write_str(text),
            Self::String(text) => write!(f, "{}", Value::from(text.as_str())),
            Self::Array(items) => {
                f.write_str("[")?;
                for (index, item) in items.iter().enumerate() {
                    write!(f, "{}{item}", comma(index))?;
                }
                f.write_str("]")
            }
            Self::Object(members) => {
                f.write_str("{")?;
                for (index, (key, value)) in members.iter().enumerate() {
                    write!(f, "{}{}:{value}", comma(index), Value::from(key.as_str()))?;
                }
                f.write_str("}")
            }
        }
    }
}

/// Escapes an object key for use as a segment of a JSON pointer.
pub(super) fn pointer_segment(key: &str) -> String {
    key.replace('~', "~0").replace('/', "~1")
}
