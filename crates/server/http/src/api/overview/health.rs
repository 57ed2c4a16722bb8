//! Judges the cluster's health. Pure.

use klamm_broker::snapshot::{Snapshot, Topology};

use super::types::{BrokerOverview, BrokerState, ClusterHealth, HealthReason, HealthStatus};

/// A disk with less than this share of free space is nearly full.
const FREE_PERCENT_MIN: u128 = 5;

/// `reasons` are those from [`of_storage`].
pub(super) fn assess(
    topology: &Topology,
    brokers: &[BrokerOverview],
    mut reasons: Vec<HealthReason>,
) -> ClusterHealth {
    reasons.extend(brokers.iter().flat_map(|one| [of_state(one), of_disk(one)]).flatten());
    for (kind, count, what) in [
        ("offline_partitions", topology.offline, "offline"),
        ("under_replicated_partitions", topology.under_replicated, "under-replicated"),
    ] {
        let message = match count {
            0 => continue,
            1 => format!("1 partition is {what}"),
            _ => format!("{count} partitions are {what}"),
        };
        reasons.push(HealthReason { kind, broker: None, message });
    }
    let is_any_ready =
        brokers.iter().any(|one| matches!(one.state, BrokerState::Ready | BrokerState::Unknown));
    let status = if reasons.is_empty() {
        HealthStatus::Healthy
    } else if !is_any_ready || (topology.offline > 0 && topology.offline == topology.partitions) {
        HealthStatus::Down
    } else {
        HealthStatus::Degraded
    };
    ClusterHealth { status, reasons }
}

/// A broker's report of full disks and lost records.
pub(super) fn of_storage(id: i32, snapshot: &Snapshot) -> Vec<HealthReason> {
    let reason = |kind, message| HealthReason { kind, broker: Some(id), message };
    let full = snapshot
        .is_disk_full
        .then(|| reason("disk_full", format!("Broker {id} refuses records, because disks are full")));
    full.into_iter()
        .chain(snapshot.lost_records.iter().map(|lost| reason("records_lost", lost.clone())))
        .collect()
}

fn of_state(broker: &BrokerOverview) -> Option<HealthReason> {
    let (kind, what) = match broker.state {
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
        message: format!("Broker {} {what}: {first}{more}", broker.id),
    })
}

fn of_disk(broker: &BrokerOverview) -> Option<HealthReason> {
    let disk = broker.metrics.as_ref()?.disk.as_ref()?;
    let free_percent = (u128::from(disk.free_bytes) * 100).checked_div(disk.size_bytes.into())?;
    (free_percent < FREE_PERCENT_MIN).then(|| HealthReason {
        kind: "disk_nearly_full",
        broker: Some(broker.id),
        message: format!(
            "A disk of broker {} is nearly full: {} MiB are free",
            broker.id,
            disk.free_bytes >> 20
        ),
    })
}
