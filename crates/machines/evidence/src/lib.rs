//! The evidence about a journal that exists outside it: the metadata's record and the stores' end marks (`docs/adr/0082`). A broker and a
//! salvage draw the same conclusions from it.

mod marks;

use std::collections::BTreeMap;

use klamm_cluster::{Cluster, JournalEnd, ShardRole};
use klamm_model::{ShardId, StorageClass};
use klamm_shard::Evidence;
use klamm_store::Key;
pub use marks::Marks;

/// Positions that the journals are known to have reached.
pub type JournalEnds = BTreeMap<ShardId, JournalEnd>;

/// The reason why a shard's store can't be opened, as a human-readable message.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct OpenError(pub String);

/// The reason why the stores were not accepted as the cluster's.
#[derive(Debug, thiserror::Error)]
pub enum VerifyError {
    /// A store did not respond, so nothing is known.
    #[error(transparent)]
    Unavailable(OpenError),
    /// The stores differ from the cluster's, or have lost a part.
    #[error(transparent)]
    Refused(OpenError),
}

/// Returns the metadata's evidence about a shard's journal.
pub fn journal_evidence(cluster: &Cluster, id: ShardId) -> Evidence {
    let (epoch, slot) = cluster.journal_end(id);
    let shard = cluster.shard(id);
    let has_records =
        shard.is_some_and(|shard| shard.partitions > 0) && cluster.confirmed_partitions(id).next().is_some();
    let is_disposable = match shard.map(|shard| shard.role) {
        Some(ShardRole::Partitions(StorageClass::Memory)) => true,
        // A separate directory for records may be replaced once it has no partitions.
        Some(ShardRole::Partitions(StorageClass::Disk)) => !has_records,
        // The disks record the loss of a single replica themselves (`docs/adr/0040`).
        _ => id.is_single(),
    };
    Evidence { end: Key { epoch, slot }, has_records, is_disposable }
}

/// Adds a shard's end mark to the evidence about its journal.
pub fn with_mark(evidence: Evidence, marks: &JournalEnds, id: ShardId) -> Evidence {
    marks.get(&id).map_or(evidence, |&(epoch, slot)| evidence.reaching(Key { epoch, slot }))
}
