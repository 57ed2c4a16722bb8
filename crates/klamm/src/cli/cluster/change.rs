//! `klamm cluster init`, `join`, `remove`, `replace-disk`, `recover-shards` and `recover`: membership changes of a cluster that stores everything on its
//! brokers' disks.

use std::time::Duration;

use clap::{Args, Subcommand};
use klamm_client::ErrorCode;
use klamm_env::Backoff;
use klamm_node::Env;
use klamm_store_raft::{ClusterDisk, Operator, OperatorError, ReplicaMoveProgress, Verification};
use tokio::time::sleep;

use super::{operations, preview, recover};
use crate::cli::{
    CliError, ConnectionArgs, ServeArgs,
    listing::print,
    recovery::{self, RepairArgs},
    say::{plural, print_stderr},
};

/// The time between two polls of the cluster's state.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// A wait reports its progress after this many polls, and then at intervals of `POLLS_PER_REPORT`.
const POLLS_BEFORE_REPORT: usize = 2;
const POLLS_PER_REPORT: usize = 20;
/// The maximum number of shards that a progress report lists.
const LISTED_SHARDS_MAX: usize = 5;

/// The number of times that `init` retries after an error, because the brokers may still be starting.
const INIT_RETRIES_MAX: u32 = 6;
const INIT_BACKOFF: Backoff = Backoff::fixed(Duration::from_millis(500));

/// The flags that locate the brokers' peer listeners.
#[derive(Debug, Args)]
pub(crate) struct SeedArgs {
    /// The peer addresses of some brokers of the cluster [default: cluster.seeds or cluster.brokers of the
    /// configuration, or else what the broker of -b names]
    #[arg(long, value_name = "HOST:PORT,…")]
    seeds: Option<String>,
    /// A configuration file with the seeds and the secret; also KLAMM_CONFIG
    #[arg(long, value_name = "FILE")]
    config: Option<std::path::PathBuf>,
}

/// The subcommands of `klamm cluster` that change the membership, through the brokers' peer ports.
#[derive(Debug, Subcommand)]
pub(crate) enum MembershipChange {
    /// Bootstrap a cluster from the brokers that are running
    #[command(after_help = "\
For brokers that were started with --seeds, and without --bootstrap-expect.

Examples:
  klamm cluster init --seeds a:9093 --expect 3")]
    Init {
        /// Wait until this many brokers are running
        #[arg(long, value_name = "COUNT", default_value_t = 1)]
        expect: usize,
        /// Succeed if the brokers have formed a cluster already
        #[arg(long)]
        if_not_exists: bool,
        #[command(flatten)]
        at: SeedArgs,
    },
    /// Add a waiting broker to a cluster
    #[command(after_help = "\
A broker that was started with the right --seeds joins automatically.

Examples:
  klamm cluster join d:9093 --seeds a:9093")]
    Join {
        /// The broker's peer address
        broker: String,
        #[command(flatten)]
        at: SeedArgs,
    },
    /// Decommission a broker: its data is copied to other brokers, then it stops
    #[command(after_help = "\
Clients are not interrupted. The command is refused if the other brokers could not take all writes, or lack the space. Over a shared
store, it unregisters a broker that has stopped.

Examples:
  klamm cluster remove 4 --dry-run       only show the topics whose replicas would move
  klamm cluster remove 4")]
    Remove {
        /// The broker's id
        broker: i32,
        /// Do not verify first that the other brokers have intact copies
        #[arg(long)]
        no_verify: bool,
        /// Succeed if the cluster has no such broker
        #[arg(long)]
        if_exists: bool,
        /// Remove it even if partitions then take no writes
        #[arg(long)]
        allow_outage: bool,
        /// Only show what would move, and whether the removal would be refused
        #[arg(long)]
        dry_run: bool,
        /// Stop a removal that is under way
        #[arg(long, conflicts_with_all = ["dry_run", "allow_outage", "no_verify"])]
        cancel: bool,
        #[command(flatten)]
        at: SeedArgs,
    },
    /// Let a broker that lost its disk rejoin with an empty one
    #[command(after_help = "\
Start the broker with an empty data directory, before or after this.

Examples:
  klamm cluster replace-disk 2 --dry-run      only show the topics that are copied again, or lose their only replica
  klamm cluster replace-disk 2")]
    ReplaceDisk {
        /// The broker's id
        broker: i32,
        /// Do not wait until the new disk has all its replicas
        #[arg(long)]
        no_wait: bool,
        /// Do not verify first that the other brokers have intact copies
        #[arg(long)]
        no_verify: bool,
        /// Succeed if the cluster has no such broker
        #[arg(long)]
        if_exists: bool,
        /// Only show what the disk held, and whether it can be replaced
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        at: SeedArgs,
    },
    /// Restart the shards that lost their quorum with several disks, each from its best surviving replica
    #[command(after_help = "\
The other shards go on serving. All brokers that still have their disks must run. The command prints what may be lost, and asks before it
changes anything. The lost disks are refused from then on. See docs/operate/recovery.md.

Examples:
  klamm cluster recover-shards 2 3 --seeds a:9093 --dry-run     only show what may be lost
  klamm cluster recover-shards 2 3 --seeds a:9093 --yes         do not ask")]
    RecoverShards {
        #[command(flatten)]
        args: recover::RecoverShardsArgs,
        #[command(flatten)]
        at: SeedArgs,
    },
    /// Make a cluster of the one disk that is left, when most disks are lost for good
    #[command(after_help = "\
Stop all brokers first, and recover only one disk. The command prints what may be lost, and asks before it changes anything. Afterwards
the broker starts alone, new brokers can join it, and the old disks are refused. See docs/operate/recovery.md.

Examples:
  klamm cluster recover --data /data --dry-run      only show what may be lost
  klamm cluster recover --data /data --yes          do not ask")]
    Recover(Box<RepairArgs>),
}

/// Runs a membership change.
pub(super) async fn run(change: MembershipChange, remote: &ConnectionArgs) -> Result<(), CliError> {
    match change {
        MembershipChange::Init { expect, if_not_exists, at } => {
            init(&operator(at, None).await?, expect, if_not_exists).await
        }
        MembershipChange::Join { broker, at } => {
            let operator = operator(at, Some(remote)).await?;
            operator.join(&broker).await.map_err(CliError::failed)?;
            loop {
                let disks = operator.disks().await.map_err(CliError::failed)?;
                if let Some(new) = disks.iter().find(|member| member.address == broker) {
                    return print(&format!("broker {} at {broker} is in the cluster\n", new.broker));
                }
                sleep(POLL_INTERVAL).await;
            }
        }
        MembershipChange::Remove { broker, no_verify, if_exists, allow_outage, dry_run, cancel, at } => {
            let Some(operator) = find_operator(at, Some(remote)).await? else {
                return unregister(remote, broker, if_exists, dry_run, cancel).await;
            };
            let Some(leaving) = disks_of(&operator, broker).await?.into_iter().next() else {
                return report_unknown_broker(broker, if_exists);
            };
            if cancel {
                operator.reinstate(leaving.disk).await.map_err(CliError::failed)?;
                return print(&format!(
                    "broker {broker} stays in the cluster; if it then takes no partitions, restart it\n"
                ));
            }
            if dry_run {
                print(&preview::of_retirement(
                    &operator.shards().await.map_err(CliError::failed)?,
                    broker,
                    false,
                ))?;
                if !allow_outage {
                    operator.preview_retirement(leaving.disk).await.map_err(CliError::failed)?;
                }
                print_stderr(preview::DRY_RUN);
                return Ok(());
            }
            if !no_verify {
                verify_other_replicas(&operator, &leaving, false).await?;
            }
            let leaving = leaving.disk;
            let retired = match allow_outage {
                true => operator.retire_despite_outage(leaving).await,
                false => operator.retire(leaving, false).await,
            };
            retired.map_err(CliError::failed)?;
            print_stderr(format!(
                "copying the replicas of broker {broker} to others; this continues if the command exits"
            ));
            let (mut progress, mut was_leaving) = (ProgressThrottle::default(), false);
            while let Some(member) =
                disks_of(&operator, broker).await?.iter().find(|member| member.disk == leaving)
            {
                if std::mem::replace(&mut was_leaving, member.is_leaving) && !member.is_leaving {
                    return Err(CliError::failed(format!("the removal of broker {broker} was cancelled")));
                }
                if let Ok(settlement) = operator.settlement().await {
                    progress.report(|| settlement_progress(&settlement));
                }
                sleep(POLL_INTERVAL).await;
            }
            print(&format!("broker {broker} has left the cluster\n"))
        }
        MembershipChange::ReplaceDisk { broker, no_wait, no_verify, if_exists, dry_run, at } => {
            let operator = operator(at, Some(remote)).await?;
            let disks = disks_of(&operator, broker).await?;
            if disks.is_empty() {
                return report_unknown_broker(broker, if_exists);
            }
            if dry_run {
                print(&preview::of_retirement(
                    &operator.shards().await.map_err(CliError::failed)?,
                    broker,
                    true,
                ))?;
            }
            recover::check_replacement(&operator, broker).await?;
            if dry_run {
                print_stderr(preview::DRY_RUN);
                return Ok(());
            }
            let addresses = Vec::from_iter(disks.iter().map(|member| member.address.clone()));
            let lost = retire_lost_disks(&operator, disks, no_verify).await?;
            print_stderr(format!(
                "broker {broker} can rejoin with an empty data directory; its replicas will be restored"
            ));
            let is_new = |member: &ClusterDisk| {
                (member.broker == broker || addresses.contains(&member.address))
                    && !lost.contains(&member.disk)
            };
            if no_wait {
                return Ok(());
            }
            let mut progress = ProgressThrottle::default();
            while !operator.disks().await.map_err(CliError::failed)?.iter().any(is_new) {
                progress
                    .report(|| format!("waiting for broker {broker} to join with an empty data directory"));
                sleep(POLL_INTERVAL).await;
            }
            while let settlement = operator.settlement().await.map_err(CliError::failed)?
                && !settlement.is_complete()
            {
                progress.report(|| settlement_progress(&settlement));
                sleep(POLL_INTERVAL).await;
            }
            print(&format!("broker {broker} has all copies\n"))
        }
        MembershipChange::RecoverShards { args, at } => {
            Box::pin(recover::run(&operator(at, Some(remote)).await?, &args)).await
        }
        MembershipChange::Recover(args) => Box::pin(recovery::recover(&args)).await,
    }
}

/// Removes a stateless broker, which only takes its registration away.
async fn unregister(
    remote: &ConnectionArgs,
    broker: i32,
    if_exists: bool,
    dry_run: bool,
    cancel: bool,
) -> Result<(), CliError> {
    if dry_run || cancel {
        return Err(CliError::failed(
            "over a shared store, a removal only unregisters a broker that has stopped, and moves nothing",
        ));
    }
    match remote.client().await?.unregister_broker(broker).await {
        Err(error) if error.code() == Some(ErrorCode::BROKER_ID_NOT_REGISTERED) => {
            report_unknown_broker(broker, if_exists)
        }
        result => result
            .map_err(CliError::from)
            .and_then(|()| print(&format!("broker {broker} has left the cluster\n"))),
    }
}

/// Bootstraps the cluster once `expect` brokers run, and waits until they have formed it.
async fn init(operator: &Operator, expect: usize, if_not_exists: bool) -> Result<(), CliError> {
    let mut failures = 0;
    let expected = loop {
        let delay = match operator.init(expect).await {
            Ok(Some(expected)) => break expected,
            Ok(None) => POLL_INTERVAL,
            Err(error @ OperatorError::AlreadyInitialized(_)) if if_not_exists => {
                return print(&format!("{error}\n"));
            }
            Err(error) if failures == INIT_RETRIES_MAX => return Err(CliError::failed(error)),
            Err(_) => {
                failures += 1;
                INIT_BACKOFF.delay(failures)
            }
        };
        sleep(delay).await;
    };
    let brokers = loop {
        match operator.disks().await {
            Ok(brokers) => break brokers,
            Err(_) => sleep(POLL_INTERVAL).await,
        }
    };
    let all: Vec<_> =
        brokers.iter().map(|member| format!("{} at {}", member.broker, member.address)).collect();
    print(&format!("the cluster begins with {expected} brokers: {}\n", all.join(", ")))
}

/// Counts the polls of a wait, to limit how often its progress is reported.
#[derive(Default)]
struct ProgressThrottle(usize);

impl ProgressThrottle {
    fn report(&mut self, line: impl FnOnce() -> String) {
        self.0 += 1;
        if self.0 % POLLS_PER_REPORT == POLLS_BEFORE_REPORT {
            print_stderr(line());
        }
    }
}

fn settlement_progress(
    ReplicaMoveProgress { shards, pending_shards, silent_brokers }: &ReplicaMoveProgress,
) -> String {
    let pending = pending_shards.iter().take(LISTED_SHARDS_MAX).map(|shard| format!("shard {shard}"));
    let silent = silent_brokers.iter().map(|broker| format!("broker {broker}, which does not respond"));
    let awaited = Vec::from_iter(pending.chain(silent)).join("; ");
    let awaited = if awaited.is_empty() { "the cluster to record the change" } else { &awaited };
    format!("{} of {shards} shards have their replicas; waiting for {awaited}", shards - pending_shards.len())
}

/// Has the other brokers verify their replicas, and fails if the leaving disk may have the last intact copy of some data.
async fn verify_other_replicas(
    operator: &Operator,
    leaving: &ClusterDisk,
    is_lost: bool,
) -> Result<(), CliError> {
    let mut progress = ProgressThrottle::default();
    let report = |done: &Verification| {
        let (mib, left) = (done.bytes >> 20, plural(done.pending_replicas as usize, "replica"));
        progress.report(|| format!("the other brokers have verified {mib} MiB; {left} left"));
    };
    let (result, unverified_brokers) = operator
        .verify_replicas_shared_with(leaving.disk, is_lost, report)
        .await
        .map_err(CliError::failed)?;
    for broker in unverified_brokers {
        print_stderr(format!(
            "note: broker {broker} has not verified its replicas; it is starting, or runs an earlier release"
        ));
    }
    let shards =
        Vec::from_iter(result.damaged_shards.iter().map(|shard| format!("shard {shard}"))).join(", ");
    if shards.is_empty() {
        return Ok(());
    }
    Err(CliError::failed(format!(
        "no running broker has an intact copy of some data in {shards}, so broker {} stays in the cluster. Start all brokers whose \
         disks can be read, and try again. `klamm cluster check` names the records, and --no-verify gives them up",
        leaving.broker
    )))
}

/// Retires a broker's unresponsive disks, and returns their ids. A broker has two disks if its new disk joined before the old one left.
async fn retire_lost_disks(
    operator: &Operator,
    disks: Vec<ClusterDisk>,
    no_verify: bool,
) -> Result<Vec<u64>, CliError> {
    let (mut lost, mut last_error) = (Vec::new(), None);
    for member in disks {
        if !no_verify {
            verify_other_replicas(operator, &member, true).await?;
        }
        match operator.retire(member.disk, true).await {
            Ok(()) => lost.push(member.disk),
            Err(error) => last_error = Some(error),
        }
    }
    match last_error {
        Some(error) if lost.is_empty() => Err(CliError::failed(error)),
        _ => Ok(lost),
    }
}

async fn disks_of(operator: &Operator, broker: i32) -> Result<Vec<ClusterDisk>, CliError> {
    let mut disks = operator.disks().await.map_err(CliError::failed)?;
    disks.retain(|member| member.broker == broker);
    Ok(disks)
}

/// Reports that the cluster has no disk of a broker, which is a failure without `--if-exists`.
fn report_unknown_broker(broker: i32, if_exists: bool) -> Result<(), CliError> {
    let message = format!("the cluster has no broker {broker}");
    if if_exists { print(&format!("{message}\n")) } else { Err(CliError::failed(message)) }
}

async fn operator(at: SeedArgs, remote: Option<&ConnectionArgs>) -> Result<Operator, CliError> {
    find_operator(at, remote)
        .await?
        .ok_or_else(|| CliError::failed("this cluster does not replicate to its brokers' disks"))
}

/// Without seeds, asks the broker of `remote` for some. Returns None if its cluster has no replicas.
async fn find_operator(
    SeedArgs { seeds, config }: SeedArgs,
    remote: Option<&ConnectionArgs>,
) -> Result<Option<Operator>, CliError> {
    let env = Env::os();
    let config =
        ServeArgs { config, seeds, ..ServeArgs::default() }.load(&*env.disk, std::env::vars_os()).await?;
    let env = klamm_node::between_brokers(&env, &config).await.map_err(CliError::failed)?;
    let all = [config.cluster_seeds, config.cluster_brokers].join(",");
    let mut seeds: Vec<_> =
        all.split(',').map(|seed| seed.trim().to_owned()).filter(|seed| !seed.is_empty()).collect();
    if seeds.is_empty() {
        let advice = "specify the peer address of a broker of the cluster: --seeds HOST:PORT";
        let remote = remote.ok_or_else(|| CliError::failed(advice))?;
        let asked = async { operations::seeds(&remote.client().await?).await };
        seeds = asked.await.map_err(|error| CliError::failed(format!("{error}; or {advice}")))?;
    }
    Ok((!seeds.is_empty()).then(|| Operator::new(env, seeds, &config.cluster_secret)))
}
