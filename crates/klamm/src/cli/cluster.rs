//! `klamm cluster`: shows the brokers and their shards, and changes the cluster.

mod balance;
mod change;
mod check;
mod operations;
mod preview;
mod recover;
mod served;
mod upgrade;

use clap::{Args, Subcommand};
use klamm_client::{Client, ConfigChange, ConfigOwner};
use klamm_text_files::printable;
use serde_json::json;

use self::served::{ServedShard, served_shards};
use super::{
    CliError, ConnectionArgs,
    listing::{OutputArgs, OutputTable, print},
    say::print_stderr,
};

const CONTROLLER_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(2);

/// The subcommands of `klamm cluster`.
#[derive(Debug, Subcommand)]
pub(crate) enum ClusterCommand {
    /// Show the cluster's health, and whether all partitions have a leader
    #[command(after_help = "\
Unless the cluster is healthy, the command names each problem and the topics that take no writes, and exits with 1. The health needs
Describe on the cluster. Without it, only partitions without a leader count.

Examples:
  klamm cluster status
  klamm cluster status -o json")]
    Status {
        #[command(flatten)]
        list: OutputArgs,
    },
    /// Show the brokers, and how many partitions each leads
    #[command(after_help = "\
Examples:
  klamm cluster brokers
  klamm cluster brokers -o json")]
    Brokers {
        #[command(flatten)]
        list: OutputArgs,
    },
    /// Show the shards: what they hold, and which broker serves them
    #[command(after_help = "\
A shard has a journal of its own, and moves between brokers as a whole.

Examples:
  klamm cluster shards")]
    Shards {
        #[command(flatten)]
        list: OutputArgs,
    },
    /// Read all stored records, and report those that are lost or damaged
    #[command(after_help = "\
Each partition's leader reads it, and repairs what another copy still has. The command exits with 1 if it finds anything, or if a
partition can't be checked.

Examples:
  klamm cluster check
  klamm cluster check -o json")]
    Check(check::CheckArgs),
    /// Show the bytes of replicas on each disk, and the replicas that are moving
    #[command(after_help = "\
PLANNED is a disk's bytes after the moves. INCOMING lists the shards that it is receiving, and MISSING their remaining bytes.

Examples:
  klamm cluster disks
  klamm cluster disks -o json")]
    Disks {
        #[command(flatten)]
        list: OutputArgs,
    },
    /// Check whether a broker can stop now without an outage
    #[command(after_help = "\
The command exits with 1 if the other brokers could not take all writes. Each of their disks must complete one. --allow-outage accepts what
no waiting avoids, such as the outage of partitions with one replica. The command reserves nothing, so stop one broker at a time.

Examples:
  klamm cluster may-stop 2
  klamm cluster may-stop 2 --wait 600")]
    MayStop(operations::MayStopArgs),
    /// Move partitions and replicas until the brokers have equal shares
    #[command(after_help = "\
Clients are not interrupted. New brokers get a share of new topics automatically; this gives them a share of existing topics, whose records
are copied. The moves continue if the command exits.

Examples:
  klamm cluster balance --dry-run        only show what would move
  klamm cluster balance
  klamm cluster balance --cancel         stop the moves that are under way")]
    Balance(BalanceArgs),
    /// Move a broker's partitions and groups to the other brokers
    #[command(after_help = "\
Clients are not interrupted. The broker stays in the cluster, idle, until it stops or until --undo. A broker that is shut down
gracefully drains itself.

Examples:
  klamm cluster drain 2
  klamm cluster drain 2 --undo")]
    Drain {
        /// The broker's id
        broker: i32,
        /// Assign partitions and groups to the broker again
        #[arg(long)]
        undo: bool,
    },
    /// Raise the cluster's format level, once all brokers run a release that supports it
    #[command(after_help = "\
Until then, brokers can go back to the earlier release. Afterwards they can't: the level is never lowered. The command fails, and
names the brokers, if some don't support the level.

Examples:
  klamm cluster upgrade --dry-run        only check whether the level can be raised
  klamm cluster upgrade
  klamm cluster upgrade -o json")]
    Upgrade(upgrade::UpgradeArgs),
    #[command(flatten)]
    Change(change::MembershipChange),
}

/// The arguments of `klamm cluster balance`.
#[derive(Debug, Args)]
pub(crate) struct BalanceArgs {
    /// Only show what would move
    #[arg(long)]
    dry_run: bool,
    /// Do not wait for the moves
    #[arg(long)]
    no_wait: bool,
    /// Stop all moves of partitions, and those of replicas that no removal or repair needs
    #[arg(long, conflicts_with_all = ["dry_run", "no_wait"])]
    cancel: bool,
}

/// Runs `klamm cluster`.
pub(super) async fn run(command: ClusterCommand, remote: &ConnectionArgs) -> Result<(), CliError> {
    let command = match command {
        ClusterCommand::Change(change) => return change::run(change, remote).await,
        command => command,
    };
    let client = remote.client().await?;
    match command {
        ClusterCommand::Status { list } => print_status(&client, &list).await,
        ClusterCommand::Brokers { list } => list_brokers(&client, &list).await,
        ClusterCommand::Shards { list } => list_shards(&client, &list).await,
        ClusterCommand::Disks { list } => operations::list_disks(&client, &list).await,
        ClusterCommand::MayStop(args) => operations::may_stop(&client, &args).await,
        ClusterCommand::Balance(args) => Box::pin(balance::run(&client, &args)).await,
        ClusterCommand::Check(args) => Box::pin(check::run(&client, &args)).await,
        ClusterCommand::Upgrade(args) => upgrade::run(&client, &args).await,
        ClusterCommand::Change(_) => unreachable!("it needs no client"),
        ClusterCommand::Drain { broker, undo } => {
            let change = ConfigChange::Set("klamm.broker.drain".to_owned(), (!undo).to_string());
            client.alter_configs(&ConfigOwner::Broker(broker), &[change]).await?;
            print(&match undo {
                true => format!("broker {broker} gets partitions and groups again\n"),
                false => format!("broker {broker} gives its partitions and groups to the others\n"),
            })
        }
    }
}

async fn print_status(client: &Client, args: &OutputArgs) -> Result<(), CliError> {
    let mut topics = client.topics().await?;
    topics.retain(|topic| !topic.internal);
    let metadata = client.refresh(Some(&[]), false).await?;
    let partitions: Vec<_> = topics.iter().flat_map(|topic| &topic.partitions).collect();
    let columns =
        ["cluster", "controller", "brokers", "topics", "partitions", "leaderless", "moving", "health"];
    let leaderless =
        topics.iter().filter(|topic| topic.partitions.iter().any(|partition| partition.leader < 0));
    let leaderless = Vec::from_iter(leaderless.map(|topic| topic.name.clone()));
    let health = operations::health(client).await?;
    // Only the controller knows that, and an unhealthy cluster may have none.
    let moving = match health.as_ref().is_some_and(|health| !health.problems.is_empty()) {
        true => {
            tokio::time::timeout(CONTROLLER_TIMEOUT, client.reassignments()).await.ok().and_then(Result::ok)
        }
        false => Some(client.reassignments().await?),
    };
    let mut listing = OutputTable::new(&columns);
    listing.push(vec![
        json!(metadata.cluster_id),
        json!(metadata.controller),
        json!(metadata.brokers.len()),
        json!(topics.len()),
        json!(partitions.len()),
        json!(partitions.iter().filter(|partition| partition.leader < 0).count()),
        json!(moving),
        json!(health.as_ref().map(|health| &health.status)),
    ]);
    listing.print(args)?;
    let (problems, affected) =
        health.map_or((Vec::new(), leaderless), |health| (health.problems, health.affected_topics));
    problems.iter().for_each(|problem| print_stderr(printable(problem)));
    match (&problems[..], &affected[..]) {
        ([], []) => Ok(()),
        (_, []) => Err(CliError::failed("the cluster is not healthy")),
        _ => Err(CliError::failed(format!(
            "these topics have partitions that take no writes: {}",
            affected.join(", ")
        ))),
    }
}

async fn list_brokers(client: &Client, args: &OutputArgs) -> Result<(), CliError> {
    let mut topics = client.topics().await?;
    topics.retain(|topic| !topic.internal);
    let metadata = client.refresh(Some(&[]), false).await?;
    let mut listing = OutputTable::new(&["broker", "address", "rack", "controller", "leads", "shards"]);
    for broker in metadata.brokers.values() {
        let leads = topics
            .iter()
            .flat_map(|topic| &topic.partitions)
            .filter(|partition| partition.leader == broker.id);
        let shards = served_shards(client, broker.id).await;
        listing.push(vec![
            json!(broker.id),
            json!(broker.address),
            json!(broker.rack),
            json!(broker.id == metadata.controller),
            json!(leads.count()),
            json!(shards.map(|all| all.iter().map(|shard| shard.id).collect::<Vec<_>>())),
        ]);
    }
    listing.print(args)
}

async fn list_shards(client: &Client, args: &OutputArgs) -> Result<(), CliError> {
    let metadata = client.refresh(Some(&[]), false).await?;
    let mut all = Vec::new();
    for broker in metadata.brokers.keys() {
        all.extend(
            served_shards(client, *broker)
                .await
                .into_iter()
                .flatten()
                .map(|shard| (shard.id, *broker, shard)),
        );
    }
    if all.is_empty() {
        print_stderr("no broker reports shards: only Klamm brokers with replicated or shared stores do");
    }
    all.sort_by_key(|(id, broker, _)| (*id, *broker));
    let mut listing = OutputTable::new(&["shard", "holds", "count", "broker"]);
    for (id, broker, ServedShard { contents, count, .. }) in all {
        listing.push(vec![json!(id), json!(contents), json!(count), json!(broker)]);
    }
    listing.print(args)
}
