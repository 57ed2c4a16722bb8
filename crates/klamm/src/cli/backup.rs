//! `klamm backup create|list|verify|prune` and `klamm restore`. `klamm-backup` does the work.

use std::{
    fmt::Display,
    io::{self, IsTerminal as _, Write as _},
    path::{Path, PathBuf},
    pin::pin,
    time::Duration,
};

use clap::{ArgGroup, Args, Subcommand};
use klamm_backup::{
    Archive, CreateOptions, EncryptionKey, InvalidEncryptionKey, Progress, PrunePolicy, RestoreOptions,
    Summary, TopicChoice, TopicRestoreOptions,
};
use klamm_env::{OpenMode, Umask};
use klamm_node::{Env, config::Kind};
use serde_json::{Value, json};

use super::{
    CliError, ConnectionArgs, InvalidValue, datetime,
    listing::{OutputArgs, OutputFormat, OutputTable, print, print_json},
    say::{plural, print_stderr},
    units,
};

/// The interval at which new notes and the progress are polled.
const PROGRESS_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// If standard error is not a terminal, progress is printed once in this many ticks. A terminal is updated on every tick.
const POLLS_PER_LOG_LINE: u64 = 10;
/// The size limit of a key file. A larger file is rejected as an invalid key.
const KEY_FILE_BYTES_MAX: usize = 4096;

/// The subcommands of `klamm backup`.
#[derive(Debug, Subcommand)]
pub(crate) enum BackupCommand {
    /// Back up a running cluster; only what the location lacks is copied
    #[command(after_help = "\
Examples:
  klamm backup create backups                    into a directory
  klamm backup create backups -o json
  klamm backup create s3://bucket/prefix         into an object store

A backup holds records, committed offsets, schemas, configurations, users, ACLs, quotas, and SQL's tables and views.
It has the users' salted passwords, and is encrypted only with --encryption-key-file.")]
    Create {
        #[command(flatten)]
        archive: ArchiveArgs,
        /// Back up only this topic, while others may be offline; can be repeated
        #[arg(long = "topic", value_name = "NAME")]
        topics: Vec<String>,
        /// Succeed although the backup lacks rows that only Iceberg tables still have
        #[arg(long)]
        without_iceberg: bool,
        /// Share the parts of earlier backups without reading them
        #[arg(long)]
        no_verify: bool,
    },
    /// List the backups at a location
    #[command(after_help = "\
Examples:
  klamm backup list backups")]
    List {
        #[command(flatten)]
        location: LocationArgs,
        #[command(flatten)]
        list: OutputArgs,
    },
    /// Read a backup, and compare it with its checksums
    #[command(after_help = "\
Examples:
  klamm backup verify backups                    the newest backup")]
    Verify {
        #[command(flatten)]
        archive: ArchiveArgs,
        /// The backup [default: the newest]
        #[arg(long, value_name = "ID")]
        backup: Option<String>,
    },
    /// Delete old backups, and the parts that only they have
    #[command(after_help = "\
A backup stays if either flag keeps it. The newest backup of each cluster always stays.

Examples:
  klamm backup prune backups --keep-last 7
  klamm backup prune backups --keep-within 30d --dry-run")]
    Prune(PruneArgs),
}

/// The arguments of `klamm backup prune`, which choose the backups to keep.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("keep").required(true).multiple(true)))]
pub(crate) struct PruneArgs {
    #[command(flatten)]
    location: LocationArgs,
    /// Keep this many of the newest backups of each cluster
    #[arg(long, value_name = "COUNT", group = "keep", value_parser = clap::value_parser!(u32).range(1..))]
    keep_last: Option<u32>,
    /// Keep the backups that are at most this much older than the newest, such as 12h or 30d
    #[arg(long, value_name = "DURATION", group = "keep", value_parser = parse_keep_within)]
    keep_within: Option<Duration>,
    /// Only show what would be deleted
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    list: OutputArgs,
}

/// Parses the value of `--keep-within`: a duration, which must have a unit.
fn parse_keep_within(text: &str) -> Result<Duration, InvalidValue> {
    let millis = units::number(Kind::Millis { min: 0, max: i64::MAX }, text)
        .filter(|_| text.trim().ends_with(char::is_alphabetic));
    millis.map(Duration::from_millis).ok_or(InvalidValue::BackupAge)
}

/// The location of the backups, and their encryption key.
#[derive(Debug, Args)]
pub(crate) struct LocationArgs {
    /// A directory, or a URL such as s3://BUCKET/PREFIX
    location: String,
    /// A file with the key of encrypted backups, from `openssl rand -hex 32`
    #[arg(long, value_name = "FILE")]
    encryption_key_file: Option<PathBuf>,
}

impl LocationArgs {
    async fn open(&self, env: &Env) -> Result<Archive, CliError> {
        let key = self.key(env).await?;
        Ok(Archive::open(env, &self.location).await.map_err(CliError::failed)?.with_key(key))
    }

    async fn open_or_create(&self, env: &Env) -> Result<Archive, CliError> {
        let key = self.key(env).await?;
        Ok(Archive::open_or_create(env, &self.location).await.map_err(CliError::failed)?.with_key(key))
    }

    async fn key(&self, env: &Env) -> Result<Option<EncryptionKey>, CliError> {
        let Some(path) = &self.encryption_key_file else { return Ok(None) };
        let failed = |cause: &dyn Display| CliError::failed(format!("{}: {cause}", path.display()));
        let bytes = read_key_file(env, path).await.map_err(|error| failed(&error))?;
        let text = klamm_text_files::decode(&bytes)
            .ok()
            .filter(|_| bytes.len() <= KEY_FILE_BYTES_MAX)
            .ok_or(InvalidEncryptionKey);
        text.and_then(|text| text.parse()).map(Some).map_err(|error| failed(&error))
    }
}

/// Reads the start of a key file, enough to detect an oversized one. A pipe such as `<(pass show backups)` is read to its end.
async fn read_key_file(env: &Env, path: &Path) -> io::Result<Vec<u8>> {
    match env.disk.open(path, OpenMode::Read).await?.read_at(0, KEY_FILE_BYTES_MAX + 1).await {
        Err(error) if error.kind() == io::ErrorKind::NotSeekable => env.disk.read_input(path).await,
        bytes => Ok(bytes?.to_vec()),
    }
}

/// The location and output options that `create`, `verify` and `restore` share.
#[derive(Debug, Args)]
pub(crate) struct ArchiveArgs {
    #[command(flatten)]
    location: LocationArgs,
    /// Do not print progress on standard error
    #[arg(short, long)]
    quiet: bool,
    #[command(flatten)]
    list: OutputArgs,
}

/// The arguments of `klamm restore`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  klamm restore backups                          the newest backup in a directory
  klamm restore backups --no-retention           and keep its records for good
  klamm restore s3://bucket/prefix
  klamm restore backups --topic orders=orders-old --until 2026-11-21T10:00

Without --topic, the cluster must be new; its stores and its number of brokers may differ from the original's.
It serves no clients until the restore is complete. With --topic, only those topics wait.
If the command is interrupted, run it again.")]
pub(crate) struct RestoreArgs {
    #[command(flatten)]
    archive: ArchiveArgs,
    /// The backup [default: the newest]
    #[arg(long, value_name = "ID")]
    backup: Option<String>,
    /// Restore only this topic, into a running cluster, under its own name or a new one; repeatable
    #[arg(short, long, value_name = "NAME[=NEW]", value_parser = parse_topic_choice)]
    topic: Vec<TopicChoice>,
    /// Restore only the records before this time, such as 2026-11-21T10:00; UTC unless it has a zone
    #[arg(long, value_name = "TIME", requires = "topic", value_parser = parse_restore_time)]
    until: Option<i64>,
    /// Leave out SQL's tables and views
    #[arg(long)]
    without_sql: bool,
    /// Keep the records' schema ids without a check, and leave the registry as it is
    #[arg(long, requires = "topic")]
    without_schemas: bool,
    /// Leave out the groups' offsets
    #[arg(long, requires = "topic")]
    without_offsets: bool,
    /// Set retention.ms and retention.bytes of all topics to -1
    #[arg(long)]
    no_retention: bool,
    /// Check each part only as it is imported, and not the whole backup first
    #[arg(long)]
    no_verify: bool,
}

fn parse_topic_choice(text: &str) -> Result<TopicChoice, InvalidValue> {
    let (source, target) = text.split_once('=').unwrap_or((text, text));
    if source.is_empty() || target.is_empty() {
        return Err(InvalidValue::RestoreTopic);
    }
    Ok(TopicChoice { source: source.to_owned(), target: target.to_owned() })
}

fn parse_restore_time(text: &str) -> Result<i64, InvalidValue> {
    datetime::parse(text).ok_or(InvalidValue::RestoreTime)
}

/// Runs `klamm backup`.
pub(super) async fn run(command: BackupCommand, remote: &ConnectionArgs) -> Result<(), CliError> {
    let (env, progress) = (Env::os(), Progress::default());
    match command {
        BackupCommand::Create { archive: args, topics, without_iceberg, no_verify } => {
            let (options, token) = remote.tested_settings().await?;
            // The archive contains salted passwords, so only its owner may read the files.
            Umask::PRIVATE.apply();
            let archive = args.location.open_or_create(&env).await?;
            let choices = CreateOptions { topics: topics.into_iter().collect(), without_iceberg, no_verify };
            let work = Box::pin(klamm_backup::create(env, options, token, &archive, choices, &progress));
            let summary = await_with_progress(work, &progress, args.quiet).await?;
            let line = format!(
                "created {}, of which {} were copied",
                format_summary(&summary),
                format_mib(summary.copied_bytes)
            );
            print_summary(&line, &summary, &progress, &args.list)
        }
        BackupCommand::List { location, list: args } => list(&location.open(&env).await?, &args).await,
        BackupCommand::Prune(args) => Box::pin(prune(&env, args)).await,
        BackupCommand::Verify { archive: args, backup } => {
            let archive = args.location.open(&env).await?;
            let work = Box::pin(klamm_backup::verify(&archive, backup.as_deref(), &progress));
            let summary = await_with_progress(work, &progress, args.quiet).await?;
            print_summary(&format!("verified {}", format_summary(&summary)), &summary, &progress, &args.list)
        }
    }
}

async fn prune(env: &Env, args: PruneArgs) -> Result<(), CliError> {
    let PruneArgs { location, keep_last, keep_within, dry_run, list } = args;
    let archive = location.open(env).await?;
    let policy = PrunePolicy { keep_last: keep_last.unwrap_or(1) as usize, keep_within, dry_run };
    // Pruning rewrites manifests, which contain salted passwords, so only their owner may read them.
    Umask::PRIVATE.apply();
    let pruned = klamm_backup::prune(&archive, &policy).await.map_err(CliError::failed)?;
    if list.output == OutputFormat::Json {
        return print_json(&json!(pruned));
    }
    let verb = if dry_run { "would delete" } else { "deleted" };
    for id in &pruned.deleted {
        print(&format!("{verb} backup {id}\n"))?;
    }
    let (deleted, freed) = (plural(pruned.deleted.len(), "backup"), format_mib(pruned.freed_bytes));
    print(&format!("{verb} {deleted} and {freed}; {} left\n", pruned.kept))
}

/// Runs `klamm restore`.
pub(super) async fn restore(args: RestoreArgs, remote: &ConnectionArgs) -> Result<(), CliError> {
    let RestoreArgs { without_schemas, without_offsets, .. } = args;
    let RestoreArgs {
        archive: args, backup, topic: topics, until, without_sql, no_retention, no_verify, ..
    } = args;
    let restore_options = RestoreOptions { backup, without_sql, no_retention, no_verify };
    let (env, progress) = (Env::os(), Progress::default());
    let (options, token) = remote.tested_settings().await?;
    let archive = args.location.open(&env).await?;
    let summary = if topics.is_empty() {
        let work =
            Box::pin(klamm_backup::restore(env, options, token, &archive, &restore_options, &progress));
        await_with_progress(work, &progress, args.quiet).await?
    } else {
        let restore_options = TopicRestoreOptions {
            topics,
            until_ms: until,
            without_schemas,
            without_offsets,
            common: restore_options,
        };
        let work = Box::pin(klamm_backup::restore_topics(
            env,
            options,
            token,
            &archive,
            &restore_options,
            &progress,
        ));
        await_with_progress(work, &progress, args.quiet).await?
    };
    print_summary(&format!("restored {}", format_summary(&summary)), &summary, &progress, &args.list)
}

/// Lists the readable backups, and then fails if any backup is unreadable.
async fn list(archive: &Archive, args: &OutputArgs) -> Result<(), CliError> {
    let mut listing = OutputTable::new(&["id", "cluster", "topics", "groups", "size", "copied"]);
    let (mut summaries, mut errors) = (Vec::new(), Vec::new());
    for (id, summary) in archive.list().await.map_err(CliError::failed)? {
        match summary {
            Ok(one) => {
                let (size, copied) = (format_mib(one.bytes), format_mib(one.copied_bytes));
                listing.push(vec![
                    json!(id),
                    json!(one.cluster),
                    json!(one.topics),
                    json!(one.groups),
                    json!(size),
                    json!(copied),
                ]);
                summaries.push(one);
            }
            Err(error) => errors.push(format!("{id}: {error}")),
        }
    }
    match args.output {
        OutputFormat::Table => listing.print(args)?,
        OutputFormat::Json => print_json(&json!(summaries))?,
    }
    if errors.is_empty() { Ok(()) } else { Err(CliError::failed(errors.join("\n"))) }
}

/// Awaits a backup, verification or restore, and meanwhile prints its notes and progress on standard error.
async fn await_with_progress(
    work: impl Future<Output = klamm_backup::Result<Summary>>,
    progress: &Progress,
    quiet: bool,
) -> Result<Summary, CliError> {
    let is_terminal = std::io::stderr().is_terminal();
    let (mut work, mut printed_notes, mut ticks) = (pin!(work), 0, 0_u64);
    loop {
        let outcome = tokio::time::timeout(PROGRESS_POLL_INTERVAL, work.as_mut()).await;
        if is_terminal && !quiet {
            // Erase the previous progress line.
            let _ = write!(std::io::stderr(), "\r\x1b[K");
        }
        for note in progress.notes(printed_notes) {
            print_stderr(format_args!("note: {}", note.replace(char::is_control, "\u{fffd}")));
            printed_notes += 1;
        }
        if let Ok(outcome) = outcome {
            return outcome.map_err(CliError::failed);
        }
        ticks += 1;
        let (phase, done, total) = progress.current();
        if !quiet && !phase.is_empty() && (is_terminal || ticks.is_multiple_of(POLLS_PER_LOG_LINE)) {
            let of = total.map_or_else(String::new, |total| format!(" of {}", format_mib(total)));
            let end = if is_terminal { "" } else { "\n" };
            let _ = write!(std::io::stderr(), "progress: {phase}, {}{of}{end}", format_mib(done));
        }
    }
}

fn print_summary(
    line: &str,
    summary: &Summary,
    progress: &Progress,
    args: &OutputArgs,
) -> Result<(), CliError> {
    if args.output == OutputFormat::Table {
        return print(&format!("{line}\n"));
    }
    let mut value: Value = json!(summary);
    value["notes"] = json!(progress.notes(0));
    print_json(&value)
}

fn format_summary(summary: &Summary) -> String {
    let (topics, groups) = (plural(summary.topics, "topic"), plural(summary.groups, "group"));
    let sql = match summary.sql_entries {
        0 => String::new(),
        entries => format!(", {}", plural(entries, "SQL table")),
    };
    let schemas = match summary.schemas {
        0 => String::new(),
        count => format!(", {}", plural(count as usize, "schema")),
    };
    format!("backup {}: {topics}, {groups}{schemas}{sql}, {}", summary.id, format_mib(summary.bytes))
}

fn format_mib(bytes: u64) -> String {
    format!("{:.1} MiB", bytes as f64 / f64::from(1_u32 << 20))
}
