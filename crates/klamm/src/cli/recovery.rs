//! `klamm storage salvage` and `klamm cluster recover`: print the report, prompt for confirmation, and apply the repair.

use std::io::{IsTerminal as _, Write as _};

use clap::Args;
use klamm_node::{
    Env,
    recovery::{self, Repair},
};

use super::{CliError, ServeArgs, listing::print, say::print_stderr};

/// The arguments of both repair commands: the broker's configuration, which locates its data, and the confirmation flags.
#[derive(Debug, Args)]
pub(crate) struct RepairArgs {
    /// Accept the losses without being asked
    #[arg(long)]
    yes: bool,
    /// Only print the report
    #[arg(long, conflicts_with = "yes")]
    dry_run: bool,
    #[command(flatten)]
    serve: ServeArgs,
}

/// Runs `klamm storage salvage`.
pub(super) async fn salvage(args: &RepairArgs) -> Result<(), CliError> {
    let env = Env::os();
    let config = args.serve.configure(&*env.disk).await?.0;
    match recovery::salvage(&config, &env).await.map_err(CliError::failed)? {
        Some(repair) => confirm_and_apply(repair, args, "salvaged").await,
        None => print("nothing to salvage\n"),
    }
}

/// Runs `klamm cluster recover`.
pub(super) async fn recover(args: &RepairArgs) -> Result<(), CliError> {
    let env = Env::os();
    let config = args.serve.configure(&*env.disk).await?.0;
    match recovery::recover(&config, &env).await.map_err(CliError::failed)? {
        Some(repair) => confirm_and_apply(repair, args, "recovered").await,
        None => print("nothing to recover: this is the only disk of its cluster\n"),
    }
}

async fn confirm_and_apply(repair: Repair, args: &RepairArgs, past_tense: &str) -> Result<(), CliError> {
    // A closed pipe normally exits with 0, but here it must not look like a successful repair.
    print(&repair.report().to_string())
        .map_err(|_| CliError::failed("nothing was changed: the report can't be written"))?;
    if args.dry_run {
        print_stderr("nothing was changed: this was a dry run");
        return Ok(());
    }
    if !args.yes {
        confirm()?;
    }
    let report_path = Box::pin(repair.apply()).await.map_err(CliError::failed)?;
    print(&format!("{past_tense}; the broker can start. This report is in {}\n", report_path.display()))
}

pub(super) fn confirm() -> Result<(), CliError> {
    let input = std::io::stdin();
    if !input.is_terminal() {
        return Err(CliError::failed("nothing was changed; add --yes to accept these losses"));
    }
    let _ = write!(std::io::stderr(), "Type yes to accept these losses: ");
    let mut answer = String::new();
    input
        .read_line(&mut answer)
        .map_err(|error| CliError::failed(format!("can't read the answer: {error}")))?;
    if answer.trim() == "yes" { Ok(()) } else { Err(CliError::failed("nothing was changed")) }
}
