//! Tests of the output of each result format.

use std::sync::Arc;

use datafusion::arrow::array::{Array, Decimal128Array, DictionaryArray, Int8Array, StringArray};

use super::*;

fn batch(column: impl Array + 'static) -> RecordBatch {
    RecordBatch::try_from_iter([("n", Arc::new(column) as _)]).unwrap()
}

fn check(batch: &RecordBatch, form: &str, expected: &str) {
    let mut renderer = Renderer::new(form.parse().unwrap(), batch.schema_ref()).unwrap();
    let rows: Vec<_> =
        (0..batch.num_rows()).flat_map(|row| renderer.push(&batch.slice(row, 1)).unwrap()).collect();
    assert_eq!(String::from_utf8([rows, renderer.finish()].concat()).unwrap(), expected);
}

#[test]
fn renders_rows_in_each_format() {
    let rows = batch(StringArray::from(vec![Some("a|b"), None]));
    check(&rows, "csv", "n\na|b\n\"\"\n");
    check(&rows, "safe-csv", "\u{feff}\"n\"\n\"a|b\"\n\"\"\n");
    check(&rows, "ndjson", "{\"n\":\"a|b\"}\n{\"n\":null}\n");
    check(
        &rows,
        "json",
        "{\"columns\":[{\"name\":\"n\",\"type\":\"Utf8\"}],\"rows\":[{\"n\":\"a|b\"},{\"n\":null}]}\n",
    );
    check(&rows, "markdown", "| n |\n|---|\n| a\\|b |\n|  |\n");
    check(&rows, "box", "┌─────┐\n│ n   │\n├─────┤\n│ a|b │\n│     │\n└─────┘\n");
    assert!("xml".parse::<ResultFormat>().is_err());
}

#[test]
fn decimals_keep_digits_beyond_their_precision() {
    let rows = batch(Decimal128Array::from(vec![1000]).with_precision_and_scale(3, 2).unwrap());
    check(&rows, "csv", "n\n10.00\n");
    check(&rows, "ndjson", "{\"n\":10.00}\n");
}

#[test]
fn null_dictionary_value_renders_as_null() {
    let words = Arc::new(StringArray::from(vec![Some("a"), None]));
    check(
        &batch(DictionaryArray::new(Int8Array::from(vec![1, 0]), words)),
        "ndjson",
        "{\"n\":null}\n{\"n\":\"a\"}\n",
    );
}

#[test]
fn values_quote_the_decimals_that_a_double_would_change() {
    let decimals = Decimal128Array::from(vec![150, 1_234_567_890_123_456_789]);
    let rows = batch(decimals.with_precision_and_scale(38, 2).unwrap());
    assert_eq!(json::values(&rows).unwrap(), [json!({"n": 1.5}), json!({"n": "12345678901234567.89"})]);
}
