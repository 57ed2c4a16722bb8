//! Encodes and decodes values that are one line of CSV each, in a dialect that is detected from a sample. An empty field is NULL.

use std::{borrow::Cow, sync::Arc};

use bytes::Bytes;
use datafusion::{
    arrow::{
        array::{ArrayRef, AsArray as _, RecordBatch, StringArray},
        compute::cast,
        csv::WriterBuilder,
        datatypes::{DataType, Field, Fields},
    },
    error::Result,
};
use klamm_sql_core::{
    cells::CsvColumnBuilder,
    infer::Inference,
    json::{self, DecodedColumns},
    text_files::TopicCsvDialect,
};

/// Updates `inference` from sample values. The number of columns is the most common field count, and the inference restarts if that
/// changes. Returns false if no value is a CSV line.
pub(in crate::topic) fn infer(
    dialect: &TopicCsvDialect,
    inference: &mut Inference,
    values: &[&[u8]],
) -> bool {
    let count = |value: &&[u8]| Some(dialect.cells(&dialect.text(value)?)?.len());
    let mut counts: Vec<_> = values.iter().filter_map(count).collect();
    counts.sort_unstable();
    let Some(most_common) = counts.chunk_by(|a, b| a == b).max_by_key(|same| same.len()) else {
        return false;
    };
    if inference.field_count() != most_common[0] {
        *inference = Inference::default();
        (0..most_common[0]).for_each(|index| _ = inference.field_mut(&name(index)));
    }
    observe(dialect, inference, values.iter().copied());
    true
}

/// Updates the column types from `values`, skipping headers and lines with a different number of fields.
pub(in crate::topic) fn observe<'a>(
    dialect: &TopicCsvDialect,
    inference: &mut Inference,
    values: impl Iterator<Item = &'a [u8]>,
) {
    let count = inference.field_count();
    for text in values.filter_map(|value| dialect.text(value)) {
        let cells = parse_cells(dialect, Some(&text), count, &[]).unwrap_or_default();
        for (index, cell) in cells.iter().enumerate().filter(|(_, cell)| !cell.is_empty()) {
            inference.field_mut(&name(index)).observe_cell(&dialect.normalize(cell));
        }
    }
}

pub(in crate::topic) fn fields(inference: &Inference) -> Fields {
    let field = |name: String| Some(Field::new(&name, inference.field(&name)?.data_type(), true));
    (0..inference.field_count()).map(name).filter_map(field).collect()
}

fn name(index: usize) -> String {
    format!("column_{}", index + 1)
}

/// Why a record's value is not a row.
#[derive(Debug, thiserror::Error)]
enum LineError {
    #[error("a header, and no row")]
    Header,
    #[error("not UTF-8; convert the records with klamm produce --encoding")]
    NotText,
    #[error("not one line of CSV with {field_count} fields")]
    Malformed { field_count: usize },
}

fn parse_cells<'a>(
    dialect: &TopicCsvDialect,
    text: Option<&'a str>,
    count: usize,
    earlier_widths: &[usize],
) -> Result<Vec<Cow<'a, str>>, LineError> {
    match dialect
        .cells(text.ok_or(LineError::NotText)?)
        .filter(|cells| cells.len() == count || earlier_widths.contains(&cells.len()))
    {
        Some(cells) if dialect.is_header(&cells) => Err(LineError::Header),
        cells => cells.ok_or(LineError::Malformed { field_count: count }),
    }
}

pub(super) fn decode<'a>(
    dialect: &TopicCsvDialect,
    earlier_widths: &[usize],
    json::ObjectDecoder { all, wanted, inference }: json::ObjectDecoder<'_>,
    values: impl ExactSizeIterator<Item = Option<&'a [u8]>>,
) -> Result<DecodedColumns> {
    let column = |field: &Field| {
        let inference = inference.and_then(|all| all.field(field.name()));
        let is_number = field.data_type().is_numeric();
        Some((all.find(field.name())?.0, is_number, CsvColumnBuilder::new(field, inference, values.len())))
    };
    let mut columns: Vec<_> = wanted.iter().filter_map(|field| column(field)).collect();
    let mut decoded = DecodedColumns::default();
    for (row, value) in values.enumerate() {
        let text = value.and_then(|value| dialect.text(value));
        let cells =
            parse_cells(dialect, text.as_deref(), all.len(), earlier_widths).unwrap_or_else(|error| {
                decoded.errors.extend(value.map(|_| (row, error.to_string())));
                Vec::new()
            });
        for (index, is_number, column) in &mut columns {
            match cells.get(*index).filter(|cell| !cell.is_empty()) {
                Some(cell) if *is_number => column.push(Some(&dialect.normalize(cell))),
                cell => column.push(cell.map(|cell| &**cell)),
            }
        }
    }
    for (.., cells) in columns {
        let (column, mut faults) = cells.finish()?;
        decoded.columns.push(column);
        decoded.faults.append(&mut faults);
    }
    decoded.faults.sort_by_key(|fault| fault.row);
    Ok(decoded)
}

/// Encodes each row as a UTF-8 line, with the dialect's delimiter and decimal separator.
pub(super) fn encode(dialect: &TopicCsvDialect, rows: &RecordBatch) -> Result<Vec<Bytes>> {
    let localize = |column: &ArrayRef| -> Result<ArrayRef> {
        if !dialect.has_decimal_commas() || !column.data_type().is_numeric() {
            return Ok(Arc::clone(column));
        }
        let texts = cast(column, &DataType::Utf8)?;
        Ok(Arc::new(
            texts
                .as_string::<i32>()
                .iter()
                .map(|text| Some(text?.replace('.', ",")))
                .collect::<StringArray>(),
        ))
    };
    let columns =
        rows.columns().iter().map(|column| Ok(("", localize(column)?))).collect::<Result<Vec<_>>>()?;
    let mut writer =
        WriterBuilder::new().with_header(false).with_delimiter(dialect.delimiter()).build(Vec::new());
    writer.write(&RecordBatch::try_from_iter(columns)?)?;
    let (text, mut is_quoted) = (Bytes::from(writer.into_inner()), false);
    let lines = text.split(|byte| {
        is_quoted ^= *byte == b'"';
        *byte == b'\n' && !is_quoted
    });
    Ok(lines.take(rows.num_rows()).map(|line| text.slice_ref(line)).collect())
}
