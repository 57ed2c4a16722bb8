//! Tests of the parsing of paths, query parameters and bodies.

use std::sync::Arc;

use klamm_registry::{Command, Content, Format, Preconditions, Registration, RequestedVersion};
use klamm_registry_api::BODY_BYTES_MAX;
use klamm_schema::limits::SCHEMA_BYTES_MAX;
use serde_json::json;

use crate::host::{Broker, NONE, check, json_of, record, with};

#[test]
fn fixed_routes_respond() {
    let b = Broker::default();
    assert_eq!(b.get("/"), json!({}));
    assert_eq!(b.get("/schemas/types"), json!(["AVRO", "JSON", "PROTOBUF"]));
    assert_eq!(b.get("/v1/metadata/id")["scope"]["clusters"]["kafka-cluster"], "the-cluster");
    assert_eq!(b.get("/v1/metadata/version")["version"], env!("CARGO_PKG_VERSION"));
    assert_eq!(b.get("/associations/resources/-/orders?resourceType=topic&associationType=value"), json!([]));
    assert_eq!(b.get("/exporters"), json!([]));
    b.fails(42205, "POST /associations", &json!({}));
    for target in ["/nothing", "/subjects/a/b", "/schemas/ids/x", "/a/b/c/d/e/f/g/h", "/exporters/a"] {
        b.fails(404, &format!("GET {target}"), NONE);
    }
    for line in ["GET /subjects/a", "PUT /subjects/a/versions", "POST /config", "PATCH /schemas/ids/1"] {
        b.fails(405, line, NONE);
    }
}

#[test]
fn names_are_decoded_and_checked() {
    check(|b| {
        b.register("a%2Fb+c%20%C3%A4%25:", &record("x"));
        assert_eq!(b.get("/subjects?subjectPrefix=a%2Fb%2Bc+"), json!(["a/b+c ä%:"]));
        b.register(&"s".repeat(1024), &record("x"));
        let (subject, context) = ("s".repeat(1025), format!(":.{}:a", "c".repeat(256)));
        for name in [
            "",
            "a%00",
            "a%0A",
            ":.dev:",
            ":.a::.b:c",
            ":*:a",
            "__GLOBAL",
            ":.__GLOBAL:a",
            &subject,
            &context,
        ] {
            b.fails(42208, &format!("POST /subjects/{name}/versions"), &record("x"));
        }
        b.fails(42208, "GET /contexts/a:b/subjects", NONE);
        b.fails(400, "GET /subjects/%FF/versions", NONE);
    });
}

#[test]
fn invalid_or_unsupported_input_is_rejected() {
    let b = Broker::default();
    for query in ["deleted=yes", "offset=-1", "limit=x", "format=logical", "findTags=PII", "permanant=true"] {
        assert!(
            b.fails(400, &format!("GET /subjects?{query}"), NONE).contains(query.split('=').next().unwrap())
        );
    }
    let register = "POST /subjects/a/versions";
    b.fails(414, &format!("GET /subjects?{}", "key&".repeat(20_000)), NONE);
    b.fails(400, "POST /subjects/a/versions?force=true", &record("x"));
    b.fails(422, register, &with(record("x"), json!({"schemaTagsToAdd": [{}]})));
    b.fails(42201, register, &with(record("x"), json!({"schemaType": "XML"})));
    b.fails(42202, register, &with(record("x"), json!({"version": -2})));
    b.fails(42209, register, &json!({"schema": "x".repeat(SCHEMA_BYTES_MAX + 1)}));
    for schema in [json!(null), json!(""), json!({"type": "int"}), json!("{\"type\": \"nothing\"}")] {
        b.fails(42201, register, &json!({"schema": schema}));
    }
    let deep = format!(
        r#"{{"schema": "\"int\"", "metadata": {}1{}}}"#,
        "{\"a\":".repeat(10_000),
        "}".repeat(10_000)
    );
    for (code, body) in
        [(422, ""), (400, "{"), (400, "[]"), (42201, &deep), (413, &" ".repeat(BODY_BYTES_MAX + 1))]
    {
        assert_eq!(json_of(&b.raw(register, body))["error_code"], code);
    }
    assert_eq!(b.state().revision(), 0);
}

#[test]
fn a_listing_that_is_too_large_is_read_in_pages() {
    let b = Broker::default();
    let content = Arc::new(Content {
        fingerprint: [1; 32],
        format: Format::Avro,
        text: " ".repeat(SCHEMA_BYTES_MAX),
        references: Vec::new(),
        metadata: None,
        rule_set: None,
    });
    for number in 0..257 {
        let mut state = b.controller.lock();
        let (change, _) = state.decide(Command::Register(Registration {
            subject: format!("s{number}"),
            content: content.clone(),
            id: None,
            guid: None,
            version: RequestedVersion::Any,
            now_ms: 0,
            preconditions: Preconditions::default(),
        }));
        state.replay(&change.unwrap());
    }
    assert!(b.fails(400, "GET /schemas", NONE).contains("'limit'"));
    assert_eq!(b.get("/schemas?limit=1")[0]["subject"], "s0");
}

#[test]
fn default_client_parameters_are_accepted() {
    let b = Broker::default();
    let empty = json!({"id": 0, "version": 0, "guid": "", "references": [], "metadata": null, "propagateSchemaTags": false});
    b.ok("POST /subjects/a/versions?normalize=False&force=false&format=", &with(record("x"), empty));
    b.ok("POST /subjects/a?normalize=False&deleted=False", &record("x"));
    for target in [
        "/schemas/ids/1?fetchMaxId=false&subject=",
        "/schemas/ids/1?subject=other&format=serialized&reference_format=&findTags=",
        "/schemas/ids/1/versions?offset=0&limit=-1&deleted=false",
        "/schemas?aliases=false&deleted=false&latestOnly=false&subjectPrefix=",
        "/subjects?deleted=false&deleted_only=false&offset=0&limit=-1",
        "/subjects/a/versions?deleted=false&deletedOnly=false",
        "/contexts?offset=0&limit=-1",
    ] {
        assert_ne!(b.get(target), json!([]), "{target}");
    }
}
