//! The rows of a `COPY … FROM STDIN`. They are gathered in memory, so that all are written or none. Pure.

use std::sync::Arc;

use bytes::Buf as _;
use datafusion::arrow::{
    array::RecordBatch,
    datatypes::{Field, Schema, SchemaRef},
};
use pgwire::error::PgWireResult;

use crate::{
    copy::{BINARY_HEADER, BINARY_TRAILER, ESCAPES, Form, Layout},
    decode::{self, Cell, ValueError},
    encode::cast,
    types,
    wire::refusal,
};

/// The most that one `COPY` takes.
pub(crate) const UPLOAD_BYTES_MAX: usize = 64 << 20;
/// The most that its rows take as columns. An empty value is one byte when it is sent, and up to 32 then.
const DECODED_BYTES_MAX: usize = 8 * UPLOAD_BYTES_MAX;
const BATCH_ROWS: usize = 8192;

pub(crate) struct Upload {
    pub(crate) table: String,
    pub(crate) columns: SchemaRef,
    layout: Layout,
    bytes: Vec<u8>,
}

impl Upload {
    pub(crate) fn new(table: String, columns: &Schema, layout: Layout) -> Self {
        let fields =
            columns.fields().iter().map(|field| Field::new(field.name(), field.data_type().clone(), true));
        Self { table, columns: Arc::new(Schema::new(fields.collect::<Vec<_>>())), layout, bytes: Vec::new() }
    }

    pub(crate) fn push(&mut self, bytes: &[u8]) -> PgWireResult<()> {
        if self.bytes.len() + bytes.len() > UPLOAD_BYTES_MAX {
            return Err(refusal(
                "54000",
                format!("one COPY takes {} MiB; send the rows in several", UPLOAD_BYTES_MAX >> 20),
            ));
        }
        self.bytes.extend(bytes);
        Ok(())
    }

    /// At least one batch.
    pub(crate) fn rows(&self) -> PgWireResult<Vec<RecordBatch>> {
        let (mut rest, width, is_binary) =
            (&self.bytes[..], self.columns.fields().len(), self.layout.form == Form::Binary);
        if is_binary {
            rest = rest
                .strip_prefix(BINARY_HEADER)
                .ok_or_else(|| refusal("22P04", "COPY's binary header is missing"))?;
        } else if self.layout.has_header {
            self.line(&mut rest);
        }
        let ends: &[&[u8]] =
            if is_binary { &[b"", BINARY_TRAILER] } else { &[b"", b"\\.", b"\\.\n", b"\\.\r\n"] };
        let (mut batches, mut cells, mut count) = (Vec::new(), vec![Vec::new(); width], 0);
        let mut decoded = 0;
        while !ends.contains(&rest) {
            count += 1;
            let row = if is_binary { binary_row(&mut rest) } else { self.line(&mut rest) };
            let row = row.filter(|row| row.len() == width).ok_or_else(|| {
                refusal("22P04", format!("row {count} of COPY is malformed, or does not have {width} values"))
            })?;
            cells.iter_mut().zip(row).for_each(|(column, cell)| column.push(cell));
            if count % BATCH_ROWS == 0 {
                let batch = self.batch(&cells, count - BATCH_ROWS)?;
                decoded += batch.get_array_memory_size();
                if decoded > DECODED_BYTES_MAX {
                    return Err(refusal(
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
        batches.push(self.batch(&cells, count - count % BATCH_ROWS)?);
        Ok(batches)
    }

    /// `before` rows came earlier.
    fn batch(&self, cells: &[Vec<Cell>], before: usize) -> PgWireResult<RecordBatch> {
        let columns = self.columns.fields().iter().zip(cells).map(|(field, cells)| {
            let read = |cells: &[Cell]| {
                let values =
                    decode::column(cells, &types::sent(field.data_type()), self.layout.form == Form::Binary)?;
                cast(&values, field.data_type()).map_err(ValueError::Cast)
            };
            read(cells).map_err(|why| {
                let row = before + 1 + cells.chunks(1).position(|one| read(one).is_err()).unwrap_or(0);
                refusal("22P02", format!("row {row} of COPY does not fit the column {}: {why}", field.name()))
            })
        });
        RecordBatch::try_new(Arc::clone(&self.columns), columns.collect::<PgWireResult<_>>()?)
            .map_err(|error| refusal("22P04", error.to_string()))
    }

    /// Takes a row of text or CSV. None if a quote or an escape has no end. Of too many values it keeps one.
    fn line(&self, rest: &mut &[u8]) -> Option<Vec<Cell>> {
        let Layout { form, delimiter, quote, null, .. } = &self.layout;
        let (mut cells, mut cell, mut begin, mut is_quoted) = (Vec::new(), Vec::new(), *rest, false);
        loop {
            let written = &begin[..begin.len() - rest.len()];
            match rest.split_off_first() {
                None if is_quoted => return None,
                Some(byte) if *form == Form::Csv && byte == quote => {
                    match is_quoted && rest.first() == Some(quote) {
                        true => cell.push(rest.get_u8()),
                        false => is_quoted = !is_quoted,
                    }
                }
                Some(byte) if is_quoted => cell.push(*byte),
                Some(b'\\') if *form == Form::Text => cell.push(escaped(rest)?),
                Some(byte) if !b"\r\n".contains(byte) && byte != delimiter => cell.push(*byte),
                end => {
                    cells.push(Some(std::mem::take(&mut cell)).filter(|_| written != null.as_bytes()));
                    cells.truncate(self.columns.fields().len() + 1);
                    if end == Some(&b'\r') {
                        *rest = rest.strip_prefix(b"\n").unwrap_or(rest);
                    }
                    if end != Some(delimiter) {
                        return Some(cells);
                    }
                    begin = *rest;
                }
            }
        }
    }
}

/// Takes what follows a backslash: a letter, up to three octal digits, or `x` and up to two hex digits.
fn escaped(rest: &mut &[u8]) -> Option<u8> {
    let (skipped, radix, length_max) = if rest.first() == Some(&b'x') { (1, 16, 2) } else { (0, 8, 3) };
    let digits: Vec<_> =
        rest[skipped..].iter().take(length_max).map_while(|byte| char::from(*byte).to_digit(radix)).collect();
    if digits.is_empty() {
        let sign = *rest.split_off_first()?;
        return Some(ESCAPES.iter().find(|(_, letter)| *letter == sign).map_or(sign, |(byte, _)| *byte));
    }
    rest.advance(skipped + digits.len());
    digits.iter().fold(0, |sum, digit| sum * radix + digit).try_into().ok()
}

fn binary_row(rest: &mut &[u8]) -> Option<Vec<Cell>> {
    (0..rest.try_get_i16().ok()?).map(|_| decode::framed(rest)).collect()
}
