//! Tests of compatibility between Avro reader and writer schemas. `testing/conformance/schemas/avro-pairs` compares many more pairs with
//! Java.

use super::{decimal, exponential_schema, parse, record, record_with_field};

fn reasons(reader: &str, writer: &str) -> Vec<String> {
    parse(reader).incompatibilities(&parse(writer))
}

fn fixed(name: &str, rest: &str) -> String {
    format!(r#"{{"type":"fixed","name":"{name}","size":1{rest}}}"#)
}

#[test]
fn accepts_compatible_changes() {
    let pairs: &[(&str, &str)] = &[
        (&record(r#"{"name":"f","type":["null","int"],"default":null}"#), &record("")),
        (&record(""), &record_with_field(r#""int""#)),
        (
            &record(r#"{"name":"g","aliases":["f"],"type":"double"}"#),
            &record_with_field(r#"["int","float"]"#),
        ),
        (&record_with_field(r#"["null","R","bytes"]"#), &record_with_field(r#"["R","string"]"#)),
        (&fixed("a.F", ""), &fixed("b.F", "")),
        (&fixed("a.G", r#","aliases":["b.F"]"#), &fixed("b.F", "")),
        (&decimal(4, 1), &decimal(9, 2)),
        (
            r#"{"type":"enum","name":"E","symbols":["A"],"default":"A"}"#,
            r#"{"type":"enum","name":"E","symbols":["B"]}"#,
        ),
    ];
    for (reader, writer) in pairs {
        assert_eq!(reasons(reader, writer), [""; 0], "{reader} after {writer}");
    }
}

#[test]
fn incompatibilities_include_the_field_path() {
    let inner = |fields: &str| {
        record_with_field(&format!(
            r#"["null",{{"type":"array","items":{}}}]"#,
            record(fields).replace('R', "I")
        ))
    };
    let pairs: &[(&str, &str, &str)] = &[
        (
            &record_with_field(r#"["null","int"]"#),
            &record(""),
            "field f: the writer lacks the field, and the reader has no default",
        ),
        (
            &inner(r#"{"name":"x","type":"int"}"#),
            &inner(r#"{"name":"x","type":"long"}"#),
            "field f[].x: the reader's int can't read the writer's long",
        ),
        (r#""int""#, r#"["null","int"]"#, "at the top level: the reader's int can't read the writer's null"),
        (r#"["null","int"]"#, r#""string""#, "no branch for the writer's string"),
        (&fixed("a.G", r#","aliases":["F"]"#), &fixed("b.F", ""), "nor an alias"),
        (&fixed("a.G", r#","aliases":[".F"]"#), &fixed("F", ""), "nor an alias"),
        (
            &record(r#"{"name":"f","aliases":["f"],"type":"int"}"#),
            &record_with_field(r#""int""#),
            "own name as an alias",
        ),
        (&fixed("F", ""), &fixed("F", "").replace('1', "2"), "has 1 bytes, and the writer's has 2"),
        (
            r#"{"type":"enum","name":"E","symbols":["A"]}"#,
            r#"{"type":"enum","name":"E","symbols":["B","A","C"]}"#,
            "symbols B, C",
        ),
        (
            &record(r#"{"name":"a","aliases":["b"],"type":"int"}"#),
            &record(r#"{"name":"a","type":"int"},{"name":"b","type":"int"}"#),
            "two fields",
        ),
    ];
    for (reader, writer, part) in pairs {
        let reasons = reasons(reader, writer);
        assert!(matches!(&reasons[..], [reason] if reason.contains(part)), "{reasons:?} lacks {part}");
    }
}

#[test]
fn shared_types_are_compared_once() {
    let (ints, longs) =
        (parse(&exponential_schema(1000, r#""int""#, "")), parse(&exponential_schema(1000, r#""long""#, "")));
    assert_eq!(longs.incompatibilities(&ints), [""; 0]);
    let reason = |field| format!("field f0.{field}: the reader's int can't read the writer's long");
    assert_eq!(ints.incompatibilities(&longs), ["a", "b"].map(reason));
}

#[test]
fn wide_unions_are_compared_by_name() {
    let union = |count| {
        let branches: Vec<_> = (0..count).map(|number| fixed(&format!("F{number}"), "")).collect();
        parse(&format!("[{}]", branches.join(",")))
    };
    let (old, new) = (union(8500), union(8501));
    assert_eq!(new.incompatibilities(&old), [""; 0]);
    assert_eq!(
        old.incompatibilities(&new),
        ["at the top level: the reader's union has no branch for the writer's fixed F8500"]
    );
}

#[test]
fn union_branch_matches_by_alias() {
    let reader = format!(r#"["null",{}]"#, fixed("a.G", r#","aliases":["b.F","c.F","H"]"#));
    for (writer, count) in [("b.F", 0), ("c.F", 0), ("a.H", 0), ("d.G", 0), ("a.F", 1)] {
        assert_eq!(reasons(&reader, &fixed(writer, "")).len(), count, "{writer}");
    }
}
