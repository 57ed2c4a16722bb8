//! Feeds a producer with records from standard input or files, and shows the progress.

use std::{
    io::{ErrorKind, Write as _},
    path::{Path, PathBuf},
    time::Duration,
};

use bytes::Bytes;
use klamm_client::{Client, Error, Origin, Producer, Summary};
use klamm_env::OpenMode;
use klamm_registry_client::Encoders;
use tokio::{
    io::{AsyncRead, AsyncReadExt as _},
    net::unix::pipe,
};

use super::{ProduceArgs, failures::FailureReporter};
use crate::cli::{
    CliError,
    lines::{DelimiterSplitter, LineError, LineFormat, TooLong},
    say::print_stderr,
    signals::Signals,
};

const CHUNK_BYTES: usize = 256 << 10;
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);
/// The size limit of a line. Brokers accept requests of 100 MiB by default, and the line must be held in memory.
const LINE_BYTES_MAX: usize = (100 << 20) - (64 << 10);

/// Reads the inputs, converts their lines to records and sends them to the producer.
pub(super) struct InputFeeder {
    client: Client,
    producer: Producer,
    failures: FailureReporter,
    topic: String,
    partition: Option<i32>,
    format: LineFormat,
    splitter: DelimiterSplitter,
    delimiter: Vec<u8>,
    /// The input and number of the line that was read last.
    origin: Origin,
    /// The number of invalid lines, which were never passed to the producer's queue.
    invalid_lines: u64,
    started_at: Duration,
    /// True if hints are printed in addition to failures. `--quiet` turns them off.
    prints_hints: bool,
    /// The time of the last progress update. `None` if progress is not shown.
    progress_shown_at: Option<Duration>,
}

impl InputFeeder {
    pub(super) fn new(
        client: Client,
        producer: Producer,
        failures: FailureReporter,
        encoders: Encoders,
        args: &ProduceArgs,
    ) -> Self {
        let started_at = client.env().clock.monotonic();
        let progress_shown_at = failures.has_progress_line.then_some(started_at);
        Self {
            client,
            producer,
            failures,
            topic: args.topic.clone(),
            partition: args.partition.filter(|partition| *partition != -1),
            format: LineFormat {
                key_separator: args.key_separator.clone().map(|separator| separator.0),
                empty_is_null: args.empty_is_null,
                json: args.json,
                headers: args.headers.clone(),
                encoders,
            },
            splitter: DelimiterSplitter::new(args.delimiter.0.clone(), LINE_BYTES_MAX),
            delimiter: args.delimiter.0.clone(),
            origin: Origin::default(),
            invalid_lines: 0,
            started_at,
            prints_hints: !args.quiet,
            progress_shown_at,
        }
    }

    /// Reads all inputs. A signal stops the reading, but the records that were already read are still sent.
    pub(super) async fn read_all(
        &mut self,
        files: &[PathBuf],
        signals: &mut Signals,
    ) -> Result<(), CliError> {
        let reading = async {
            if files.is_empty() {
                return self.read_standard_input().await;
            }
            for (input, file) in files.iter().enumerate() {
                self.origin = Origin { input, line: 0 };
                if file == Path::new("-") {
                    self.read_standard_input().await?;
                } else {
                    self.read_file(file).await?;
                }
            }
            Ok(())
        };
        tokio::select! { biased;
            _ = signals.next() => Err(CliError::failed("stopped by a signal; what was read before was sent")),
            done = reading => done,
        }
    }

    /// Flushes the producer, and waits for the outcome of every record. Returns the totals and the elapsed time.
    pub(super) async fn finish(self) -> Result<(Summary, Duration), CliError> {
        let summary = self.producer.finish().await?;
        self.failures.clear_progress();
        let took = self.client.env().clock.monotonic() - self.started_at;
        Ok((Summary { failed: summary.failed + self.invalid_lines, ..summary }, took))
    }

    async fn read_standard_input(&mut self) -> Result<(), CliError> {
        self.read_stream(tokio::io::stdin(), "standard input").await
    }

    async fn read_stream(&mut self, mut input: impl AsyncRead + Unpin, name: &str) -> Result<(), CliError> {
        let mut chunk = vec![0; CHUNK_BYTES];
        loop {
            let read = input.read(&mut chunk).await;
            let read = read.map_err(|error| CliError::failed(format!("can't read {name}: {error}")))?;
            if read == 0 {
                return self.end_of_input().await;
            }
            self.push_chunk(&chunk[..read]).await?;
        }
    }

    async fn read_file(&mut self, path: &Path) -> Result<(), CliError> {
        let unreadable = |error| CliError::failed(format!("can't read {}: {error}", path.display()));
        let disk = self.client.env().disk.clone();
        let file = disk.open(path, OpenMode::Read).await.map_err(unreadable)?;
        let mut position = 0;
        loop {
            let chunk = match file.read_at(position, CHUNK_BYTES).await {
                // A pipe, such as `<(zcat log.gz)`.
                Err(error) if error.kind() == ErrorKind::NotSeekable => {
                    let pipe = pipe::OpenOptions::new().open_receiver(path).map_err(unreadable)?;
                    return self.read_stream(pipe, &path.display().to_string()).await;
                }
                chunk => chunk.map_err(unreadable)?,
            };
            if chunk.is_empty() {
                return self.end_of_input().await;
            }
            position += chunk.len() as u64;
            self.push_chunk(&chunk).await?;
        }
    }

    async fn push_chunk(&mut self, bytes: &[u8]) -> Result<(), CliError> {
        self.splitter.push(bytes);
        while let Some(piece) = self.splitter.next_piece() {
            self.send_line(piece).await?;
        }
        self.show_progress();
        Ok(())
    }

    async fn end_of_input(&mut self) -> Result<(), CliError> {
        match self.splitter.take_remainder() {
            // Ignore a final line feed after a custom delimiter, as in `printf 'a;b;\n' | klamm produce -D ';'`.
            Some(Ok(rest)) if self.delimiter != b"\n" && rest == "\n" => Ok(()),
            Some(rest) => self.send_line(rest).await,
            None => Ok(()),
        }
    }

    async fn send_line(&mut self, piece: Result<Bytes, TooLong>) -> Result<(), CliError> {
        self.origin.line += 1;
        self.hint_if_crlf(&piece);
        let now_ms = self.client.env().clock.wall_ms();
        let read = piece.map_err(LineError::from).and_then(|piece| self.format.read(&piece, now_ms));
        let reason = match read {
            Ok(None) => return Ok(()),
            Ok(Some((record, line_partition))) => {
                let partition = line_partition.or(self.partition);
                match self.producer.send(&self.topic, partition, &record, self.origin).await {
                    // The partition came from the line and not from `-p`, so only this line fails.
                    Err(error @ Error::NoPartition { .. }) if line_partition.is_some() => error.to_string(),
                    sent => return Ok(sent?),
                }
            }
            Err(error) => error.to_string(),
        };
        self.invalid_lines += 1;
        self.failures.report(self.origin, 1, &reason);
        Ok(())
    }

    /// Prints a hint if a file's first line ends with CR LF. Records are sent byte for byte, so each one would keep its CR.
    fn hint_if_crlf(&self, piece: &Result<Bytes, TooLong>) {
        let is_text = self.delimiter == b"\n" && !self.format.has_json() && self.prints_hints;
        if is_text && self.origin.line == 1 && piece.as_ref().is_ok_and(|piece| piece.ends_with(b"\r")) {
            print_stderr("the lines end with CR LF, and each record keeps its CR; -D '\\r\\n' leaves it out");
        }
    }

    fn show_progress(&mut self) {
        let now = self.client.env().clock.monotonic();
        if self.progress_shown_at.is_some_and(|shown| now - shown >= PROGRESS_INTERVAL) {
            let records = self.producer.so_far().records;
            let seconds = (now - self.started_at).as_secs_f64();
            let rate = records as f64 / seconds;
            let _ = write!(std::io::stderr(), "\r{records} records, {seconds:.0} s, {rate:.0} records/s ");
            self.progress_shown_at = Some(now);
        }
    }
}
