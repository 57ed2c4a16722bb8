//! `klamm schema import`: copies another registry into this one, and reports the result.

use std::{
    path::PathBuf,
    pin::pin,
    sync::atomic::{AtomicBool, Ordering},
};

use clap::Args;
use klamm_registry_client::{Import, RegistryClient, Report};
use serde_json::json;

use crate::cli::{
    CliError,
    listing::{OutputArgs, OutputFormat, print, print_json},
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
    /// Only report what would be copied
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    list: OutputArgs,
}

pub(super) async fn run(args: ImportArgs, target: &RegistryClient) -> Result<(), CliError> {
    let source = registry::client_for_url(&args.url, args.source_ca).await?;
    let import = Import::prepare(&source, target).await?;
    let report = if args.dry_run { import.preview() } else { run_import(&import).await? };
    let Report { copied, present, deleted, configs, conflicts, failures, notes } = &report;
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
