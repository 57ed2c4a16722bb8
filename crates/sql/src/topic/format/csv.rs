//! Values that are one line of CSV each (RFC 4180), without a header. An empty field is NULL.

use bytes::Bytes;
use csv_core::{ReadFieldResult, Reader};
use datafusion::{
    arrow::{
        array::{Array as _, RecordBatch, StringBuilder},
        compute::cast,
        csv::{WriterBuilder, reader::Format},
        datatypes::{DataType, Field, Fields},
    },
    error::Result,
};
use klamm_sql_core::json::Decoded;

/// The columns are named `column_1`, `column_2`, …. Lines with another number of fields than most have don't count.
pub(super) fn infer(values: &[&[u8]]) -> Option<Fields> {
    let mut line = Line::new();
    let mut counted: Vec<_> =
        values.iter().filter_map(|value| Some((line.read(value)?.len(), value.trim_ascii_end()))).collect();
    counted.sort_unstable();
    let usual = counted.chunk_by(|a, b| a.0 == b.0).max_by_key(|same| same.len())?;
    let text = usual.iter().map(|(_, value)| *value).collect::<Vec<_>>().join(&b'\n');
    let (schema, _) = Format::default().infer_schema(&text[..], None).ok()?;
    let known = |data_type: &DataType| if data_type.is_null() { DataType::Utf8 } else { data_type.clone() };
    Some(
        schema
            .fields()
            .iter()
            .map(|field| Field::new(field.name(), known(field.data_type()), true))
            .collect(),
    )
}

pub(super) fn decode<'a>(
    all: &Fields,
    wanted: &Fields,
    values: impl Iterator<Item = Option<&'a [u8]>>,
) -> Result<Decoded> {
    let mut columns: Vec<_> =
        wanted.iter().filter_map(|field| Some((all.find(field.name())?.0, StringBuilder::new()))).collect();
    let (mut line, mut decoded) = (Line::new(), Decoded::default());
    for (row, value) in values.enumerate() {
        let fields = value.and_then(|value| line.read(value)).filter(|fields| fields.len() == all.len());
        if value.is_some() && fields.is_none() {
            decoded.errors.push((row, format!("not one line of CSV with {} fields", all.len())));
        }
        for (index, column) in &mut columns {
            column
                .append_option(fields.as_ref().map(|fields| fields[*index]).filter(|text| !text.is_empty()));
        }
    }
    for (field, (_, mut texts)) in wanted.iter().zip(columns) {
        let texts = texts.finish();
        let column = cast(&texts, field.data_type())?;
        let lost = (0..texts.len()).filter(|row| texts.is_valid(*row) && column.is_null(*row));
        decoded.errors.extend(
            lost.map(|row| (row, format!("field {} is not a valid {}", field.name(), field.data_type()))),
        );
        decoded.columns.push(column);
    }
    Ok(decoded)
}

pub(super) fn encode(rows: &RecordBatch) -> Result<Vec<Bytes>> {
    let mut writer = WriterBuilder::new().with_header(false).build(Vec::new());
    writer.write(rows)?;
    let (text, mut is_quoted) = (Bytes::from(writer.into_inner()), false);
    let lines = text.split(|byte| {
        is_quoted ^= *byte == b'"';
        *byte == b'\n' && !is_quoted
    });
    Ok(lines.take(rows.num_rows()).map(|line| text.slice_ref(line)).collect())
}

struct Line {
    reader: Reader,
    unquoted: Vec<u8>,
}

impl Line {
    fn new() -> Self {
        Self { reader: Reader::new(), unquoted: Vec::new() }
    }

    /// The fields; None unless the value is one line of text.
    fn read(&mut self, mut value: &[u8]) -> Option<Vec<&str>> {
        self.reader.reset();
        self.unquoted.resize(value.len() + 1, 0);
        let (mut ends, mut end) = (vec![0], 0);
        loop {
            let (result, read, written) = self.reader.read_field(value, &mut self.unquoted[end..]);
            (value, end) = (&value[read..], end + written);
            match result {
                ReadFieldResult::InputEmpty => {}
                ReadFieldResult::Field { record_end: false } => ends.push(end),
                ReadFieldResult::Field { record_end: true } if value.trim_ascii().is_empty() => {
                    break ends.push(end);
                }
                _ => return None,
            }
        }
        ends.windows(2).map(|field| str::from_utf8(&self.unquoted[field[0]..field[1]]).ok()).collect()
    }
}
