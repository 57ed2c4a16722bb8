//! `klamm storage`: checks the stores, measures their cost, and salvages damaged ones.

mod cost;
mod estimate;

use clap::{Args, Subcommand};
use klamm_node::{Env, storage};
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

The stores are those that `klamm serve` would use. A broker may be running, unless its records are in a directory. The exit code
is 1 if a store, journal, snapshot, partition or segment that the metadata names is MISSING. LEFT OVER are blobs that a broker
did not finish before it was killed. A broker removes them after klamm.sweep.grace.ms.")]
    Check(Box<CheckArgs>),
    /// Measure what records cost in an object store, or estimate a running cluster's monthly cost
    Cost(cost::CostArgs),
    /// Let brokers with a damaged data directory or remote store start again, by giving up the damaged data
    #[command(after_help = "\
Stop all brokers first, and give the flags that name their stores. The command verifies all data, prints what is lost, and asks before
it changes anything. It deletes nothing. See docs/operate/recovery.md.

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
            "{first} is missing ({} in all); restore it from a backup or a version of the store, and find out what \
             deletes from the store. docs/operate/recovery.md has the other ways",
            missing.len()
        ))),
    }
}
