//! `klamm storage`: checks the stores, measures their cost, and salvages a damaged data directory.

mod cost;
mod estimate;

use clap::{Args, Subcommand};
use klamm::{Env, storage};
use serde_json::json;

use super::{
    CliError, ConnectionArgs, ServeArgs,
    listing::{OutputArgs, OutputTable},
    recovery::{self, RepairArgs},
};

/// The subcommands of `klamm storage`.
#[derive(Debug, Subcommand)]
pub(crate) enum StorageCommand {
    /// Check the stores for missing and left over blobs
    #[command(after_help = "\
Examples:
  klamm storage check --store s3://bucket/prefix
  klamm storage check --config klamm.toml -o json

The stores are those that `klamm serve` would use. A broker may be running, unless its records are in a directory. MISSING are
blobs that a checkpoint references and that are gone: their records are lost, and the exit code is 1. LEFT OVER are blobs that
a broker did not finish before it was killed. A broker removes them about a minute after its start.")]
    Check(Box<CheckArgs>),
    /// Measure what records cost in an object store, or estimate a running cluster's monthly cost
    Cost(cost::CostArgs),
    /// Let a single broker with a damaged data directory start again, by giving up the damaged data
    #[command(after_help = "\
Stop the broker first, and give the flags that name its directories. The command verifies every file, prints what is lost, and asks before
it changes anything. The damaged files are kept. See docs/operate/recovery.md.

Examples:
  klamm storage salvage --data /data --dry-run      only show what is lost
  klamm storage salvage --data /data --yes          do not ask")]
    Salvage(Box<RepairArgs>),
}

/// The arguments of `klamm storage check`.
#[derive(Debug, Args)]
pub(crate) struct CheckArgs {
    #[command(flatten)]
    serve: ServeArgs,
    #[command(flatten)]
    list: OutputArgs,
}

/// Runs `klamm storage`.
pub(super) async fn run(command: StorageCommand, remote: &ConnectionArgs) -> Result<(), CliError> {
    match command {
        StorageCommand::Check(args) => check(*args).await,
        StorageCommand::Cost(args) if args.cluster => Box::pin(estimate::run(remote, &args.list)).await,
        StorageCommand::Cost(args) => cost::run(args).await,
        StorageCommand::Salvage(args) => Box::pin(recovery::salvage(&args)).await,
    }
}

async fn check(args: CheckArgs) -> Result<(), CliError> {
    let env = Env::os();
    let config = args.serve.configure(&*env.disk).await?.0;
    let reports = storage::check(&config, &env).await.map_err(CliError::failed)?;
    let mut listing =
        OutputTable::new(&["shard", "holds", "entries", "segments", "bytes", "missing", "left over"]);
    let mut missing = Vec::new();
    for report in reports {
        let found = report.storage;
        let (lost, left) = (found.missing.len(), found.left_over.len());
        let numbers =
            [json!(report.entries), json!(found.segments), json!(found.bytes), json!(lost), json!(left)];
        listing.push([json!(report.shard), json!(report.holds)].into_iter().chain(numbers).collect());
        missing.extend(found.missing);
    }
    listing.print(&args.list)?;
    match missing.first() {
        None => Ok(()),
        Some(first) => Err(CliError::failed(format!(
            "{} blobs are missing, the first is {first}; restore them from a backup or a version of the store, and find out what \
             deletes from it",
            missing.len()
        ))),
    }
}
