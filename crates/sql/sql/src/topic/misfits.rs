//! What a scan does about records that its columns don't hold.
//!
//! Contract: a value that does not fit an inferred column widens it, and the attempt ends. So does a new field, if the statement takes all
//! fields and can still run again. Whatever else is lost is counted in a warning.

use std::{collections::BTreeMap, sync::atomic::Ordering::Relaxed};

use datafusion::{arrow::array::RecordBatch, common::runtime::JoinSet, error::Result};
use futures_util::{FutureExt as _, future::BoxFuture};
use klamm_client::Fetched;
use klamm_sql_core::{Fault, quoted};

use super::{
    DecodedRecords, hidden,
    layout::COLUMNS_MAX,
    place,
    scan::{Reader, Scan},
};
use crate::{ErrorKind, entry::Format};

impl Scan {
    /// The rows of some records.
    pub(super) async fn rows(&self, fetched: &Fetched) -> Result<RecordBatch> {
        let decoded = self.decoder.decode(&fetched.of, &fetched.records).await?;
        let (progress, topic) = (&self.progress, &fetched.of.topic);
        let place = |row: usize| place(&fetched.of, &fetched.records[row]);
        if let Some(message) = self.learn(fetched, &decoded) {
            let pass = (!self.is_pass_requested.swap(true, Relaxed)).then(|| self.pass());
            match (progress.guesses.writes(), decoded.misfits.is_empty()) {
                (true, false) => return Err(ErrorKind::Invalid.because(message)),
                (false, false) => return Err(progress.guesses.retry_error(message, pass)),
                (true, true) => {}
                (false, true) => progress.guesses.request_retry(pass),
            }
        }
        if let Some(first) = decoded.new_fields.first().filter(|_| progress.guesses.takes_all_fields()) {
            let whole = if self.decoder.layout().has_reader_schemas() {
                "decode_value(_topic, _value)"
            } else {
                "_value"
            };
            let what = format!("records of {topic} with fields that the result lacks (`{whole}` has them)");
            progress.warnings.count(&what, decoded.new_fields.len(), || {
                format!("{} at {}", first.column, place(first.row))
            });
        }
        if let Some((row, why)) = decoded.errors.first() {
            let what = format!("records of {topic} that were not fully decoded (see `_decode_error`)");
            progress.warnings.count(&what, decoded.errors.len(), || format!("{}: {why}", place(*row)));
        }
        Ok(decoded.rows)
    }

    /// Reads all of its records, and fails if they widen the columns. Then the statement runs again.
    pub(super) async fn verify(&self) -> Result<()> {
        match self.learn_all().await? {
            Some(message) => Err(self.progress.guesses.retry_error(message, None)),
            None => Ok(()),
        }
    }

    fn pass(&self) -> BoxFuture<'static, Result<()>> {
        let scan = self.clone();
        async move { scan.learn_all().await.map(drop) }.boxed()
    }

    async fn learn_all(&self) -> Result<Option<String>> {
        let (mut readers, mut first) = (JoinSet::new(), None);
        for share in (0..self.reader_ranges.len()).filter(|_| self.learner.is_some() && self.decoder.is_guessing()) {
            let (scan, mut reader) = (self.clone(), Reader::new(self, share));
            readers.spawn(async move {
                let mut first = None;
                while let Some(fetched) = reader.read().await? {
                    let decoded = scan.decoder.decode(&fetched.of, &fetched.records).await?;
                    first = first.or(scan.learn(&fetched, &decoded));
                }
                Result::<_>::Ok(first)
            });
        }
        while let Some(read) = readers.join_next().await {
            first = first.or(read.map_err(|panic| ErrorKind::Internal.because(panic))??);
        }
        Ok(first)
    }

    /// Widens the columns for later lookups. Returns what was wrong with them, and the remedy for a statement that can't run again.
    fn learn(&self, fetched: &Fetched, decoded: &DecodedRecords) -> Option<String> {
        let layout = self.decoder.layout();
        let takes_more = self.progress.guesses.takes_all_fields() && layout.columns.len() < COLUMNS_MAX;
        let can_be_added = |fault: &&Fault| takes_more && !hidden::ALL.contains(&&*fault.column);
        let faults = || decoded.misfits.iter().chain(decoded.new_fields.iter().filter(can_be_added));
        let first = faults().next()?;
        let mut rows: Vec<_> = faults().map(|fault| fault.row).collect();
        rows.dedup();
        let mut contradictions = BTreeMap::new();
        for misfit in &decoded.misfits {
            let column = misfit.column.split('.').next().unwrap_or_default().to_owned();
            contradictions
                .entry(column)
                .or_insert_with(|| misfit.contradiction(&place(&fetched.of, &fetched.records[misfit.row])));
        }
        let values = rows.into_iter().filter_map(|row| fetched.records[row].value.as_deref());
        self.learner.as_ref()?.learn(values, contradictions);
        Some(format!(
            "{}; declare the columns: CREATE TABLE {} (…) WITH (format = '{}'). A broker or a shell has widened them by now, so there you can also run the statement again",
            first.contradiction(&place(&fetched.of, &fetched.records[first.row])),
            quoted(&fetched.of.topic),
            if layout.format == Format::Csv { "csv" } else { "json" },
        ))
    }
}
