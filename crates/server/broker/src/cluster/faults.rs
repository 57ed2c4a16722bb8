//! The faults of links, disks and stores that the brokers report to each other.

use std::collections::BTreeSet;

use klamm_model::BrokerId;

/// The kind of a [`ClusterFault`]. Causes sort before their effects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum FaultKind {
    /// The broker's calls to another running broker get no response.
    LinkDown,
    /// The broker's disk completes no write.
    DiskStalled,
    /// The disk of the broker's replicas is full.
    DiskFull,
    /// The broker runs without one of its data directories.
    DirectoryFailed,
    /// A remote store does not work for the broker.
    StoreUnavailable,
    /// The broker can't read new metadata.
    MetadataStale,
    /// One of the broker's shards does not load.
    ShardFailed,
    /// The broker's reads of stored records hang or fail.
    ReadsStalled,
    /// The broker leaves its shards to the others.
    BrokerWithdrawn,
}

impl FaultKind {
    /// Returns the name in the REST API.
    pub fn name(self) -> &'static str {
        match self {
            Self::LinkDown => "link_down",
            Self::DiskStalled => "disk_stalled",
            Self::DiskFull => "disk_nearly_full",
            Self::DirectoryFailed => "directory_failed",
            Self::ReadsStalled => "reads_stalled",
            Self::StoreUnavailable => "store_unavailable",
            Self::MetadataStale => "metadata_stale",
            Self::ShardFailed => "shard_failed",
            Self::BrokerWithdrawn => "broker_withdrawn",
        }
    }
}

/// A fault that one broker has observed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterFault {
    /// The kind of the fault.
    pub kind: FaultKind,
    /// The broker that has observed it.
    pub broker: BrokerId,
    /// A sentence for operators.
    pub message: String,
}

/// This broker's conclusions from the latest reports. A broker without peers has the default.
#[derive(Debug, Default)]
pub struct ClusterCondition {
    /// The current faults of all brokers.
    pub faults: Vec<ClusterFault>,
    /// The brokers that have withdrawn, or miss this broker's probes.
    pub unreliable: BTreeSet<BrokerId>,
    /// Whether other brokers may serve, while this one can't learn which of them lead.
    pub is_outdated: bool,
}

impl ClusterCondition {
    pub(crate) fn has_fault(&self, broker: BrokerId, kind: FaultKind) -> bool {
        self.faults.iter().any(|fault| (fault.broker, fault.kind) == (broker, kind))
    }
}
