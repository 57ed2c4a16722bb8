//! Tests of the limits on expensive JSON Schemas and records. The tests run on threads with 2 MiB of stack.

use klamm_schema::{
    Schema, SchemaType,
    limits::{DEPTH_MAX, JSON_KEYWORD_CHAIN_MAX, JSON_PATTERNS_MAX},
};
use serde_json::{Value, json};

use super::{DRAFT_2020, assert_refused, definition_chain, is_valid, schema};

fn nested(open: &str, inner: &str, close: &str, depth: usize) -> String {
    format!("{}{inner}{}", open.repeat(depth), close.repeat(depth))
}

#[test]
fn nesting_works_up_to_the_limit() {
    for start in ["{".to_owned(), format!("{{\"$schema\":\"{DRAFT_2020}\",")] {
        let deepest =
            nested("{\"items\":", "{\"type\":\"null\"}", "}", DEPTH_MAX - 1).replacen('{', &start, 1);
        let parsed = schema(&deepest);
        assert!(is_valid(&parsed, nested("[", "null", "]", DEPTH_MAX - 1)));
        assert!(!is_valid(&parsed, nested("[", "1", "]", DEPTH_MAX - 1)));
        assert_eq!(parsed.incompatibilities(&schema(deepest.replace("null", "string"))).len(), 1);
        assert_refused(deepest.replace("null", "text"), "/items/items");
    }
    assert_refused(nested("{\"items\":", "{}", "}", DEPTH_MAX), "deeper than 100");
}

#[test]
fn recursion_works_to_the_depth_of_records() {
    let list = schema(
        json!({"oneOf": [{"type": "null"}, {"type": "object", "properties": {"next": {"$ref": "#"}}}]}),
    );
    assert!(is_valid(&list, nested("{\"next\":", "null", "}", DEPTH_MAX)));
    let mismatch = list.validate(nested("{\"next\":", "1", "}", DEPTH_MAX).as_bytes()).unwrap_err();
    assert_eq!(mismatch.field, ["next"; DEPTH_MAX].join("."));
}

#[test]
fn rejects_reference_cycles_on_the_same_value() {
    for text in [
        json!({"$ref": "#"}),
        json!({"anyOf": [{"type": "null"}, {"$ref": "#"}]}),
        json!({"dependencies": {"a": {"not": {"$ref": "#"}}}}),
        json!({"definitions": {"a": {"$ref": "#/definitions/b"}, "b": {"$ref": "#/definitions/a"}}}),
        json!({"$schema": DRAFT_2020, "$dynamicAnchor": "a", "$ref": "urn:inner", "$defs": {
            "inner": {"$id": "urn:inner", "$dynamicRef": "#a", "$defs": {"end": {"$dynamicAnchor": "a"}}},
        }}),
    ] {
        assert_refused(text, "a cycle of $ref");
    }
}

#[test]
fn chain_limit_applies_only_to_references_on_the_same_value() {
    assert!(!is_valid(&schema(definition_chain(JSON_KEYWORD_CHAIN_MAX - 1, |next| next)), 0.5));
    assert_refused(definition_chain(JSON_KEYWORD_CHAIN_MAX, |next| next), "longer than 64");
    assert_refused(definition_chain(3000, |next| next), "longer than 64");
    let long = |count| schema(definition_chain(count, |next| json!({"items": next})));
    assert_eq!(long(2000).incompatibilities(&long(1999)).len(), 1);
}

#[test]
fn rejects_exponential_subschema_expansion() {
    for keyword in ["allOf", "anyOf", "oneOf"] {
        assert_refused(
            definition_chain(20, |next| json!({ keyword: [next, next] })),
            "more than 10000 subschemas",
        );
    }
    let mut wide = definition_chain(10, |next| json!({"allOf": [next, next]}));
    wide["definitions"]["uses"] = json!({"items": vec![json!({"$ref": "#"}); 1000]});
    assert_refused(wide, "subschemas in all");
}

#[test]
fn validation_of_exponential_recursion_terminates() {
    let branch = |name| json!({"type": "array", "title": name, "items": {"$ref": "#"}});
    let parsed = schema(json!({"anyOf": [branch("a"), branch("b"), branch("c")]}));
    assert!(is_valid(&parsed, nested("[", "", "]", 60)));
    assert!(!is_valid(&parsed, nested("[", "1", "]", 60)));
}

#[test]
fn rejects_record_that_exceeds_the_step_budget() {
    let branches: Vec<_> = (0..2000).map(|limit| json!({"not": {"const": limit}})).collect();
    let parsed = schema(json!({"items": {"allOf": branches}}));
    assert!(is_valid(&parsed, json!([-1, -1])));
    let mismatch = parsed.validate(json!(vec![-1; 2000]).to_string().as_bytes()).unwrap_err();
    assert!(mismatch.reason.contains("steps"), "{mismatch}");
}

#[test]
fn chains_at_each_level_of_a_record_do_not_overflow_the_stack() {
    let mut text = definition_chain(30, |next| json!({"anyOf": [{"type": "null"}, next]}));
    text["definitions"]["d30"] = json!({"type": "array", "items": {"$ref": "#"}});
    let parsed = schema(text);
    assert!(is_valid(&parsed, "[[null]]"));
    assert!(!is_valid(&parsed, nested("[", "1", "]", DEPTH_MAX)));
}

#[test]
fn patterns_are_bounded() {
    let record = json!(format!("{}!", "a".repeat(60))).to_string();
    assert!(!is_valid(&schema(json!({"pattern": "^(a+)+$"})), &record));
    let mismatch = schema(json!({"pattern": "^(a|aa)+\\1$"})).validate(record.as_bytes()).unwrap_err();
    assert!(mismatch.reason.contains("backtracks"), "{mismatch}");
    assert_refused(json!({"pattern": "((a{1000}b){1000}c){1000}"}), "too much memory");
    let many: Vec<_> = (0..=JSON_PATTERNS_MAX).map(|index| json!({"pattern": format!("a{index}")})).collect();
    assert_refused(json!({ "items": many }), "different patterns");
}

#[test]
fn new_patterns_that_are_costly_to_parse_are_refused() {
    let parse_new = |schema: &Value| Schema::parse_new(SchemaType::Json, &schema.to_string(), Vec::new());
    let several: Vec<_> =
        (0..6).map(|index| json!({"pattern": format!("{index}{}", r"\d".repeat(1000))})).collect();
    for (costly, reason) in [
        (json!({"pattern": r"\p{L}".repeat(100_000)}), "bytes"),
        (json!({"patternProperties": {r"\p{L}".repeat(1001): {}}}), "use a repetition"),
        (json!({ "items": several }), "the patterns have more than"),
        (json!({"pattern": "(?i:[!-\u{10ffff}])".repeat(1000)}), "ignore case"),
        (json!({"pattern": format!("(?si:[{}a])", "!-\u{10ffff}&&".repeat(100))}), "ignore case"),
    ] {
        let error = parse_new(&costly).unwrap_err().0;
        assert!(error.contains(reason), "{error}");
    }
    assert!(parse_new(&json!({"pattern": r"^(?i:\p{L}[a-z]+)(?<id>\d{3})$"})).is_ok());
    // An already registered schema that exceeds these limits still parses.
    assert!(is_valid(
        &schema(json!({"pattern": "(?i:[a])".repeat(101)})),
        json!("A".repeat(101)).to_string()
    ));
}

#[test]
fn rejects_schema_whose_json_pointers_are_too_long() {
    let many = json!({"items": vec![json!({}); 1000]});
    assert_refused(json!({"properties": {"a".repeat(100_000): many}}), "shorter names");
}

#[test]
fn dynamic_anchors_are_limited() {
    let anchors: Vec<_> = (0..13).map(|index| json!({"$dynamicAnchor": format!("a{index}")})).collect();
    assert_refused(json!({"$schema": DRAFT_2020, "prefixItems": anchors}), "dynamic anchors");
}

#[test]
fn comparisons_are_bounded() {
    let shared = |last: &str| {
        schema(
            definition_chain(60, |next| json!({"properties": {"a": next, "b": next}}))
                .to_string()
                .replace("integer", last),
        )
    };
    assert!(shared("number").incompatibilities(&shared("integer")).is_empty());
    assert_eq!(shared("integer").incompatibilities(&shared("number")).len(), 1);
    let union = |count: usize| {
        schema(json!({"anyOf": (0..count).map(|value| json!({"const": value})).collect::<Value>()}))
    };
    assert!(union(201).incompatibilities(&union(200)).is_empty());
    let reasons = union(2501).incompatibilities(&union(2500));
    assert!(reasons[0].contains("too many alternatives"), "{reasons:?}");
}

#[test]
fn chained_deep_definitions_compile_up_to_the_nesting_limit() {
    for (open, close, depth_max) in [
        (r#"{"required":["a"],"additionalProperties":false,"properties":{"a":"#, "}}", 10),
        (r#"{"additionalProperties":"#, "}", 10),
        (r#"{"items":{"oneOf":[true,"#, "]}}", 5),
        (r#"{"unevaluatedProperties":"#, "}", 2),
    ] {
        let text = |depth| {
            let mut text =
                definition_chain(20, |next| nested(open, &next.to_string(), close, depth).parse().unwrap());
            text["$schema"] = DRAFT_2020.into();
            text
        };
        assert!(is_valid(&schema(text(depth_max)), 1));
        assert_refused(text(depth_max + 1), "nest deeper than 100, counted through");
    }
    assert!(is_valid(&schema(nested("{\"items\":", r##"{"$ref":"#"}"##, "}", 40)), "[]"));
    let unevaluated = |depth| {
        nested("{\"unevaluatedProperties\":", "{}", "}", depth).replacen(
            '{',
            &format!("{{\"$schema\":\"{DRAFT_2020}\","),
            1,
        )
    };
    assert!(is_valid(&schema(unevaluated(49)), "{}"));
    assert_refused(unevaluated(50), "nest deeper than 100, counted through");
}

#[test]
fn the_memory_of_patterns_is_estimated() {
    let bytes = |pattern: &str| schema(json!({"pattern": pattern})).pattern_bytes();
    assert_eq!(schema(json!({"type": "string"})).pattern_bytes(), 0);
    assert!(bytes("^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$") < 100_000);
    assert!(bytes(r"\p{L}{20}") > 500_000);
    assert!(bytes("((a{20}){20}){1,20}") > 500_000);
}
