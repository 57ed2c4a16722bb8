//! Converts the JSON form of a Protobuf or JSON Schema record to [`Datum`]s. Numbers are read from their digits, so none is rounded unnoticed.

use std::{borrow::Cow, fmt};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use chrono::{DateTime, NaiveDate};
use klamm_schema::{Datum, Field, Mismatch, Shape, limits::DATUMS_MAX};
use serde::{
    Deserialize, Deserializer,
    de::{MapAccess, Visitor},
};
use serde_json::value::RawValue;

/// The number of significant digits that identify any double.
const DOUBLE_DIGITS_MAX: usize = 17;

/// A JSON string, which is borrowed unless it has escapes.
#[derive(Deserialize)]
struct Text<'a>(#[serde(borrow)] Cow<'a, str>);

/// The members of a JSON object, in order and with any duplicates.
pub(crate) struct Members<'a>(pub(crate) Vec<(Cow<'a, str>, &'a str)>);

impl<'a> Members<'a> {
    /// Returns the JSON of a member.
    pub(crate) fn get(&self, name: &str) -> Option<&'a str> {
        self.0.iter().find(|(key, _)| key == name).map(|(_, json)| *json)
    }
}

impl<'a> Deserialize<'a> for Members<'a> {
    fn deserialize<D: Deserializer<'a>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self(Vec::new()))
    }
}

impl<'a> Visitor<'a> for Members<'a> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'a>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some((Text(name), value)) = map.next_entry::<_, &RawValue>()? {
            self.0.push((name, value.get()));
        }
        Ok(self)
    }
}

/// Appends the values of `json`, which is well-formed and has no surrounding white space.
pub(crate) fn flatten(json: &str, shape: &Shape, out: &mut Vec<Datum<'_>>) -> Result<(), Mismatch> {
    let expected = |name: &str| Mismatch::new(format!("expected {name}, found {json:.60}"));
    let members = || serde_json::from_str::<Members<'_>>(json).map_err(|_| expected("an object"));
    if out.len() > DATUMS_MAX {
        return Err(Mismatch::new(format!("the record has more than {DATUMS_MAX} values")));
    }
    match shape {
        _ if json == "null" => out.push(Datum::Null),
        Shape::Record(fields) => flatten_record(members()?, fields, out)?,
        Shape::List(shape) => {
            let items: Vec<&RawValue> = serde_json::from_str(json).map_err(|_| expected("an array"))?;
            out.push(Datum::Entries(items.len()));
            for (index, item) in items.iter().enumerate() {
                flatten(item.get(), shape, out).map_err(|error| error.in_item(index))?;
            }
        }
        Shape::Map(shape) => {
            let Members(members) = members()?;
            out.push(Datum::Entries(members.len()));
            for (key, value) in members {
                out.push(key.to_string().into());
                flatten(value, shape, out).map_err(|error| error.in_field(&key))?;
            }
        }
        _ => out.push(scalar(json, shape).map_err(expected)?),
    }
    Ok(())
}

fn flatten_record(members: Members<'_>, fields: &[Field], out: &mut Vec<Datum<'_>>) -> Result<(), Mismatch> {
    let (mut values, mut next) = (vec![None; fields.len()], 0);
    for (name, value) in members.0 {
        // Members usually have the schema's order.
        let position = (next..fields.len()).chain(0..next).find(|position| fields[*position].name == name);
        let position =
            position.ok_or_else(|| Mismatch::new("the schema does not declare it").in_field(&name))?;
        if values[position].replace(value).is_some() {
            return Err(Mismatch::new("the object has it twice").in_field(&name));
        }
        next = position + 1;
    }
    out.push(Datum::Record);
    fields.iter().zip(values).try_for_each(|(field, value)| {
        flatten(value.unwrap_or("null"), &field.shape, out).map_err(|error| error.in_field(&field.name))
    })
}

/// Converts a value that is not null, or returns a description of what the shape expects.
fn scalar(json: &str, shape: &Shape) -> Result<Datum<'static>, &'static str> {
    let text = || serde_json::from_str(json).ok().map(|Text(text)| text);
    let integer = || i64::try_from(unscaled(json, 0)?).ok();
    match shape {
        Shape::Json => Ok(json.to_owned().into()),
        Shape::Boolean => {
            json.parse::<bool>().map(|value| Datum::Integer(value.into())).map_err(|_| "a boolean")
        }
        Shape::Int32 => integer()
            .filter(|number| i32::try_from(*number).is_ok())
            .map(Datum::Integer)
            .ok_or("an integer of 32 bits"),
        Shape::Int64 | Shape::UInt32 => integer().map(Datum::Integer).ok_or("an integer of 64 bits"),
        Shape::UInt64 => unscaled(json, 0).map(Datum::Decimal).ok_or("an integer"),
        Shape::Decimal { scale, .. } => {
            unscaled(json, *scale).map(Datum::Decimal).ok_or("a decimal of the schema's scale")
        }
        Shape::Float32 => float(json, true).map(Datum::Float).ok_or("a number that a float can hold"),
        Shape::Float64 => float(json, false).map(Datum::Float).ok_or("a number that a double can hold"),
        Shape::Text | Shape::Time(_) => text().map(|text| text.into_owned().into()).ok_or("a string"),
        Shape::Bytes => text()
            .and_then(|text| Some(Datum::Bytes(BASE64_STANDARD.decode(&*text).ok()?.into())))
            .ok_or("Base64"),
        Shape::Date => {
            let date = text()
                .filter(|text| text.len() >= "2026-01-31".len())
                .and_then(|text| text.parse::<NaiveDate>().ok());
            date.map(|date| Datum::Integer(date.to_epoch_days().into())).ok_or("a date such as 2026-01-31")
        }
        Shape::Timestamp(_) => {
            text().and_then(|text| timestamp(&text)).ok_or("a timestamp such as 2026-01-31T23:59:59Z")
        }
        _ => Err("null"),
    }
}

fn timestamp(text: &str) -> Option<Datum<'static>> {
    let time = DateTime::parse_from_rfc3339(text).ok()?;
    let fraction = text.split_once('.').map_or("", |(_, fraction)| fraction);
    let is_exact = fraction.bytes().take_while(u8::is_ascii_digit).skip(9).all(|digit| digit == b'0');
    // A leap second has more nanoseconds than a second.
    let nanos = Some(time.timestamp_subsec_nanos()).filter(|nanos| is_exact && *nanos < 1_000_000_000)?;
    Some(Datum::Timestamp { micros: time.timestamp_micros(), nanos: (nanos % 1000) as u16 })
}

/// Splits a JSON number into its digits, without leading and trailing zeros, and the power of ten of the last one.
fn significant_digits(json: &str) -> Option<(String, i64)> {
    let (mantissa, exponent) =
        json.trim_start_matches('-').split_once(['e', 'E']).unwrap_or((json.trim_start_matches('-'), "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let digits =
        Some([whole, fraction].concat()).filter(|digits| digits.bytes().all(|byte| byte.is_ascii_digit()))?;
    let power = i64::from(exponent.parse::<i32>().ok()?) + whole.len() as i64
        - digits.trim_end_matches('0').len() as i64;
    Some(match digits.trim_matches('0') {
        "" => ("0".to_owned(), 0),
        digits => (digits.to_owned(), power),
    })
}

/// Returns the number times 10 to the power of `scale`, if that is an integer.
pub(crate) fn unscaled(json: &str, scale: u32) -> Option<i128> {
    if let (0, Ok(number)) = (scale, json.parse()) {
        return Some(number);
    }
    let (digits, power) = significant_digits(json)?;
    let factor = 10i128.checked_pow((power + i64::from(scale)).try_into().ok()?)?;
    digits.parse::<i128>().ok()?.checked_mul(if json.starts_with('-') { -factor } else { factor })
}

/// Returns the nearest float, if the number could be a printed float. Printers differ in the last of up to 17 digits.
fn float(json: &str, is_single: bool) -> Option<f64> {
    if let r#""NaN""# | r#""Infinity""# | r#""-Infinity""# = json {
        return json.trim_matches('"').parse().ok();
    }
    let number: f64 = if is_single { json.parse::<f32>().ok()?.into() } else { json.parse().ok()? };
    let written = significant_digits(json).filter(|(digits, _)| digits.len() < 1000)?;
    let digits_max = if is_single { 9 } else { DOUBLE_DIGITS_MAX };
    // No printer uses one digit less, unless those digits are the shortest or the nearest ones.
    let is_printed = is_single
        || written.0.len() != digits_max - 1
        || significant_digits(&format!("{number:e}")).as_ref() == Some(&written);
    let is_short_fraction = (written.1 < 0 || json.contains(['e', 'E']))
        && written.0.len() <= digits_max
        && number.is_normal()
        && is_printed;
    let prints_alike =
        || significant_digits(&format!("{number:.*e}", written.0.len() - 1)).as_ref() == Some(&written);
    (is_short_fraction || prints_alike()).then_some(number)
}

#[test]
fn numbers_are_exact_or_rejected() {
    for (json, scale, expected) in [
        ("-1.50", 1, Some(-15)),
        ("1e3", 0, Some(1000)),
        ("0.000", 0, Some(0)),
        ("120", 2, Some(12000)),
        ("1.25", 1, None),
        ("1e999999", 0, None),
        ("\"1\"", 0, None),
    ] {
        assert_eq!(unscaled(json, scale), expected, "{json}");
    }
    for json in ["0.1", "0.10000000000000001", "9007199254740992", "-0.0", "5e-324", "1e23"] {
        assert_eq!(float(json, false), json.parse().ok());
    }
    for json in [
        "9007199254740993",
        "9007199254740993.0",
        "90071992547409.93",
        "1e400",
        "1.5e-400",
        "0.12345678901234567890123",
        "true",
    ] {
        assert_eq!(float(json, false), None, "{json}");
    }
}
