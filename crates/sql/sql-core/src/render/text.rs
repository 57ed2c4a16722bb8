//! The text of a value.
//!
//! Contract: a value that has no text is an error that names its column. A decimal has all its digits, even beyond the precision of its type.

use std::{fmt::Write, sync::Arc};

use datafusion::{
    arrow::{
        array::{Array, AsArray as _, PrimitiveArray, RecordBatch, StringArray},
        datatypes::{
            DataType, Decimal32Type, Decimal64Type, Decimal128Type, Decimal256Type, DecimalType, Field,
            Schema,
        },
        error::ArrowError,
        util::display::{ArrayFormatter, ArrayFormatterFactory, DisplayIndex, FormatOptions, FormatResult},
    },
    common::exec_datafusion_err,
    error::{DataFusionError, Result},
};

/// The same rows with text in place of the types that a reader lacks.
///
/// # Errors
/// If a value of such a type has no text.
pub fn as_text(rows: &RecordBatch, is_lacking: impl Fn(&DataType) -> bool) -> Result<RecordBatch> {
    let (mut fields, mut columns) = (rows.schema_ref().fields().to_vec(), rows.columns().to_vec());
    for (field, column) in
        fields.iter_mut().zip(&mut columns).filter(|(field, _)| is_lacking(field.data_type()))
    {
        *column = Arc::new(texts(field, column)?);
        *field = Arc::new(Field::new(field.name(), DataType::Utf8, true));
    }
    Ok(RecordBatch::try_new(Arc::new(Schema::new(fields)), columns)?)
}

/// Each column as text.
pub(super) fn columns(rows: &RecordBatch) -> Result<Vec<StringArray>> {
    rows.schema_ref()
        .fields()
        .iter()
        .zip(rows.columns())
        .map(|(field, column)| texts(field, column))
        .collect()
}

/// The texts of each row. NULL is empty.
pub(super) fn cells(rows: &RecordBatch) -> Result<Vec<Vec<String>>> {
    let columns = columns(rows)?;
    Ok((0..rows.num_rows())
        .map(|row| columns.iter().map(|column| column.value(row).to_owned()).collect())
        .collect())
}

fn texts(field: &Field, column: &dyn Array) -> Result<StringArray> {
    let unwritable = |error| unwritable(field, &error);
    let (formatter, nulls) = (formatter(column).map_err(unwritable)?, column.logical_nulls());
    let cell = |row| {
        let is_valid = nulls.as_ref().is_none_or(|nulls| nulls.is_valid(row));
        is_valid.then(|| formatter.value(row).try_to_string()).transpose()
    };
    (0..column.len()).map(cell).collect::<Result<_, _>>().map_err(unwritable)
}

pub(super) fn unwritable(field: &Field, error: &ArrowError) -> DataFusionError {
    exec_datafusion_err!(
        "the column {} can't be written in this form: {error}; cast it to another type, or ask for the form arrow",
        field.name()
    )
}

pub(super) fn formatter(column: &dyn Array) -> Result<ArrayFormatter<'_>, ArrowError> {
    let options =
        FormatOptions::default().with_display_error(false).with_formatter_factory(Some(&WholeDecimals));
    let own = WholeDecimals.create_array_formatter(column, &options, None)?;
    own.map_or_else(|| ArrayFormatter::try_new(column, &options), Ok)
}

/// Arithmetic may give more digits than the type has, and Arrow's formatter cuts those off at the end.
#[derive(Debug)]
struct WholeDecimals;

impl ArrayFormatterFactory for WholeDecimals {
    fn create_array_formatter<'a>(
        &self,
        array: &'a dyn Array,
        _: &FormatOptions<'a>,
        _: Option<&'a Field>,
    ) -> Result<Option<ArrayFormatter<'a>>, ArrowError> {
        let digits: Box<dyn DisplayIndex> = match array.data_type() {
            DataType::Decimal32(..) => Box::new(Digits::<Decimal32Type>(array.as_primitive())),
            DataType::Decimal64(..) => Box::new(Digits::<Decimal64Type>(array.as_primitive())),
            DataType::Decimal128(..) => Box::new(Digits::<Decimal128Type>(array.as_primitive())),
            DataType::Decimal256(..) => Box::new(Digits::<Decimal256Type>(array.as_primitive())),
            _ => return Ok(None),
        };
        Ok(Some(ArrayFormatter::new(digits, false)))
    }
}

struct Digits<'a, T: DecimalType>(&'a PrimitiveArray<T>);

impl<T: DecimalType> DisplayIndex for Digits<'_, T> {
    fn write(&self, row: usize, out: &mut dyn Write) -> FormatResult {
        if self.0.is_valid(row) {
            out.write_str(&T::format_decimal(self.0.value(row), u8::MAX, self.0.scale()))?;
        }
        Ok(())
    }
}
