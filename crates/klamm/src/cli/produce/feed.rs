//! Feeds a producer with records from standard input or files, and shows the progress.

use std::{
    collections::VecDeque,
    fmt::Display,
    io::{ErrorKind, Write as _},
    path::{Path, PathBuf},
    pin::pin,
    time::Duration,
};

use klamm_client::{Client, Error, Origin, Producer, Record, Summary, Topic};
use klamm_copy::{Choices, Guard};
use klamm_env::OpenMode;
use klamm_node::Env;
use klamm_registry_client::RegistryClient;
use klamm_text_files::SplitProblem;
use tokio::{
    io::{AsyncRead, AsyncReadExt as _},
    net::unix::pipe,
    time::timeout,
};

use super::{
    ProduceArgs,
    input::InputFormat,
    placement::Placer,
    reader::Reader,
    source::{InputError, InputEvent, InputProblem, NumberedRecord, ReadSettings, STANDARD_INPUT},
};
use crate::cli::{CliError, choices::explain, say::plural, signals::Signals, suggest};

const CHUNK_BYTES: usize = 256 << 10;
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);
/// The time for which the rows of a slow pipe wait for further ones.
const PAUSE_AFTER: Duration = Duration::from_millis(500);
/// A broker that creates no topics responds like one that is still creating the topic, so the client retries until its timeout.
const CREATION_HINT_AFTER: Duration = Duration::from_secs(5);
/// JSON records and CSV files can be refused for a late line. Up to this size, all records are checked before the first is sent.
const HELD_BYTES_MAX: usize = 64 << 20;

/// Fails if a later input is missing, before the first one is sent.
pub(super) async fn require_readable(env: &Env, files: &[PathBuf]) -> Result<(), CliError> {
    // Opening and closing a pipe would end its writer.
    for file in files
        .iter()
        .skip(1)
        .filter(|file| *file != Path::new("-") && (!file.exists() || file.is_file() || file.is_dir()))
    {
        let opened = if file.is_dir() {
            Err(ErrorKind::IsADirectory.into())
        } else {
            env.disk.open(file, OpenMode::Read).await
        };
        opened.map_err(|error| CliError::failed(format!("can't read {}: {error}", file.display())))?;
    }
    Ok(())
}

/// Reads the inputs, converts them to records and sends these to the producer.
pub(super) struct InputFeeder<'a> {
    client: Client,
    producer: Producer,
    settings: &'a ReadSettings,
    topic: String,
    registry: RegistryClient,
    choices: Choices,
    /// The checks of the topic, once it was looked up.
    guard: Option<Guard>,
    placer: Placer,
    /// The value of `-p`.
    partition: Option<i32>,
    has_sent: bool,
    resets_timestamps: bool,
    /// The checked records that are not sent yet, and the bytes that may still be added to them.
    held: (VecDeque<(Origin, Option<i32>, Record)>, usize),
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
        registry: RegistryClient,
        settings: &'a ReadSettings,
        args: &ProduceArgs,
    ) -> Self {
        let started_at = client.env().clock.monotonic();
        let has_rows = !matches!(args.input.format, InputFormat::Lines);
        Self {
            client,
            producer,
            settings,
            topic: args.topic.clone(),
            registry,
            choices: args.choices.choices(),
            guard: None,
            placer: Placer::new(args.partition, args.keep_partitions),
            partition: args.partition,
            has_sent: false,
            resets_timestamps: args.new_timestamps,
            held: (VecDeque::new(), if args.json || has_rows { HELD_BYTES_MAX } else { 0 }),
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
    pub(super) async fn finish(mut self) -> Result<(Summary, Duration), CliError> {
        self.release().await?;
        let summary = self.producer.finish().await?;
        self.settings.reporter.clear_progress();
        let took = self.client.env().clock.monotonic() - self.started_at;
        Ok((Summary { failed: summary.failed + self.invalid_lines, ..summary }, took))
    }

    async fn read_standard_input(&mut self) -> Result<(), CliError> {
        self.read_stream(tokio::io::stdin(), STANDARD_INPUT).await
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
                    self.release().await?;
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
                // The user will repeat the command with an option, which would send the earlier records twice.
                Err(InputError {
                    line,
                    problem:
                        problem @ (InputProblem::RepeatedHeader
                        | InputProblem::Totals
                        | InputProblem::Encoding(_)
                        | InputProblem::Split(SplitProblem::Encoding(_))),
                }) => {
                    return Err(self.refuse(Origin { input: self.input, line }, problem));
                }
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
        let (mut record, place) = match read {
            Ok(parsed) => parsed,
            Err(error) => {
                self.report_invalid(line, &error);
                if self.settings.format.json && self.guard.is_none() && self.invalid_lines == 1 {
                    self.settings.reporter.hint(
                        "--json reads records with key and value; --format json makes a value of each object",
                    );
                }
                return Ok(());
            }
        };
        let guard = match &mut self.guard {
            Some(guard) => guard,
            None => {
                let topic = Box::pin(self.create_missing_topic()).await?;
                self.guard.insert(Guard::new(
                    &self.client,
                    self.registry.clone(),
                    topic,
                    self.choices.clone(),
                ))
            }
        };
        let origin = Origin { input: self.input, line };
        let checked = async {
            if place.offset.is_some() {
                guard.check_order(&record).await?;
            }
            if self.resets_timestamps {
                record.timestamp_ms = now_ms;
            }
            guard.check(&record, now_ms).await?;
            if let Some(topic) = place.topic.as_ref().filter(|_| self.settings.format.encoders.is_empty()) {
                guard.check_origin(&record, topic).await?;
            }
            self.placer.partition(guard, &record, &place).await
        };
        let partition = checked.await.map_err(|error| self.refuse(origin, explain(&error)))?;
        let (held, free_bytes) = &mut self.held;
        if *free_bytes == 0 {
            return self.write(origin, partition, &record).await;
        }
        *free_bytes = free_bytes.saturating_sub(size_of::<Record>() + record.bytes_max());
        held.push_back((origin, partition, record));
        if *free_bytes == 0 { self.release().await } else { Ok(()) }
    }

    /// Drops the held records, and returns the error that ends the reading.
    fn refuse(&mut self, origin: Origin, reason: impl Display) -> CliError {
        self.held.0.clear();
        let outcome = if self.has_sent { "the lines before it were sent" } else { "nothing was written" };
        self.settings.reporter.report(origin, 1, reason);
        CliError::failed(outcome)
    }

    /// Sends the held records, and holds no further ones. Cancel-safe.
    async fn release(&mut self) -> Result<(), CliError> {
        self.held.1 = 0;
        while let Some((origin, partition, record)) = self.held.0.front().cloned() {
            self.write(origin, partition, &record).await.inspect_err(|_| self.held.0.clear())?;
            self.held.0.pop_front();
        }
        Ok(())
    }

    async fn write(
        &mut self,
        origin: Origin,
        partition: Option<i32>,
        record: &Record,
    ) -> Result<(), CliError> {
        self.has_sent = true;
        match self.producer.send(&self.topic, partition, record, origin).await {
            // The partition came from the line and not from `-p`, so only this line fails.
            Err(error @ Error::NoPartition { .. }) if self.partition.is_none() => {
                self.invalid_lines += 1;
                self.settings.reporter.report(origin, 1, error);
            }
            sent => sent?,
        }
        Ok(())
    }

    /// Has the broker create the topic if it does not exist, and says so, because its name may be mistyped.
    async fn create_missing_topic(&self) -> Result<Topic, CliError> {
        let (client, name) = (&self.client, &self.topic);
        match client.topic(name, false).await {
            Err(Error::NoTopic { .. }) => {}
            found => return Ok(found?),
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
        Ok(topic)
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
