//! Tests of the shapes that are derived from JSON Schemas.

use klamm_schema::{Field, Shape, TimeUnit};
use serde_json::json;

use super::{definition_chain, is_valid, schema};

fn shape(text: impl ToString) -> Shape {
    schema(text).shape(None).unwrap()
}

fn record<const N: usize>(fields: [(&str, Shape); N]) -> Shape {
    Shape::Record(fields.into_iter().map(|(name, shape)| Field { name: name.to_owned(), shape }).collect())
}

#[test]
fn only_types_with_a_single_json_form_get_a_specific_shape() {
    let text = || Box::new(Shape::Text);
    for (text, expected) in [
        (json!({"type": ["null", "integer"]}), Shape::Int64),
        (json!({"anyOf": [{"type": "number"}, {"type": "null"}]}), Shape::Float64),
        (json!({"type": "string", "format": "date-time"}), Shape::Timestamp(TimeUnit::Nanos)),
        (json!({"type": "string", "format": "date"}), Shape::Date),
        (json!({"enum": ["a", null]}), Shape::Text),
        (json!({"type": "array", "items": {"type": "string"}}), Shape::List(text())),
        (json!({"type": "object", "additionalProperties": {"type": "string"}}), Shape::Map(text())),
        (json!({"type": "array", "items": [{"type": "string"}]}), Shape::List(Box::new(Shape::Json))),
        (json!({"type": ["string", "integer"]}), Shape::Json),
        (json!({"enum": ["a", 1]}), Shape::Json),
        (json!({"minimum": 1}), Shape::Json),
        (json!({"type": "object"}), Shape::Json),
        (json!(true), Shape::Json),
    ] {
        assert_eq!(shape(&text), expected, "{text}");
    }
}

#[test]
fn merges_all_of_fields_in_text_order() {
    let text = r##"{"allOf": [{"$ref": "#/$defs/base"}, {"properties": {"next": {"$ref": "#"}, "id": {"minimum": 1}}}],
        "$defs": {"base": {"properties": {"ok": {"type": "boolean"}, "id": {"type": "integer"}}}}}"##;
    assert_eq!(shape(text), record([("ok", Shape::Boolean), ("id", Shape::Int64), ("next", Shape::Json)]));
}

#[test]
fn kafka_connect_annotations_set_field_order_and_types() {
    let text = json!({"type": "object", "title": "shop.Value", "connect.version": 1, "properties": {
        "age": {"connect.index": 3, "oneOf": [{"type": "null"}, {"type": "integer", "connect.type": "int16"}]},
        "blob": {"connect.index": 2, "type": "string", "connect.type": "bytes"},
        "cost": {"connect.index": 1, "type": "number", "connect.type": "bytes", "connect.parameters": {"scale": "2"}},
        "rate": {"connect.index": 0, "type": "number", "connect.type": "float32", "default": null},
    }});
    let fields =
        [("rate", Shape::Float32), ("cost", Shape::Json), ("blob", Shape::Bytes), ("age", Shape::Int32)];
    assert_eq!(shape(&text), record(fields));
    assert!(is_valid(&schema(text), json!({"age": null, "blob": "AQ==", "cost": 1.25, "rate": 0.5})));
}

#[test]
fn shapes_are_bounded() {
    fn size(shape: &Shape) -> (usize, usize) {
        let Shape::Record(fields) = shape else { return (1, 0) };
        let sizes = fields.iter().map(|field| size(&field.shape));
        sizes.fold((1, 0), |(count, depth), inner| (count + inner.0, depth.max(inner.1 + 1)))
    }
    let (count, depth) =
        size(&shape(definition_chain(200, |next| json!({"properties": {"a": next, "b": next}}))));
    assert!((1000..=101_000).contains(&count), "{count}");
    assert_eq!(depth, 100);
}
