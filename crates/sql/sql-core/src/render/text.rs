//! Converts values to text.
//!
//! Contract: a value that can't be formatted is an error that names its column. A decimal is written with all of its digits, even beyond
//! the precision of its type.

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

use crate::exact::trim_quotient;

/// Converts to text the columns whose type the client does not support, as reported by `is_unsupported`.
///
/// # Errors
/// If a value in such a column can't be formatted.
pub fn unsupported_columns_as_text(
    rows: &RecordBatch,
    is_unsupported: impl Fn(&DataType) -> bool,
) -> Result<RecordBatch> {
    let (mut fields, mut columns) = (rows.schema_ref().fields().to_vec(), rows.columns().to_vec());
    for (field, column) in
        fields.iter_mut().zip(&mut columns).filter(|(field, _)| is_unsupported(field.data_type()))
    {
        *column = Arc::new(texts(field, column)?);
        *field = Arc::new(Field::new(field.name(), DataType::Utf8, true));
    }
    Ok(RecordBatch::try_new(Arc::new(Schema::new(fields)), columns)?)
}

/// Converts each column to strings.
pub(super) fn columns(rows: &RecordBatch) -> Result<Vec<StringArray>> {
    rows.schema_ref()
        .fields()
        .iter()
        .zip(rows.columns())
        .map(|(field, column)| texts(field, column))
        .collect()
}

/// Returns the text of each cell, row by row. NULL is the empty string.
pub(super) fn cells(rows: &RecordBatch) -> Result<Vec<Vec<String>>> {
    let columns = columns(rows)?;
    Ok((0..rows.num_rows())
        .map(|row| columns.iter().map(|column| column.value(row).to_owned()).collect())
        .collect())
}

fn texts(field: &Field, column: &dyn Array) -> Result<StringArray> {
    let unwritable = |error| unwritable_column_error(field, &error);
    let (formatter, nulls) = (formatter(column).map_err(unwritable)?, column.logical_nulls());
    let cell = |row| {
        let is_valid = nulls.as_ref().is_none_or(|nulls| nulls.is_valid(row));
        is_valid.then(|| formatter.value(row).try_to_string()).transpose()
    };
    (0..column.len()).map(cell).collect::<Result<_, _>>().map_err(unwritable)
}

pub(super) fn unwritable_column_error(field: &Field, error: &ArrowError) -> DataFusionError {
    exec_datafusion_err!(
        "the column {} can't be written in this format: {error}; cast it to another type, or request the arrow format",
        field.name()
    )
}

pub(super) fn formatter(column: &dyn Array) -> Result<ArrayFormatter<'_>, ArrowError> {
    let options = FormatOptions::default()
        .with_display_error(false)
        .with_formatter_factory(Some(&FullDecimalFormatter));
    let custom = FullDecimalFormatter.create_array_formatter(column, &options, None)?;
    custom.map_or_else(|| ArrayFormatter::try_new(column, &options), Ok)
}

/// Formats decimals with all of their digits. Arithmetic may produce more digits than the type's precision, and Arrow's formatter drops the
/// last ones.
#[derive(Debug)]
struct FullDecimalFormatter;

impl ArrayFormatterFactory for FullDecimalFormatter {
    fn create_array_formatter<'a>(
        &self,
        array: &'a dyn Array,
        _: &FormatOptions<'a>,
        _: Option<&'a Field>,
    ) -> Result<Option<ArrayFormatter<'a>>, ArrowError> {
        let digits: Box<dyn DisplayIndex> = match array.data_type() {
            DataType::Decimal32(..) => Box::new(DecimalDisplay::<Decimal32Type>(array.as_primitive())),
            DataType::Decimal64(..) => Box::new(DecimalDisplay::<Decimal64Type>(array.as_primitive())),
            DataType::Decimal128(..) => Box::new(DecimalDisplay::<Decimal128Type>(array.as_primitive())),
            DataType::Decimal256(..) => Box::new(DecimalDisplay::<Decimal256Type>(array.as_primitive())),
            _ => return Ok(None),
        };
        Ok(Some(ArrayFormatter::new(digits, false)))
    }
}

struct DecimalDisplay<'a, T: DecimalType>(&'a PrimitiveArray<T>);

impl<T: DecimalType> DisplayIndex for DecimalDisplay<'_, T> {
    fn write(&self, row: usize, out: &mut dyn Write) -> FormatResult {
        if self.0.is_valid(row) {
            let text = T::format_decimal(self.0.value(row), u8::MAX, self.0.scale());
            out.write_str(trim_quotient(&text, self.0.data_type()))?;
        }
        Ok(())
    }
}
