//! Decodes the rows of a `COPY … FROM STDIN`. The rows are buffered in memory, so that either all or none are written. No I/O.

use std::sync::Arc;

use bytes::Buf as _;
use datafusion::arrow::{
    array::RecordBatch,
    datatypes::{Field, Schema, SchemaRef},
};
use pgwire::error::PgWireResult;

use crate::{
    copy::{BINARY_HEADER, BINARY_TRAILER, CopyFormat, CopyLayout, ESCAPES},
    decode::{self, RawValue, ValueError},
    encode::strict_cast,
    types,
    wire::user_error,
};

/// The maximum amount of data that one `COPY` accepts.
pub(crate) const UPLOAD_BYTES_MAX: usize = 64 << 20;
/// The memory limit for the decoded rows of one `COPY`. An empty value takes one byte on the wire, but up to 32 bytes in a column.
const DECODED_BYTES_MAX: usize = 8 * UPLOAD_BYTES_MAX;
const BATCH_ROWS: usize = 8192;

pub(crate) struct CopyUpload {
    pub(crate) table: String,
    pub(crate) columns: SchemaRef,
    layout: CopyLayout,
    bytes: Vec<u8>,
}

impl CopyUpload {
    pub(crate) fn new(table: String, columns: &Schema, layout: CopyLayout) -> Self {
        let fields =
            columns.fields().iter().map(|field| Field::new(field.name(), field.data_type().clone(), true));
        Self { table, columns: Arc::new(Schema::new(fields.collect::<Vec<_>>())), layout, bytes: Vec::new() }
    }

    pub(crate) fn push(&mut self, bytes: &[u8]) -> PgWireResult<()> {
        if self.bytes.len() + bytes.len() > UPLOAD_BYTES_MAX {
            return Err(user_error(
                "54000",
                format!("one COPY takes {} MiB; send the rows in several", UPLOAD_BYTES_MAX >> 20),
            ));
        }
        self.bytes.extend(bytes);
        Ok(())
    }

    /// Decodes the buffered data into record batches. Always returns at least one batch, which may be empty.
    pub(crate) fn decode_batches(&self) -> PgWireResult<Vec<RecordBatch>> {
        let (mut rest, width, is_binary) =
            (&self.bytes[..], self.columns.fields().len(), self.layout.format == CopyFormat::Binary);
        if is_binary {
            rest = rest
                .strip_prefix(BINARY_HEADER)
                .ok_or_else(|| user_error("22P04", "COPY's binary header is missing"))?;
        } else if self.layout.has_header {
            self.read_line(&mut rest);
        }
        let ends: &[&[u8]] =
            if is_binary { &[b"", BINARY_TRAILER] } else { &[b"", b"\\.", b"\\.\n", b"\\.\r\n"] };
        let (mut batches, mut cells, mut count) = (Vec::new(), vec![Vec::new(); width], 0);
        let mut decoded = 0;
        while !ends.contains(&rest) {
            count += 1;
            let row = if is_binary { read_binary_row(&mut rest) } else { self.read_line(&mut rest) };
            let row = row.filter(|row| row.len() == width).ok_or_else(|| {
                user_error(
                    "22P04",
                    format!("row {count} of COPY is malformed, or does not have {width} values"),
                )
            })?;
            cells.iter_mut().zip(row).for_each(|(column, cell)| column.push(cell));
            if count % BATCH_ROWS == 0 {
                let batch = self.decode_batch(&cells, count - BATCH_ROWS)?;
                decoded += batch.get_array_memory_size();
                if decoded > DECODED_BYTES_MAX {
                    return Err(user_error(
                        "54000",
                        format!(
                            "the first {count} rows of COPY take more than {} MiB of memory; send them in several",
                            DECODED_BYTES_MAX >> 20
                        ),
                    ));
                }
                batches.push(batch);
                cells.iter_mut().for_each(Vec::clear);
            }
        }
        batches.push(self.decode_batch(&cells, count - count % BATCH_ROWS)?);
        Ok(batches)
    }

    /// Decodes columns of raw values into one batch. `rows_before` is the number of earlier rows, for the row number in errors.
    fn decode_batch(&self, cells: &[Vec<RawValue>], rows_before: usize) -> PgWireResult<RecordBatch> {
        let columns = self.columns.fields().iter().zip(cells).map(|(field, cells)| {
            let read = |cells: &[RawValue]| {
                let values = decode::decode_column(
                    cells,
                    &types::wire_type(field.data_type()),
                    self.layout.format == CopyFormat::Binary,
                )?;
                strict_cast(&values, field.data_type()).map_err(ValueError::Cast)
            };
            read(cells).map_err(|reason| {
                let row = rows_before + 1 + cells.chunks(1).position(|one| read(one).is_err()).unwrap_or(0);
                user_error(
                    "22P02",
                    format!("row {row} of COPY does not fit the column {}: {reason}", field.name()),
                )
            })
        });
        RecordBatch::try_new(Arc::clone(&self.columns), columns.collect::<PgWireResult<_>>()?)
            .map_err(|error| user_error("22P04", error.to_string()))
    }

    /// Consumes one text or CSV row from `rest`. Returns `None` if a quote or an escape is unterminated. At most one surplus value is
    /// retained, which is enough to detect the error.
    fn read_line(&self, rest: &mut &[u8]) -> Option<Vec<RawValue>> {
        let CopyLayout { format, delimiter, quote, null, .. } = &self.layout;
        let (mut cells, mut cell, mut cell_start, mut is_quoted) = (Vec::new(), Vec::new(), *rest, false);
        loop {
            let raw = &cell_start[..cell_start.len() - rest.len()];
            match rest.split_off_first() {
                None if is_quoted => return None,
                Some(byte) if *format == CopyFormat::Csv && byte == quote => {
                    match is_quoted && rest.first() == Some(quote) {
                        true => cell.push(rest.get_u8()),
                        false => is_quoted = !is_quoted,
                    }
                }
                Some(byte) if is_quoted => cell.push(*byte),
                Some(b'\\') if *format == CopyFormat::Text => cell.push(read_escape(rest)?),
                Some(byte) if !b"\r\n".contains(byte) && byte != delimiter => cell.push(*byte),
                end => {
                    cells.push((raw != null.as_bytes()).then_some(std::mem::take(&mut cell)));
                    cells.truncate(self.columns.fields().len() + 1);
                    if end == Some(&b'\r') {
                        *rest = rest.strip_prefix(b"\n").unwrap_or(rest);
                    }
                    if end != Some(delimiter) {
                        return Some(cells);
                    }
                    cell_start = *rest;
                }
            }
        }
    }
}

/// Consumes the escape sequence after a backslash and returns its byte: a letter, up to three octal digits, or `x` and up to two hex
/// digits.
fn read_escape(rest: &mut &[u8]) -> Option<u8> {
    let (skipped, radix, length_max) = if rest.first() == Some(&b'x') { (1, 16, 2) } else { (0, 8, 3) };
    let digits: Vec<_> =
        rest[skipped..].iter().take(length_max).map_while(|byte| char::from(*byte).to_digit(radix)).collect();
    if digits.is_empty() {
        let symbol = *rest.split_off_first()?;
        return Some(ESCAPES.iter().find(|(_, letter)| *letter == symbol).map_or(symbol, |(byte, _)| *byte));
    }
    rest.advance(skipped + digits.len());
    digits.iter().fold(0, |sum, digit| sum * radix + digit).try_into().ok()
}

fn read_binary_row(rest: &mut &[u8]) -> Option<Vec<RawValue>> {
    (0..rest.try_get_i16().ok()?).map(|_| decode::read_length_prefixed(rest)).collect()
}
