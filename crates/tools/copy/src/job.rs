//! The description of a copy, and the identity under which its progress is stored.

use std::collections::BTreeSet;

use crc_fast::{CrcAlgorithm, checksum};
use klamm_client::{Client, Compression, Filter};
use klamm_registry_client::RegistryClient;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::{Choices, RecordRange};

/// The rule that gives a copied record its partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Placement {
    /// The partition that the topic's producers give its key. Records without a key keep their order.
    Key,
    /// The partition that it has in the source.
    Partition,
}

/// The place where a job's records go.
#[derive(Debug, Clone, Serialize)]
pub enum Destination {
    /// One topic, which is created if it does not exist.
    Topic {
        /// The topic's name.
        name: String,
        /// Without it, that of earlier runs applies. Else the records keep their partitions if both topics place keys alike, and are placed by key otherwise.
        #[serde(skip)]
        placement: Option<Placement>,
        /// Whether the records get the time of the copy as their timestamp.
        #[serde(skip)]
        resets_timestamps: bool,
    },
    /// The records are dead letters, and return to the topics and partitions that their headers name.
    Origin {
        /// The topic that gets all of them instead.
        topic: Option<String>,
        /// The partitions and offsets of the chosen letters. Empty chooses all.
        letters: BTreeSet<(i32, i64)>,
    },
}

/// A copy or a redrive.
#[derive(Clone)]
pub struct Job {
    /// The cluster that is read.
    pub source: Client,
    /// The topic that is read.
    pub topic: String,
    /// Its records.
    pub range: RecordRange,
    /// A further condition on them.
    pub filter: Option<Filter>,
    /// The cluster that gets the records, and stores the progress.
    pub target: Client,
    /// The topics that get the records.
    pub destination: Destination,
    /// The registry of the source's schemas, if it is not its cluster's own.
    pub source_registry: Option<RegistryClient>,
    /// The same for the target. Within a cluster, the default is the source's.
    pub target_registry: Option<RegistryClient>,
    /// Whether the records keep their schema ids, and no registry is changed.
    pub leaves_schemas: bool,
    /// What the user has decided.
    pub choices: Choices,
    /// The compression of the written batches.
    pub compression: Compression,
    /// The transactional id, and the group with the progress. Without it, a name is derived from the job.
    pub name: Option<String>,
    /// Whether records are written even if an earlier run has written them.
    pub repeats: bool,
    /// Whether the records are only read and counted.
    pub is_dry_run: bool,
}

/// Returns a hash that is equal in all releases.
pub(crate) fn hash(bytes: &[u8]) -> u64 {
    checksum(CrcAlgorithm::Crc64Nvme, bytes)
}

pub(crate) fn fingerprint(value: &Value) -> String {
    format!("{:016x}", hash(value.to_string().as_bytes()))
}

impl Job {
    /// Returns the fingerprint of all that decides which records go to which topic.
    pub(crate) fn selection(&self) -> String {
        self.selection_in(self.source.known().cluster_id.as_deref())
    }

    /// The same for a source in the cluster with this id.
    pub(crate) fn selection_in(&self, cluster: Option<&str>) -> String {
        let filter = self.filter.as_ref().map(Filter::to_string);
        fingerprint(&json!([cluster, self.topic, self.range, filter, self.destination]))
    }

    /// Returns whether the source and the target are one cluster. Both must have been contacted.
    pub fn is_within_cluster(&self) -> bool {
        self.source.known().cluster_id == self.target.known().cluster_id
    }

    pub(crate) fn source_registry(&self) -> RegistryClient {
        self.source_registry.clone().unwrap_or_else(|| RegistryClient::of_cluster(self.source.apart()))
    }

    /// Returns whether the job writes to the topic that it reads.
    pub(crate) fn is_replay(&self) -> bool {
        matches!(&self.destination, Destination::Topic { name, .. } if *name == self.topic)
            && self.is_within_cluster()
    }

    /// Returns the topic to whose first partition the progress is attached.
    pub(crate) fn anchor(&self) -> &str {
        match &self.destination {
            Destination::Topic { name, .. } => name,
            Destination::Origin { .. } => &self.topic,
        }
    }

    /// Returns the job's name. A derived one begins with a topic's, so that a team's prefix covers it.
    pub(crate) fn effective_name(&self) -> String {
        self.name.clone().unwrap_or_else(|| match &self.destination {
            Destination::Topic { name, .. } => format!("{name}.copy-{}", self.selection()),
            Destination::Origin { .. } => format!("{}.redrive", self.topic),
        })
    }
}
