//! Tests of parsing and printing Protobuf schemas: texts, descriptors, imports and limits.

use std::sync::Arc;

use base64::{Engine, prelude::BASE64_STANDARD};
use klamm_schema::{Field, Import, Schema, SchemaType, Shape};
use prost::Message;
use prost_types::{FieldDescriptorProto, FileDescriptorProto};

use super::{assert_refused, parse, parse_with, proto3};

/// A .proto file with every kind of declaration, exactly as the printer formats it.
const PRINTED: &str = r#"syntax = "proto2";
package shop.v1;

import "google/protobuf/descriptor.proto";
import public "google/type/date.proto";

option java_package = "shop";
option (shop.v1.owners) = "a\"b";
option (shop.v1.owners) = "é\n";

message Order {
  option deprecated = true;
  reserved 20, 30 to 39;
  reserved "gone";
  required int64 id = 1 [default = -5, json_name = "ID"];
  optional bytes key = 2 [default = "\000\377\\x"];
  optional double rate = 3 [default = -inf, (shop.v1.rule) = { min: -0.5, names: ["a", "b"], inner: { min: 1e300 }, by: [{ key: "x", value: 1 }, { key: "y", value: 2 }] }];
  optional .shop.v1.Order.State state = 4 [default = DONE];
  message Early {
  }
  repeated group Line = 5 {
    repeated sint32 sizes = 1 [packed = true];
  }
  oneof payer {
    string card = 8;
    group Cash = 7 {
    }
  }
  map<string, .google.type.Date> due_dates = 6;
  extensions 100 to 199 [(shop.v1.note) = "ours"];
  extensions 500 [(shop.v1.note) = "one"];
  extensions 1000 to max;
  enum State {
    option allow_alias = true;
    reserved -3 to -2, 9 to max;
    OPEN = 1;
    DONE = 0 [deprecated = true];
    CLOSED = 0;
  }
}

extend .shop.v1.Order {
  optional group Extra = 100 {
    optional bool on = 1;
  }
}

message Rule {
  optional double min = 1;
  repeated string names = 2;
  optional .shop.v1.Rule inner = 3;
  map<string, int32> by = 4;
}

extend .google.protobuf.FileOptions {
  repeated string owners = 5000;
}

extend .google.protobuf.FieldOptions {
  optional .shop.v1.Rule rule = 5000;
}

extend .google.protobuf.ExtensionRangeOptions {
  optional string note = 5000;
}

service Orders {
  rpc Get(.shop.v1.Order) returns (stream .shop.v1.Order);
  rpc Put(stream .shop.v1.Order) returns (.shop.v1.Rule) {
    option idempotency_level = IDEMPOTENT;
  }
}
"#;

fn descriptor(schema: &Schema) -> FileDescriptorProto {
    FileDescriptorProto::decode(&BASE64_STANDARD.decode(schema.serialized().unwrap()).unwrap()[..]).unwrap()
}

#[test]
fn printing_a_descriptor_preserves_all_declarations() {
    let schema = parse(PRINTED);
    assert_eq!(schema.canonical(), PRINTED);
    let again = parse(&schema.serialized().unwrap());
    assert_eq!(again.text(), PRINTED);
    assert_eq!(descriptor(&again), descriptor(&schema));
    assert_eq!(parse(&schema.normalized()).normalized(), schema.normalized());
}

#[test]
fn text_and_its_protoc_descriptor_are_the_same_schema() {
    let text = r#"syntax = "proto3"; // Kept.
        package shop; import "google/protobuf/struct.proto"; import "confluent/meta.proto";
        message Cart { map<string, int64> item_counts = 1; optional string note = 2 [(confluent.field_meta).tags = "PII"];
          google.protobuf.Struct extra = 3; Part part = 4; message Part {} }"#;
    let from_protoc = concat!(
        "CgpjYXJ0LnByb3RvEgRzaG9wGhxnb29nbGUvcHJvdG9idWYvc3RydWN0LnByb3RvGhRjb25mbHVlbnQvbWV0YS5wcm90byKK",
        "AgoEQ2FydBI7CgtpdGVtX2NvdW50cxgBIAMoCzIaLnNob3AuQ2FydC5JdGVtQ291bnRzRW50cnlSCml0ZW1Db3VudHMSIQoE",
        "bm90ZRgCIAEoCUIIgkQFGgNQSUlIAFIEbm90ZYgBARItCgVleHRyYRgDIAEoCzIXLmdvb2dsZS5wcm90b2J1Zi5TdHJ1Y3RS",
        "BWV4dHJhEiMKBHBhcnQYBCABKAsyDy5zaG9wLkNhcnQuUGFydFIEcGFydBo9Cg9JdGVtQ291bnRzRW50cnkSEAoDa2V5GAEg",
        "ASgJUgNrZXkSFAoFdmFsdWUYAiABKANSBXZhbHVlOgI4ARoGCgRQYXJ0QgcKBV9ub3RlYgZwcm90bzM=",
    );
    let (text_schema, uploaded) = (parse(text), parse(from_protoc));
    assert_eq!(text_schema.text(), text);
    assert_eq!(uploaded.canonical(), text_schema.canonical());
    assert_eq!(uploaded.normalized(), text_schema.normalized());
    assert_eq!(parse(uploaded.text()).text(), uploaded.text());
    assert!(uploaded.normalized().contains("map<string, int64> item_counts = 1;"));
    // The stored text declares the map entry explicitly, because Java's client counts only explicit messages in its indexes.
    assert!(uploaded.text().contains("message ItemCountsEntry {\n    option map_entry = true;"));
}

#[test]
fn normalizing_sorts_declarations_and_preserves_message_indexes() {
    let one = proto3(
        "package p; import 'google/type/money.proto'; import 'google/type/date.proto'; option go_package = 'g'; option java_package = 'j';
         message Z { map<int32, E> b = 2; message In {} map<string, In> a = 1; reserved 9, 7; } message A {} enum E { X = 0; V = 2; U = 1; }",
    );
    let other = proto3(
        "package p; import 'google/type/date.proto'; import 'google/type/money.proto'; option java_package = 'j'; option go_package = 'g';
         enum E { X = 0; U = 1; V = 2; } message Z { reserved 7, 9; map<string, Z.In> a = 1; message In {} map<int32, .p.E> b = 2; } message A {}",
    );
    assert_ne!(one.canonical(), other.canonical());
    assert_eq!(one.normalized(), other.normalized());
    for schema in [parse(&one.normalized()), parse(&one.serialized().unwrap()), one] {
        assert_eq!(schema.encode("{}", Some("Z.In")).unwrap(), [4, 0, 2]);
        assert_eq!(schema.encode("{}", Some("p.A")).unwrap(), [2, 2]);
    }
    assert_ne!(
        proto3("message A {} message B {}").normalized(),
        proto3("message B {} message A {}").normalized()
    );
}

#[test]
fn options_that_set_parts_of_one_message_are_merged() {
    let schema = proto3(
        "package io.confluent.shop; import 'confluent/meta.proto';
         message A { string a = 1 [(confluent.field_meta).tags = 't', (confluent.field_meta).doc = 'd']; }",
    );
    assert!(schema.normalized().contains(r#"[(.confluent.field_meta) = { doc: "d", tags: ["t"] }]"#));
    assert_eq!(parse(&schema.normalized()).canonical(), schema.canonical());
}

#[test]
fn confluents_options_need_no_import() {
    let schema = proto3(
        "import 'confluent/type/decimal.proto'; message A { confluent.type.Decimal d = 1 [(confluent.field_meta) = {
           params: [{ value: '8', key: 'precision' }, { value: '3', key: 'scale' }] }]; }",
    );
    assert_eq!(descriptor(&schema).dependency, ["confluent/type/decimal.proto"]);
    let again = parse(&schema.serialized().unwrap());
    assert_eq!(again.canonical(), schema.canonical());
    let field = Field { name: "d".to_owned(), shape: Shape::Decimal { precision: 8, scale: 3 } };
    assert_eq!(again.shape(None).unwrap(), Shape::Record(vec![field]));
}

#[test]
fn rejects_text_that_exceeds_a_limit() {
    let each = |count, item: fn(usize) -> String| (1..=count).map(item).collect::<String>();
    for (text, expected_error) in [
        (format!("extend {} A {{}}", "a . /**/ ".repeat(300)), "a name has more than 512 bytes"),
        (format!("package {}a;", "a.".repeat(101)), "more than 101 parts"),
        (
            format!("message A {{ extensions {} 2 [(a) = '{}']; }}", "1,".repeat(100), "x".repeat(1000)),
            "share more than",
        ),
        (
            format!(
                "package {}; message A {{ {} }}",
                "a".repeat(490),
                each(17_000, |n| format!("optional A f{n} = {n};"))
            ),
            "with full names",
        ),
        (
            format!(
                "message A {{ repeated BEntry b = 1; message BEntry {{ option map_entry = true; option ({}) = [{}1];
                   optional int32 key = 1; optional int32 value = 2; }} }}",
                "a".repeat(500),
                "1,".repeat(20_000)
            ),
            "with full names",
        ),
    ] {
        assert_refused(parse_with(&text, &[]), expected_error);
    }
}

#[test]
fn imports_are_references_or_built_in() {
    let google = "calendar_period color date datetime dayofweek decimal expr fraction interval latlng localized_text money month \
                  phone_number postal_address quaternion timeofday";
    let imports: Vec<_> =
        google.split(' ').map(|name| format!("import 'google/type/{name}.proto';")).collect();
    let schema = proto3(&format!(
        "{} import 'confluent/types/decimal.proto'; import 'confluent/type/variant.proto';
         message A {{ confluent.type.Decimal d = 1; google.type.Month m = 2; }}",
        imports.concat()
    ));
    assert_eq!(schema.decode(&[0, 16, 12], None).unwrap(), r#"{"m":"DECEMBER"}"#);
    for advice in [
        "Cargo.toml is neither a reference nor built in",
        "--reference Cargo.toml=SUBJECT:VERSION",
        "\"references\"",
    ] {
        assert_refused(parse_with("import 'Cargo.toml';", &[]), advice);
    }

    let own = [("google/type/date.proto", "package google.type; message Date { optional string iso = 1; }")];
    let schema =
        parse_with("import 'google/type/date.proto'; message A { optional google.type.Date d = 1; }", &own)
            .unwrap();
    assert_eq!(schema.decode(b"\0\x0a\x03\x0a\x01x", None).unwrap(), r#"{"d":{"iso":"x"}}"#);
}

#[test]
fn public_imports_are_transitive() {
    let chain = [
        ("c", "package c; message C {}"),
        ("b", "import public 'c';"),
        ("a", "import public 'b';"),
        ("private", "import 'c';"),
    ];
    let schema = parse_with("import 'a'; message M { optional c.C c = 1; }", &chain).unwrap();
    assert_eq!(descriptor(&schema).dependency, ["a"]);
    assert_refused(parse_with("import 'private'; message M { optional .c.C c = 1; }", &chain), "c.C");
    assert_eq!(parse_with("import public 'c';", &chain).unwrap().record_name(&[0]).unwrap(), "c.C");
}

#[test]
fn direct_reference_wins_over_an_indirect_version_of_the_file() {
    let import = |name: &str, schema| Import { name: name.to_owned(), schema: Arc::new(schema) };
    let new = import("id", parse("message Id { optional int32 new = 1; }"));
    let user = import("user", parse_with("import 'id';", &[("id", "message Id {}")]).unwrap());
    for imports in [vec![new.clone(), user.clone()], vec![user, new]] {
        let text = "import 'id'; import 'user'; message M { optional Id id = 1; }";
        let schema = Schema::parse(SchemaType::Protobuf, text, imports).unwrap();
        assert_eq!(schema.encode(r#"{"id":{"new":1}}"#, None).unwrap(), [0, 10, 2, 8, 1]);
    }
    let b = import("b", parse_with("import 'a';", &[("a", "message A {}")]).unwrap());
    let a = import("a", Schema::parse(SchemaType::Protobuf, "import 'b';", vec![b]).unwrap());
    assert_refused(Schema::parse(SchemaType::Protobuf, "import 'a';", vec![a]), "imports itself");
}

#[test]
fn invalid_text_errors_give_location_and_cause() {
    let rule = "import 'google/protobuf/descriptor.proto'; message R { optional R r = 1; }
                extend google.protobuf.FileOptions { optional R r = 5000; }";
    for (text, expected_error) in [
        ("message A {\n  optional Missing m = 1;\n}".to_owned(), "line 2:12: name 'Missing'"),
        ("message A {\n  optional int32 = 1;\n}".to_owned(), "line 2:18: expected"),
        (
            "// New.\nedition = \"2099\";".to_owned(),
            "line 2:1: the edition '2099' is none of 2023, 2024 and 2026",
        ),
        ("message A { reserved 'a'; optional int32 a = 1; }".to_owned(), "reserved name a"),
        (
            "message A { message E { option map_entry = true; } repeated E e = 1; }".to_owned(),
            "map entry A.E",
        ),
        (format!("{rule} option (r) = {{ typo: 1 }};"), "typo"),
        ("gAEB".to_owned(), "has a field 16"),
        ("nonsense".to_owned(), "neither a .proto file nor a descriptor"),
        ("message A {".repeat(50_000), "limit for nested messages"),
        ("message A { /* /* */ } */".repeat(20_000), "has /* in it"),
        ("message A {".repeat(100) + &"}".repeat(100), "limit for nested messages"),
        (
            format!("message A {{ {}", "optional group G = 1 {".repeat(99)) + &"}".repeat(100),
            "limit for nested messages",
        ),
        (format!("{rule} option (r) = {{ {} }};", "r <".repeat(10_000)), "deeper than 100"),
        (format!("{rule} option (r){} = {{}};", ".r".repeat(100)), "deeper than 100"),
        (format!("message {} {{}}", "A".repeat(513)), "more than 512 bytes"),
        (
            format!("{rule} message A {{ option (r) = {{}}; }}"),
            "r is not an option of this kind of declaration",
        ),
        ("option java_pakage = 'a';".to_owned(), "FileOptions has no field java_pakage"),
    ] {
        assert_refused(parse_with(&text, &[]), expected_error);
    }
    let deepest = parse(&("message A {".repeat(31) + &"}".repeat(31)));
    assert_eq!(parse(&deepest.serialized().unwrap()).canonical(), deepest.canonical());
}

#[test]
fn a_bad_descriptor_is_refused() {
    let good = descriptor(&parse("message A { optional bytes b = 1; }"));
    let refused = |change: &dyn Fn(&mut FileDescriptorProto), expected_error| {
        let mut file = good.clone();
        change(&mut file);
        assert_refused(parse_with(&BASE64_STANDARD.encode(file.encode_to_vec()), &[]), expected_error);
    };
    refused(&|file| file.syntax = Some("editions".into()), "none of 2023, 2024 and 2026");
    refused(
        &|file| file.message_type[0].name = Some("A {} message B".into()),
        "no .proto file has this descriptor",
    );
    refused(&|file| file.message_type[0].field[0].default_value = Some(r"\q".into()), "not escaped");
    let own_group = FieldDescriptorProto {
        name: Some("a".into()),
        number: Some(2),
        r#type: Some(10),
        type_name: Some(".A".into()),
        ..FieldDescriptorProto::default()
    };
    refused(&|file| file.message_type[0].field.push(own_group.clone()), "is not declared");
}

#[test]
fn undeclared_options_are_kept() {
    let schema = proto3(
        "option (b).(c) = -1; option (a) = { x: [1.5, 'y'] [z] < on: true > }; message A { int32 n = 1 [(d) = E]; }",
    );
    for printed in
        [r#"option (a) = { x: [1.5, "y"], [z]: { on: true } };"#, "option (b).(c) = -1;", "n = 1 [(d) = E];"]
    {
        assert!(schema.canonical().contains(printed), "{}", schema.canonical());
    }
    assert_eq!(parse(&schema.serialized().unwrap()).canonical(), schema.canonical());
    assert_eq!(schema.decode(&[0, 8, 1], None).unwrap(), r#"{"n":1}"#);
}

#[test]
fn undeclared_option_of_a_descriptor_is_noted_in_its_text() {
    let plain = parse("message A {}");
    // Append file options that contain the field 5000.
    let encoded = [descriptor(&plain).encode_to_vec(), vec![0x42, 4, 0xc0, 0xb8, 0x02, 1]].concat();
    let schema = parse(&BASE64_STANDARD.encode(encoded));
    assert!(schema.text().starts_with("// Left out: field 5000 of google.protobuf.FileOptions,"));
    assert_eq!(schema.canonical(), plain.canonical());
}

#[test]
fn accepts_rare_forms_that_protoc_accepts() {
    let option = |rule: &str, value: &str| {
        format!(
            "package p; import 'google/protobuf/descriptor.proto'; message R {{ {rule} }}
             extend google.protobuf.FileOptions {{ optional R o = 5000; }} option (o){value};"
        )
    };
    let each = |count, item: fn(usize) -> String| (1..=count).map(item).collect::<String>();
    for text in [
        "syntax = 'proto3'; message A { int32 foo_bar = 1; int32 foobar = 2; }".to_owned(),
        "message A { optional int32 foo_bar = 1; optional int32 fooBar = 2; }".to_owned(),
        "syntax = 'proto3'; message map {} message A { map m = 1; }".to_owned(),
        "message A { reserved 'not a name'; reserved 600000000; }".to_owned(),
        r"message A { optional string s = 1 [default = '\377\ud83d\ude00']; }".to_owned(),
        "message A { option message_set_wire_format = true; extensions 4 to max; } extend A { optional A a = 2000000000; }".to_owned(),
        option("optional double d = 1;", ".d = -inf"),
        option("repeated R r = 1; reserved 'gone';", " = { r [{}, <>] gone: 1 }"),
        option("extensions 1; extend R { optional int32 e = 1; }", " = { [e]: 1 }"),
        format!("enum E {{ {} }}", each(10_001, |n| format!("V{n} = {n};"))),
        format!("message A {{ extensions 1 to max; extend A {{ {} }} }}", each(1001, |n| format!("optional A f{n} = {n};"))),
    ] {
        let schema = parse(&text);
        assert_eq!(parse(&schema.serialized().unwrap()).canonical(), schema.canonical());
    }
}

#[test]
fn built_in_descriptor_is_current() {
    let schema = proto3(
        "import 'google/protobuf/descriptor.proto'; message A { google.protobuf.DescriptorProto d = 1; }",
    );
    assert!(
        schema.decode(&[0, 10, 2, 11 << 3, 1], None).unwrap().contains(r#""visibility":"VISIBILITY_LOCAL""#)
    );
}

#[test]
fn full_names_of_oneofs_and_methods_may_exceed_the_limit() {
    let name = "a".repeat(300);
    let schema = proto3(&format!(
        "package {name}; message A {{ oneof {name} {{ int32 n = 1; }} }} service S {{ rpc {name}(A) returns (A); }}"
    ));
    assert_eq!(parse(&schema.serialized().unwrap()).canonical(), schema.canonical());
}

#[test]
fn template_of_a_recursive_struct_is_finite() {
    let schema = proto3("package google.protobuf; message Struct { map<string, Struct> fields = 1; }");
    let template = schema.template(None, 0).unwrap();
    assert_eq!((template.json.as_str(), template.mismatch), ("{}", None));
}

#[test]
fn javas_spellings_of_values_are_accepted() {
    let file = |small: &str, large: &str, bytes: &str| {
        parse_with(
            &format!(
                "import 'google/protobuf/descriptor.proto'; message Rule {{ optional fixed32 max = 1; }}
                 extend google.protobuf.FieldOptions {{ optional Rule rule = 5000; optional uint64 mask = 5001; }}
                 message A {{ optional bytes b = 1 [(rule) = {{ max: {small} }}, (mask) = {large}, default = {bytes}]; }}"
            ),
            &[],
        )
    };
    let source = file("2147483648", "18446744073709551615", "'abc'").unwrap();
    let java = file("-2147483648", "-1", "abc").unwrap();
    assert_eq!((java.canonical(), java.serialized()), (source.canonical(), source.serialized()));
    assert_refused(file("-2147483649", "1", "''"), "does not fit");
    assert_refused(parse_with("message A { optional uint32 n = 1 [default = -1]; }", &[]), "does not fit");
}
