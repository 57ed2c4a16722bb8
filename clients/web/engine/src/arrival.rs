//! Converts a topic's records, or a file, to rows of a table.
//!
//! Contract: a table whose columns were inferred from records is widened when later records don't fit. Any other table keeps its columns,
//! and a warning counts the records that don't fit them.

use std::sync::Arc;

use datafusion::{
    arrow::{array::RecordBatch, datatypes::Schema},
    common::{exec_err, plan_err},
    error::Result,
};
use klamm_sql_core::{
    infer::Inference,
    json::{self, DecodedColumns, ObjectDecoder},
    text_files::{ReadOptions, TextFormat, read_all},
};

use crate::{Engine, Rows, Write};

/// The maximum number of inferred columns. It is needed because even an empty record uses memory in each column.
const COLUMNS_MAX: usize = 256;

impl Engine {
    /// Returns the write that adds record values to a table, which is created or widened if necessary. `inference` comes from the table's
    /// latest [`Write`] that had one.
    pub(crate) fn ingest_records(
        &self,
        table: &str,
        inference: Option<Inference>,
        values: &[String],
        locations: &[String],
    ) -> Result<Write> {
        let old = self.tables.get(table);
        // Discard the inference if a statement has replaced the table since then.
        let inference = inference
            .filter(|known| old.is_some_and(|old| *old.schema.fields() == known.fields(COLUMNS_MAX)));
        let values = || values.iter().map(|value| Some(value.as_bytes()));
        if let Some(old) = old {
            let fields = old.schema.fields();
            let decoded = ObjectDecoder { all: fields, wanted: fields, inference: inference.as_ref() }
                .decode(values())?;
            let widens = |known: &Inference| {
                let mut wider = known.clone();
                values().flatten().for_each(|value| _ = wider.observe_json(value));
                wider.fields(COLUMNS_MAX) != *fields || fields.len() < COLUMNS_MAX
            };
            if decoded.faults.is_empty() || !inference.as_ref().is_some_and(widens) {
                let rows = RecordBatch::try_new(
                    Arc::clone(&old.schema),
                    self.warn_undecoded(decoded, locations).columns,
                )?;
                return Rows::of(rows).write(table, false);
            }
        }
        let batches = old.map_or(&[][..], |old| &old.batches);
        let texts = batches.iter().map(json::lines).collect::<Result<Vec<_>>>()?;
        let lines = |text| <[u8]>::split(text, |byte| *byte == b'\n').filter(|line| !line.is_empty());
        let mut inference = inference.unwrap_or_default();
        for value in texts.iter().flat_map(|text| lines(text)).chain(values().flatten()) {
            inference.observe_json(value);
        }
        let schema = Arc::new(Schema::new(inference.fields(COLUMNS_MAX)));
        if schema.fields().is_empty() {
            return exec_err!("the records show no columns; create the table {table} first");
        }
        let reader =
            ObjectDecoder { all: schema.fields(), wanted: schema.fields(), inference: Some(&inference) };
        let mut rows = Rows { schema: Arc::clone(&schema), batches: Vec::new() };
        for (before, text) in batches.iter().zip(&texts) {
            let lines: Vec<_> = lines(text).map(Some).collect();
            let after = RecordBatch::try_new(Arc::clone(&schema), reader.decode(lines.into_iter())?.columns)?;
            for (field, column) in before.schema_ref().fields().iter().zip(before.columns()) {
                if after.column_by_name(field.name()).is_none_or(|new| new.null_count() > column.null_count())
                {
                    return exec_err!(
                        "the column {} of {table} can't be widened for {}; create the table with its columns",
                        field.name(),
                        locations[0]
                    );
                }
            }
            rows.batches.push(after);
        }
        let new = self.warn_undecoded(reader.decode(values())?, locations);
        rows.batches.push(RecordBatch::try_new(Arc::clone(&schema), new.columns)?);
        for field in schema.fields() {
            let warnings = inference.field(field.name()).map(|known| {
                known.text_fallback_warnings(&format!("the column {} of {table}", field.name()))
            });
            warnings.iter().flatten().for_each(|warning| self.warnings.note(warning));
        }
        Ok(Write { inference: serde_json::to_string(&inference).ok(), ..rows.write(table, true)? })
    }

    /// Returns the write that creates a table from a file. `options` alternates names and values.
    pub(crate) fn import(&self, table: &str, name: &str, bytes: &[u8], options: &[String]) -> Result<Write> {
        let lowercase_name = name.to_lowercase();
        let mut format =
            lowercase_name.trim_end_matches(".gz").rsplit('.').next().and_then(TextFormat::of_extension);
        let (mut read_options, mut replaces) = (ReadOptions::default(), false);
        for pair in options.as_chunks::<2>().0 {
            match (&*pair[0], &*pair[1]) {
                ("replace", value) => replaces = value == "true",
                ("format", value) => match TextFormat::of_extension(value) {
                    None => return plan_err!("the format is '{value}'; expected csv or json"),
                    known => format = known,
                },
                (name, value) => read_options.set(name, value)?,
            }
        }
        if self.tables.contains_key(table) && !replaces {
            return plan_err!("there is a table {table} already; drop it, or state replace: true");
        }
        let start = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes).trim_ascii_start();
        let by_content = if matches!(start, [b'{' | b'[', ..]) { TextFormat::Json } else { TextFormat::Csv };
        let batches = read_all(name, bytes, format.unwrap_or(by_content), read_options, &self.warnings)?;
        Rows { schema: batches[0].schema(), batches }.write(table, true)
    }

    /// Counts the records that were not fully decoded in a warning, and returns `decoded` unchanged.
    fn warn_undecoded(&self, decoded: DecodedColumns, locations: &[String]) -> DecodedColumns {
        let faults = decoded.faults.iter().map(|fault| (fault.row, fault.reason()));
        let mut all: Vec<_> = faults.chain(decoded.errors.iter().cloned()).collect();
        all.sort();
        all.dedup_by_key(|(row, _)| *row);
        self.warnings.count("records that were not fully decoded", all.len(), || {
            format!("{}: {}", locations[all[0].0], all[0].1)
        });
        decoded
    }
}
