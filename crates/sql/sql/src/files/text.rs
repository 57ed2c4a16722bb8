//! Reads CSV and JSON files, whose columns are inferred from the first records of each file.
//!
//! Contract: see [`TypeAssumptions`](crate::guess::TypeAssumptions). A value that does not fit its column widens the column and fails the attempt. The
//! widened columns are cached until one of the files changes.

use std::{
    collections::VecDeque,
    hash::{DefaultHasher, Hash as _, Hasher as _},
    sync::Arc,
};

use datafusion::{
    arrow::{array::RecordBatch, datatypes::Fields},
    common::exec_err,
    error::Result,
};
use futures_util::{
    FutureExt as _, StreamExt as _, TryStreamExt as _,
    stream::{self, BoxStream},
};
use klamm_sql_core::{
    ValueFaultKind, Warnings,
    text_files::{
        DecodedRows, FilePiece, FileSplitter, InferredColumns, PieceDecoder, ReadOptions, TextFormat,
    },
};
use parking_lot::Mutex;

use super::{
    chunks::chunks,
    file::ListedFile,
    parallel::{CONCURRENT_FILES_MAX, run_in_parallel},
};
use crate::{ErrorKind, Progress, scope::Scope};

/// The number of records to sample, divided among the files. Each file contributes at least `SAMPLE_RECORDS_MIN`.
const SAMPLE_RECORDS: usize = 2048;
const SAMPLE_RECORDS_MIN: usize = 16;
const SAMPLE_BYTES_MAX: usize = 4 << 20;
const CACHED_TABLES_MAX: usize = 64;

/// A cache of the most recently widened columns, oldest first. The key is a hash of the table's files and options.
#[derive(Debug, Default)]
struct WidenedColumnsCache(Mutex<VecDeque<(u64, InferredColumns)>>);

/// The format, options and columns with which a table's CSV or JSON files are read.
#[derive(Debug)]
pub(super) struct TextReader {
    format: TextFormat,
    options: Arc<ReadOptions>,
    declared: Option<Fields>,
    /// The sampled or cached columns from which widening starts. The statement reads with `columns`, a copy that may have its timestamps as
    /// text.
    initial_columns: InferredColumns,
    columns: InferredColumns,
    cache_key: u64,
    cache: Arc<WidenedColumnsCache>,
    progress: Arc<Progress>,
}

/// One scan over a list of CSV or JSON files.
#[derive(Debug, Clone)]
pub(super) struct TextFileScan {
    text: Arc<TextReader>,
    decoder: Arc<PieceDecoder>,
    files: Arc<[ListedFile]>,
    cores: usize,
}

impl TextReader {
    pub(super) async fn open(
        scope: &Scope,
        files: &[ListedFile],
        format: TextFormat,
        options: ReadOptions,
        declared: Option<Fields>,
    ) -> Result<Self> {
        let mut hasher = DefaultHasher::new();
        format!("{format:?} {options:?}").hash(&mut hasher);
        for ListedFile { store_url, meta, .. } in files {
            (store_url, &meta.location, meta.size, meta.last_modified, &meta.e_tag).hash(&mut hasher);
        }
        let (cache_key, options, cache) =
            (hasher.finish(), Arc::new(options), scope.shared.caches.get::<WidenedColumnsCache>());
        let cached =
            cache.0.lock().iter().find(|(own, _)| *own == cache_key).map(|(_, columns)| columns.clone());
        let initial_columns = match cached {
            _ if declared.is_some() => InferredColumns::new(format, Arc::clone(&options)),
            Some(columns) => columns,
            None => infer_columns_from_sample(files, format, &options).await?,
        };
        let (guesses, mut columns) = (&scope.progress.guesses, initial_columns.clone());
        if declared.is_none() {
            guesses.record_inferred_columns(columns.has_times());
        }
        if guesses.keeps_times_as_text() {
            columns.keep_times_as_text();
        }
        Ok(Self {
            format,
            options,
            declared,
            initial_columns,
            columns,
            cache_key,
            cache,
            progress: Arc::clone(&scope.progress),
        })
    }

    pub(super) fn fields(&self) -> Fields {
        self.declared.clone().unwrap_or_else(|| self.columns.fields())
    }

    /// Prepares a scan of the `wanted` columns. `table` is the table's name in warnings.
    pub(super) async fn scan(
        self: &Arc<Self>,
        table: &str,
        files: Arc<[ListedFile]>,
        wanted: Fields,
        cores: usize,
    ) -> Result<TextFileScan> {
        let decoder = match &self.declared {
            Some(all) => PieceDecoder::declared(self.columns.clone(), all.clone(), wanted),
            None => PieceDecoder::new(self.columns.clone(), wanted),
        };
        decoder.type_warnings(table).iter().for_each(|remark| self.progress.warnings.note(remark));
        let scan = TextFileScan { text: Arc::clone(self), decoder: Arc::new(decoder), files, cores };
        if self.progress.guesses.writes()
            && let Some(message) = scan.clone().widen_from_all_files().await?
        {
            return Err(self.progress.guesses.retry_error(message, None));
        }
        Ok(scan)
    }

    /// Widens the cached columns to fit `rows`, for later attempts and statements. Returns `None` if no widening is needed, or else an
    /// error message with the mismatch and the remedy for a statement that can't be retried.
    fn widen_columns(&self, piece: &FilePiece, rows: &DecodedRows) -> Option<String> {
        let accepts_new_fields =
            self.progress.guesses.takes_all_fields() && self.columns.accepts_new_fields();
        let faults = || rows.misfits.iter().chain(rows.new_fields.iter().filter(|_| accepts_new_fields));
        let first = faults().next().filter(|_| self.declared.is_none())?;
        let mut records: Vec<_> = faults().map(|fault| fault.row).collect();
        records.dedup();
        let mut entries = self.cache.0.lock();
        let cached =
            entries.iter().position(|(key, _)| *key == self.cache_key).and_then(|at| entries.remove(at));
        let mut columns = cached.map_or_else(|| self.initial_columns.clone(), |(_, columns)| columns);
        columns.observe(piece, records.into_iter());
        if entries.len() == CACHED_TABLES_MAX {
            entries.pop_front();
        }
        entries.push_back((self.cache_key, columns));
        Some(format!(
            "{}; infer the columns from all rows: {}('…', sample_size => -1)",
            first.contradiction(&piece.location(first.row)),
            if self.format == TextFormat::Csv { "read_csv" } else { "read_json" },
        ))
    }
}

impl TextFileScan {
    /// Streams the rows in order, each batch with the index of its file. A mismatch schedules an inference pass over all files only if
    /// `is_full_scan`.
    pub(super) fn rows(self, is_full_scan: bool) -> BoxStream<'static, Result<(usize, RecordBatch)>> {
        let mut wants_pass = is_full_scan;
        let decoded = self.decoded_pieces(Arc::clone(&self.text.progress.warnings));
        decoded
            .map(move |decoded| {
                let (file, piece, rows) = decoded?;
                self.check_rows_fit_columns(&piece, &rows, &mut wants_pass)?;
                Ok((file, rows.batch))
            })
            .boxed()
    }

    fn check_rows_fit_columns(
        &self,
        piece: &FilePiece,
        rows: &DecodedRows,
        wants_pass: &mut bool,
    ) -> Result<()> {
        let Progress { guesses, warnings, .. } = &*self.text.progress;
        if let Some(message) = self.text.widen_columns(piece, rows) {
            let pass = std::mem::take(wants_pass)
                .then(|| self.clone().widen_from_all_files().map(|all| all.map(drop)).boxed());
            match (guesses.writes(), rows.misfits.is_empty()) {
                (true, false) => return Err(ErrorKind::Invalid.with_message(message)),
                (false, false) => return Err(guesses.retry_error(message, pass)),
                (true, true) => {}
                (false, true) => guesses.request_retry(pass),
            }
        }
        // Any misfits that remain here belong to declared columns, which are never widened.
        for fault in &rows.misfits {
            let case = || format!("{}: {}: {}", piece.location(fault.row), fault.reason(), fault.value);
            match fault.kind {
                ValueFaultKind::Rounded(_) => warnings.count("values that were rounded", 1, case),
                _ => return exec_err!("{}; declare a type that holds it", case()),
            }
        }
        if let Some(first) = rows.new_fields.first().filter(|_| guesses.takes_all_fields()) {
            warnings.count(
                "rows with fields that the result lacks (state sample_size => -1)",
                rows.new_fields.len(),
                || format!("{} at {}", first.column, piece.location(first.row)),
            );
        }
        Ok(())
    }

    /// Reads all files to widen the columns, and returns the error message for the first mismatch.
    async fn widen_from_all_files(self) -> Result<Option<String>> {
        let (mut decoded, mut first) = (self.decoded_pieces(Arc::default()), None);
        while let Some((_, piece, rows)) = decoded.try_next().await? {
            first = first.or(self.text.widen_columns(&piece, &rows));
        }
        Ok(first)
    }

    fn decoded_pieces(
        &self,
        warnings: Arc<Warnings>,
    ) -> BoxStream<'static, Result<(usize, FilePiece, DecodedRows)>> {
        let Self { text, decoder, files, cores } = self.clone();
        let jobs = stream::iter(0..files.len()).flat_map(move |file| {
            let (decoder, warnings) = (Arc::clone(&decoder), Arc::clone(&warnings));
            pieces(&files[file], text.format, &text.options, Arc::clone(&warnings)).map_ok(move |piece| {
                let (decoder, warnings) = (Arc::clone(&decoder), Arc::clone(&warnings));
                move || decoder.decode(&piece, &warnings).map(|rows| (file, piece, rows))
            })
        });
        run_in_parallel(jobs.boxed(), cores)
    }
}

async fn infer_columns_from_sample(
    files: &[ListedFile],
    format: TextFormat,
    options: &Arc<ReadOptions>,
) -> Result<InferredColumns> {
    let records_per_file =
        options.sample_records().unwrap_or((SAMPLE_RECORDS / files.len()).max(SAMPLE_RECORDS_MIN));
    let bytes_max = if options.sample_records().is_some() { usize::MAX } else { SAMPLE_BYTES_MAX };
    let open = |number: usize| pieces(&files[number], format, options, Arc::default()).into_future();
    let mut opened = stream::iter(0..files.len()).map(open).buffered(CONCURRENT_FILES_MAX).boxed();
    let mut columns = InferredColumns::new(format, Arc::clone(options));
    while let Some((first, rest)) = opened.next().await {
        let (mut pieces, mut records, mut bytes) = (stream::iter(first).chain(rest), 0, 0);
        while records < records_per_file
            && bytes < bytes_max
            && let Some(piece) = pieces.try_next().await?
        {
            columns.observe(&piece, 0..piece.record_count().min(records_per_file - records));
            // Decode the piece to report its own error. Otherwise the statement would only report that its columns are missing.
            if records == 0 && format == TextFormat::Json && columns.fields().is_empty() {
                PieceDecoder::new(columns.clone(), Fields::empty()).decode(&piece, &Warnings::default())?;
            }
            (records, bytes) = (records + piece.record_count(), bytes + piece.byte_count());
        }
    }
    Ok(columns)
}

fn pieces(
    file: &ListedFile,
    format: TextFormat,
    options: &Arc<ReadOptions>,
    warnings: Arc<Warnings>,
) -> BoxStream<'static, Result<FilePiece>> {
    let splitter = FileSplitter::new(&file.name, format, Arc::clone(options), warnings);
    stream::try_unfold((splitter, chunks(file), false), async |(mut splitter, mut chunks, mut is_at_end)| {
        loop {
            if let Some(piece) = splitter.next_piece()? {
                return Ok(Some((piece, (splitter, chunks, is_at_end))));
            }
            if is_at_end {
                return Ok(None);
            }
            let chunk = chunks.try_next().await?;
            is_at_end = chunk.is_none();
            splitter.push(chunk.as_deref())?;
        }
    })
    .boxed()
}
