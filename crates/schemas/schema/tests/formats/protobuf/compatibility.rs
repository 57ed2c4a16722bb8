//! Tests of which changes to a Protobuf schema are compatible.

use super::{parse, parse_with, proto3};

#[test]
fn classifies_message_changes_as_compatible_or_not() {
    for (writer, reader, reason) in [
        ("int32 a = 1; string gone = 2;", "uint64 renamed = 1; M added = 3;", ""),
        (
            "E a = 1; string b = 2; sint32 c = 3; fixed64 d = 4;",
            "bool a = 1; repeated bytes b = 2; sint64 c = 3; sfixed64 d = 4;",
            "",
        ),
        (
            "int32 a = 1;",
            "sint32 a = 1;",
            "message M, field a (1): the reader has the type sint32, and the writer has int32",
        ),
        ("float a = 1;", "double a = 1;", "the type double"),
        ("bytes a = 1;", "M a = 1;", "the type M"),
        ("M a = 1;", "N a = 1; message N {}", "the type M.N"),
        ("map<int32, M> a = 1;", "map<int64, M> b = 1;", ""),
        ("map<int32, M> a = 1;", "map<string, M> a = 1;", "the type map<string, M>"),
        ("map<int32, M> a = 1;", "", ""),
        (
            "repeated int32 a = 1;",
            "optional int32 a = 1;",
            "optional for the reader, and repeated for the writer",
        ),
        ("message N {}", "", "message M.N: the writer has it"),
        ("message N { int32 a = 1; }", "message O {} message N { string a = 1; }", "message M.N, field a"),
        ("optional int32 a = 1;", "oneof o { int32 a = 1; int32 b = 2; }", ""),
        (
            "optional int32 a = 1; optional int32 b = 2;",
            "oneof o { int32 a = 1; int32 b = 2; }",
            "the writer may set both",
        ),
        (
            "oneof o { int32 a = 1; } oneof p { int32 b = 2; }",
            "oneof o { int32 a = 1; int32 b = 2; }",
            "the writer may set both",
        ),
        ("oneof o { int32 a = 1; int32 b = 2; }", "oneof p { int32 a = 1; } int32 b = 2;", ""),
        ("oneof o { int32 a = 1; int32 b = 2; }", "", ""),
        (
            "oneof o { int32 a = 1; int32 b = 2; }",
            "int32 a = 1;",
            "field b (2): the writer has it in the oneof o",
        ),
    ] {
        let schema = |fields| proto3(&format!("message M {{ {fields} }} enum E {{ A = 0; }}"));
        let reasons = schema(reader).incompatibilities(&schema(writer));
        assert_eq!(reasons.len(), usize::from(!reason.is_empty()), "{writer} to {reader}: {reasons:?}");
        assert!(reasons.concat().contains(reason), "{reasons:?}");
    }
}

#[test]
fn changing_required_fields_or_the_package_is_incompatible() {
    let (with, without) =
        (parse("package a; message M { required int32 n = 1; }"), parse("package b; message M {}"));
    assert_eq!(
        with.incompatibilities(&without),
        [
            "the reader has the package 'a', and the writer has 'b'",
            "message a.M, field n (1): the reader requires it, and the writer does not have it"
        ]
    );
    assert!(without.incompatibilities(&with)[1].contains("the writer requires it"));
}

#[test]
fn imported_messages_are_compared() {
    let schema = |package: &str, kind: &str| {
        let import = format!("package {package}; message Id {{ optional {kind} n = 1; }}");
        parse_with(&format!("import 'id'; message M {{ optional {package}.Id id = 1; }}"), &[("id", &import)])
            .unwrap()
    };
    assert_eq!(schema("v2", "int64").incompatibilities(&schema("v1", "int32")), [""; 0]);
    assert!(
        schema("v1", "string").incompatibilities(&schema("v1", "int32"))[0]
            .starts_with("message v1.Id, field n")
    );
}
