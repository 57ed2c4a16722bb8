//! Rows as JSON objects.
//!
//! Contract: `null` is NULL and nothing else. NaN and the infinities are the strings `"NaN"`, `"Infinity"` and `"-Infinity"`, as in PostgreSQL.
//! No object has a key twice. A value that can't be written is an error that names its column.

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

use super::text::{formatter, unwritable};
use crate::number::Number;

/// For Arrow's own encoders.
static PLAIN: LazyLock<EncoderOptions> = LazyLock::new(EncoderOptions::default);

/// A line with an object for each row.
///
/// # Errors
/// If a value can't be written as JSON.
pub fn lines(rows: &RecordBatch) -> Result<Vec<u8>> {
    write(rows, Encoders::default())
}

/// An object for each row. A decimal is a string if the numbers of [`Value`] would change it.
///
/// # Errors
/// As [`lines`].
pub fn values(rows: &RecordBatch) -> Result<Vec<Value>> {
    let lines = write(rows, Encoders { quotes_long_decimals: true, ..Encoders::default() })?;
    let values = serde_json::Deserializer::from_slice(&lines).into_iter().collect::<Result<_, _>>();
    values.map_err(|error| exec_datafusion_err!("the rows can't be given as JSON: {error}"))
}

/// The names, with `id_1` for the second `id`: a parser would keep only one of the two values.
pub(super) fn keys(fields: &Fields) -> Vec<String> {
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

fn write(rows: &RecordBatch, encoders: Encoders) -> Result<Vec<u8>> {
    let (fields, failure, mut out) = (rows.schema_ref().fields(), Arc::clone(&encoders.failure), Vec::new());
    let options =
        EncoderOptions::default().with_explicit_nulls(true).with_encoder_factory(Arc::new(encoders));
    let mut object =
        Object::new(fields, rows.columns(), &options).map_err(|(field, error)| unwritable(field, &error))?;
    for row in 0..rows.num_rows() {
        object.write(row, &mut out, |at| {
            failure.get().map_or(Ok(()), |error| Err(unwritable(&fields[at], error)))
        })?;
        out.push(b'\n');
    }
    Ok(out)
}

/// Encodes the types that Arrow's encoders would change.
#[derive(Debug, Default)]
struct Encoders {
    quotes_long_decimals: bool,
    /// An [`Encoder`] can't return an error.
    failure: Arc<OnceLock<ArrowError>>,
}

impl EncoderFactory for Encoders {
    fn make_default_encoder<'a>(
        &self,
        field: &'a FieldRef,
        array: &'a dyn Array,
        options: &'a EncoderOptions,
    ) -> Result<Option<NullableEncoder<'a>>, ArrowError> {
        let encoder = match array.data_type() {
            DataType::Struct(fields) => {
                let mut object =
                    Object::new(fields, array.as_struct().columns(), options).map_err(|(_, error)| error)?;
                encoder(move |row, out| _ = object.write(row, out, |_| Ok(())))
            }
            // The dictionary itself may have a NULL.
            DataType::Dictionary(..) if array.logical_null_count() > array.null_count() => {
                let dictionary = array.as_any_dictionary();
                let (keys, mut values) =
                    (dictionary.normalized_keys(), make_encoder(field, dictionary.values(), options)?);
                encoder(move |row, out| values.encode(keys[row], out))
            }
            float if float.is_floating() => {
                let doubles = cast(array, &DataType::Float64)?.as_primitive::<Float64Type>().values().clone();
                let mut finite = make_encoder(field, array, &PLAIN)?;
                encoder(move |row, out| match doubles[row] {
                    f64::INFINITY => out.extend(b"\"Infinity\""),
                    f64::NEG_INFINITY => out.extend(b"\"-Infinity\""),
                    value if value.is_nan() => out.extend(b"\"NaN\""),
                    _ => finite.encode(row, out),
                })
            }
            other if other.is_temporal() || other.is_decimal() => self.formatted(array)?,
            _ => return Ok(None),
        };
        Ok(Some(NullableEncoder::new(encoder, array.logical_nulls())))
    }
}

impl Encoders {
    /// For times and decimals, whose texts need no escapes.
    fn formatted<'a>(&self, array: &'a dyn Array) -> Result<Box<dyn Encoder + 'a>, ArrowError> {
        let (formatter, failure, mut text) = (formatter(array)?, Arc::clone(&self.failure), String::new());
        let (is_time, quotes_long_decimals) = (array.data_type().is_temporal(), self.quotes_long_decimals);
        Ok(encoder(move |row, out| {
            text.clear();
            if let Err(error) = formatter.value(row).write(&mut text) {
                let _ = failure.set(error);
            }
            let quote = (is_time || quotes_long_decimals && !fits_value(&text)).then_some(b'"');
            out.extend(quote.into_iter().chain(text.bytes()).chain(quote));
        }))
    }
}

/// Whether a [`Value`] that is read from this number prints the same number.
fn fits_value(text: &str) -> bool {
    let printed = text.parse::<serde_json::Number>().map(|number| number.to_string()).unwrap_or_default();
    Number::parse(text).zip(Number::parse(&printed)).is_some_and(|(given, kept)| given.has_same_digits(&kept))
}

/// The members of objects: each key with its colon, and its values.
struct Object<'a>(Vec<(String, NullableEncoder<'a>)>);

impl<'a> Object<'a> {
    fn new(
        fields: &'a Fields,
        columns: &'a [ArrayRef],
        options: &'a EncoderOptions,
    ) -> Result<Self, (&'a FieldRef, ArrowError)> {
        let members = keys(fields).into_iter().zip(fields).zip(columns).map(|((key, field), column)| {
            let values = make_encoder(field, column, options).map_err(|error| (field, error))?;
            Ok((format!("{}:", Value::from(key)), values))
        });
        members.collect::<Result<_, _>>().map(Self)
    }

    /// `check` is called after each member, with its position.
    fn write(&mut self, row: usize, out: &mut Vec<u8>, check: impl Fn(usize) -> Result<()>) -> Result<()> {
        out.push(b'{');
        for (at, (key, values)) in self.0.iter_mut().enumerate() {
            out.extend((at > 0).then_some(b','));
            out.extend_from_slice(key.as_bytes());
            if values.is_null(row) {
                out.extend(b"null")
            } else {
                values.encode(row, out)
            }
            check(at)?;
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
