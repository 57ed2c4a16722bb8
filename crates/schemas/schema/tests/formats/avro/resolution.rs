//! Tests of Avro schema resolution: decoding a record with a reader schema that differs from the writer's.

use klamm_schema::Mismatch;

use super::{assert_fails, decimal, logical, parse, record, record_with_field};

const ENUM: &str = r#"{"type":"enum","name":"E","symbols":["A","B"]}"#;

fn read(writer: &str, json: &str, reader: &str) -> Result<String, Mismatch> {
    let writer = parse(writer);
    writer.decode(&writer.encode(json, None).unwrap(), Some(&parse(reader)))
}

#[test]
fn fields_are_found_by_name_and_alias() {
    let writer = record(
        r#"{"name":"a","type":"int"},{"name":"gone","type":{"type":"array","items":"string"}},{"name":"b","type":"int"},{"name":"last","type":"string"}"#,
    );
    let reader = record(&format!(
        r#"{{"name":"c","aliases":["b"],"type":"int"}},{{"name":"new","type":{},"default":"\u00ff"}},{{"name":"a","type":"long"}},
           {{"name":"either","type":["int","string"],"default":"x"}}"#,
        decimal(3, 1)
    ));
    let list = |items: &str| format!(r#"{{"type":"array","items":{items}}}"#);
    let (written, expected) =
        (r#"{"a":1,"gone":["x"],"b":2,"last":"y"}"#, r#"{"c":2,"new":-0.1,"a":1,"either":{"string":"x"}}"#);
    assert_eq!(
        read(&list(&writer), &format!("[{written},{written}]"), &list(&reader)),
        Ok(format!("[{expected},{expected}]"))
    );
    assert_fails(
        read(&writer, written, &record_with_field(r#""int""#)),
        "field f: the writer lacks the field",
    );
}

#[test]
fn values_are_converted_to_the_reader_type() {
    for (writer, json, reader, expected) in [
        (r#""int""#, "3", r#""double""#, "3.0"),
        (r#""float""#, "0.1", r#""double""#, "0.10000000149011612"),
        (r#""string""#, r#""a""#, r#""bytes""#, r#""YQ==""#),
        (r#""bytes""#, r#""YQ==""#, r#""string""#, r#""a""#),
        (r#""int""#, "3", r#"["null","long"]"#, "3"),
        (r#""int""#, "3", r#"["long","int"]"#, r#"{"int":3}"#),
        (r#"["string","int"]"#, "3", r#""long""#, "3"),
        (
            ENUM,
            r#""B""#,
            r#"{"type":"enum","name":"N","aliases":["E"],"symbols":["C","A"],"default":"C"}"#,
            r#""C""#,
        ),
        (r#""int""#, "1", &logical("int", "date"), r#""1970-01-02""#),
        (
            &logical("long", "timestamp-millis"),
            "1000",
            &logical("long", "timestamp-micros"),
            r#""1970-01-01T00:00:01Z""#,
        ),
        (&decimal(4, 1), "1.5", &decimal(6, 3), "1.500"),
    ] {
        assert_eq!(read(writer, json, reader).as_deref(), Ok(expected), "{writer} as {reader}");
    }
}

#[test]
fn rejects_values_that_the_reader_cannot_represent() {
    for (writer, json, reader, expected_error) in [
        (r#"["null","int"]"#, "null", r#""int""#, "can't read the writer's null"),
        (r#""long""#, "1", r#"["null","int"]"#, "no branch"),
        (r#""long""#, "9007199254740993", r#""double""#, "exactly"),
        (r#""bytes""#, r#""/w==""#, r#""string""#, "UTF-8"),
        (ENUM, r#""B""#, r#"{"type":"enum","name":"E","symbols":["A"]}"#, "symbol B"),
        (&decimal(4, 2), "1.55", &decimal(4, 1), "after the decimal point"),
        (&logical("long", "timestamp-micros"), "1", &logical("long", "timestamp-millis"), "more precise"),
        (&logical("int", "date"), "1", &logical("long", "timestamp-millis"), "logical type"),
        (&record(""), "{}", &record(r#"{"name":"f","type":"R","default":{}}"#), "default is unusable"),
    ] {
        assert_fails(read(writer, json, reader), expected_error);
    }
}
