//! Migrates a cluster from below the oldest format level that this release serves (`docs/adr/0025`).
//!
//! The first controller raises the level before any broker registers, so the rest of the broker never sees a lower one. The raise is one
//! record. What follows from it (the stores' labels, the placement table, the format of each data directory) is written at any start that
//! finds it missing, so a crash at any point only repeats a step.

use klamm_cluster::{Cluster, Command, Registration, UnsupportedLevel};
use klamm_env::Env;
use klamm_model::{BrokerId, FormatLevel};

use crate::probes::find_running_broker;

/// A broker of a cluster that has to be migrated still runs.
#[derive(Debug, thiserror::Error)]
#[error(
    "the cluster is at format level {level}, which allows no rolling upgrade, and broker {broker} still runs; stop all brokers, and then \
     start them with this release (docs/operate/upgrading.md)"
)]
pub struct OldBrokerRuns {
    broker: BrokerId,
    level: FormatLevel,
}

/// Returns whether the cluster has to be migrated before a broker can register.
pub(crate) fn is_due(cluster: &Cluster) -> bool {
    cluster.format_level() < FormatLevel::OLDEST_SERVED
}

/// Checks that a broker supports the level that the cluster has once it is founded or migrated.
pub(crate) fn check_level(cluster: &Cluster, broker: &Registration) -> Result<(), UnsupportedLevel> {
    if is_due(cluster) { Ok(()) } else { cluster.check_level_support(broker) }
}

/// Returns a running broker that keeps the cluster from being migrated. One that can't be reached is fenced by the takeovers of its shards.
pub(crate) async fn find_old_broker(
    env: &Env,
    cluster: &Cluster,
    own: &Registration,
) -> Option<OldBrokerRuns> {
    if !is_due(cluster) {
        return None;
    }
    let broker = find_running_broker(env, cluster, &own.peer).await?;
    Some(OldBrokerRuns { broker, level: cluster.format_level() })
}

/// Returns the command that gives a new cluster the level `initial`, or migrates an old one.
pub(crate) fn first_command(cluster: &Cluster, initial: FormatLevel) -> Option<Command> {
    if cluster.id().is_none() {
        return Some(Command::RaiseFormatLevel(initial));
    }
    is_due(cluster).then(|| {
        tracing::info!(from = %cluster.format_level(), to = %FormatLevel::OLDEST_SERVED, "migrating the cluster's format level");
        Command::RaiseFormatLevel(FormatLevel::OLDEST_SERVED)
    })
}
