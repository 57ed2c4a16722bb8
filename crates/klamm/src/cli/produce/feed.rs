//! Feeds a producer with the records of standard input or files, and shows how far it is.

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

use super::{ProduceArgs, failures::Failures};
use crate::cli::{
    Stop,
    lines::{LineError, LineFormat, Splitter, TooLong},
    say::say,
    signals::Signals,
};

const CHUNK_BYTES: usize = 256 << 10;
const PROGRESS_EVERY: Duration = Duration::from_millis(500);
/// A longer line is no record: brokers take requests of 100 MiB by default, and the line must be held in memory.
const LINE_BYTES_MAX: usize = (100 << 20) - (64 << 10);

/// Where records come from and go to.
pub(super) struct Feed {
    client: Client,
    producer: Producer,
    failures: Failures,
    topic: String,
    partition: Option<i32>,
    format: LineFormat,
    splitter: Splitter,
    delimiter: Vec<u8>,
    /// The line that was read last.
    at: Origin,
    /// Lines that are no records.
    bad: u64,
    began: Duration,
    /// Whether to say more than what fails.
    notes: bool,
    /// When progress was shown last, if it is shown.
    shown: Option<Duration>,
}

impl Feed {
    pub(super) fn new(
        client: Client,
        producer: Producer,
        failures: Failures,
        encoders: Encoders,
        args: &ProduceArgs,
    ) -> Self {
        let began = client.env().clock.monotonic();
        let shown = failures.over_progress.then_some(began);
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
            splitter: Splitter::new(args.delimiter.0.clone(), LINE_BYTES_MAX),
            delimiter: args.delimiter.0.clone(),
            at: Origin::default(),
            bad: 0,
            began,
            notes: !args.quiet,
            shown,
        }
    }

    /// Reads everything; a signal ends the reading, and what was read is still written.
    pub(super) async fn all(&mut self, files: &[PathBuf], signals: &mut Signals) -> Result<(), Stop> {
        let reading = async {
            if files.is_empty() {
                return self.standard_input().await;
            }
            for (input, file) in files.iter().enumerate() {
                self.at = Origin { input, line: 0 };
                if file == Path::new("-") {
                    self.standard_input().await?;
                } else {
                    self.file(file).await?;
                }
            }
            Ok(())
        };
        tokio::select! { biased;
            _ = signals.next() => Err(Stop::failed("stopped by a signal; what was read before was sent")),
            done = reading => done,
        }
    }

    /// Sends what was read, and waits for the fate of all of it: the counts, and how long it took.
    pub(super) async fn finish(self) -> Result<(Summary, Duration), Stop> {
        let summary = self.producer.finish().await?;
        self.failures.clear_progress();
        let took = self.client.env().clock.monotonic() - self.began;
        Ok((Summary { failed: summary.failed + self.bad, ..summary }, took))
    }

    async fn standard_input(&mut self) -> Result<(), Stop> {
        self.stream(tokio::io::stdin(), "standard input").await
    }

    async fn stream(&mut self, mut input: impl AsyncRead + Unpin, name: &str) -> Result<(), Stop> {
        let mut chunk = vec![0; CHUNK_BYTES];
        loop {
            let read = input.read(&mut chunk).await;
            let read = read.map_err(|error| Stop::failed(format!("can't read {name}: {error}")))?;
            if read == 0 {
                return self.end().await;
            }
            self.bytes(&chunk[..read]).await?;
        }
    }

    async fn file(&mut self, path: &Path) -> Result<(), Stop> {
        let unreadable = |error| Stop::failed(format!("can't read {}: {error}", path.display()));
        let disk = self.client.env().disk.clone();
        let file = disk.open(path, OpenMode::Read).await.map_err(unreadable)?;
        let mut position = 0;
        loop {
            let chunk = match file.read_at(position, CHUNK_BYTES).await {
                // A pipe, such as `<(zcat log.gz)`.
                Err(error) if error.kind() == ErrorKind::NotSeekable => {
                    let pipe = pipe::OpenOptions::new().open_receiver(path).map_err(unreadable)?;
                    return self.stream(pipe, &path.display().to_string()).await;
                }
                chunk => chunk.map_err(unreadable)?,
            };
            if chunk.is_empty() {
                return self.end().await;
            }
            position += chunk.len() as u64;
            self.bytes(&chunk).await?;
        }
    }

    async fn bytes(&mut self, bytes: &[u8]) -> Result<(), Stop> {
        self.splitter.push(bytes);
        while let Some(piece) = self.splitter.next_piece() {
            self.piece(piece).await?;
        }
        self.progress();
        Ok(())
    }

    async fn end(&mut self) -> Result<(), Stop> {
        match self.splitter.take_remainder() {
            // `printf 'a;b\n' | klamm produce -D ';'`: the line's end is not meant.
            Some(Ok(rest)) if self.delimiter != b"\n" && rest == "\n" => Ok(()),
            Some(rest) => self.piece(rest).await,
            None => Ok(()),
        }
    }

    async fn piece(&mut self, piece: Result<Bytes, TooLong>) -> Result<(), Stop> {
        self.at.line += 1;
        self.note_carriage_return(&piece);
        let now_ms = self.client.env().clock.wall_ms();
        let read = piece.map_err(LineError::from).and_then(|piece| self.format.read(&piece, now_ms));
        let why = match read {
            Ok(None) => return Ok(()),
            Ok(Some((record, own))) => {
                let partition = own.or(self.partition);
                match self.producer.send(&self.topic, partition, &record, self.at).await {
                    // The line named it, not the user.
                    Err(error @ Error::NoPartition { .. }) if own.is_some() => error.to_string(),
                    sent => return Ok(sent?),
                }
            }
            Err(error) => error.to_string(),
        };
        self.bad += 1;
        self.failures.tell(self.at, 1, &why);
        Ok(())
    }

    /// Records are kept byte by byte, so a file of Windows leaves a CR in each. Its first line tells.
    fn note_carriage_return(&self, piece: &Result<Bytes, TooLong>) {
        let is_text = self.delimiter == b"\n" && !self.format.has_json() && self.notes;
        if is_text && self.at.line == 1 && piece.as_ref().is_ok_and(|piece| piece.ends_with(b"\r")) {
            say("the lines end with CR LF, and each record keeps its CR; -D '\\r\\n' leaves it out");
        }
    }

    fn progress(&mut self) {
        let now = self.client.env().clock.monotonic();
        if self.shown.is_some_and(|shown| now - shown >= PROGRESS_EVERY) {
            let records = self.producer.so_far().records;
            let seconds = (now - self.began).as_secs_f64();
            let rate = records as f64 / seconds;
            let _ = write!(std::io::stderr(), "\r{records} records, {seconds:.0} s, {rate:.0} records/s ");
            self.shown = Some(now);
        }
    }
}
