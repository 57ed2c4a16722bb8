//! Encodes and decodes values of a single Avro schema with `arrow-avro`. An enum field becomes a text column.

use std::sync::Arc;

use arrow_avro::{
    reader::{Decoder, ReaderBuilder},
    schema::{
        AVRO_ENUM_SYMBOLS_METADATA_KEY, AvroSchema, Fingerprint, FingerprintAlgorithm, SCHEMA_METADATA_KEY,
        SchemaStore,
    },
    writer::{WriterBuilder, format::AvroBinaryFormat},
};
use bytes::Bytes;
use datafusion::{
    arrow::{
        array::{ArrayRef, AsArray as _, DictionaryArray, Int32Array, RecordBatch, StringArray, UInt32Array},
        compute::{cast, concat_batches, take},
        datatypes::{DataType, Field, Fields, Schema},
        error::ArrowError,
    },
    error::Result,
};
use klamm_sql_core::json::DecodedColumns;

/// Confluent's wire format prefix for schema id 0. It is fed to the decoder before each value, because `arrow-avro` requires a prefix.
const CONFLUENT_PREFIX: [u8; 5] = [0; 5];

pub(in crate::topic) fn fields(schema: &str) -> Result<Fields> {
    let schema = decoder(schema, 1)?.schema();
    Ok(schema
        .fields()
        .iter()
        .map(|field| {
            Field::new(
                field.name(),
                enum_symbols(field).map_or(field.data_type().clone(), |_| DataType::Utf8),
                true,
            )
        })
        .collect())
}

/// Returns the schema id from a value's Confluent wire format prefix.
pub(in crate::topic) fn schema_id(value: &[u8]) -> Option<u32> {
    Some(u32::from_be_bytes(*value.strip_prefix(&[0])?.first_chunk()?))
}

pub(super) fn decode(schema: &str, wanted: &Fields, values: &[Option<&[u8]>]) -> Result<DecodedColumns> {
    let present: Vec<_> =
        values.iter().enumerate().filter_map(|(row, value)| Some((row, (*value)?))).collect();
    let (mut batches, mut errors, mut decoded_indexes, mut count) =
        (Vec::new(), Vec::new(), vec![None; values.len()], 0..);
    // An invalid value leaves the decoder unusable, so bisect a failed group of values until the invalid one is isolated.
    let mut parts = vec![&present[..]];
    while let Some(part) = parts.pop() {
        match (decode_values(decoder(schema, part.len())?, part), part) {
            (Ok(batch), _) => {
                batches.extend(batch);
                part.iter().for_each(|(row, _)| decoded_indexes[*row] = count.next());
            }
            (Err(error), []) => return Err(error.into()),
            (Err(error), [(row, _)]) => errors.push((*row, error.to_string())),
            (Err(_), _) => parts.extend(part.chunks(part.len().div_ceil(2))),
        }
    }
    let (rows, decoded_indexes) =
        (concat_batches(&decoder(schema, 1)?.schema(), &batches)?, UInt32Array::from(decoded_indexes));
    let columns = wanted
        .iter()
        .map(|field| cast(&take(&rows[field.name()], &decoded_indexes, None)?, field.data_type()));
    Ok(DecodedColumns { columns: columns.collect::<Result<_, _>>()?, errors, faults: Vec::new() })
}

fn decode_values(mut decoder: Decoder, values: &[(usize, &[u8])]) -> Result<Option<RecordBatch>, ArrowError> {
    let invalid = |reason: &str| Err(ArrowError::AvroError(reason.to_owned()));
    for (_, body) in values {
        let capacity_before = decoder.capacity();
        decoder.decode(&CONFLUENT_PREFIX)?;
        if decoder.decode(body)? != body.len() || decoder.capacity() + 1 != capacity_before {
            return invalid("the value is not one record of the schema");
        }
    }
    Ok(decoder.flush()?)
}

pub(super) fn encode(schema: &str, rows: &RecordBatch) -> Result<Vec<Bytes>, ArrowError> {
    let metadata = [(SCHEMA_METADATA_KEY.to_owned(), schema.to_owned())].into();
    let schema = Schema::new_with_metadata(decoder(schema, 1)?.schema().fields().clone(), metadata);
    let mut encoder = WriterBuilder::new(schema.clone()).build_encoder::<AvroBinaryFormat>()?;
    let columns = schema
        .fields()
        .iter()
        .zip(rows.columns())
        .map(|(field, column)| encode_enum(field, column))
        .collect::<Result<_, _>>()?;
    encoder.encode(&RecordBatch::try_new(Arc::new(schema), columns)?)?;
    Ok(encoder.flush().iter().collect())
}

fn enum_symbols(field: &Field) -> Option<Vec<String>> {
    serde_json::from_str(field.metadata().get(AVRO_ENUM_SYMBOLS_METADATA_KEY)?).ok()
}

/// Converts the strings of an enum column to a dictionary of the enum's symbols. Returns any other column unchanged.
fn encode_enum(field: &Field, column: &ArrayRef) -> Result<ArrayRef, ArrowError> {
    let Some(symbols) = enum_symbols(field) else { return Ok(Arc::clone(column)) };
    let number = |text: &str| {
        let number = symbols.iter().position(|symbol| symbol == text).map(|number| number as i32);
        number.ok_or_else(|| {
            ArrowError::AvroError(format!(
                "{} is '{text}'; expected one of {}",
                field.name(),
                symbols.join(", ")
            ))
        })
    };
    let numbers: Result<Int32Array, _> =
        column.as_string::<i32>().iter().map(|text| text.map(number).transpose()).collect();
    Ok(Arc::new(DictionaryArray::try_new(numbers?, Arc::new(StringArray::from(symbols)))?))
}

fn decoder(schema: &str, rows: usize) -> Result<Decoder, ArrowError> {
    let mut schemas = SchemaStore::new_with_type(FingerprintAlgorithm::Id);
    schemas.set(Fingerprint::Id(0), AvroSchema::new(schema.to_owned()))?;
    ReaderBuilder::new().with_writer_schema_store(schemas).with_batch_size(rows.max(1)).build_decoder()
}
