//! Handles the values and fields that a topic scan's columns can't hold.
//!
//! Contract: a value that does not fit an inferred column widens the column and fails the attempt. So does a new field, if the statement
//! needs all fields and can still be retried. A value that does not fit a declared column fails the statement, unless that reads
//! `_decode_error`. Any other lost data is counted in a warning.

use std::{collections::BTreeMap, sync::atomic::Ordering::Relaxed};

use datafusion::{arrow::array::RecordBatch, common::runtime::JoinSet, error::Result};
use futures_util::{FutureExt as _, future::BoxFuture};
use klamm_client::Fetched;
use klamm_sql_core::{ValueFault, ValueFaultKind, excerpt, quoted};

use super::{
    DecodedRecords, hidden,
    layout::INFERRED_COLUMNS_MAX,
    record_location,
    scan::{Reader, Scan},
};
use crate::{ErrorKind, entry::ValueFormat};

impl Scan {
    /// Decodes fetched records into rows. Misfits and new fields widen the cached columns, and decoding errors are counted in a warning.
    pub(super) async fn rows(&self, fetched: &Fetched) -> Result<RecordBatch> {
        let decoded = self.decoder.decode(&fetched.of, &fetched.records).await?;
        let (progress, topic) = (&self.progress, &fetched.of.topic);
        let record_location = |row: usize| record_location(&fetched.of, &fetched.records[row]);
        if let Some(message) = self.widen_columns(fetched, &decoded) {
            let pass = (!self.is_pass_requested.swap(true, Relaxed)).then(|| self.inference_pass());
            match (progress.guesses.writes(), decoded.misfits.is_empty()) {
                (true, false) => return Err(ErrorKind::Invalid.with_message(message)),
                (false, false) => return Err(progress.guesses.retry_error(message, pass)),
                (true, true) => {}
                (false, true) => progress.guesses.request_retry(pass),
            }
        }
        if let Some(ValueFault { row, column, value, kind: ValueFaultKind::Misfit(data_type) }) =
            decoded.declared_misfit.as_ref().filter(|_| self.refuses_misfits)
        {
            return Err(ErrorKind::Invalid.with_message(format!(
                "the column {} of {topic} is {data_type}, and {} has the value {value}; declare the column wider or as TEXT, \
                 or skip such records with WHERE _decode_error IS NULL",
                excerpt(column.as_bytes()),
                record_location(*row),
            )));
        }
        if let Some(first) = decoded.new_fields.first().filter(|_| progress.guesses.takes_all_fields()) {
            let raw_value_expr = if self.decoder.layout().has_reader_schemas() {
                "decode_value(_topic, _value)"
            } else {
                "_value"
            };
            let what =
                format!("records of {topic} with fields that the result lacks (`{raw_value_expr}` has them)");
            progress.warnings.count(&what, decoded.new_fields.len(), || {
                format!("{} at {}", first.column, record_location(first.row))
            });
        }
        if let Some((row, reason)) = decoded.errors.first() {
            let what = format!("records of {topic} that were not fully decoded (see `_decode_error`)");
            progress
                .warnings
                .count(&what, decoded.errors.len(), || format!("{}: {reason}", record_location(*row)));
        }
        Ok(decoded.rows)
    }

    /// Reads all records of the scan, and fails if any of them widens the columns. The statement is then retried.
    pub(super) async fn verify(&self) -> Result<()> {
        match self.widen_from_all_records().await? {
            Some(message) => Err(self.progress.guesses.retry_error(message, None)),
            None => Ok(()),
        }
    }

    fn inference_pass(&self) -> BoxFuture<'static, Result<()>> {
        let scan = self.clone();
        async move { scan.widen_from_all_records().await.map(drop) }.boxed()
    }

    async fn widen_from_all_records(&self) -> Result<Option<String>> {
        let (mut readers, mut first) = (JoinSet::new(), None);
        for share in (0..self.reader_ranges.len())
            .filter(|_| self.learner.is_some() && self.decoder.has_inferred_columns())
        {
            let (scan, mut reader) = (self.clone(), Reader::new(self, share));
            readers.spawn(async move {
                let mut first = None;
                while let Some(fetched) = reader.read().await? {
                    let decoded = scan.decoder.decode(&fetched.of, &fetched.records).await?;
                    first = first.or(scan.widen_columns(&fetched, &decoded));
                }
                Result::<_>::Ok(first)
            });
        }
        while let Some(read) = readers.join_next().await {
            first = first.or(read.map_err(|panic| ErrorKind::Internal.with_message(panic))??);
        }
        Ok(first)
    }

    /// Widens the cached columns to fit these records, for later attempts and statements. Returns `None` if no widening is needed, or else
    /// an error message with the mismatch and the remedy for a statement that can't be retried.
    fn widen_columns(&self, fetched: &Fetched, decoded: &DecodedRecords) -> Option<String> {
        let layout = self.decoder.layout();
        let accepts_new_fields =
            self.progress.guesses.takes_all_fields() && layout.columns.len() < INFERRED_COLUMNS_MAX;
        let can_be_added = |fault: &&ValueFault| accepts_new_fields && !hidden::ALL.contains(&&*fault.column);
        let faults = || decoded.misfits.iter().chain(decoded.new_fields.iter().filter(can_be_added));
        let first = faults().next()?;
        let mut rows: Vec<_> = faults().map(|fault| fault.row).collect();
        rows.dedup();
        let mut contradictions = BTreeMap::new();
        for misfit in &decoded.misfits {
            let column = misfit.column.split('.').next().unwrap_or_default().to_owned();
            contradictions.entry(column).or_insert_with(|| {
                misfit.contradiction(&record_location(&fetched.of, &fetched.records[misfit.row]))
            });
        }
        let values = rows.into_iter().filter_map(|row| fetched.records[row].value.as_deref());
        self.learner.as_ref()?.learn(values, contradictions);
        Some(format!(
            "{}; declare the columns: CREATE TABLE {} (…) WITH (format = '{}'). A broker or a shell has widened them by now, so there you can also run the statement again",
            first.contradiction(&record_location(&fetched.of, &fetched.records[first.row])),
            quoted(&fetched.of.topic),
            if layout.format == ValueFormat::Csv { "csv" } else { "json" },
        ))
    }
}
