//! Tests of lookups and registrations by the texts that Confluent's Java serializers send.

use serde_json::{Value, json};

use crate::host::{Broker, check, id_and_version, record, with};

fn avro(name: &str, types: &[Value]) -> Value {
    let fields = types.iter().enumerate().map(|(at, each)| json!({"name": format!("f{at}"), "type": each}));
    json!({"type": "record", "name": name, "fields": fields.collect::<Value>()})
}

/// Returns a request body. Each reference is version 1 of the subject with the reference's name.
fn body(schema: &Value, references: &[&str]) -> Value {
    let references = references.iter().map(|name| json!({"name": name, "subject": name, "version": 1}));
    json!({"schema": schema.to_string(), "references": references.collect::<Value>()})
}

fn address() -> Value {
    avro("geo.Address", &[json!("string")])
}

/// Registers an order whose buyer and seller both refer to an address, as the subject `orders` of `context`.
fn register_diamond(b: &Broker, context: &str, extra: Value) -> (i64, i64) {
    b.register(&format!("{context}geo.Address"), &body(&address(), &[]));
    for name in ["shop.Buyer", "shop.Seller"] {
        b.register(
            &format!("{context}{name}"),
            &body(&avro(name, &[json!("geo.Address")]), &["geo.Address"]),
        );
    }
    let order = avro("shop.Order", &[json!(["null", "Seller"]), json!("Buyer")]);
    b.register(&format!("{context}orders"), &with(body(&order, &["shop.Buyer", "shop.Seller"]), extra))
}

fn inlined(address: Value) -> Value {
    let (seller, buyer) = (avro("Seller", &[address]), avro("Buyer", &[json!("geo.Address")]));
    body(&avro("shop.Order", &[json!(["null", seller]), buyer]), &[])
}

fn protobuf(declarations: &str) -> Value {
    json!({"schemaType": "PROTOBUF", "schema": format!("syntax = 'proto3'; package p; {declarations}")})
}

/// Asserts that a lookup and a registration both find `expected`. `query` is empty, or starts with `?`.
#[track_caller]
fn assert_found(b: &Broker, subject: &str, query: &str, body: &Value, expected: (i64, i64)) {
    for route in ["", "/versions"] {
        assert_eq!(id_and_version(&b.ok(&format!("POST /subjects/{subject}{route}{query}"), body)), expected);
    }
}

#[test]
fn inlined_avro_finds_the_version_with_references() {
    check(|b| {
        let registered = register_diamond(b, "", json!({}));
        b.set_level("orders", "NONE");
        b.register("orders", &record("x"));
        b.set_mode("orders", "READONLY");
        for query in ["", "?normalize=true"] {
            assert_found(b, "orders", query, &inlined(address()), registered);
        }
        assert_eq!(b.ok("POST /subjects/orders", &inlined(address())), b.get("/subjects/orders/versions/1"));
        b.set_mode("orders", "READWRITE");
        assert_eq!(b.register("orders", &with(inlined(address()), json!({"version": -1}))), (6, 3));
        assert_found(b, "orders", "", &inlined(address()), (6, 3));
    });
}

#[test]
fn inlined_avro_must_equal_the_referenced_types() {
    check(|b| {
        register_diamond(b, "", json!({}));
        for other in [
            avro("geo.Address", &[json!("bytes")]),
            avro("geo.Address", &[json!({"type": "string", "avro.java.string": "String"})]),
            with(address(), json!({"doc": "Where"})),
            with(address(), json!({"aliases": ["Place"]})),
        ] {
            b.fails(40403, "POST /subjects/orders", &inlined(other));
        }
        b.fails(40403, "POST /subjects/orders", &with(inlined(address()), json!({"ruleSet": {"a": 1}})));
        let verdict = b.ok("POST /compatibility/subjects/orders/versions", &inlined(address()));
        assert_eq!(verdict["is_compatible"], true);
    });
}

#[test]
fn submitted_references_must_be_the_stored_ones() {
    check(|b| {
        b.register("geo.Address", &body(&address(), &[]));
        b.register("copy", &body(&address(), &[]));
        let order = avro("Order", &[json!("geo.Address")]);
        b.register("a", &body(&avro("Order", &[address()]), &[]));
        b.register("b", &body(&order, &["copy"]));
        for subject in ["a", "b"] {
            b.fails(40403, &format!("POST /subjects/{subject}"), &body(&order, &["geo.Address"]));
        }
    });
}

#[test]
fn a_soft_deleted_version_is_found_only_on_request() {
    check(|b| {
        let registered = register_diamond(b, ":.dev:", json!({}));
        assert_found(b, ":.dev:orders", "", &inlined(address()), registered);
        b.fails(40401, "POST /subjects/orders", &inlined(address()));
        b.set_level(":.dev:orders", "NONE");
        b.register(":.dev:orders", &record("x"));
        b.delete("/subjects/:.dev:orders/versions/1");
        b.fails(40403, "POST /subjects/:.dev:orders", &inlined(address()));
        let found = b.ok("POST /subjects/:.dev:orders?deleted=true", &inlined(address()));
        assert_eq!(id_and_version(&found), registered);
        assert_eq!(b.register(":.dev:orders", &inlined(address())), (6, 3));
    });
}

#[test]
fn metadata_is_inherited_and_confluents_version_is_ignored() {
    check(|b| {
        let metadata = |properties: Value| json!({"metadata": {"properties": properties}});
        let registered = register_diamond(b, "", metadata(json!({"a": "b", "confluent:version": "1"})));
        assert_found(b, "orders", "", &inlined(address()), registered);
        assert_found(b, "orders", "", &with(inlined(address()), metadata(json!({"a": "b"}))), registered);
        for other in [json!({"a": "c"}), json!({"a": "b", "confluent:version": "2"})] {
            b.fails(40403, "POST /subjects/orders", &with(inlined(address()), metadata(other)));
        }
        // Java parses the response's text with the response's references, so the text must not define their types again.
        let response = b.ok("POST /subjects/orders/versions", &inlined(address()));
        assert_eq!(response["schema"], b.get("/subjects/orders/versions/1")["schema"]);

        let numbered = |fields, number| with(record(fields), metadata(json!({"confluent:version": number})));
        b.register("a", &record("x"));
        b.register("a", &numbered("x y?", "2"));
        b.register("a", &numbered("x y? z?", "3"));
        assert_found(b, "a", "", &record("x y?"), (6, 2));
        assert_found(b, "a", "", &numbered("x", "1"), (5, 1));
        b.fails(40403, "POST /subjects/a", &numbered("x", "2"));
    });
}

#[test]
fn a_lookup_reveals_nothing_about_unreadable_references() {
    let b = Broker::default();
    register_diamond(&b, "", json!({}));
    let user = Broker { permissions: Some(|_, subject| subject != Some("geo.Address")), ..b.peer() };
    for guess in [address(), avro("geo.Address", &[])] {
        user.fails(40301, "POST /subjects/orders", &inlined(guess.clone()));
        user.fails(40301, "POST /subjects/orders/versions", &inlined(guess));
    }
}

#[test]
fn a_search_parses_each_version_once_and_resumes_after_its_time_limit() {
    let b = Broker::default();
    b.set_level("", "NONE");
    for number in 1..=10 {
        b.register("a", &protobuf(&format!("message M {{ int32 a = {number}; }}")));
    }
    let (cold, missing) = (b.peer(), protobuf("message Other {}"));
    *cold.tick_ms.lock() = 4000;
    cold.fails(50002, "POST /subjects/a", &missing);
    cold.fails(40403, "POST /subjects/a", &missing);
    *cold.jobs.lock() = 0;
    cold.fails(40403, "POST /subjects/a", &missing);
    assert_eq!(*cold.jobs.lock(), 2, "only the submitted schema is parsed and hashed");
}

#[test]
fn protobuf_is_found_in_javas_order() {
    check(|b| {
        let source = "import public 'google/type/date.proto'; import 'google/type/money.proto';
            message M { oneof k { int32 a = 1; } map<string, M> b = 2; int32 c = 3; }";
        let java = "import 'google/type/money.proto'; import public 'google/type/date.proto';
            message M { repeated .p.M.BEntry b = 2; int32 c = 3; oneof k { int32 a = 1; }
              message BEntry { option map_entry = true; string key = 1; .p.M value = 2; } }";
        let registered = b.register("a", &protobuf(source));
        assert_found(b, "a", "", &protobuf(java), registered);
        // Field order counts unless the schema is normalized, and the order of messages always does.
        b.register("b", &protobuf("message M { int32 b = 2; int32 a = 1; } message N {}"));
        b.fails(40403, "POST /subjects/b", &protobuf("message M { int32 a = 1; int32 b = 2; } message N {}"));
        let swapped = protobuf("message N {} message M { int32 b = 2; int32 a = 1; }");
        b.fails(40403, "POST /subjects/b?normalize=true", &swapped);
    });
}

#[test]
fn only_normalization_ignores_the_position_of_map_entries() {
    check(|b| {
        let registered = b.register("a", &protobuf("message M { map<string, In> m = 1; message In {} }"));
        let moved = protobuf("message M { message In {} map<string, In> m = 1; }");
        b.fails(40403, "POST /subjects/a", &moved);
        assert_found(b, "a", "?normalize=true", &moved, registered);
    });
}

#[test]
fn protobuf_is_found_without_its_references_to_built_in_files() {
    check(|b| {
        let name = "google/protobuf/empty.proto";
        let empty = "syntax = 'proto3'; package google.protobuf; message Empty {}";
        b.register("empty", &json!({"schemaType": "PROTOBUF", "schema": empty}));
        let file = protobuf(&format!("import '{name}'; message M {{ google.protobuf.Empty e = 1; }}"));
        let references = json!({"references": [{"name": name, "subject": "empty", "version": 1}]});
        let registered = b.register("a", &with(file.clone(), references));
        assert_found(b, "a", "", &file, registered);
    });
}

#[test]
fn json_schema_is_found_with_javas_spelling_of_numbers() {
    check(|b| {
        let schema = |numbers| json!({"schemaType": "JSON", "schema": format!(r#"{{"enum": [{numbers}]}}"#)});
        let registered = b.register("a", &schema("1e3, -0.0, 0.00000010, 2E-2, 1.5e+1"));
        for query in ["", "?normalize=true"] {
            assert_found(b, "a", query, &schema("1E+3, 0.0, 1.0E-7, 0.02, 15"), registered);
        }
        for other in
            ["1000, 0.0, 1.0E-7, 0.02, 15", "-1E+3, 0.0, 1.0E-7, 0.02, 15", "1E+3, 0.0, 1E-7, 0.02, 15"]
        {
            b.fails(40403, "POST /subjects/a", &schema(other));
        }
    });
}
