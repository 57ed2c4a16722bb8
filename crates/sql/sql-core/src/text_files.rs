//! Reads CSV and JSON files as people save them.
//!
//! Contract: a file gives the rows of its clean form, or an error with its name, the line and the option that helps. What is left out or
//! guessed on weak evidence is told in a warning. Memory is bounded by the size of a record.
//!
//! Code map: a [`Splitter`] takes the bytes of one file in order. It decodes them (`encoding`), finds the dialect (`sniff`) and the records
//! (`csv`, `objects`), and gives [`Piece`]s. [`Columns`] learns types and `spelling`s from pieces, and a [`Decoder`] makes rows of them, in any
//! order and on any thread. [`LineDialect`] is the same for the records of a topic.

mod columns;
mod csv;
mod decode;
mod encoding;
mod line;
mod objects;
mod options;
mod sniff;
mod spelling;
mod split;

use std::sync::Arc;

use datafusion::{arrow::array::RecordBatch, error::Result};

pub use self::{
    columns::Columns,
    decode::{Decoder, Rows},
    encoding::foreign_format,
    line::LineDialect,
    options::{ReadOptions, TextFormat},
    split::{Piece, Splitter},
};
use crate::Warnings;

/// All rows of a file that is in memory. There is at least one batch.
///
/// # Errors
/// If the file can't be read.
pub fn read_all(
    name: &str,
    bytes: &[u8],
    format: TextFormat,
    options: ReadOptions,
    warnings: &Arc<Warnings>,
) -> Result<Vec<RecordBatch>> {
    let options = Arc::new(options);
    let mut splitter = Splitter::new(name, format, Arc::clone(&options), Arc::clone(warnings));
    let (mut columns, mut pieces) = (Columns::new(format, options), Vec::new());
    for chunk in bytes.chunks(split::PIECE_BYTES).map(Some).chain([None]) {
        splitter.push(chunk)?;
        while let Some(piece) = splitter.next_piece()? {
            columns.observe(&piece, 0..piece.record_count());
            pieces.push(piece);
        }
    }
    let fields = columns.fields();
    if fields.is_empty() {
        return datafusion::common::exec_err!("{name} has no columns");
    }
    let decoder = Decoder::new(columns, fields);
    decoder.remarks(name).iter().for_each(|remark| warnings.note(remark));
    let decode = |piece: Piece| {
        let Rows { batch, misfits, new_fields } = decoder.decode(&piece, warnings)?;
        match misfits.iter().chain(&new_fields).next() {
            Some(fault) => datafusion::common::exec_err!("{}", fault.contradiction(&piece.place(fault.row))),
            None => Ok(batch),
        }
    };
    pieces.into_iter().map(decode).collect()
}
