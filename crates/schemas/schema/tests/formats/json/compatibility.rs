//! Tests of which changes to a JSON Schema are compatible, and of the reported reasons.

use serde_json::{Value, json};

use super::{DRAFT_4, DRAFT_2020, import, parse, schema};

fn reasons(reader: &Value, writer: &Value) -> Vec<String> {
    schema(reader).incompatibilities(&schema(writer))
}

/// Asserts that `wide` can read `narrow`, and that the reverse fails with `reason`.
#[track_caller]
fn assert_widens(narrow: Value, wide: Value, reason: &str) {
    assert_eq!(reasons(&wide, &narrow), [""; 0]);
    let reasons = reasons(&narrow, &wide);
    assert!(reasons.iter().any(|found| found.contains(reason)), "{reasons:?}");
}

#[track_caller]
fn assert_equivalent(a: Value, b: Value) {
    assert_eq!([reasons(&a, &b), reasons(&b, &a)].concat(), [""; 0]);
}

fn of_type(kind: &str) -> Value {
    json!({ "type": kind })
}

fn closed(properties: Value) -> Value {
    json!({"type": "object", "properties": properties, "additionalProperties": false})
}

#[test]
fn types_and_limits_may_widen() {
    assert_widens(of_type("integer"), of_type("number"), "#/type: the reader wants an integer");
    assert_widens(of_type("string"), json!({}), "wants a string, and the writer allows any value");
    assert_widens(json!(false), of_type("null"), "wants no value");
    assert_widens(
        json!({"maxLength": 3}),
        json!({"maxLength": 4}),
        "#/maxLength: the reader has maxLength 3, and the writer has maxLength 4",
    );
    assert_widens(json!({"exclusiveMinimum": 0}), json!({"minimum": 0.0}), "#/exclusiveMinimum");
    assert_widens(
        json!({"$schema": DRAFT_4, "maximum": 5, "exclusiveMaximum": true}),
        json!({"maximum": 5}),
        "(exclusive)",
    );
    assert_widens(
        json!({"maximum": 9007199254740992_u64}),
        json!({"maximum": 9007199254740993_u64}),
        "#/maximum",
    );
    assert_widens(json!({"multipleOf": 0.3}), json!({"multipleOf": 0.1}), "multiples of 0.3");
    assert_widens(json!({"pattern": "^a"}), of_type("string"), "#/pattern");
    assert_widens(json!({"uniqueItems": true}), of_type("array"), "#/uniqueItems");
    assert_widens(json!({"const": 1.0}), json!({"enum": [1, "x"]}), "lacks the writer's value \"x\"");
    assert_widens(json!({"not": of_type("number")}), json!({"not": of_type("integer")}), "'not' excludes");
    assert_widens(
        json!({"dependencies": {"a": ["b", "c"]}}),
        json!({"dependencies": {"a": ["b"]}}),
        "'c' beside 'a'",
    );
    assert_equivalent(
        json!({"type": "string", "title": "a", "minLength": 0}),
        json!({"type": "string", "default": ""}),
    );
    assert_equivalent(
        json!({"type": "number", "connect.type": "bytes"}),
        json!({"type": "string", "connect.type": "bytes"}),
    );
}

#[test]
fn property_changes_depend_on_the_content_model() {
    let (one, two) =
        (json!({"id": of_type("integer")}), json!({"id": of_type("integer"), "a/b": of_type("string")}));
    assert_widens(
        closed(one.clone()),
        closed(two.clone()),
        "closed content model without the writer's property 'a/b'",
    );
    assert_widens(
        json!({"properties": two}),
        json!({"properties": one}),
        "#/properties/a~1b: the reader adds this property to an open",
    );
    assert_widens(json!({"properties": two}), json!({"properties": one}), "\"additionalProperties\": false");
    assert_widens(closed(one.clone()), json!({"properties": one}), "forbids additional properties");
    let partial = json!({"properties": one, "additionalProperties": of_type("string")});
    assert_widens(closed(two.clone()), partial.clone(), "forbids additional properties");
    assert_equivalent(partial, json!({"properties": two, "additionalProperties": of_type("string")}));
    let by_pattern =
        |kind| json!({"patternProperties": {"^i": of_type(kind)}, "additionalProperties": false});
    assert_widens(closed(one.clone()), by_pattern("number"), "#/properties/id/type");
    assert_eq!(reasons(&by_pattern("string"), &closed(one)).len(), 1);
}

#[test]
fn newly_required_property_with_default_is_compatible() {
    let required = |id| json!({"properties": {"id": id}, "required": ["id"]});
    let optional = json!({"properties": {"id": of_type("integer")}});
    assert_widens(required(of_type("integer")), optional.clone(), "#/properties/id: the reader requires");
    assert_equivalent(required(json!({"type": "integer", "default": 0})), optional);
}

#[test]
fn tuples_compare_across_drafts() {
    let old = json!({"items": [of_type("string")], "additionalItems": false});
    assert_equivalent(
        old.clone(),
        json!({"$schema": DRAFT_2020, "prefixItems": [of_type("string")], "items": false}),
    );
    assert_widens(
        old,
        json!({"items": [of_type("string"), of_type("null")], "additionalItems": false}),
        "forbids the item at index 1",
    );
    assert_widens(json!({"items": of_type("string")}), of_type("array"), "restricts items");
}

#[test]
fn reader_may_add_alternatives_and_drop_constraints() {
    assert_widens(
        of_type("string"),
        json!({"oneOf": [of_type("null"), of_type("string")]}),
        "the writer allows null",
    );
    assert_equivalent(
        json!({"type": ["string", "null"]}),
        json!({"oneOf": [of_type("null"), of_type("string")]}),
    );
    assert_widens(
        json!({"type": ["string", "null"]}),
        json!({"type": ["string", "null", "array"]}),
        "no alternative of the reader accepts an array",
    );
    assert_widens(
        json!({"oneOf": [of_type("number"), of_type("integer")]}),
        json!({"anyOf": [of_type("number"), of_type("integer")]}),
        "several branches",
    );
    assert_widens(json!({"type": "string", "enum": ["a"]}), of_type("string"), "an enum");
    assert_widens(
        json!({"type": "string", "enum": ["a"]}),
        json!({"type": "string", "enum": ["a", "b"]}),
        "\"b\"",
    );
}

#[test]
fn reason_points_at_the_changed_branch() {
    let event = |title: &str, kind| json!({"title": title, "properties": {title: of_type(kind)}, "additionalProperties": false});
    let writer = json!({"oneOf": [event("paid", "number"), event("sent", "string")]});
    let reader = json!({"oneOf": [event("sent", "string"), event("paid", "boolean")]});
    assert_eq!(
        reasons(&reader, &writer),
        ["#/oneOf/1/properties/paid: the reader wants a boolean, and the writer allows a number"]
    );
}

#[test]
fn change_in_recursive_schema_is_found_from_every_root() {
    let (a, b) = (json!({"$ref": "#/definitions/a"}), json!({"$ref": "#/definitions/b"}));
    let pair = |kind, root: Value| {
        let definitions =
            json!({"a": closed(json!({"b": b, "value": of_type(kind)})), "b": closed(json!({"a": a}))});
        json!({"allOf": [root], "definitions": definitions})
    };
    for root in [a.clone(), b.clone(), json!({"anyOf": [a, b]})] {
        assert_widens(
            pair("integer", root.clone()),
            pair("number", root),
            "#/definitions/a/properties/value",
        );
    }
}

#[test]
fn a_change_in_an_import_is_found() {
    let with = |kind| {
        parse(json!({"oneOf": [{"$ref": "id.json"}]}), vec![import("id.json", of_type(kind), Vec::new())])
            .unwrap()
    };
    assert!(with("number").incompatibilities(&with("integer")).is_empty());
    assert!(with("integer").incompatibilities(&with("number"))[0].starts_with("id.json#/type: "));
}

#[test]
fn lenient_policy_allows_adding_and_removing_optional_properties() {
    let passes =
        |reader: &Value, writer: &Value| schema(reader).incompatibilities_lenient(&schema(writer)).is_empty();
    let (one, two) =
        (json!({"a": of_type("string")}), json!({"a": of_type("string"), "b": of_type("string")}));
    let part = |properties| json!({"allOf": [{"$ref": "#/definitions/p"}, of_type("object")], "definitions": {"p": {"properties": properties}}});
    let versions =
        [closed(one.clone()), closed(two.clone()), json!({"properties": one}), json!({"properties": two})];
    assert!(versions.iter().all(|reader| versions.iter().all(|writer| passes(reader, writer))));
    assert!(passes(&part(&two), &part(&one)) && !reasons(&part(&two), &part(&one)).is_empty());
    assert!(!passes(&json!({"properties": two, "required": ["b"]}), &versions[2]));
    assert!(!passes(&json!({"properties": {"a": of_type("null")}}), &versions[2]));
}

#[test]
fn adding_a_title_to_nested_alternatives_is_compatible() {
    let branches = json!([of_type("null"), {"anyOf": [of_type("integer"), {"oneOf": [of_type("string"), of_type("array")]}]}]);
    assert_equivalent(json!({"oneOf": branches}), json!({"oneOf": branches, "title": "new"}));
}
