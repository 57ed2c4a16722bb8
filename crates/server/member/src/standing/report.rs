//! The report in which a broker describes its links and its storage to the other brokers.

use std::{collections::BTreeMap, time::Duration};

use klamm_model::BrokerId;
use prost::{Enumeration, Message};

/// A sign that a broker does not work.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Enumeration)]
pub(crate) enum Symptom {
    /// The disk of its replicas completes no write.
    Disk = 0,
    /// A remote store fails its check.
    Store = 1,
    /// One of its replicated shards commits no entry, or completes no read.
    Replication = 2,
    /// An entry of one of its other shards does not become durable.
    Commit = 3,
    /// It can't read new metadata.
    Metadata = 4,
    /// The store fails the load of one of its shards.
    Load = 5,
    /// Its consumers get no stored records.
    Read = 6,
    /// A link between it and another broker is down.
    Link = 7,
    /// The controller has fenced it.
    Fenced = 8,
    /// It has failed a test of its bandwidth, after it withdrew for slowness.
    Bandwidth = 9,
}

impl Symptom {
    /// The symptoms that show only under load.
    pub(crate) const SLOWNESS: [Self; 2] = [Self::Replication, Self::Commit];

    /// A symptom of storage can cause the later ones, also on other brokers. Replicas do not depend on remote stores.
    pub(crate) fn can_cause(self, effect: Self) -> bool {
        self < effect && (self, effect) != (Self::Store, Self::Replication)
    }
}

/// One broker's observations. All durations end at the moment at which it made the report.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct Report {
    #[prost(int32, tag = "1")]
    pub(crate) broker: BrokerId,
    /// The result of [`process_id`].
    #[prost(fixed64, tag = "2")]
    pub(crate) process: u64,
    /// Counts the reports of one process from 1.
    #[prost(uint64, tag = "3")]
    pub(crate) sequence: u64,
    /// The report's age when it was sent.
    #[prost(uint64, tag = "4")]
    pub(crate) age_ms: u64,
    #[prost(bool, tag = "5")]
    pub(crate) is_controller: bool,
    /// The symptom for which the broker has withdrawn.
    #[prost(enumeration = "Symptom", optional, tag = "6")]
    pub(crate) withdrawn_for: Option<i32>,
    /// The time since the last response, for each peer that misses probes.
    #[prost(btree_map = "int32, uint64", tag = "7")]
    pub(crate) silences_ms: BTreeMap<BrokerId, u64>,
    /// The duration of each current [`Symptom`].
    #[prost(btree_map = "int32, uint64", tag = "8")]
    pub(crate) symptoms_ms: BTreeMap<i32, u64>,
    /// The time since the start of the last check that the remote stores passed.
    #[prost(uint64, optional, tag = "9")]
    pub(crate) stores_passed_ms: Option<u64>,
    /// The store that failed the last check, without credentials.
    #[prost(string, tag = "10")]
    pub(crate) failed_store: String,
    /// The assigned shards that failed to load, or have halted.
    #[prost(uint32, repeated, tag = "11")]
    pub(crate) failed_shards: Vec<u32>,
    #[prost(bool, tag = "12")]
    pub(crate) is_disk_full: bool,
    #[prost(bool, tag = "13")]
    pub(crate) has_failed_directory: bool,
}

/// The body of a probe and of its response: the sender's report, and those that it relays.
#[derive(PartialEq, Eq, Message)]
pub(crate) struct Reports {
    #[prost(message, repeated, tag = "1")]
    pub(crate) reports: Vec<Report>,
}

/// Shortens a broker's incarnation.
pub(crate) fn process_id(incarnation: [u8; 16]) -> u64 {
    u128::from_be_bytes(incarnation) as u64
}

impl Report {
    pub(crate) fn withdrawal(&self) -> Option<Symptom> {
        self.withdrawn_for.map(|symptom| Symptom::try_from(symptom).unwrap_or(Symptom::Fenced))
    }

    pub(crate) fn is_serving(&self) -> bool {
        self.withdrawn_for.is_none()
    }

    pub(crate) fn duration_of(&self, symptom: Symptom) -> Option<Duration> {
        self.symptoms_ms.get(&symptom.into()).copied().map(Duration::from_millis)
    }

    pub(crate) fn has(&self, symptom: Symptom) -> bool {
        self.duration_of(symptom).is_some()
    }

    /// Returns the symptom of a disk or a store that does not work at all.
    pub(crate) fn storage_failure(&self) -> Option<Symptom> {
        [Symptom::Disk, Symptom::Store].into_iter().find(|symptom| self.has(*symptom))
    }

    pub(crate) fn silence_of(&self, peer: BrokerId) -> Duration {
        Duration::from_millis(self.silences_ms.get(&peer).copied().unwrap_or_default())
    }
}
