//! Pure functions that assess the cluster's health.

use std::collections::BTreeSet;

use klamm_broker::snapshot::{Snapshot, Topology};

use super::types::{BrokerOverview, BrokerState, ClusterHealth, HealthReason, HealthStatus};

/// A disk with less than this percentage of free space is nearly full.
const DISK_FREE_PERCENT_MIN: u128 = 5;
const AFFECTED_TOPICS_MAX: usize = 100;

/// Assesses the cluster's health. `reasons` are the results of [`storage_problems`], to which this adds the problems of brokers and partitions.
pub(super) fn assess(
    topology: &Topology,
    brokers: &[BrokerOverview],
    stalled_shards: &BTreeSet<u32>,
    mut reasons: Vec<HealthReason>,
) -> ClusterHealth {
    reasons.extend(topology.faults.iter().map(|fault| HealthReason {
        kind: fault.kind.name(),
        broker: Some(fault.broker),
        message: fault.message.clone(),
    }));
    let led = topology.led_shards.iter();
    let stalled: usize =
        led.map(|(id, (all, unwritable))| if stalled_shards.contains(id) { all } else { unwritable }).sum();
    let unwritable = topology.offline + stalled;
    reasons.extend(brokers.iter().flat_map(|one| [state_problem(one), disk_problem(one)]).flatten());
    for (kind, count, condition) in [
        ("offline_partitions", topology.offline, "offline"),
        ("stalled_partitions", stalled, "not committing writes"),
        ("under_replicated_partitions", topology.under_replicated, "under-replicated"),
        (
            "missing_replicas",
            topology.short_of_replicas,
            "short of replicas, because the cluster has too few brokers",
        ),
    ] {
        let message = match count {
            0 => continue,
            1 => format!("1 partition is {condition}"),
            _ => format!("{count} partitions are {condition}"),
        };
        reasons.push(HealthReason { kind, broker: None, message });
    }
    let is_any_ready =
        brokers.iter().any(|one| matches!(one.state, BrokerState::Ready | BrokerState::Unknown));
    let silent = brokers
        .iter()
        .filter(|one| matches!(one.state, BrokerState::Gone | BrokerState::Unresponsive))
        .count();
    let lacks_metadata = silent > 0 && (topology.is_cut_off || stalled_shards.contains(&0));
    reasons.extend(lacks_metadata.then(|| {
        HealthReason {
            kind: "metadata_unavailable",
            broker: None,
            message: "No controller commits the metadata, so no shard can move and new producers can't start"
                .to_owned(),
        }
    }));
    let status = if reasons.is_empty() {
        HealthStatus::Healthy
    } else if !is_any_ready || lacks_metadata || (unwritable > 0 && unwritable == topology.partitions) {
        HealthStatus::Down
    } else {
        HealthStatus::Degraded
    };
    let stalled = stalled_shards.iter().filter_map(|shard| topology.topics_by_shard.get(shard)).flatten();
    let affected = BTreeSet::from_iter(stalled.chain(&topology.unwritable_topics));
    let affected_topics = affected.into_iter().take(AFFECTED_TOPICS_MAX).map(ToString::to_string).collect();
    ClusterHealth { status, reasons, affected_topics }
}

/// Returns what an operator should do about a problem, unless it only follows from another.
pub(super) fn next_step(
    HealthReason { kind, broker, .. }: &HealthReason,
    has_replicas: bool,
) -> Option<String> {
    let id = broker.unwrap_or_default();
    Some(match *kind {
        "broker_gone" if has_replicas => {
            format!("start it; if its disk is lost, run `klamm cluster replace-disk {id}`")
        }
        "broker_gone" => format!("start it; if it is not needed, run `klamm cluster remove {id}`"),
        "metadata_unavailable" | "offline_partitions" | "stalled_partitions" if has_replicas => {
            "if several disks are lost for good, run `klamm cluster recover-shards`".to_owned()
        }
        "broker_unresponsive" | "link_down" => format!("check the network and the machine of broker {id}"),
        "disk_nearly_full" | "disk_full" => {
            "add space, or delete records; `klamm topic list` has the topics".to_owned()
        }
        "disk_stalled" | "directory_failed" | "reads_stalled" => {
            format!("check the disks and stores of broker {id}")
        }
        "store_unavailable" | "metadata_stale" | "commits_stalled" => {
            "run `klamm doctor` with the broker's flags".to_owned()
        }
        "records_lost" => "`klamm cluster check` lists them".to_owned(),
        "shard_failed" | "broker_unready" => format!("read the log of broker {id}"),
        "missing_replicas" => "add a broker".to_owned(),
        _ => return None,
    })
}

/// Returns the problems that a broker's snapshot reports: full disks, stalled shards and lost records.
pub(super) fn storage_problems(id: i32, snapshot: &Snapshot) -> Vec<HealthReason> {
    let reason = |kind, message| HealthReason { kind, broker: Some(id), message };
    let full = snapshot.is_disk_full.then(|| {
        reason("disk_full", format!("Broker {id} refuses records, because disks or stores are full"))
    });
    let stalled = (!snapshot.stalled_shards.is_empty()).then(|| {
        reason(
            "commits_stalled",
            format!("Broker {id} commits nothing in the shards {:?}", snapshot.stalled_shards),
        )
    });
    full.into_iter()
        .chain(stalled)
        .chain(snapshot.lost_records.iter().map(|lost| reason("records_lost", lost.clone())))
        .collect()
}

fn state_problem(broker: &BrokerOverview) -> Option<HealthReason> {
    let (kind, condition) = match broker.state {
        BrokerState::Ready | BrokerState::Unknown => return None,
        BrokerState::Unready => ("broker_unready", "is not ready"),
        BrokerState::Unresponsive => ("broker_unresponsive", "does not respond"),
        BrokerState::Gone => ("broker_gone", "is gone"),
    };
    let (first, others) = broker.reasons.split_first()?;
    let more = if others.is_empty() { String::new() } else { format!(" (and {} more)", others.len()) };
    Some(HealthReason {
        kind,
        broker: Some(broker.id),
        message: format!("Broker {} {condition}: {first}{more}", broker.id),
    })
}

fn disk_problem(broker: &BrokerOverview) -> Option<HealthReason> {
    let disk = broker.metrics.as_ref()?.disk.as_ref()?;
    let free_percent = (u128::from(disk.free_bytes) * 100).checked_div(disk.size_bytes.into())?;
    (free_percent < DISK_FREE_PERCENT_MIN).then(|| HealthReason {
        kind: "disk_nearly_full",
        broker: Some(broker.id),
        message: format!(
            "A disk of broker {} is nearly full: {} MiB are free",
            broker.id,
            disk.free_bytes >> 20
        ),
    })
}
