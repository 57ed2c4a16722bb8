//! `klamm schema infer`: derives a JSON Schema from a topic's records, for the user to review and register.

use std::{collections::BTreeMap, fmt};

use chrono::{DateTime, NaiveDate};
use clap::{Args, value_parser};
use klamm_client::{At, Client, Fetcher, Isolation};
use klamm_registry_client::Api;
use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{MapAccess, Visitor},
    ser::SerializeMap as _,
};
use serde_json::value::RawValue;

use crate::cli::{CliError, listing::print, say::print_stderr};

/// Deeper values are left untyped.
const DEPTH_MAX: usize = 16;
/// An object with more distinct names has data as its names, and is left untyped.
const PROPERTIES_MAX: usize = 500;
/// The limit on the properties of all objects. Each may need two of an Iceberg table's 2,000 fields.
const TOTAL_PROPERTIES_MAX: usize = 950;
/// The number of significant digits that identify any double.
const DOUBLE_DIGITS_MAX: usize = 17;

/// The arguments of `klamm schema infer`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  klamm schema infer orders > orders.json    review the file, and register it as orders-value

An Iceberg table then has a column for each property. Records need no schema id.
The schema extends the subject's latest version, if there is one.")]
pub(super) struct InferArgs {
    /// The topic, whose records are plain JSON
    topic: String,
    /// Describe the keys instead of the values
    #[arg(long)]
    key: bool,
    /// Read at most about this many of the newest records
    #[arg(long, value_name = "COUNT", default_value_t = 100_000, value_parser = value_parser!(i64).range(1..))]
    records: i64,
}

pub(super) async fn run(args: InferArgs, client: Client, registry: &Api) -> Result<(), CliError> {
    let (topic, part) = (&args.topic, if args.key { "key" } else { "value" });
    let partitions = client.partitions(topic, None).await?;
    let mut ends = client.offsets(&partitions, At::Latest, true).await?;
    let starts = client.tail(&partitions, (args.records - 1) / partitions.len().max(1) as i64 + 1).await?;
    ends.retain(|of, end| starts[of] < *end);
    let mut fetcher = Fetcher::new(client, Isolation::ReadCommitted, starts).at_once();
    let (mut root, mut budget, mut used, mut skipped) = (Observed::default(), TOTAL_PROPERTIES_MAX, 0, 0);
    match registry.version(&format!("{topic}-{part}"), None, false).await {
        Ok(latest) => {
            root = latest
                .and_then(|latest| Observed::declared(&latest.definition.schema, 0, &mut budget))
                .filter(|root| root.kind == Some(Kind::Object))
                .unwrap_or(root)
        }
        Err(error) => print_stderr(format_args!(
            "warning: the schema may not fit the registered one, which can't be read: {error}"
        )),
    }
    while !ends.is_empty() {
        for fetched in fetcher.poll().await? {
            for bytes in fetched
                .records
                .iter()
                .filter_map(|record| if args.key { record.key.as_ref() } else { record.value.as_ref() })
            {
                match serde_json::from_slice::<&RawValue>(
                    bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(bytes),
                ) {
                    Ok(json) if has_own_schema(json.get()) => {
                        return Err(CliError::failed(format!(
                            "the records of topic {topic} carry Kafka Connect's schema, so a new Iceberg table gets its columns without a subject"
                        )));
                    }
                    Ok(json) if json.get().starts_with('{') => {
                        root.add(json.get(), (0, false), &mut budget);
                        used += 1;
                    }
                    _ => skipped += 1,
                }
            }
            if ends.get(&fetched.of).is_none_or(|end| fetched.next >= *end) {
                ends.remove(&fetched.of);
                fetcher.pause([&fetched.of]);
            }
        }
    }
    if used == 0 {
        return Err(CliError::failed(format!(
            "topic {topic} has no recent record whose {part} is a JSON object without a schema id"
        )));
    } else if root.properties.is_empty() {
        return Err(CliError::failed(format!(
            "the objects have no properties, or more than {PROPERTIES_MAX}; write the schema by hand"
        )));
    } else if skipped > 0 {
        print_stderr(format_args!(
            "warning: records whose {part} is no JSON object were left out: {skipped}"
        ));
    }
    print(&format!("{}\n", serde_json::to_string_pretty(&root).expect("a schema is JSON")))?;
    print_stderr(format_args!(
        "records read: {used}; review the schema, then run: klamm schema register {topic}-{part} FILE --type json"
    ));
    Ok(())
}

/// Returns true for the JSON that Kafka Connect writes with `schemas.enable=true`.
fn has_own_schema(json: &str) -> bool {
    let members = json.starts_with(r#"{"schema""#).then(|| serde_json::from_str::<Members<'_>>(json));
    matches!(members, Some(Ok(Members(members))) if matches!(&members[..], [(_, schema), (name, _)]
        if name == "payload" && schema.get().contains(r#""optional""#)))
}

/// Returns true if a column holds the timestamp exactly. In a list, it has only microseconds.
fn is_timestamp(text: &str, is_in_list: bool) -> bool {
    let fraction = text.split_once('.').map_or("", |(_, fraction)| fraction);
    let digits = fraction.bytes().take_while(u8::is_ascii_digit);
    // A leap second has more nanoseconds than a second.
    text.contains('T')
        && DateTime::parse_from_rfc3339(text).is_ok_and(|time| time.timestamp_subsec_nanos() < 1_000_000_000)
        && digits.skip(if is_in_list { 6 } else { 9 }).all(|digit| digit == b'0')
}

/// Returns true if the number could be a printed double.
fn is_double(json: &str) -> bool {
    let mantissa = json.split(['e', 'E']).next().unwrap_or(json);
    let significant = |mantissa: &str| mantissa.replace(['-', '.'], "").trim_matches('0').to_owned();
    let (digits, Ok(number)) = (significant(mantissa).len(), json.parse::<f64>()) else { return false };
    if digits == DOUBLE_DIGITS_MAX - 1 && significant(&number.to_string()) != significant(mantissa) {
        return false;
    }
    let is_rounded = mantissa != json
        || json.trim_end_matches('0').split_once('.').is_some_and(|(_, rest)| !rest.is_empty());
    let is_exact = json.contains('.') && number.abs() < (1u64 << f64::MANTISSA_DIGITS) as f64;
    digits == 0 || number.is_normal() && digits <= DOUBLE_DIGITS_MAX && (is_rounded || is_exact)
}

/// A JSON type.
#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Boolean,
    /// It is true if a double holds each value exactly.
    Integer(bool),
    Number,
    /// The format that all values have.
    String(Option<&'static str>),
    Array,
    Object,
    /// No column type holds all values.
    Mixed,
}

impl Kind {
    fn of(json: &str, is_in_list: bool) -> Self {
        match json.as_bytes() {
            [b'{', ..] => Self::Object,
            [b'[', ..] => Self::Array,
            [b't' | b'f', ..] => Self::Boolean,
            [b'"', ..] => Self::String(match json.trim_matches('"') {
                text if is_timestamp(text, is_in_list) => Some("date-time"),
                text if text.len() == 10 && text.parse::<NaiveDate>().is_ok() => Some("date"),
                _ => None,
            }),
            _ if let Ok(number) = json.parse::<i64>() => {
                Self::Integer(number.unsigned_abs() <= 1 << f64::MANTISSA_DIGITS)
            }
            _ if is_double(json) => Self::Number,
            _ => Self::Mixed,
        }
    }

    fn merge(self, other: Self) -> Self {
        match (self, other) {
            _ if self == other => self,
            (Self::Integer(_), Self::Integer(_)) => Self::Integer(false),
            (Self::Integer(true), Self::Number) | (Self::Number, Self::Integer(true)) => Self::Number,
            (Self::String(_), Self::String(_)) => Self::String(None),
            _ => Self::Mixed,
        }
    }
}

/// The values at one place in the records.
#[derive(Default)]
struct Observed {
    /// None while all values are null.
    kind: Option<Kind>,
    has_null: bool,
    items: Option<Box<Self>>,
    /// Each property with the position at which it first appeared.
    properties: BTreeMap<String, (usize, Self)>,
}

impl Observed {
    /// Returns the values that a JSON Schema allows, so that the next version allows them too. Returns None for a form that this command does not write.
    fn declared(schema: &str, depth: usize, budget: &mut usize) -> Option<Self> {
        let Members(members) = serde_json::from_str(schema).ok().filter(|_| depth <= DEPTH_MAX + 1)?;
        let member = |name| members.iter().find(|(other, _)| other == name).map(|(_, json)| json.get());
        let types = member("type").unwrap_or_default();
        let name = types.split('"').skip(1).step_by(2).find(|name| *name != "null");
        let mut this = Self { has_null: types.contains("null"), ..Self::default() };
        this.kind = Some(match (name, member("items"), member("properties")) {
            (None, ..) if members.is_empty() => Kind::Mixed,
            (Some("boolean"), ..) => Kind::Boolean,
            (Some("integer"), ..) => Kind::Integer(true),
            (Some("number"), ..) => Kind::Number,
            (Some("string"), ..) => {
                let format = member("format").map(|format| format.trim_matches('"'));
                Kind::String(["date-time", "date"].into_iter().find(|known| Some(*known) == format))
            }
            (Some("array"), items, _) => {
                this.items = Self::declared(items.unwrap_or("{}"), depth + 1, budget).map(Box::new);
                Kind::Array
            }
            (Some("object"), _, None) => Kind::Mixed,
            (Some("object"), _, Some(properties)) => {
                for (name, schema) in
                    serde_json::from_str::<Members<'_>>(properties).ok()?.0.into_iter().take(PROPERTIES_MAX)
                {
                    *budget = budget.checked_sub(1)?;
                    let property = Self::declared(schema.get(), depth + 1, budget).unwrap_or_default();
                    this.properties.insert(name, (this.properties.len(), property));
                }
                Kind::Object
            }
            _ => return None,
        });
        Some(this)
    }

    /// Adds a well-formed value. `budget` is the number of further properties that may be tracked.
    fn add(&mut self, json: &str, (depth, is_in_list): (usize, bool), budget: &mut usize) {
        if json == "null" {
            self.has_null = true;
            return;
        }
        let kind = if depth > DEPTH_MAX { Kind::Mixed } else { Kind::of(json, is_in_list) };
        match self.kind.insert(self.kind.map_or(kind, |known| known.merge(kind))) {
            Kind::Array => {
                for item in serde_json::from_str::<Vec<&RawValue>>(json).unwrap_or_default() {
                    self.items.get_or_insert_default().add(item.get(), (depth + 1, true), budget);
                }
            }
            Kind::Object => {
                for (name, value) in serde_json::from_str::<Members<'_>>(json).unwrap_or_default().0 {
                    let position = self.properties.len();
                    if !self.properties.contains_key(&name) {
                        if position == PROPERTIES_MAX || *budget == 0 {
                            *self = Self { kind: Some(Kind::Mixed), ..Self::default() };
                            return;
                        }
                        *budget -= 1;
                    }
                    self.properties.entry(name).or_insert((position, Self::default())).1.add(
                        value.get(),
                        (depth + 1, is_in_list),
                        budget,
                    );
                }
            }
            _ => {}
        }
    }
}

/// Objects are closed, because a registry's default compatibility lets only those gain properties.
impl Serialize for Observed {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        struct Properties<'a>(&'a Observed);
        impl Serialize for Properties<'_> {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                let mut properties = Vec::from_iter(&self.0.properties);
                properties.sort_by_key(|(_, (position, _))| position);
                serializer.collect_map(properties.into_iter().map(|(name, (_, observed))| (name, observed)))
            }
        }
        let mut map = serializer.serialize_map(None)?;
        let name = match self.kind {
            None | Some(Kind::Mixed) => return map.end(),
            Some(Kind::Boolean) => "boolean",
            Some(Kind::Integer(_)) => "integer",
            Some(Kind::Number) => "number",
            Some(Kind::String(_)) => "string",
            Some(Kind::Array) => "array",
            Some(Kind::Object) => "object",
        };
        if self.has_null {
            map.serialize_entry("type", &[name, "null"])
        } else {
            map.serialize_entry("type", name)
        }?;
        match (self.kind, &self.items) {
            (Some(Kind::String(Some(format))), _) => map.serialize_entry("format", format)?,
            (Some(Kind::Array), Some(items)) => map.serialize_entry("items", items)?,
            (Some(Kind::Object), _) if !self.properties.is_empty() => {
                map.serialize_entry("properties", &Properties(self))?;
                map.serialize_entry("additionalProperties", &false)?;
            }
            _ => {}
        }
        map.end()
    }
}

/// The members of a JSON object, in their order.
#[derive(Default)]
struct Members<'a>(Vec<(String, &'a RawValue)>);

impl<'a> Deserialize<'a> for Members<'a> {
    fn deserialize<D: Deserializer<'a>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self::default())
    }
}

impl<'a> Visitor<'a> for Members<'a> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'a>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some(member) = map.next_entry()? {
            self.0.push(member);
        }
        Ok(self)
    }
}

#[test]
fn type_holds_every_value_exactly() {
    for (values, expected) in [
        (&["1", "null"][..], r#"{"type":["integer","null"]}"#),
        (&["1", "0.5"], r#"{"type":"number"}"#),
        (&["9007199254740993", "0.5"], "{}"),
        (&["18446744073709551615"], "{}"),
        (&["0.12345678901234567890123"], "{}"),
        (&["1", r#""1""#], "{}"),
        (&["12345678901234567.0"], "{}"),
        (&["1e-400"], "{}"),
        (&["0.0", "2.0", "1e30"], r#"{"type":"number"}"#),
        (&[r#"["2026-01-31T10:00:00.123456789Z"]"#], r#"{"type":"array","items":{"type":"string"}}"#),
        (&["null"], "{}"),
        (&[r#""2026-01-31T10:00:00+01:00""#], r#"{"type":"string","format":"date-time"}"#),
        (&[r#""2026-01-31""#, r#""soon""#], r#"{"type":"string"}"#),
        (&["[]", "[true]"], r#"{"type":"array","items":{"type":"boolean"}}"#),
        (
            &[r#"{"b": {}}"#, r#"{"a": null}"#],
            r#"{"type":"object","properties":{"b":{"type":"object"},"a":{}},"additionalProperties":false}"#,
        ),
    ] {
        let mut observed = Observed::default();
        values.iter().for_each(|json| observed.add(json, (0, false), &mut 10));
        assert_eq!(serde_json::to_string(&observed).unwrap(), expected, "{values:?}");
    }
}
