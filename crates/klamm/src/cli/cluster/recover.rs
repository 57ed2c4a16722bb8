//! `klamm cluster recover-shards`: reports what the lost disks may have taken along, and restarts their shards from the surviving replicas.

use chrono::DateTime;
use clap::Args;
use klamm_model::{BrokerId, ShardId};
use klamm_store_raft::{Operator, RecoveryPlan};

use super::preview::{DRY_RUN, contents, section};
use crate::cli::{
    CliError,
    listing::print,
    recovery::confirm,
    say::{plural, print_stderr},
};

/// The arguments of `klamm cluster recover-shards`.
#[derive(Debug, Args)]
pub(crate) struct RecoverShardsArgs {
    /// The ids of all brokers whose disks are lost for good
    #[arg(required = true, value_name = "BROKER")]
    brokers: Vec<BrokerId>,
    /// Accept the losses without being asked
    #[arg(long)]
    yes: bool,
    /// Only print the report
    #[arg(long, conflicts_with = "yes")]
    dry_run: bool,
}

pub(super) async fn run(operator: &Operator, args: &RecoverShardsArgs) -> Result<(), CliError> {
    let incomplete =
        |error| CliError::failed(format!("the recovery is not complete, so run this command again: {error}"));
    let (mut plan, mut recovered) =
        (operator.plan_recovery(&args.brokers).await.map_err(CliError::failed)?, 0);
    if !plan.is_needed() {
        if !plan.lost.is_empty() {
            return Err(CliError::failed(
                "every shard has a quorum, so replace each lost disk with `klamm cluster replace-disk`",
            ));
        } else if !args.dry_run {
            // An interrupted run may have left its last step.
            operator.recover(&[], &[]).await.map_err(incomplete)?;
        }
        return print("nothing to recover: every shard has a quorum\n");
    }
    while plan.is_needed() {
        // A closed pipe normally exits with 0, but here it must not look like a recovery.
        print(&report(&plan)).map_err(|_| CliError::failed("the report can't be written"))?;
        if args.dry_run {
            print_stderr(DRY_RUN);
            return Ok(());
        }
        if !args.yes {
            confirm()?;
        }
        operator.recover(&args.brokers, &plan.emptied()).await.map_err(incomplete)?;
        recovered += plan.shards.len();
        plan = operator.plan_recovery(&args.brokers).await.map_err(incomplete)?;
    }
    print(&format!(
        "recovered {}; start the lost brokers with empty data directories, and restart the clients\n",
        plural(recovered, "shard")
    ))
}

/// Fails if the broker has its disk, or a shard has no quorum, so that a new disk could not copy it.
pub(super) async fn check_replacement(operator: &Operator, broker: BrokerId) -> Result<(), CliError> {
    // Without a response, as from release 0.1.4, the replacement goes on: at worst it waits.
    let Ok((shards, silent)) = operator.shards_without_quorum().await else { return Ok(()) };
    if !silent.contains(&broker) {
        return Err(CliError::failed(format!(
            "broker {broker} runs, and has its disk; use `klamm cluster remove` instead"
        )));
    } else if shards.is_empty() {
        return Ok(());
    }
    let silent = Vec::from_iter(silent.iter().map(BrokerId::to_string)).join(" ");
    Err(CliError::failed(format!(
        "the shards {shards:?} have no quorum. Start the brokers that still have their disks. If those of all silent ones are lost \
         for good: klamm cluster recover-shards {silent}"
    )))
}

fn report(RecoveryPlan { lost, shards }: &RecoveryPlan) -> String {
    let emptied = shards.iter().filter(|shard| shard.survivor.is_none()).map(|shard| &shard.facts);
    let at_risk = shards.iter().filter_map(|shard| Some((&shard.facts, shard.survivor?))).flat_map(
        |(facts, (broker, last_ms))| {
            let time = DateTime::from_timestamp_millis(last_ms.cast_signed()).unwrap_or_default().naive_utc();
            let state = match facts.in_sync.as_ref().map(|in_sync| in_sync.contains(&broker)) {
                Some(true) => ", which was in sync at the last report",
                Some(false) => ", which was behind",
                None => ", which may have been behind",
            };
            let heading = format!(
                "shard {}: what was written after {time} UTC, the end of broker {broker}'s replica{state}",
                facts.id
            );
            let metadata = (facts.id == ShardId::CLUSTER.0)
                .then(|| "topics, configurations, schemas, users, ACLs and quotas".to_owned());
            [heading]
                .into_iter()
                .chain(metadata.into_iter().chain(contents([facts])).map(|line| format!("  {line}")))
        },
    );
    let removed =
        lost.iter().map(|broker| format!("the disk of broker {broker} is removed, and refused from now on"));
    let changes =
        removed.chain(["each recovered shard has one copy, until other disks have copied it".to_owned()]);
    [
        section("Lost with all their replicas, and empty afterwards", &contents(emptied)),
        section("May be lost; those offsets will be assigned again", &Vec::from_iter(at_risk)),
        section("Changes", &Vec::from_iter(changes)),
    ]
    .concat()
}
