//! `klamm topic copy` and `klamm topic redrive`.

use std::{path::PathBuf, pin::pin};

use clap::Args;
use klamm_client::{Client, Codec, Compression, Filter};
use klamm_copy::{Copier, CopyError, Destination, Job, Placement, Progress};
use klamm_text_files::printable;

use crate::cli::{
    CliError, ConnectionArgs, InvalidValue,
    choices::{ChoiceArgs, explain},
    listing::print,
    produce::parse_codec,
    progress::ProgressPoller,
    range::{BoundsArgs, StartPosition},
    registry::RegistryArgs,
    say::{plural, print_stderr},
    signals::Signals,
    target,
};

/// The flags that both commands have.
#[derive(Debug, Args)]
struct JobArgs {
    /// The partition [default: all]
    #[arg(short, long)]
    partition: Option<i32>,
    /// Where to start: beginning, OFFSET, -N (the last N), s@TIME [default: beginning]
    #[arg(short, long = "offset", value_name = "OFFSET", allow_hyphen_values = true)]
    offset: Option<StartPosition>,
    #[command(flatten)]
    bounds: BoundsArgs,
    /// Only records that match this condition, such as "header.region = 'eu' and value.total > 100"
    #[arg(short = 'w', long = "where", value_name = "CONDITION")]
    filter: Option<Filter>,
    /// How batches are compressed: none, gzip, snappy, lz4, zstd
    #[arg(short = 'z', long = "compression", value_name = "CODEC", default_value = "lz4", value_parser = parse_codec)]
    codec: Codec,
    /// The group and the transactional id that keep the progress [default: one that begins with the topic's name]
    #[arg(long)]
    name: Option<String>,
    /// Also write the records that earlier runs have written
    #[arg(long)]
    again: bool,
    /// Only count the records
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    choices: ChoiceArgs,
    #[command(flatten)]
    registry: RegistryArgs,
}

/// The arguments of `klamm topic copy`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  klamm topic copy orders orders-v2                              creates orders-v2 if it is missing
  klamm topic copy orders recent --since 2h --where \"header.region = 'eu'\"
  klamm topic copy orders orders -p 0 -o 100 --until-offset 200  a replay
  klamm topic copy orders orders --to-context staging            to another cluster

The copy ends at the end that the source has now. The same command resumes it after an interruption, and later adds the new records.")]
pub(crate) struct CopyArgs {
    /// The topic to read
    source: String,
    /// The topic to write
    target: String,
    #[command(flatten)]
    job: JobArgs,
    /// Place each record by its key; as Java's producer does, unless the keys show another rule [default if the partition counts differ]
    #[arg(long)]
    by_key: bool,
    /// Keep each record's partition [default if both topics have equally many, and place keys alike]
    #[arg(long, conflicts_with_all = ["by_key", "partitioner"])]
    keep_partitions: bool,
    /// Give the records the time of the copy as their timestamp
    #[arg(long)]
    new_timestamps: bool,
    /// The context of the target
    #[arg(long, value_name = "NAME", conflicts_with_all = ["to_bootstrap", "to_command_config"])]
    to_context: Option<String>,
    /// The target's broker, without a login
    #[arg(long, value_name = "HOST:PORT")]
    to_bootstrap: Option<String>,
    /// The target's settings in a client.properties file
    #[arg(long, value_name = "FILE")]
    to_command_config: Option<PathBuf>,
    /// The target's schema registry, if it is not its cluster's own
    #[arg(long, value_name = "URL")]
    to_registry_url: Option<String>,
    /// Trust the CA certificates in this file for that registry
    #[arg(long, value_name = "FILE", requires = "to_registry_url")]
    to_registry_ca: Option<PathBuf>,
    /// Keep the records' schema ids, and change no registry
    #[arg(long, conflicts_with = "to_registry_url")]
    without_schemas: bool,
}

/// The arguments of `klamm topic redrive`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  klamm topic redrive dlq.orders --dry-run         which topics would get how many
  klamm topic redrive dlq.orders --letters 0:1     one letter, by its partition and offset
  klamm topic redrive dlq.orders                   all that have not been returned yet

The letters of share groups, Kafka Connect, Kafka Streams and Spring name their topic. Every group that reads it gets the records again.")]
pub(crate) struct RedriveArgs {
    /// The dead-letter topic; also -t or --topic
    topic: String,
    /// The topic that gets the records [default: the one that each letter names]
    #[arg(long = "to", value_name = "TOPIC")]
    target: Option<String>,
    /// Only these letters
    #[arg(long, value_name = "PARTITION:OFFSET,…", value_delimiter = ',', value_parser = parse_letter)]
    letters: Vec<(i32, i64)>,
    #[command(flatten)]
    job: JobArgs,
}

fn parse_letter(text: &str) -> Result<(i32, i64), InvalidValue> {
    let parsed = text
        .trim()
        .split_once(':')
        .and_then(|(partition, offset)| partition.parse().ok().zip(offset.parse().ok()));
    parsed.ok_or(InvalidValue::Letter)
}

impl JobArgs {
    async fn job(
        self,
        (remote, topic): (&ConnectionArgs, String),
        target: Option<Client>,
        destination: Destination,
    ) -> Result<Job, CliError> {
        self.offset.into_iter().try_for_each(StartPosition::reject_seconds)?;
        let source = remote.client().await?;
        Ok(Job {
            topic,
            range: self.bounds.range(self.partition, self.offset)?,
            filter: self.filter,
            target: target.unwrap_or_else(|| source.clone()),
            source,
            destination,
            source_registry: self.registry.external_client(remote).await?,
            target_registry: None,
            leaves_schemas: false,
            choices: self.choices.choices(),
            compression: Compression::of(self.codec),
            name: self.name,
            repeats: self.again,
            is_dry_run: self.dry_run,
        })
    }
}

async fn open(job: &Job) -> Result<Copier, CliError> {
    Box::pin(Copier::open(job.clone())).await.map_err(|error| match error {
        CopyError::OntoItself(_) => CliError::failed(format!("{error} with --again")),
        error => error.into(),
    })
}

pub(super) async fn copy(args: CopyArgs, remote: &ConnectionArgs) -> Result<(), CliError> {
    let other = ConnectionArgs::of_other_cluster(args.to_context, args.to_bootstrap, args.to_command_config);
    let written = if other.names_cluster() { &other } else { remote };
    let placement =
        args.by_key.then_some(Placement::Key).or(args.keep_partitions.then_some(Placement::Partition));
    let destination =
        Destination::Topic { name: args.target.clone(), placement, resets_timestamps: args.new_timestamps };
    let mut job = args.job.job((remote, args.source), Some(written.client().await?), destination).await?;
    if other.names_cluster() || args.to_registry_url.is_some() {
        let registry = RegistryArgs::of_other_cluster(args.to_registry_url, args.to_registry_ca);
        job.target_registry = registry.external_client(&other).await?;
    }
    job.leaves_schemas = args.without_schemas;
    target::announce(written).await?;
    let copier = open(&job).await?;
    if let Some(count) = copier.created_partitions() {
        print_stderr(format_args!("created topic {} with {}", args.target, plural(count, "partition")));
    }
    if placement.is_none() && job.choices.partitioner.is_none() && copier.placement() == Some(Placement::Key)
    {
        print_stderr(
            "the records are placed by key, because the topics place keys differently or an earlier run did so",
        );
    }
    run(copier, &job, "copied").await
}

pub(super) async fn redrive(args: RedriveArgs, remote: &ConnectionArgs) -> Result<(), CliError> {
    let destination = Destination::Origin { topic: args.target, letters: args.letters.into_iter().collect() };
    let job = args.job.job((remote, args.topic), None, destination).await?;
    target::announce(remote).await?;
    run(open(&job).await?, &job, "returned").await
}

/// Runs a job up to the end that its source has now.
async fn run(copier: Copier, job: &Job, verb: &str) -> Result<(), CliError> {
    let must_catch_up = copier.has_earlier_end() && !job.is_dry_run;
    run_once(copier, job, verb).await?;
    if !must_catch_up {
        return Ok(());
    }
    let job = Job { repeats: false, ..job.clone() };
    match open(&job).await? {
        copier if copier.progress().offsets_left == 0 => Ok(()),
        copier => run_once(copier, &job, verb).await,
    }
}

async fn run_once(mut copier: Copier, job: &Job, verb: &str) -> Result<(), CliError> {
    let earlier = copier.progress().earlier_records;
    if earlier > 0 {
        let hint = if job.repeats { "this one resumes them" } else { "--again repeats them" };
        print_stderr(format_args!("earlier runs have {verb} {}; {hint}", plural(earlier as usize, "record")));
    }
    let result = run_steps(&mut copier, job, Signals::new()?).await;
    let Progress { records, missed, .. } = copier.progress();
    let line = |(topic, count): (&String, &u64)| match job.is_dry_run {
        true => format!("{} would be {verb} to {topic}\n", plural(*count as usize, "record")),
        false => format!("{verb} {} to {topic}\n", plural(*count as usize, "record")),
    };
    let printed = match records.is_empty() {
        true if result.is_ok() && *missed == 0 => {
            print(&format!("{} has no further records in this range\n", job.topic))
        }
        _ => print(&records.iter().map(line).collect::<String>()),
    };
    match result {
        Ok(true) if *missed == 0 => printed,
        Ok(true) => {
            Err(CliError::failed(format!("{} could not be {verb}", plural(*missed as usize, "record"))))
        }
        Ok(false) => Err(CliError::failed("stopped by a signal; the same command resumes")),
        Err(error @ CopyError::Unsafe(_)) => Err(CliError::failed(explain(&error))),
        Err(error) => Err(CliError::failed(format!("{error}; the same command resumes"))),
    }
}

/// Runs the steps. Returns false if a signal has ended them. The step that is running at the first signal is still committed.
async fn run_steps(copier: &mut Copier, job: &Job, mut signals: Signals) -> Result<bool, CopyError> {
    let (mut poller, mut is_stopped) = (ProgressPoller::new(job.source.env(), None), false);
    loop {
        for warning in copier.take_warnings() {
            poller.erase();
            print_stderr(format_args!("warning: {}", printable(&warning)));
        }
        let Progress { records, offsets_done, offsets_left, .. } = copier.progress();
        if *offsets_left == 0 || is_stopped {
            return Ok(*offsets_left == 0);
        }
        let (records, percent) =
            (records.values().sum::<u64>(), offsets_done * 100 / (offsets_done + offsets_left));
        poller.show(&format!("{percent} %: {records} records, {offsets_left} offsets left"));
        let mut step = pin!(copier.step());
        loop {
            tokio::select! { biased;
                stepped = &mut step => break stepped?,
                _ = signals.next() => if std::mem::replace(&mut is_stopped, true) { return Ok(false) },
            }
        }
    }
}
