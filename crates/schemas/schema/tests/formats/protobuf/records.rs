//! Tests of converting Protobuf records to and from JSON, and of their shapes.

use klamm_schema::{Field, Schema, Shape, TimeUnit};

use super::{assert_refused, parse, proto3};

/// Parses a schema whose message `M` contains `declaration`. The schema imports the well-known types that the tests use.
fn message_with(declaration: &str) -> Schema {
    let google = ["timestamp", "duration", "wrappers", "struct", "any", "field_mask"];
    let imports = google.map(|name| format!("import 'google/protobuf/{name}.proto';")).concat();
    let meta = if declaration.contains("meta") { "import 'confluent/meta.proto';" } else { "" };
    proto3(&format!(
        "{imports} {meta} import 'google/type/date.proto'; import 'google/type/timeofday.proto'; import 'confluent/type/decimal.proto';
         message M {{ {declaration}; }} enum E {{ ZERO = 0; ONE = 1; }} message Other {{ int32 n = 1; }}"
    ))
}

fn shape_of_first_field(schema: &Schema) -> Shape {
    let Shape::Record(mut fields) = schema.shape(None).unwrap() else { panic!("no record") };
    fields.remove(0).shape
}

const DECIMAL_FIELD: &str = "confluent.type.Decimal v = 1
    [(confluent.field_meta) = { params: [{ key: 'precision', value: '5' }, { key: 'scale', value: '2' }] }]";

#[test]
fn each_type_round_trips_and_has_the_expected_shape() {
    let list = |shape| Shape::List(Box::new(shape));
    let map = |shape| Shape::Map(Box::new(shape));
    let cases: &[(&str, &str, &[u8], Shape)] = &[
        ("int32 v = 1", "0", b"", Shape::Int32),
        ("optional int32 v = 1", "0", b"\x08\0", Shape::Int32),
        ("int32 v = 1", "-1", b"\x08\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01", Shape::Int32),
        (
            "uint64 v = 1",
            "18446744073709551615",
            b"\x08\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01",
            Shape::UInt64,
        ),
        ("sint64 v = 1", "-2", b"\x08\x03", Shape::Int64),
        ("sfixed32 v = 1", "-2", b"\x0d\xfe\xff\xff\xff", Shape::Int32),
        ("float v = 1", "0.1", b"\x0d\xcd\xcc\xcc\x3d", Shape::Float32),
        ("double v = 1", r#""-Infinity""#, b"\x09\0\0\0\0\0\0\xf0\xff", Shape::Float64),
        ("double v = 1", "-0.0", b"\x09\0\0\0\0\0\0\0\x80", Shape::Float64),
        ("bool v = 1", "true", b"\x08\x01", Shape::Boolean),
        ("string v = 1", r#""é\n""#, b"\x0a\x03\xc3\xa9\n", Shape::Text),
        ("bytes v = 1", r#""/w==""#, b"\x0a\x01\xff", Shape::Bytes),
        ("E v = 1", r#""ONE""#, b"\x08\x01", Shape::Text),
        ("E v = 1", r#""7""#, b"\x08\x07", Shape::Text),
        ("repeated uint32 v = 1", "[1,300]", b"\x0a\x03\x01\xac\x02", list(Shape::UInt32)),
        ("repeated uint32 v = 1 [packed = false]", "[1,2]", b"\x08\x01\x08\x02", list(Shape::UInt32)),
        ("map<bool, string> v = 1", r#"{"false":""}"#, b"\x0a\x04\x08\0\x12\0", map(Shape::Text)),
        ("map<sint32, bool> v = 1", r#"{"-1":true}"#, b"\x0a\x04\x08\x01\x10\x01", map(Shape::Boolean)),
        ("M v = 1", r#"{"v":{}}"#, b"\x0a\x02\x0a\0", Shape::Json),
        (
            "google.protobuf.Timestamp v = 1",
            r#""1970-01-01T00:00:01.000000002Z""#,
            b"\x0a\x04\x08\x01\x10\x02",
            Shape::Timestamp(TimeUnit::Nanos),
        ),
        ("google.protobuf.Duration v = 1", r#""3s""#, b"\x0a\x02\x08\x03", Shape::Text),
        ("google.type.Date v = 1", r#""0001-02-03""#, b"\x0a\x06\x08\x01\x10\x02\x18\x03", Shape::Date),
        (
            "google.type.Date v = 1",
            r#"{"year":0,"month":2,"day":3}"#,
            b"\x0a\x04\x10\x02\x18\x03",
            Shape::Date,
        ),
        (
            "google.type.TimeOfDay v = 1",
            r#""23:00:01""#,
            b"\x0a\x04\x08\x17\x18\x01",
            Shape::Time(TimeUnit::Nanos),
        ),
        ("google.protobuf.Int64Value v = 1", "0", b"\x0a\0", Shape::Int64),
        ("google.protobuf.Value v = 1", "null", b"\x0a\x02\x08\0", Shape::Json),
        (
            DECIMAL_FIELD,
            "-0.05",
            b"\x0a\x07\x0a\x01\xfb\x10\x01\x18\x02",
            Shape::Decimal { precision: 5, scale: 2 },
        ),
        (
            "google.protobuf.Any v = 1",
            r#"{"@type":"/Other","n":1}"#,
            b"\x0a\x0c\x0a\x06/Other\x12\x02\x08\x01",
            Shape::Json,
        ),
        (
            "google.protobuf.Any v = 1",
            r#"{"type_url":"/X","value":"AQ=="}"#,
            b"\x0a\x07\x0a\x02/X\x12\x01\x01",
            Shape::Json,
        ),
    ];
    for (declaration, value, bytes, shape) in cases {
        let (schema, json, body) =
            (message_with(declaration), format!(r#"{{"v":{value}}}"#), [&[0], *bytes].concat());
        assert_eq!(schema.encode(&json, None).unwrap(), body, "{declaration}");
        assert_eq!(schema.decode(&body, None).unwrap(), json, "{declaration}");
        assert_eq!(shape_of_first_field(&schema), *shape, "{declaration}");
    }
}

#[test]
fn encoding_accepts_other_spellings() {
    for (declaration, given, printed) in [
        ("int64 a_b = 1", r#"{"aB":"9007199254740993"}"#, r#"{"a_b":9007199254740993}"#),
        (
            "int32 v = 1; E e = 2; bytes b = 3",
            r#"{"v":1.5e1,"e":1,"b":"_w"}"#,
            r#"{"v":15,"e":"ONE","b":"/w=="}"#,
        ),
        ("optional int32 v = 1; repeated M list = 2", r#"{"v":null,"list":null}"#, r#"{"list":[]}"#),
        (
            "google.protobuf.Timestamp v = 1",
            r#"{"v":"1960-01-01T01:00:00.5+01:00"}"#,
            r#"{"v":"1960-01-01T00:00:00.500Z"}"#,
        ),
        ("google.protobuf.Duration v = 1", r#"{"v":"-0.25s"}"#, r#"{"v":"-0.250s"}"#),
        ("google.protobuf.FieldMask v = 1", r#"{"v":"aB.c,d"}"#, r#"{"v":{"paths":["a_b.c","d"]}}"#),
        (
            "google.protobuf.Struct v = 1",
            r#"{"v":{"b":[1,0.5,null,{}], "a":""}}"#,
            r#"{"v":{"a":"","b":[1,0.5,null,{}]}}"#,
        ),
        ("confluent.type.Decimal v = 1", r#"{"v":"12e20"}"#, r#"{"v":1200000000000000000000}"#),
        (DECIMAL_FIELD, r#"{"v":3}"#, r#"{"v":3.00}"#),
    ] {
        let schema = message_with(declaration);
        assert_eq!(schema.decode(&schema.encode(given, None).unwrap(), None).unwrap(), printed);
    }
}

#[test]
fn encoding_rejects_values_that_do_not_fit() {
    for (declaration, json, expected_error) in [
        ("Other v = 1", r#"{"v":{"x":1}}"#, "field v.x: Other has no such field"),
        ("repeated int32 v = 1", r#"{"v":[1,2147483648]}"#, "field v[1]: 2147483648 does not fit"),
        ("repeated string v = 1", r#"{"v":[null]}"#, "field v[0]: expected a string"),
        ("int32 v = 1", r#"{"v":1.5}"#, "1.5 does not fit"),
        ("int32 v = 1", r#"{"v":1e999999999}"#, "does not fit"),
        ("float v = 1", r#"{"v":1e39}"#, "does not fit"),
        ("double v = 1", r#"{"v":9007199254740993}"#, "does not fit"),
        ("int32 a_b = 1", r#"{"a_b":1,"aB":2}"#, "given twice"),
        ("oneof o { int32 a = 1; int32 b = 2; }", r#"{"a":1,"b":2}"#, "one oneof"),
        ("E v = 1", r#"{"v":"TWO"}"#, "a value of the enum E"),
        ("google.protobuf.Timestamp v = 1", r#"{"v":"2026-01-01T00:00:00.0000000001Z"}"#, "a string such as"),
        (DECIMAL_FIELD, r#"{"v":0.001}"#, "2 of them after the decimal point"),
        (DECIMAL_FIELD, r#"{"v":1000}"#, "at most 5 digits"),
        ("int32 v = 1", "{} {}", "not JSON"),
    ] {
        assert_refused(message_with(declaration).encode(json, None), expected_error);
    }
}

#[test]
fn validation_and_decoding_reject_the_same_records() {
    let schema = parse(
        "message M { optional string s = 1; repeated In list = 2; repeated E e = 3; optional group G = 4 { optional uint32 n = 1; } }
         message In { required bool id = 1; } enum E { A = 1; }",
    );
    let cases: &[(&[u8], &str)] = &[
        (b"", "indexes of a message"),
        (b"\x02\x04", "index 2"),
        (b"\x02\x01", "indexes of a message"),
        (b"\0\x48\x01", "number 9, which M does not have"),
        (b"\0\0", "number 0"),
        (b"\0\x08\x01", "field s: its type is written as bytes with a length"),
        (b"\0\x0a\x01\xff", "field s: the string is not UTF-8"),
        (b"\0\x0a\x05a", "field s: a value has 5 bytes, but only 1 are left"),
        (b"\0\x12\x02\x08\x01\x12\0", "field list[1].id: it is required"),
        (b"\0\x18\x01\x1a\x02\x01\x05", "field e[2]: the enum E has no value 5"),
        (b"\0\x23\x08\x01\x2c", "field g: the group 4 has no end"),
        (b"\0\x23\x08\x80\x80\x80\x80\x10\x24", "field g.n: 4294967296 does not fit"),
        (b"\0\x18\xff\xff\xff\xff\xff\xff\xff\xff\xff\x7f", "more than 64 bits"),
    ];
    for (body, expected_error) in cases {
        assert_refused(schema.validate(body), expected_error);
        assert_refused(schema.decode(body, None), expected_error);
    }
    assert_refused(schema.encode("{}", Some("In")), "field id: it is required");
}

#[test]
fn repeated_occurrences_replace_scalars_and_merge_messages() {
    let schema = proto3(
        "message M { int32 n = 1; P p = 2; map<string, P> m = 3; oneof o { P x = 4; int32 y = 5; } } message P { int32 a = 1; int32 b = 2; }",
    );
    let body = b"\0\x08\x01\x12\x02\x08\x01\x1a\x04\x12\x02\x08\x01\x22\x02\x08\x01\x28\x01\x22\x02\x10\x02\x1a\0\x12\x02\x10\x02\x08\x02";
    assert_eq!(
        schema.decode(body, None).unwrap(),
        r#"{"n":2,"p":{"a":1,"b":2},"m":{"":{"a":0,"b":0}},"x":{"a":0,"b":2}}"#
    );
}

#[test]
fn groups_and_extensions_round_trip_as_fields() {
    let schema = parse(
        "package p; message M { repeated group G = 1 { optional int32 n = 1; } extensions 2; } extend M { optional bool x = 2; }",
    );
    let (json, body) = (r#"{"g":[{"n":1},{}],"[p.x]":false}"#, b"\0\x0b\x08\x01\x0c\x0b\x0c\x10\0");
    assert_eq!(schema.encode(json, None).unwrap(), body);
    assert_eq!(schema.decode(body, None).unwrap(), json);
}

#[test]
fn message_indexes_select_the_message() {
    let schema =
        proto3("package p; message A {} message B { map<int32, int32> m = 1; message C { bool c = 1; } }");
    let name = |body: &[u8]| schema.record_name(body);
    assert_eq!([name(&[0]), name(&[2, 0]), name(&[2, 2])].map(Option::unwrap), ["p.A", "p.A", "p.B"]);
    // The nested message is found whether or not its index counts the map entry.
    assert_eq!([name(&[4, 2, 2]), name(&[4, 2, 0])].map(Option::unwrap), ["p.B.C", "p.B.C"]);
    assert_eq!(name(&[4, 0, 0]), None);
    let field = Field { name: "c".to_owned(), shape: Shape::Boolean };
    assert_eq!(schema.shape(Some("B.C")).unwrap(), Shape::Record(vec![field]));
    assert_refused(schema.shape(Some("D")), "no message D; it has [p.A, p.B, p.B.C]");
}

#[test]
fn decoding_uses_the_reader_names_and_types() {
    let writer = proto3(
        "message M { int64 old = 1; string dropped = 2; string one = 3; repeated string many = 4; E e = 5; } message N {} enum E { A = 0; B = 1; }",
    );
    let reader = parse(
        "message First {} enum E { A = 0; }
         message M { optional int32 new = 1; repeated bytes list = 3; optional string last = 4; optional E e = 5; optional int32 added = 6 [default = 7]; }",
    );
    let read = |json, message| writer.decode(&writer.encode(json, message).unwrap(), Some(&reader));
    assert_eq!(
        read(r#"{"old":1,"dropped":"x","one":"a","many":["b"],"e":"B"}"#, None).unwrap(),
        r#"{"new":1,"list":["YQ=="],"last":"b","e":"B","added":7}"#
    );
    assert_refused(read(r#"{"old":4294967296}"#, None), "field new: 4294967296 does not fit the type int32");
    assert_refused(read(r#"{"many":["a","b"]}"#, None), "field last: it has 2 values");
    assert_refused(read("{}", Some("N")), "message N, which the reader does not have");
    assert_refused(
        writer.decode(b"\0\x08\x01", Some(&proto3("message M { M m = 1; }"))),
        "the writer has int64, and the reader has M",
    );
}

#[test]
fn records_nest_up_to_the_limit() {
    let nested = |open: &str, depth| format!("{}{{}}{}", open.repeat(depth), "}".repeat(depth));
    let schema = message_with("M v = 1; google.protobuf.Any any = 2");
    let deepest = schema.encode(&nested(r#"{"v":"#, 99), None).unwrap();
    assert_eq!(schema.decode(&deepest, None).unwrap(), nested(r#"{"v":"#, 99));
    let mut deeper = vec![0];
    prost::encoding::bytes::encode(1, &deepest[1..].to_vec(), &mut deeper);
    assert_refused(schema.validate(&deeper), "deeper than 100");
    assert_refused(schema.encode(&nested(r#"{"v":"#, 1000), None), "deeper than 100");
    let packed = format!(r#"{{"any":{}}}"#, nested(r#"{"@type":"/M","any":"#, 1000));
    assert_refused(schema.encode(&packed, None), "deeper than 100");

    let schema =
        message_with("repeated M v = 1; google.protobuf.Any any = 2; google.protobuf.Value value = 3");
    for json in [
        r#"{"v":["#.repeat(99) + r#"{"v":[]}"# + &"]}".repeat(99),
        r#"{"v":[],"any":"#.to_owned()
            + &r#"{"@type":"/google.protobuf.Any","value":"#.repeat(97)
            + r#"{"@type":"/M","v":[]}"#
            + &"}".repeat(98),
        format!(r#"{{"v":[],"value":{}{}}}"#, "[".repeat(49), "]".repeat(49)),
    ] {
        assert_eq!(schema.decode(&schema.encode(&json, None).unwrap(), None).unwrap(), json);
    }
}

#[test]
fn the_shape_of_shared_types_is_bounded() {
    fn fields(shape: &Shape) -> usize {
        let Shape::Record(all) = shape else { return 0 };
        all.iter().map(|field| 1 + fields(&field.shape)).sum()
    }
    let levels: Vec<_> =
        (1..200).map(|next| format!("message M{} {{ M{next} a = 1; M{next} b = 2; }}", next - 1)).collect();
    let schema = proto3(&(levels.concat() + "message M199 {}"));
    assert_eq!(fields(&schema.shape(None).unwrap()), 10_000);
    assert_eq!(schema.incompatibilities(&parse(schema.text())), [""; 0]);
}
