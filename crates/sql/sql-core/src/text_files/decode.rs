//! Makes rows of a piece.
//!
//! Contract: a broken record is an error, unless `ignore_errors` is stated. Each record that gives no row is counted in a warning, except for
//! blank lines. Values that the columns don't hold are returned as faults, and then the rows must not be used.

use std::{borrow::Cow, sync::Arc};

use datafusion::{
    arrow::{
        array::{ArrayRef, BooleanArray, RecordBatch, RecordBatchOptions},
        compute::filter_record_batch,
        datatypes::{Fields, Schema},
    },
    common::exec_err,
    error::Result,
};

use super::{Columns, Piece, TextFormat, sniff::Dialect};
use crate::{Fault, FaultKind, Warnings, cells::Cells, excerpt, json::Reader};

/// A sum is looked for in so many last rows.
const FOOTER_ROWS: usize = 4;

/// Makes some of the columns.
#[derive(Debug)]
pub struct Decoder {
    columns: Columns,
    all: Fields,
    wanted: Fields,
    /// Whether the fields are declared.
    is_declared: bool,
}

/// The rows of a piece. The faults' rows are the numbers of its records.
pub struct Rows {
    /// The wanted columns.
    pub batch: RecordBatch,
    /// Values that need other types.
    pub misfits: Vec<Fault>,
    /// Values that need further columns.
    pub new_fields: Vec<Fault>,
}

/// Why a record of CSV gives no row.
pub(super) enum NoRow {
    Blank,
    Empty,
    Header,
    Broken(String),
}

impl Dialect {
    /// Replaces `cells` by those of a record. Those that it lacks or has too many are empty.
    pub(super) fn read<'a>(&self, record: &'a str, cells: &mut Vec<Cow<'a, str>>) -> Result<(), NoRow> {
        if self.header.as_deref() == Some(record.trim_start_matches('\u{feff}')) {
            return Err(NoRow::Header);
        }
        self.syntax.split(record, cells).map_err(|why| NoRow::Broken(why.to_string()))?;
        let (count, width) = (cells.len(), self.names.len());
        // DOS ends a text with this sign.
        if count == 1 && (width > 1 && record.trim_ascii().is_empty() || record == "\x1a") {
            return Err(NoRow::Blank);
        }
        if cells.iter().all(|cell| cell.is_empty()) {
            return if self.keeps_empty_rows { Ok(()) } else { Err(NoRow::Empty) };
        }
        if cells.iter().skip(width).all(|cell| cell.is_empty())
            && self.names.iter().skip(count).all(|(_, is_gap)| *is_gap)
        {
            return Ok(());
        }
        Err(NoRow::Broken(format!(
            "expected {width} cells between '{}', and found {count} in \"{}\"; a footer, or a delimiter without quotes? State delimiter => '…' or skip => … if the first rows were misread",
            char::from(self.syntax.delimiter).escape_default(),
            excerpt(record.as_bytes()),
        )))
    }
}

impl Decoder {
    /// `wanted` are some of [`Columns::fields`].
    pub fn new(columns: Columns, wanted: Fields) -> Self {
        Self { all: columns.fields(), columns, wanted, is_declared: false }
    }

    /// For JSON with declared columns.
    pub fn declared(columns: Columns, all: Fields, wanted: Fields) -> Self {
        Self { columns, all, wanted, is_declared: true }
    }

    /// The warnings about the types of the wanted columns.
    pub fn remarks(&self, table: &str) -> Vec<String> {
        let (context, mut remarks) = (self.columns.context(), Vec::new());
        for field in &self.wanted {
            let name = format!("the column {} of {table}", excerpt(field.name().as_bytes()));
            let reading = self.columns.reading(field.name(), context);
            remarks.extend(reading.remark.map(|remark| format!("{name} {remark}")));
            remarks.extend(reading.inference.into_iter().flat_map(|inference| inference.text_fallback_warnings(&name)));
        }
        remarks
    }

    /// # Errors
    /// If a record is broken.
    pub fn decode(&self, piece: &Piece, warnings: &Warnings) -> Result<Rows> {
        let (batch, mut faults) = match &piece.dialect {
            Some(dialect) => self.decode_csv(piece, dialect, warnings)?,
            None => self.decode_json(piece, warnings)?,
        };
        faults.sort_by_key(|fault| fault.row);
        let (new_fields, misfits) = faults.into_iter().partition(|fault| fault.kind == FaultKind::NewField);
        Ok(Rows { batch, misfits, new_fields })
    }

    fn decode_json(&self, piece: &Piece, warnings: &Warnings) -> Result<(RecordBatch, Vec<Fault>)> {
        debug_assert_eq!(self.columns.format, TextFormat::Json);
        let inference = (!self.is_declared).then_some(&self.columns.objects);
        let records = (0..piece.record_count()).map(|record| Some(piece.record(record).as_bytes()));
        let decoded = Reader { all: &self.all, wanted: &self.wanted, inference }.decode(records)?;
        let mut batch = self.batch(decoded.columns, piece.record_count())?;
        if !decoded.errors.is_empty() {
            let mut is_kept = vec![true; piece.record_count()];
            for (record, why) in &decoded.errors {
                self.broken(piece, *record, why, warnings)?;
                is_kept[*record] = false;
            }
            batch = filter_record_batch(&batch, &BooleanArray::from(is_kept))?;
        }
        Ok((batch, decoded.faults))
    }

    fn decode_csv(
        &self,
        piece: &Piece,
        dialect: &Dialect,
        warnings: &Warnings,
    ) -> Result<(RecordBatch, Vec<Fault>)> {
        let (context, options) = (self.columns.context(), &self.columns.options);
        let mut columns = Vec::new();
        for field in &self.wanted {
            let reading = self.columns.reading(field.name(), context);
            let place = dialect.names.iter().position(|(name, _)| name == field.name());
            if place.is_none() {
                let (name, file) = (excerpt(field.name().as_bytes()), piece.file());
                let what = format!("rows of files without the column {name}, which is NULL there");
                warnings.count(&what, piece.record_count(), || file.to_owned());
            }
            columns.push((
                field,
                place,
                reading.spelling,
                Cells::new(field, reading.inference, piece.record_count()),
            ));
        }
        let gaps = dialect
            .names
            .iter()
            .enumerate()
            .filter(|(_, (name, is_gap))| *is_gap && self.all.find(name).is_none());
        let gaps: Vec<_> = gaps.collect();
        let (mut cells, mut records, mut faults) = (Vec::new(), Vec::new(), Vec::new());
        for record in 0..piece.record_count() {
            let count = |what: &str| warnings.count(what, 1, || piece.place(record));
            if let Err(why) = dialect.read(piece.record(record), &mut cells) {
                match why {
                    NoRow::Blank => {}
                    NoRow::Empty => {
                        count("rows of empty cells that were skipped (or state empty_rows => 'keep')")
                    }
                    NoRow::Header => count("repeated headers that were skipped"),
                    NoRow::Broken(why) => self.broken(piece, record, &why, warnings)?,
                }
                continue;
            }
            if options.keeps_empty_rows.is_none()
                && cells.len() > 1
                && cells.iter().all(|cell| cell.is_empty())
            {
                count("rows of empty cells that are read as NULLs (or state empty_rows => 'skip')");
            }
            if record + FOOTER_ROWS >= piece.record_count() && is_sum(&cells) {
                count("last rows that look like a sum of the others, and are read as data");
            }
            let cell =
                |place: usize| cells.get(place).map(|cell| &**cell).filter(|cell| !options.is_null(cell));
            let mut fault = |column: &str, cell: &str, kind| {
                faults.push(Fault {
                    row: record,
                    column: column.to_owned(),
                    value: excerpt(cell.as_bytes()),
                    kind,
                });
            };
            for (field, place, spelling, column) in &mut columns {
                match (place.and_then(cell), spelling) {
                    (Some(cell), Some(spelling)) => {
                        let standard = spelling.standard(cell);
                        if standard.is_none() {
                            fault(field.name(), cell, FaultKind::Misfit(field.data_type().clone()));
                        }
                        column.push(standard.as_deref());
                    }
                    (cell, _) => column.push(cell),
                }
            }
            for (place, (name, _)) in &gaps {
                cell(*place).into_iter().for_each(|cell| fault(name, cell, FaultKind::NewField));
            }
            records.push(record);
        }
        let mut arrays = Vec::new();
        for (.., column) in columns {
            let (array, own) = column.finish()?;
            arrays.push(array);
            faults.extend(own.into_iter().map(|fault| Fault { row: records[fault.row], ..fault }));
        }
        Ok((self.batch(arrays, records.len())?, faults))
    }

    fn broken(&self, piece: &Piece, record: usize, why: &str, warnings: &Warnings) -> Result<()> {
        if !self.columns.options.ignores_errors {
            let function = if piece.dialect.is_some() { "read_csv" } else { "read_json" };
            return exec_err!(
                "{}: {why}. {function}('{}', ignore_errors => true) leaves such rows out",
                piece.place(record),
                piece.file()
            );
        }
        warnings.count("broken rows that were left out", 1, || format!("{}: {why}", piece.place(record)));
        Ok(())
    }

    fn batch(&self, columns: Vec<ArrayRef>, rows: usize) -> Result<RecordBatch> {
        let options = RecordBatchOptions::new().with_row_count(Some(rows));
        Ok(RecordBatch::try_new_with_options(Arc::new(Schema::new(self.wanted.clone())), columns, &options)?)
    }
}

/// Whether a row begins with a word that spreadsheets put before their totals.
fn is_sum(cells: &[Cow<'_, str>]) -> bool {
    let label = cells.iter().find(|cell| !cell.is_empty()).map(|cell| cell.trim().trim_end_matches(':'));
    let words = ["total", "totals", "grand total", "sum", "summe", "gesamt"];
    cells.len() > 1 && label.is_some_and(|label| words.iter().any(|word| word.eq_ignore_ascii_case(label)))
}
