//! `klamm schema import`: copies another registry into this one, and reports the result.

use std::{
    num::NonZeroU32,
    path::PathBuf,
    pin::pin,
    sync::atomic::{AtomicBool, Ordering},
};

use clap::Args;
use klamm_node::Env;
use klamm_registry_client::{Import, ImportProgress, ImportScope, Importer, RegistryClient, Report};
use serde_json::json;

use crate::cli::{
    CliError,
    listing::{OutputArgs, OutputFormat, print, print_json},
    progress::ProgressPoller,
    registry,
    say::{plural, print_stderr},
    signals::Signals,
};

/// The arguments of `klamm schema import`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  klamm schema import http://registry.example.com:8081 --dry-run     count, and look for conflicts
  klamm schema import http://registry.example.com:8081

It copies all contexts, soft-deleted versions, references, metadata and compatibility levels. If an id or a version
means something else here, it changes nothing. Run it again after an interruption, and to fetch what is new.")]
pub(super) struct ImportArgs {
    /// The registry to copy from: http(s)://USER:PASSWORD@HOST:PORT
    url: String,
    /// Trust the CA certificates in this file for the registry to copy from
    #[arg(long, value_name = "FILE")]
    source_ca: Option<PathBuf>,
    /// Send at most this many requests per second to that registry, whose rate limit its other clients share
    #[arg(long, value_name = "N", default_value_t = Importer::DEFAULT_RATE)]
    source_rate: NonZeroU32,
    /// Only report what would be copied
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    list: OutputArgs,
}

pub(super) async fn run(args: ImportArgs, target: &RegistryClient) -> Result<(), CliError> {
    let source = registry::client_for_url(&args.url, args.source_ca).await?;
    let mut importer = Importer::new(&source, target, args.source_rate);
    let progress = importer.progress();
    let import = with_progress(&progress, importer.prepare(ImportScope::Full)).await?;
    let report =
        if args.dry_run { import.preview() } else { with_progress(&progress, run_import(&import)).await? };
    let Report { copied, present, deleted, configs, conflicts, failures, notes, .. } = &report;
    match args.list.output {
        OutputFormat::Json => print_json(&json!(report))?,
        OutputFormat::Table if conflicts.is_empty() => print(&format!(
            "{} {}, {} and {}; {} already here\n",
            if args.dry_run { "would copy" } else { "copied" },
            plural(*copied, "version"),
            plural(*deleted, "soft deletion"),
            plural(*configs, "configuration"),
            plural(*present, "version"),
        ))?,
        OutputFormat::Table => {}
    }
    notes.iter().for_each(print_stderr);
    conflicts.iter().chain(failures).for_each(|line| print_stderr(format_args!("klamm: {line}")));
    match (conflicts.len(), failures.len()) {
        (0, 0) => Ok(()),
        (0, _) => Err(CliError::failed("the import is incomplete")),
        (count, _) => Err(CliError::failed(format!(
            "{}, so nothing was changed; import before any schema is registered here",
            plural(count, "conflict")
        ))),
    }
}

/// Shows the import's progress on standard error until `work` is done.
async fn with_progress<T>(progress: &ImportProgress, work: impl Future<Output = T>) -> T {
    let (mut poller, mut work) = (ProgressPoller::new(&Env::os(), None), Box::pin(work));
    loop {
        let line = format!("progress: {progress}");
        tokio::select! { biased;
            result = &mut work => return result,
            _ = poller.wait_for_next_poll(&line) => {}
        }
    }
}

/// Runs the import. The first signal stops it gracefully, which restores the modes. The second signal stops it immediately.
async fn run_import(import: &Import) -> Result<Report, CliError> {
    let (mut signals, stop) = (Signals::new()?, AtomicBool::new(false));
    let mut running = pin!(import.run(&stop));
    loop {
        tokio::select! { biased;
            _ = signals.next() => {
                if stop.swap(true, Ordering::Relaxed) {
                    return Err(CliError::failed("stopped by a signal; a subject may be in the mode IMPORT until the import is run again"));
                }
            }
            report = &mut running => return Ok(report),
        }
    }
}
