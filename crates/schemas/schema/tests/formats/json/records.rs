//! Tests of validating, decoding and encoding records with a JSON Schema.

use serde_json::json;

use super::{is_valid, schema};

#[test]
fn records_are_compacted_without_losing_digits() {
    let parsed = schema(json!({"type": "object"}));
    let written = "{ \"z\": 0.10000000000000000000001,\n \"a\": [ 123456789012345678901234567890, \"x \\\" \\n é\" ] }\r\n";
    let line = r#"{"z":0.10000000000000000000001,"a":[123456789012345678901234567890,"x \" \n é"]}"#;
    assert_eq!(parsed.decode(written.as_bytes(), None).unwrap(), line);
    assert_eq!(parsed.encode(written, None).unwrap(), line.as_bytes());
}

#[test]
fn decoding_needs_only_well_formed_json() {
    let parsed = schema(json!({"type": "string"}));
    assert_eq!(parsed.decode(b" 1 ", None).unwrap(), "1");
    for (body, cause) in [
        (&b""[..], "not valid JSON"),
        (b"1 2", "trailing"),
        (b"\"\xff\"", "UTF-8"),
        (br#"{"a":1,"a":2}"#, "twice"),
        (&[b'['; 10_000], "deeper than 100"),
    ] {
        assert!(parsed.decode(body, None).unwrap_err().reason.contains(cause), "{cause}");
        assert!(parsed.validate(body).unwrap_err().reason.contains(cause), "{cause}");
    }
}

#[test]
fn mismatches_name_the_field_and_quote_no_value() {
    let line = json!({
        "type": "object", "required": ["price"], "additionalProperties": false,
        "properties": {"price": {"type": "number", "minimum": 0}, "7": {"type": "null"}, "a/b": {"format": "date"}},
    });
    let parsed = schema(
        json!({"properties": {"lines": {"oneOf": [{"type": "null"}, {"type": "array", "items": line}]}}}),
    );
    for (lines, field, reason) in [
        (json!([{"price": 1}, {"price": "secret"}]), "lines[1].price", "not of type \"number\""),
        (json!([{"price": -1}]), "lines[0].price", "minimum"),
        (json!([{}]), "lines[0].price", "required"),
        (json!([{"price": 1, "tax": 1}]), "lines[0].tax", "does not allow"),
        (json!([{"price": 1, "7": 1}]), "lines[0].7", "null"),
        (json!([{"price": 1, "a/b": "secret"}]), "lines[0].a/b", "date"),
        (json!("secret"), "lines", "oneOf"),
    ] {
        let record = json!({ "lines": lines }).to_string();
        let mismatch = parsed.validate(record.as_bytes()).unwrap_err();
        assert_eq!(mismatch.field, field);
        assert!(mismatch.reason.contains(reason) && !mismatch.reason.contains("secret"), "{mismatch}");
        assert_eq!(parsed.encode(&record, None), Err(mismatch));
    }
}

#[test]
fn mismatch_is_reported_from_the_closest_alternative() {
    let event = |name: &str| json!({"properties": {"kind": {"const": name}, name: {"type": "integer"}}});
    let parsed = schema(json!({"oneOf": [event("paid"), event("sent")]}));
    let mismatch = parsed.validate(br#"{"kind":"sent","sent":"no"}"#).unwrap_err();
    assert_eq!(mismatch.field, "sent");
}

#[test]
fn keywords_that_compare_whole_values_work() {
    let parsed = schema(json!({
        "uniqueItems": true,
        "items": {"anyOf": [{"enum": [1, [2], {"a": 3}]}, {"type": "object", "propertyNames": {"minLength": 2}}]},
    }));
    assert!(is_valid(&parsed, json!([1.0, [2], {"a": 3}, {"ab": 1}])));
    for record in [json!([[2], [2]]), json!([[3]]), json!([{"a": 4}])] {
        assert!(!is_valid(&parsed, &record), "{record}");
    }
}

#[test]
fn patterns_support_lookaround_and_unicode_classes() {
    let parsed = schema(json!({"pattern": "^(?!admin)\\p{L}{1,20}\\d$"}));
    assert!(is_valid(&parsed, json!("Jörg1")) && !is_valid(&parsed, json!("admin1")));
}
