//! Feeds a producer with records from standard input or files, and shows the progress.

use std::{
    fmt::Display,
    io::{ErrorKind, Write as _},
    path::{Path, PathBuf},
    pin::pin,
    time::Duration,
};

use klamm_client::{Client, Error, Origin, Producer, Summary};
use klamm_env::OpenMode;
use tokio::{
    io::{AsyncRead, AsyncReadExt as _},
    net::unix::pipe,
    time::timeout,
};

use super::{
    ProduceArgs,
    checks::RecordChecks,
    reader::Reader,
    source::{InputError, InputEvent, NumberedRecord, ReadSettings},
};
use crate::cli::{CliError, say::plural, signals::Signals, suggest};

const CHUNK_BYTES: usize = 256 << 10;
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);
/// The time for which the rows of a slow pipe wait for further ones.
const PAUSE_AFTER: Duration = Duration::from_millis(500);
/// A broker that creates no topics responds like one that is still creating the topic, so the client retries until its timeout.
const CREATION_HINT_AFTER: Duration = Duration::from_secs(5);

/// Reads the inputs, converts them to records and sends these to the producer.
pub(super) struct InputFeeder<'a> {
    client: Client,
    producer: Producer,
    settings: &'a ReadSettings,
    topic: String,
    /// The number of the topic's partitions, once it was looked up.
    partition_count: Option<usize>,
    /// The value of `-p`.
    partition: Option<i32>,
    checks: RecordChecks<'a>,
    /// The index of the input that is being read.
    input: usize,
    /// The number of invalid lines, which were never passed to the producer's queue.
    invalid_lines: u64,
    started_at: Duration,
    /// The time of the last progress update. `None` if progress is not shown.
    progress_shown_at: Option<Duration>,
}

impl<'a> InputFeeder<'a> {
    pub(super) fn new(
        client: Client,
        producer: Producer,
        settings: &'a ReadSettings,
        args: &ProduceArgs,
    ) -> Self {
        let started_at = client.env().clock.monotonic();
        Self {
            checks: RecordChecks::new(client.clone(), &args.topic, &settings.reporter),
            client,
            producer,
            settings,
            topic: args.topic.clone(),
            partition_count: None,
            partition: args.partition,
            input: 0,
            invalid_lines: 0,
            started_at,
            progress_shown_at: settings.reporter.has_progress_line.then_some(started_at),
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
                self.input = input;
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
        self.settings.reporter.clear_progress();
        let took = self.client.env().clock.monotonic() - self.started_at;
        Ok((Summary { failed: summary.failed + self.invalid_lines, ..summary }, took))
    }

    async fn read_standard_input(&mut self) -> Result<(), CliError> {
        self.read_stream(tokio::io::stdin(), "standard input").await
    }

    async fn read_stream(&mut self, mut input: impl AsyncRead + Unpin, name: &str) -> Result<(), CliError> {
        let (mut reader, mut chunk) = (Reader::new(name, self.settings), vec![0; CHUNK_BYTES]);
        let (clock, mut pause_at) = (self.client.env().clock.clone(), None::<Duration>);
        loop {
            let read = match pause_at {
                Some(deadline) => {
                    timeout(deadline.saturating_sub(clock.monotonic()), input.read(&mut chunk)).await.ok()
                }
                None => Some(input.read(&mut chunk).await),
            };
            match read.transpose().map_err(|error| CliError::failed(format!("can't read {name}: {error}")))? {
                Some(0) => return self.push(&mut reader, InputEvent::End).await,
                Some(read) => {
                    self.push(&mut reader, InputEvent::Bytes(&chunk[..read])).await?;
                    pause_at.get_or_insert_with(|| clock.monotonic() + PAUSE_AFTER);
                }
                None => {
                    self.push(&mut reader, InputEvent::Pause).await?;
                    pause_at = None;
                }
            }
        }
    }

    async fn read_file(&mut self, path: &Path) -> Result<(), CliError> {
        let unreadable = |error| CliError::failed(format!("can't read {}: {error}", path.display()));
        let disk = self.client.env().disk.clone();
        let file = disk.open(path, OpenMode::Read).await.map_err(unreadable)?;
        let name = path.display().to_string();
        let (mut reader, mut position) = (Reader::new(&name, self.settings), 0);
        loop {
            let chunk = match file.read_at(position, CHUNK_BYTES).await {
                // A pipe, such as `<(zcat log.gz)`.
                Err(error) if error.kind() == ErrorKind::NotSeekable => {
                    let pipe = pipe::OpenOptions::new().open_receiver(path).map_err(unreadable)?;
                    return self.read_stream(pipe, &name).await;
                }
                chunk => chunk.map_err(unreadable)?,
            };
            if chunk.is_empty() {
                return self.push(&mut reader, InputEvent::End).await;
            }
            position += chunk.len() as u64;
            self.push(&mut reader, InputEvent::Bytes(&chunk)).await?;
        }
    }

    /// Passes an event to the reader, and sends the records that it completes.
    async fn push(&mut self, reader: &mut Reader<'_>, event: InputEvent<'_>) -> Result<(), CliError> {
        reader.push(event);
        loop {
            let now_ms = self.client.env().clock.wall_ms();
            match reader.next(now_ms) {
                Ok(Some(record)) => self.send(record, now_ms).await?,
                Ok(None) => break,
                Err(InputError { line, problem }) => {
                    self.report_invalid(line, &problem);
                    return Err(CliError::failed("the rest of the input was not read"));
                }
            }
        }
        self.show_progress();
        Ok(())
    }

    async fn send(&mut self, (line, read): NumberedRecord, now_ms: i64) -> Result<(), CliError> {
        let (record, line_partition) = match read {
            Ok(parsed) => parsed,
            Err(error) => {
                self.report_invalid(line, &error);
                if self.settings.format.json && self.partition_count.is_none() && self.invalid_lines == 1 {
                    self.settings.reporter.hint(
                        "--json reads records with key and value; --format json makes a value of each object",
                    );
                }
                return Ok(());
            }
        };
        let count = match self.partition_count {
            Some(count) => count,
            None => Box::pin(self.create_missing_topic()).await?,
        };
        self.partition_count = Some(count);
        self.checks.check(&record, now_ms).await;
        let partition = match self.partition {
            Some(flag) => (flag != -1).then_some(flag),
            None => line_partition.map(|own| self.checks.partition(&record, own, count)),
        };
        let origin = Origin { input: self.input, line };
        match self.producer.send(&self.topic, partition, &record, origin).await {
            // The partition came from the line and not from `-p`, so only this line fails.
            Err(error @ Error::NoPartition { .. }) if self.partition.is_none() => {
                self.report_invalid(line, &error)
            }
            sent => sent?,
        }
        Ok(())
    }

    /// Has the broker create the topic if it does not exist, and says so, because its name may be mistyped. Returns its partition count.
    async fn create_missing_topic(&self) -> Result<usize, CliError> {
        let (client, name) = (&self.client, &self.topic);
        match client.topic(name, false).await {
            Err(Error::NoTopic { .. }) => {}
            found => return Ok(found?.partitions.len()),
        }
        let suggestion = suggest::topic(client, name).await;
        if let (Some(partition @ 1..), Some(broker)) = (self.partition, client.known().brokers.keys().next())
        {
            let configs =
                client.configs(&klamm_client::ConfigOwner::Broker(*broker)).await.unwrap_or_default();
            let count = configs
                .iter()
                .find(|entry| entry.name == "num.partitions")
                .and_then(|entry| entry.value.as_ref()?.parse().ok());
            if count.is_some_and(|count: i32| count <= partition) {
                return Err(CliError::failed(format!(
                    "there is no topic {name}, and a new one would have no partition {partition}{suggestion}"
                )));
            }
        }
        let mut creation = pin!(client.topic(name, true));
        let created = match timeout(CREATION_HINT_AFTER, &mut creation).await {
            Ok(created) => created,
            Err(_) => {
                self.settings.reporter.hint(format_args!(
                    "waiting for the broker to create topic {name}, which needs auto.create.topics.enable{suggestion}"
                ));
                creation.await
            }
        };
        let topic = created.map_err(|error| {
            CliError::failed(format!(
                "there is no topic {name}, and the broker has not created it: {error}{suggestion}"
            ))
        })?;
        let partitions = plural(topic.partitions.len(), "partition");
        self.settings.reporter.hint(format_args!("created topic {name} with {partitions}{suggestion}"));
        Ok(topic.partitions.len())
    }

    fn report_invalid(&mut self, line: u64, reason: &dyn Display) {
        self.invalid_lines += 1;
        self.settings.reporter.report(Origin { input: self.input, line }, 1, reason);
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
