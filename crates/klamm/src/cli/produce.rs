//! `klamm produce`: sends the lines, CSV rows or JSON objects of standard input or of files as records.

mod cells;
mod columns;
mod encode;
mod failures;
mod feed;
mod input;
mod line_reader;
mod placement;
mod reader;
mod row_reader;
mod source;

use std::{convert::Infallible, io::IsTerminal as _, path::PathBuf, time::Duration};

use clap::{Args, ValueEnum};
use klamm_client::{Acks, Codec, Compression, Header, Producer, ProducerOptions, Summary};
use klamm_registry_client::RegistryClient;

use self::{
    encode::EncodeArgs,
    failures::FailureReporter,
    feed::InputFeeder,
    input::{CsvArgs, InputArgs, InputEncoding, InputFormat},
    source::ReadSettings,
};
use super::{
    CliError, ConnectionArgs, InvalidValue,
    choices::ChoiceArgs,
    escape::Delimiter,
    lines::LineFormat,
    say::{plural, print_stderr},
    signals::Signals,
};

/// The acknowledgements that a record needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum AcksArg {
    /// No acknowledgement
    #[value(name = "0")]
    None,
    /// The leader
    #[value(name = "1")]
    Leader,
    /// All in-sync replicas
    #[value(alias = "-1")]
    All,
}

/// The arguments of `klamm produce`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  seq 1 100000 | klamm produce numbers
  klamm produce orders -K : < pairs.txt                        key:value on each line
  klamm produce events -H source=web -z zstd log1 log2         the lines of two files, with a header
  echo '{\"key\":\"k\",\"value\":{\"a\":1}}' | klamm produce events --json
  klamm produce customers customers.csv --format csv --key-column id    a JSON object for each row
  klamm produce customers customers.json --format json --key-column id  the objects of an array
  printf 'a;b;c' | klamm produce letters -D ';' -p 0
  echo 'user-7:' | klamm produce users -K : -Z                 a tombstone: the value is null
  echo '{\"item\":\"lamp\",\"price\":40}' | klamm produce orders --encode    with the latest schema of orders-value

Empty lines are skipped, as in kcat; with -Z they are null values.
A line that can't be written is reported on standard error, and the following lines are still written.")]
pub(crate) struct ProduceArgs {
    /// The topic; also -t or --topic
    topic: String,
    /// Files to read; - is standard input, which is the default
    #[arg(value_name = "FILE")]
    files: Vec<PathBuf>,
    /// The separator between key and value
    #[arg(short = 'K', long, value_name = "SEP", conflicts_with = "json")]
    key_separator: Option<Delimiter>,
    /// The delimiter between records
    #[arg(short = 'D', long, value_name = "DELIMITER", default_value = "\\n")]
    delimiter: Delimiter,
    /// A header of every record; may be repeated
    #[arg(short = 'H', long = "header", value_name = "KEY=VALUE", value_parser = parse_header)]
    headers: Vec<Header>,
    /// The partition, or -1 for that of the key [default: a JSON record's own, else that of the key; without a key any]
    #[arg(short, long, allow_hyphen_values = true, value_parser = clap::value_parser!(i32).range(-1..))]
    partition: Option<i32>,
    /// Keep the partitions of records that `klamm consume --json` has read [default: place their keys as the topic does]
    #[arg(long, conflicts_with = "partition")]
    keep_partitions: bool,
    /// Give the records the current time as their timestamp
    #[arg(long)]
    new_timestamps: bool,
    /// How batches are compressed: none, gzip, snappy, lz4, zstd
    #[arg(short = 'z', long = "compression", alias = "compression-codec")]
    #[arg(value_name = "CODEC", default_value = "none", value_parser = parse_codec)]
    codec: Codec,
    /// Empty keys and values are null
    #[arg(short = 'Z', long)]
    empty_is_null: bool,
    /// Each line is a JSON object with key, value, headers, partition, timestamp
    #[arg(short = 'J', long)]
    json: bool,
    /// The acknowledgements that a record needs
    #[arg(
        short = 'a',
        long,
        alias = "request-required-acks",
        allow_hyphen_values = true,
        value_enum,
        default_value = "all"
    )]
    acks: AcksArg,
    /// The size of a batch before compression, in bytes
    #[arg(long, value_name = "BYTES", default_value_t = 512 << 10)]
    batch_bytes: usize,
    /// Do not print the summary and hints on standard error
    #[arg(short, long)]
    quiet: bool,
    #[command(flatten)]
    input: InputArgs,
    #[command(flatten)]
    schemas: EncodeArgs,
    #[command(flatten)]
    choices: ChoiceArgs,
}

impl ProduceArgs {
    /// Fails if a flag does not apply to the input's format.
    fn check_format_flags(&self) -> Result<(), CliError> {
        let InputArgs { format, key_column, encoding, csv } = &self.input;
        Err(CliError::failed(match format {
            InputFormat::Lines | InputFormat::Json | InputFormat::Jsonl if *csv != CsvArgs::default() => {
                "--separator, --no-quotes, --skip-lines, --first-row, --columns, --decimal, --dates and --all-text need --format csv"
            }
            InputFormat::Lines if key_column.is_some() => {
                "--key-column needs --format csv or --format json; -K SEP splits a line"
            }
            InputFormat::Lines => return Ok(()),
            _ if self.key_separator.is_some() || self.delimiter.0 != b"\n" => {
                "-K and -D are for lines; --key-column names the key, and --separator the character between the cells of CSV"
            }
            _ if *encoding == Some(InputEncoding::Binary) => {
                "--encoding binary is for lines; CSV and JSON are text"
            }
            InputFormat::Csv | InputFormat::Tsv if self.json => "--json is for records as JSON, not for CSV",
            InputFormat::Json | InputFormat::Jsonl if self.empty_is_null => {
                "-Z is for lines and CSV; JSON has null"
            }
            _ => return Ok(()),
        }))
    }
}

/// The producer's linger time, so that a line typed on a terminal is sent without waiting for the next one.
const LINGER: Duration = Duration::from_millis(10);

fn parse_header(text: &str) -> Result<Header, Infallible> {
    match text.split_once('=') {
        Some((key, value)) => Ok((key.to_owned(), Some(value.to_owned().into()))),
        None => Ok((text.to_owned(), None)),
    }
}

pub(super) fn parse_codec(text: &str) -> Result<Codec, InvalidValue> {
    text.parse().map_err(|()| InvalidValue::Codec)
}

/// Runs `klamm produce`.
pub(super) async fn run(args: ProduceArgs, remote: &ConnectionArgs) -> Result<(), CliError> {
    args.check_format_flags()?;
    if let Some((name, _)) = args.headers.iter().find(|(name, value)| value.is_none() && name.contains(':')) {
        return Err(CliError::failed(format!(
            "the header {name:?} has no value; a header is KEY=VALUE, and --json takes any name with a null value"
        )));
    }
    let client = remote.client().await?;
    feed::require_readable(client.env(), &args.files).await?;
    let has_keys = args.json || args.key_separator.is_some() || args.input.key_column.is_some();
    let needs_types = matches!(args.input.format, InputFormat::Csv | InputFormat::Tsv);
    let (encoders, types) = args.schemas.encoders(&args.topic, has_keys, needs_types, remote).await?;
    let acks = match args.acks {
        AcksArg::None => Acks::None,
        AcksArg::Leader => Acks::Leader,
        AcksArg::All => Acks::All,
    };
    let options = ProducerOptions {
        stops_at_failure: true,
        acks,
        compression: Compression::of(args.codec),
        batch_bytes_max: args.batch_bytes,
        linger: Some(LINGER),
        ..ProducerOptions::default()
    };
    let shows_progress = std::io::stderr().is_terminal() && !args.quiet && !std::io::stdin().is_terminal();
    let failures = FailureReporter {
        files: args.files.clone(),
        has_progress_line: shows_progress,
        prints_hints: !args.quiet,
    };
    let delivery_failures = failures.clone();
    let producer = Producer::start(client.clone(), options, move |delivery| {
        if let (Some(first), Err(error)) = (delivery.records.first(), delivery.outcome) {
            delivery_failures.report(*first, delivery.records.len(), error);
        }
    })
    .await?;
    let format = LineFormat {
        key_separator: args.key_separator.clone().map(|separator| separator.0),
        empty_is_null: args.empty_is_null,
        json: args.json,
        headers: args.headers.clone(),
        encoders,
    };
    let settings = ReadSettings {
        input: args.input.clone(),
        delimiter: args.delimiter.0.clone(),
        format,
        types,
        reporter: failures,
    };
    // Plain records only have their topic looked up in the registry, so they need not settle which one is meant.
    let external = args.schemas.registry.external_client(remote).await.ok().flatten();
    let registry = external.unwrap_or_else(|| RegistryClient::of_cluster(client.apart()));
    let mut feed = InputFeeder::new(client, producer, registry, &settings, &args);
    let mut signals = Signals::new()?;
    let read_result = feed.read_all(&args.files, &mut signals).await;
    let (summary, took) = tokio::select! { biased;
        _ = signals.next() => {
            return Err(CliError::failed("stopped by a signal; what was read last may not be written"));
        }
        finished = feed.finish() => finished?,
    };
    // If the command failed before it sent any record, print only the error.
    if !args.quiet && (read_result.is_ok() || summary.records > 0) {
        print_stderr(format_summary(&summary, &args.topic, took));
    }
    if summary.failed == 0 {
        return read_result;
    }
    let failure = CliError::failed(format!(
        "{} sent, {} failed",
        plural(summary.records as usize, "record"),
        summary.failed
    ));
    match read_result {
        Ok(()) => Err(failure),
        Err(error) => {
            print_stderr(failure);
            Err(error)
        }
    }
}

fn format_summary(summary: &Summary, topic: &str, took: Duration) -> String {
    let seconds = took.as_secs_f64().max(0.001);
    let rate = summary.records as f64 / seconds;
    let records = plural(summary.records as usize, "record");
    format!("{records} to {topic}, {} bytes in batches, {seconds:.2} s, {rate:.0} records/s", summary.bytes)
}
