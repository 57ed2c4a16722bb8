//! Converts records to JSON objects and back. Pure.
//!
//! The fields are `{"topic","partition","offset","timestamp","key","value","headers"}`. Key and value are text or
//! null. Bytes that are not UTF-8 are written as `key_base64` and `value_base64`. Headers are a list of pairs,
//! because a name may occur twice; when reading, an object is accepted, too. If a header's value is not UTF-8, `headers` shows it with
//! replacement characters, and `headers_base64` has all pairs exactly. When a key or value is read that is a number, list or object, the
//! record gets its JSON text, token for token.

mod raw;

use std::collections::BTreeMap;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use bytes::Bytes;
use serde_json::{Map, Value, value::RawValue};

use self::raw::{RawJsonObject, strip_whitespace};
use crate::{Header, Record, TopicPartition};

const RECORD_FIELDS: &[&str] = &[
    "topic",
    "partition",
    "offset",
    "timestamp",
    "key",
    "key_base64",
    "value",
    "value_base64",
    "headers",
    "headers_base64",
];

/// The reason why a JSON text is not a record.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct InvalidRecord(ParseError);

#[derive(Debug, thiserror::Error)]
enum ParseError {
    #[error("not JSON: {}", .0.to_string().replace(" at line 1 column ", " at column "))]
    Syntax(serde_json::Error),
    #[error("expected a JSON object, such as {{\"key\":\"k\",\"value\":\"v\"}}")]
    NotObject,
    #[error("unknown field {name:?}; known are {}", RECORD_FIELDS.join(", "))]
    UnknownField { name: String },
    #[error("the field {name:?} is given twice; keep one")]
    DuplicateField { name: String },
    #[error("{name} is {json}; expected a whole number")]
    NotInteger { name: FieldName, json: String },
    #[error("partition {0} is out of range")]
    PartitionOutOfRange(i64),
    #[error("{0} has half of a surrogate pair; give such bytes as {0}_base64")]
    LoneSurrogate(FieldName),
    #[error("{0} is not a string")]
    NotString(FieldName),
    #[error("{0} is not base64: {1}")]
    NotBase64(FieldName, base64::DecodeError),
    #[error("{0} and {1} exclude each other")]
    Exclusive(FieldName, FieldName),
    #[error("{0} are pairs, such as [[\"name\",\"value\"]], or an object")]
    NotPairs(FieldName),
}

/// The name of one of the [`RECORD_FIELDS`].
type FieldName = &'static str;

/// Parses a record, and the partition if the JSON has one. The topic and offset are ignored, so the output of `consume --json` is valid
/// input.
pub fn parse(json: &[u8]) -> Result<(Record, Option<i32>), InvalidRecord> {
    parse_record(json).map_err(InvalidRecord)
}

fn parse_record(json: &[u8]) -> Result<(Record, Option<i32>), ParseError> {
    let object: RawJsonObject<'_> = serde_json::from_slice(json)
        .map_err(|error| if error.is_data() { ParseError::NotObject } else { ParseError::Syntax(error) })?;
    for (index, (name, _)) in object.0.iter().enumerate() {
        if !RECORD_FIELDS.contains(&name.as_str()) {
            return Err(ParseError::UnknownField { name: name.clone() });
        }
        if object.0[..index].iter().any(|(earlier, _)| earlier == name) {
            return Err(ParseError::DuplicateField { name: name.clone() });
        }
    }
    let number = |name: FieldName| match object.get(name) {
        None | Some("null") => Ok(None),
        Some(json) => {
            json.parse::<i64>().map(Some).map_err(|_| ParseError::NotInteger { name, json: json.to_owned() })
        }
    };
    let partition = number("partition")?
        .map(|partition| i32::try_from(partition).map_err(|_| ParseError::PartitionOutOfRange(partition)))
        .transpose()?;
    let record = Record {
        offset: -1,
        timestamp_ms: number("timestamp")?.unwrap_or(-1),
        key: read_bytes_field(&object, "key", "key_base64")?,
        value: read_bytes_field(&object, "value", "value_base64")?,
        headers: read_headers(&object)?,
    };
    Ok((record, partition))
}

/// A function that converts the JSON text of a named field into bytes.
type FieldDecoder = fn(name: FieldName, json: &str) -> Result<Option<Bytes>, ParseError>;

fn decode_text_field(name: FieldName, json: &str) -> Result<Option<Bytes>, ParseError> {
    match json {
        "null" => Ok(None),
        _ if json.starts_with('"') => serde_json::from_str::<String>(json)
            .map(|text| Some(text.into()))
            .map_err(|_| ParseError::LoneSurrogate(name)),
        _ => Ok(Some(strip_whitespace(json).into())),
    }
}

fn decode_base64_field(name: FieldName, json: &str) -> Result<Option<Bytes>, ParseError> {
    let encoded: Option<String> = serde_json::from_str(json).map_err(|_| ParseError::NotString(name))?;
    let decoded = encoded.map(|encoded| BASE64_STANDARD.decode(encoded).map(Bytes::from));
    decoded.transpose().map_err(|error| ParseError::NotBase64(name, error))
}

fn read_bytes_field(
    object: &RawJsonObject<'_>,
    text: FieldName,
    base64: FieldName,
) -> Result<Option<Bytes>, ParseError> {
    match (object.get(text), object.get(base64)) {
        (None, None) => Ok(None),
        (Some(json), None) => decode_text_field(text, json),
        (None, Some(json)) => {
            decode_base64_field(base64, json)?.map(Some).ok_or(ParseError::NotString(base64))
        }
        (Some(_), Some(_)) => Err(ParseError::Exclusive(text, base64)),
    }
}

fn read_headers(object: &RawJsonObject<'_>) -> Result<Vec<Header>, ParseError> {
    match (
        read_header_pairs(object, "headers", decode_text_field)?,
        read_header_pairs(object, "headers_base64", decode_base64_field)?,
    ) {
        (Some(text), Some(exact)) => Ok(restore_exact_headers(text, exact)),
        (text, exact) => Ok(exact.or(text).unwrap_or_default()),
    }
}

/// Merges `headers`, which the user may have edited, with the `exact` ones from base64. Each unedited pair gets its exact bytes back.
fn restore_exact_headers(mut headers: Vec<Header>, exact: Vec<Header>) -> Vec<Header> {
    let mut by_shown = BTreeMap::<(String, Option<Vec<u8>>), Vec<Option<Bytes>>>::new();
    for (name, value) in exact.into_iter().rev() {
        let shown = value.as_deref().map(|bytes| to_text(bytes).into_bytes());
        by_shown.entry((name, shown)).or_default().push(value);
    }
    for header in &mut headers {
        if let Some(value) =
            by_shown.get_mut(&(header.0.clone(), header.1.as_deref().map(<[u8]>::to_vec))).and_then(Vec::pop)
        {
            header.1 = value;
        }
    }
    headers
}

fn read_header_pairs(
    object: &RawJsonObject<'_>,
    name: FieldName,
    decode: FieldDecoder,
) -> Result<Option<Vec<Header>>, ParseError> {
    let pairs = match object.get(name) {
        None | Some("null") => return Ok(None),
        Some(json) if json.starts_with('{') => {
            serde_json::from_str::<RawJsonObject<'_>>(json).map(|members| members.0)
        }
        Some(json) => serde_json::from_str::<Vec<(String, &RawValue)>>(json),
    };
    let pairs = pairs.map_err(|_| ParseError::NotPairs(name))?;
    let headers = pairs.into_iter().map(|(key, value)| decode(name, value.get()).map(|value| (key, value)));
    headers.collect::<Result<Vec<_>, _>>().map(Some)
}

fn to_text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn write_header_pairs(headers: &[Header], encode: fn(&[u8]) -> String) -> Value {
    let pair =
        |(key, value): &Header| Value::Array(vec![key.as_str().into(), value.as_deref().map(encode).into()]);
    headers.iter().map(pair).collect()
}

/// Converts a record to a JSON object.
pub fn write(tp: &TopicPartition, record: &Record) -> Value {
    let mut object = Map::new();
    object.insert("topic".to_owned(), tp.topic.as_str().into());
    object.insert("partition".to_owned(), tp.partition.into());
    object.insert("offset".to_owned(), record.offset.into());
    object.insert("timestamp".to_owned(), record.timestamp_ms.into());
    for (name, bytes) in [("key", &record.key), ("value", &record.value)] {
        match bytes.as_deref().map(std::str::from_utf8) {
            None => object.insert(name.to_owned(), Value::Null),
            Some(Ok(text)) => object.insert(name.to_owned(), text.into()),
            Some(Err(_)) => object.insert(
                format!("{name}_base64"),
                BASE64_STANDARD.encode(bytes.as_deref().unwrap_or_default()).into(),
            ),
        };
    }
    object.insert("headers".to_owned(), write_header_pairs(&record.headers, to_text));
    if record
        .headers
        .iter()
        .filter_map(|(_, value)| value.as_deref())
        .any(|value| std::str::from_utf8(value).is_err())
    {
        let exact = write_header_pairs(&record.headers, |bytes| BASE64_STANDARD.encode(bytes));
        object.insert("headers_base64".to_owned(), exact);
    }
    Value::Object(object)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn read(value: &Value) -> Result<(Record, Option<i32>), String> {
        parse(value.to_string().as_bytes()).map_err(|error| error.to_string())
    }

    #[test]
    fn records_round_trip() {
        let check = |key: Option<&'static [u8]>, value: Option<&'static [u8]>| {
            let record = Record {
                offset: 5,
                timestamp_ms: 1,
                key: key.map(Bytes::from_static),
                value: value.map(Bytes::from_static),
                headers: vec![("a".to_owned(), Some("1".into())), ("a".to_owned(), None)],
            };
            let (back, partition) = read(&write(&TopicPartition::new("t", 3), &record)).unwrap();
            assert_eq!((back, partition), (Record { offset: -1, ..record }, Some(3)));
        };
        check(None, Some(b"text"));
        check(Some(b""), None);
        check(Some(b"\xff"), Some(b"\xfe\xff\0"));
        check(Some(b"\xff\xff"), Some(b"\xfe\xff\0\x80"));
    }

    #[test]
    fn edited_headers_keep_the_bytes_of_the_others() {
        let record = |first: &'static str| {
            Record::new("").header("a", first).header("b", vec![0xff_u8]).header("b", vec![0xfe_u8])
        };
        let mut json = write(&TopicPartition::new("t", 0), &record("old"));
        json["headers"][0][1] = json!("new");
        json["headers"].as_array_mut().unwrap().push(json!(["c", "added"]));
        assert_eq!(read(&json).unwrap().0, record("new").header("c", "added"));
    }

    #[test]
    fn ambiguous_text_is_refused() {
        assert!(parse(br#"{"value":1,"value":2}"#).unwrap_err().to_string().contains("twice"));
        assert!(parse(br#"{"value":"\ud800"}"#).unwrap_err().to_string().contains("value_base64"));
    }

    #[test]
    fn accepts_json_values_and_rejects_invalid_fields() {
        let (record, partition) =
            read(&json!({"value": {"a": [1]}, "key": 7, "headers": {"h": "x"}})).unwrap();
        assert_eq!(
            (record.value.as_deref(), record.key.as_deref()),
            (Some(&b"{\"a\":[1]}"[..]), Some(&b"7"[..]))
        );
        assert_eq!((record.headers.len(), partition, record.timestamp_ms), (1, None, -1));
        for (bad, expected) in [
            (json!([1]), "expected a JSON object"),
            (json!({"valeu": 1}), "unknown field \"valeu\""),
            (json!({"partition": "x"}), "whole number"),
            (json!({"partition": 1_i64 << 40}), "out of range"),
            (json!({"headers": ["a"]}), "headers are pairs"),
            (json!({"value_base64": "%"}), "not base64"),
            (json!({"value_base64": 1}), "not a string"),
            (json!({"key": "a", "key_base64": "YQ=="}), "exclude each other"),
        ] {
            let error = read(&bad).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
