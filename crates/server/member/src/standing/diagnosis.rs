//! Describes the faults in the brokers' reports, for the cluster's health and the log.

use std::time::Duration;

use klamm_broker::{ClusterFault, FaultKind};

use super::{Received, STORAGE_SYMPTOMS, Standing, report::Symptom};

impl Symptom {
    /// Completes a sentence whose subject is a broker.
    pub(crate) fn predicate(self) -> &'static str {
        match self {
            Self::Disk => "has a disk that completes no writes",
            Self::Store => "can't use a store",
            Self::Replication => "commits or reads its replicas too slowly",
            Self::Read => "can't read stored records",
            Self::Commit => "commits too slowly",
            Self::Metadata => "can't read the metadata",
            Self::Load => "can't load a shard",
            Self::Link => "has a broken link",
            Self::Bandwidth => "has a slow network link",
            Self::Fenced => "was fenced",
        }
    }
}

impl Standing {
    /// Returns the faults that have lasted for the fencing timeout, with causes before their effects.
    pub(crate) fn faults(&self, now: Duration) -> Vec<ClusterFault> {
        let mut faults = Vec::new();
        for last @ Received { report, .. } in self.gossip.present(now) {
            let broker = report.broker;
            let mut add = |kind, predicate: &str| {
                faults.push(ClusterFault { kind, broker, message: format!("Broker {broker} {predicate}") });
            };
            for peer in report.silences_ms.keys().filter_map(|peer| self.gossip.current(*peer, now)) {
                if last.downtime_to(peer) >= self.timeout {
                    add(
                        FaultKind::LinkDown,
                        &format!("can't reach the peer port of broker {}", peer.report.broker),
                    );
                }
            }
            match STORAGE_SYMPTOMS
                .into_iter()
                .find(|symptom| report.duration_of(*symptom) >= Some(self.timeout))
            {
                Some(Symptom::Store) if !report.failed_store.is_empty() => {
                    add(FaultKind::StoreUnavailable, &format!("can't use the store {}", report.failed_store));
                }
                Some(symptom @ Symptom::Store) => add(FaultKind::StoreUnavailable, symptom.predicate()),
                Some(symptom @ Symptom::Disk) => add(FaultKind::DiskStalled, symptom.predicate()),
                Some(symptom @ Symptom::Metadata) => add(FaultKind::MetadataStale, symptom.predicate()),
                _ => {}
            }
            if report.has(Symptom::Read) {
                add(FaultKind::ReadsStalled, Symptom::Read.predicate());
            }
            if report.is_disk_full {
                add(FaultKind::DiskFull, "has a full disk, so its replicas take no records");
            }
            if report.has_failed_directory {
                add(
                    FaultKind::DirectoryFailed,
                    "runs without one of its data directories; its log has the error",
                );
            }
            for shard in &report.failed_shards {
                add(FaultKind::ShardFailed, &format!("can't load shard {shard}; its log has the error"));
            }
            if let Some(cause) = report.withdrawal() {
                let predicate =
                    format!("{}, so it leaves its shards to the others for now", cause.predicate());
                add(FaultKind::BrokerWithdrawn, &predicate);
            }
        }
        faults.sort_by_key(|fault| fault.kind);
        faults
    }
}
