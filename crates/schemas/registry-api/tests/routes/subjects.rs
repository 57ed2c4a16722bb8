//! Tests of registering, reading and looking up schemas.

use klamm_registry_api::{HostError, subject_has_schema};
use klamm_schema::SchemaId;
use serde_json::{Value, json};

use crate::host::{Broker, NONE, check, id_and_version, record, with};

#[test]
fn a_schema_has_one_id_in_all_subjects() {
    check(|b| {
        assert_eq!(b.register("a", &record("x")), (1, 1));
        assert_eq!(b.register("a", &record("x y?")), (2, 2));
        assert_eq!(b.register("a", &record("x")), (1, 1));
        assert_eq!(b.register("b", &record("x y?")), (2, 1));
        assert_eq!(b.get("/subjects"), json!(["a", "b"]));
        assert_eq!(b.get("/subjects/a/versions"), json!([1, 2]));
        assert_eq!(b.get("/schemas/ids/2/subjects"), json!(["a", "b"]));
        assert_eq!(
            b.get("/schemas/ids/2/versions"),
            json!([{"subject": "a", "version": 2}, {"subject": "b", "version": 1}])
        );
        assert_eq!(b.get("/schemas/ids/1?fetchMaxId=true")["maxId"], 2);
        assert_eq!(b.get("/schemas/ids/2?subject=a")["version"], 2);
        assert_eq!(b.get("/schemas/ids/1?subject=b")["schemaType"], "AVRO");
        let counts = b.state().counts();
        assert_eq!((counts.subjects, counts.schemas), (2, 2));
        assert_eq!(b.audit.lock().len(), 3);
    });
}

#[test]
fn versions_are_read_by_number_id_and_guid() {
    check(|b| {
        b.register("a", &record("x"));
        let guid = b.ok("POST /subjects/a/versions", &record("x y?"))["guid"].as_str().unwrap().to_owned();
        let latest = b.get("/subjects/a/versions/latest");
        assert_eq!(
            (id_and_version(&latest), &latest["subject"], &latest["guid"]),
            ((2, 2), &json!("a"), &json!(guid))
        );
        assert_eq!(b.get("/subjects/a/versions/-1"), latest);
        assert_eq!(b.get("/subjects/a/versions/2"), latest);
        assert_eq!(b.get("/schemas/ids/2")["schema"], latest["schema"]);
        assert_eq!(b.get(&format!("/schemas/guids/{guid}")), b.get("/schemas/ids/2"));
        assert_eq!(b.get(&format!("/schemas/guids/{guid}/ids")), json!([{"context": ".", "id": 2}]));
        for target in ["GET /schemas/ids/2/schema", "GET /subjects/a/versions/2/schema"] {
            assert_eq!(b.raw(target, "").body, latest["schema"].as_str().unwrap());
        }
        b.fails(40401, "GET /subjects/b/versions", NONE);
        b.fails(40401, "GET /subjects/b/versions/latest", NONE);
        b.fails(40402, "GET /subjects/a/versions/3", NONE);
        b.fails(40403, "GET /schemas/ids/3", NONE);
        b.fails(40403, "GET /schemas/ids/3/versions", NONE);
        b.fails(40403, "GET /schemas/guids/00000000-0000-0000-0000-000000000000", NONE);
        for version in ["0", "-2", "first", "2147483648"] {
            b.fails(42202, &format!("GET /subjects/a/versions/{version}"), NONE);
        }
    });
}

#[test]
fn a_hit_by_id_or_guid_needs_no_controller() {
    let mut b = Broker::default();
    let guid = b.ok("POST /subjects/a/versions", &record("x"))["guid"].clone();
    b.failure = Some(HostError::Unavailable("no controller".into()));
    assert_eq!(b.get("/schemas/ids/1")["guid"], guid);
    assert_eq!(b.get(&format!("/schemas/guids/{}", guid.as_str().unwrap()))["guid"], guid);
    assert_eq!(b.fails(50002, "GET /schemas/ids/2", NONE), "no controller");
    b.fails(50002, "GET /subjects/a/versions/latest", NONE);
    b.failure = Some(HostError::Refused("the disk is full".into()));
    assert_eq!(b.fails(42205, "POST /subjects/b/versions", &record("x")), "the disk is full");
}

#[test]
fn returned_schema_resolves_to_the_same_version() {
    let schemas = [
        (
            "AVRO",
            "{ \"type\": \"record\",\n \"name\": \"a.Row\", \"fields\": [{\"name\": \"x\", \"type\": {\"type\": \"int\"}}] }",
        ),
        ("JSON", "{ \"type\": \"object\",\n \"properties\": {\"x\": {\"type\": \"integer\"}} }"),
        (
            "PROTOBUF",
            "syntax = \"proto3\"; package a;\n// A row.\nmessage Row { Part x = 1; map<string, int32> y = 2; } message Part {}",
        ),
    ];
    check(|b| {
        for (kind, text) in schemas {
            let sent = json!({"schemaType": kind, "schema": text});
            let registered = b.register(kind, &sent);
            let returned =
                ["", "?format=serialized"].map(|query| b.get(&format!("/subjects/{kind}/versions/1{query}")));
            assert_eq!(returned[0]["schema"] != returned[1]["schema"], kind == "PROTOBUF");
            assert_eq!(returned[0]["guid"], returned[1]["guid"]);
            for body in returned.iter().chain([&sent, &b.get(&format!("/schemas/ids/{}", registered.0))]) {
                assert_eq!(b.register(kind, body), registered);
                for query in ["", "?normalize=True"] {
                    assert_eq!(
                        id_and_version(&b.ok(&format!("POST /subjects/{kind}{query}"), body)),
                        registered
                    );
                }
            }
        }
        b.fails(40403, "POST /subjects/AVRO", &record("other"));
        b.fails(40401, "POST /subjects/unknown", &record("x"));
    });
}

#[test]
fn adding_a_field_default_creates_a_new_schema() {
    check(|b| {
        assert_eq!(b.register("a", &record("x")), (1, 1));
        assert_eq!(b.register("a", &record("x?")), (2, 2));
    });
}

#[test]
fn normalization_is_enabled_by_parameter_or_config() {
    let file = |fields: &str| json!({"schemaType": "PROTOBUF", "schema": format!("syntax = \"proto3\"; message Row {{ {fields} }}")});
    let (one, other) =
        (file("int32 z = 3; int32 y = 2; int32 x = 1;"), file("int32 y = 2; int32 x = 1; int32 z = 3;"));
    check(|b| {
        assert_eq!(b.ok("POST /subjects/a/versions?normalize=true", &one)["id"], 1);
        assert_eq!(b.ok("POST /subjects/a?normalize=true", &other)["id"], 1);
        b.fails(40403, "POST /subjects/a", &other);
        assert_eq!(b.ok("PUT /config", &json!({"normalize": true})), json!({"normalize": true}));
        assert_eq!(b.get("/config"), json!({"compatibilityLevel": "BACKWARD", "normalize": true}));
        assert_eq!(b.register("a", &other), (1, 1));
        b.ok("PUT /config/a", &json!({"normalize": false}));
        assert_eq!(b.register("a", &other), (2, 2));
    });
}

#[test]
fn metadata_and_rules_are_kept_and_inherited() {
    let contract = json!({
        "metadata": {"properties": {"owner": "a b", "major": "1"}},
        "ruleSet": {"domainRules": [{"name": "hide", "type": "ENCRYPT"}]},
    });
    check(|b| {
        assert_eq!(b.register("plain", &record("x")), (1, 1));
        assert_eq!(b.register("a", &with(record("x"), contract.clone())), (2, 1));
        // A serializer that sends only the schema text gets the version that has the rules.
        let found = b.ok("POST /subjects/a/versions", &record("x"));
        assert_eq!((id_and_version(&found), &found["ruleSet"]), ((2, 1), &contract["ruleSet"]));
        assert_eq!(b.ok("POST /subjects/a", &record("x"))["id"], 2);
        assert_eq!(b.register("a", &record("x y?")), (3, 2));
        assert_eq!(b.get("/schemas/ids/3")["metadata"], contract["metadata"]);
        assert_eq!(b.register("a", &with(record("x"), json!({"metadata": {}, "ruleSet": {}}))), (1, 3));
        assert_eq!(b.get("/subjects/a/metadata?key=owner&value=a+b&key=major&value=1")["version"], 2);
        b.fails(40403, "GET /subjects/a/metadata?key=major&value=2", NONE);
        let guid = |metadata: &str| {
            let body = format!(r#"{{"schema": "\"int\"", "metadata": {metadata}}}"#);
            crate::host::json_of(&b.raw("POST /subjects/order/versions", &body))["guid"].clone()
        };
        assert_eq!(guid(r#"{"a": 1, "b": 2}"#).as_str().unwrap(), guid(r#"{"b":2,"a":1}"#));
        b.fails(42201, "POST /subjects/a/versions", &with(record("x"), json!({"metadata": [1]})));
        b.fails(
            42209,
            "POST /subjects/a/versions",
            &with(record("x"), json!({"metadata": {"a": "x".repeat(128 << 10)}})),
        );
    });
}

#[test]
fn registration_may_request_a_version_number() {
    check(|b| {
        let numbered = |fields, version: i32| with(record(fields), json!({"version": version, "id": 0}));
        assert_eq!(b.register("a", &numbered("x", 0)), (1, 1));
        assert!(b.fails(42201, "POST /subjects/a/versions", &numbered("x y?", 3)).ends_with("is 2"));
        assert_eq!(b.register("a", &numbered("x y?", 2)), (2, 2));
        assert_eq!(b.register("a", &numbered("x", -1)), (1, 3));
        assert_eq!(b.register("a", &numbered("x", -1)), (1, 3));
    });
}

#[test]
fn listings_are_filtered_and_paged() {
    check(|b| {
        for (subject, fields) in [("ab", "x"), ("ab", "x y?"), ("ac", "x"), ("b", "x"), ("ad", "x")] {
            b.register(subject, &record(fields));
        }
        b.delete("/subjects/ad");
        assert_eq!(b.get("/subjects?subjectPrefix=a"), json!(["ab", "ac"]));
        assert_eq!(b.get("/subjects?deleted=True&deleted_only=False&offset=1&limit=2"), json!(["ac", "ad"]));
        assert_eq!(b.get("/subjects?deletedOnly=true&offset=0&limit=-1"), json!(["ad"]));
        let listed = |query: &str| {
            let name = |it: &Value| format!("{}/{}", it["subject"].as_str().unwrap(), it["version"]);
            b.get(&format!("/schemas?{query}"))
                .as_array()
                .unwrap()
                .iter()
                .map(name)
                .collect::<Vec<_>>()
                .join(" ")
        };
        assert_eq!(listed(""), "ab/1 ab/2 ac/1 b/1");
        assert_eq!(listed("latestOnly=true&subjectPrefix=a&deleted=true"), "ab/2 ac/1 ad/1");
        assert_eq!(listed("offset=1&limit=2"), "ab/2 ac/1");
    });
}

#[test]
fn record_schema_ids_resolve_to_schemas() {
    check(|b| {
        let guid =
            b.ok("POST /subjects/t-value/versions", &record("x"))["guid"].as_str().unwrap().parse().unwrap();
        b.register("t-value2", &record("y"));
        b.register(":.dev:t-value", &record("z"));
        for id in [SchemaId::Id(1), SchemaId::Guid(guid)] {
            assert!(subject_has_schema(&b.state(), "t-value", id));
            assert!(
                !subject_has_schema(&b.state(), "t-val", id)
                    && !subject_has_schema(&b.state(), "t-value2", id)
            );
            assert!(b.cache.get(&b.state(), "any", id).unwrap().text().contains("\"x\""));
        }
        assert!(!subject_has_schema(&b.state(), "t-value", SchemaId::Id(2)));
        assert!(b.cache.get(&b.state(), ":.dev:t-value", SchemaId::Id(1)).unwrap().text().contains("\"z\""));
        b.delete("/subjects/t-value");
        assert!(!subject_has_schema(&b.state(), "t-value", SchemaId::Id(1)));
        assert!(b.cache.get(&b.state(), "t-value", SchemaId::Id(1)).is_ok());
        b.delete("/subjects/t-value?permanent=true");
        assert_eq!(
            b.cache.get(&b.state(), "t-value", SchemaId::Id(1)).unwrap_err().to_string(),
            "there is no schema 1"
        );
    });
}
