//! Writes rows as JSON objects.
//!
//! Contract: `null` represents NULL and nothing else. NaN and the infinities are the strings `"NaN"`, `"Infinity"` and `"-Infinity"`, as in
//! PostgreSQL. No object has a duplicate key. A value that can't be written is an error that names its column.

use std::{
    collections::HashSet,
    sync::{Arc, LazyLock, OnceLock},
};

use datafusion::{
    arrow::{
        array::{Array, ArrayRef, AsArray as _, RecordBatch},
        compute::cast,
        datatypes::{DataType, FieldRef, Fields, Float64Type},
        error::ArrowError,
        json::writer::{Encoder, EncoderFactory, EncoderOptions, NullableEncoder, make_encoder},
    },
    common::exec_datafusion_err,
    error::Result,
};
use serde_json::Value;

use super::text::{formatter, unwritable_column_error};
use crate::number::Number;

/// The default options, which select Arrow's built-in encoders.
static DEFAULT_OPTIONS: LazyLock<EncoderOptions> = LazyLock::new(EncoderOptions::default);

/// Encodes each row as a JSON object on its own line.
///
/// # Errors
/// If a value can't be written as JSON.
pub fn lines(rows: &RecordBatch) -> Result<Vec<u8>> {
    write(rows, LosslessEncoders::default())
}

/// Converts each row to a JSON object. A decimal becomes a string if a numeric [`Value`] would change it.
///
/// # Errors
/// As [`lines`].
pub fn values(rows: &RecordBatch) -> Result<Vec<Value>> {
    let lines = write(rows, LosslessEncoders { quotes_long_decimals: true, ..LosslessEncoders::default() })?;
    let values = serde_json::Deserializer::from_slice(&lines).into_iter().collect::<Result<_, _>>();
    values.map_err(|error| exec_datafusion_err!("the rows can't be given as JSON: {error}"))
}

/// Returns a unique key for each field. A second `id` becomes `id_1`, because a JSON parser would keep only one of the two values.
pub(super) fn unique_keys(fields: &Fields) -> Vec<String> {
    let mut taken: HashSet<_> = fields.iter().map(|field| field.name().clone()).collect();
    let mut seen = HashSet::new();
    let mut key = |name: &String| match seen.insert(name.clone()) {
        true => name.clone(),
        false => {
            let mut numbered = (1..=fields.len()).map(|number| format!("{name}_{number}"));
            numbered.find(|key| taken.insert(key.clone())).expect("there are more numbers than names")
        }
    };
    fields.iter().map(|field| key(field.name())).collect()
}

fn write(rows: &RecordBatch, encoders: LosslessEncoders) -> Result<Vec<u8>> {
    let (fields, failure, mut out) = (rows.schema_ref().fields(), Arc::clone(&encoders.failure), Vec::new());
    let options =
        EncoderOptions::default().with_explicit_nulls(true).with_encoder_factory(Arc::new(encoders));
    let mut object = ObjectEncoder::new(fields, rows.columns(), &options)
        .map_err(|(field, error)| unwritable_column_error(field, &error))?;
    for row in 0..rows.num_rows() {
        object.write(row, &mut out, |index| {
            failure.get().map_or(Ok(()), |error| Err(unwritable_column_error(&fields[index], error)))
        })?;
        out.push(b'\n');
    }
    Ok(out)
}

/// The custom encoders for the types whose values Arrow's encoders would change.
#[derive(Debug, Default)]
struct LosslessEncoders {
    quotes_long_decimals: bool,
    /// The first encoding error. It is stored here because an [`Encoder`] can't return one.
    failure: Arc<OnceLock<ArrowError>>,
}

impl EncoderFactory for LosslessEncoders {
    fn make_default_encoder<'a>(
        &self,
        field: &'a FieldRef,
        array: &'a dyn Array,
        options: &'a EncoderOptions,
    ) -> Result<Option<NullableEncoder<'a>>, ArrowError> {
        let encoder = match array.data_type() {
            DataType::Struct(fields) => {
                let mut object = ObjectEncoder::new(fields, array.as_struct().columns(), options)
                    .map_err(|(_, error)| error)?;
                encoder(move |row, out| _ = object.write(row, out, |_| Ok(())))
            }
            // The dictionary's values may contain a NULL, in addition to its keys.
            DataType::Dictionary(..) if array.logical_null_count() > array.null_count() => {
                let dictionary = array.as_any_dictionary();
                let (keys, mut values) =
                    (dictionary.normalized_keys(), make_encoder(field, dictionary.values(), options)?);
                encoder(move |row, out| values.encode(keys[row], out))
            }
            float if float.is_floating() => {
                let doubles = cast(array, &DataType::Float64)?.as_primitive::<Float64Type>().values().clone();
                let mut finite = make_encoder(field, array, &DEFAULT_OPTIONS)?;
                encoder(move |row, out| match doubles[row] {
                    f64::INFINITY => out.extend(b"\"Infinity\""),
                    f64::NEG_INFINITY => out.extend(b"\"-Infinity\""),
                    value if value.is_nan() => out.extend(b"\"NaN\""),
                    _ => finite.encode(row, out),
                })
            }
            other if other.is_temporal() || other.is_decimal() => self.display_text_encoder(array)?,
            _ => return Ok(None),
        };
        Ok(Some(NullableEncoder::new(encoder, array.logical_nulls())))
    }
}

impl LosslessEncoders {
    /// Creates an encoder that writes the display text of timestamps or decimals, which needs no JSON escaping.
    fn display_text_encoder<'a>(&self, array: &'a dyn Array) -> Result<Box<dyn Encoder + 'a>, ArrowError> {
        let (formatter, failure, mut text) = (formatter(array)?, Arc::clone(&self.failure), String::new());
        let is_time = array.data_type().is_temporal();
        let quotes_long_decimals =
            self.quotes_long_decimals && !crate::exact::is_quotient_type(array.data_type());
        Ok(encoder(move |row, out| {
            text.clear();
            if let Err(error) = formatter.value(row).write(&mut text) {
                let _ = failure.set(error);
            }
            let quote = (is_time || quotes_long_decimals && !survives_json_number(&text)).then_some(b'"');
            out.extend(quote.into_iter().chain(text.bytes()).chain(quote));
        }))
    }
}

/// Returns whether this number keeps its value when it is parsed into a [`Value`] and printed.
fn survives_json_number(text: &str) -> bool {
    let printed = text.parse::<serde_json::Number>().map(|number| number.to_string()).unwrap_or_default();
    Number::parse(text).zip(Number::parse(&printed)).is_some_and(|(given, kept)| given.has_same_digits(&kept))
}

/// Encodes rows as JSON objects. It holds each member's key, including the colon, and the encoder of its values.
struct ObjectEncoder<'a>(Vec<(String, NullableEncoder<'a>)>);

impl<'a> ObjectEncoder<'a> {
    fn new(
        fields: &'a Fields,
        columns: &'a [ArrayRef],
        options: &'a EncoderOptions,
    ) -> Result<Self, (&'a FieldRef, ArrowError)> {
        let members =
            unique_keys(fields).into_iter().zip(fields).zip(columns).map(|((key, field), column)| {
                let values = make_encoder(field, column, options).map_err(|error| (field, error))?;
                Ok((format!("{}:", Value::from(key)), values))
            });
        members.collect::<Result<_, _>>().map(Self)
    }

    /// Writes one row as an object. `check` is called after each member, with the member's index.
    fn write(&mut self, row: usize, out: &mut Vec<u8>, check: impl Fn(usize) -> Result<()>) -> Result<()> {
        out.push(b'{');
        for (index, (key, values)) in self.0.iter_mut().enumerate() {
            out.extend((index > 0).then_some(b','));
            out.extend_from_slice(key.as_bytes());
            if values.is_null(row) {
                out.extend(b"null")
            } else {
                values.encode(row, out)
            }
            check(index)?;
        }
        out.push(b'}');
        Ok(())
    }
}

fn encoder<'a>(encode: impl FnMut(usize, &mut Vec<u8>) + 'a) -> Box<dyn Encoder + 'a> {
    struct Closure<F>(F);
    impl<F: FnMut(usize, &mut Vec<u8>)> Encoder for Closure<F> {
        fn encode(&mut self, row: usize, out: &mut Vec<u8>) {
            self.0(row, out);
        }
    }
    Box::new(Closure(encode))
}
