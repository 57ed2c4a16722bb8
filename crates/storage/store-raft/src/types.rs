//! The type configuration of a group for `openraft`.

use openraft::{EntryPayload, impls::leader_id_std::LeaderId, type_config::alias};

use crate::{
    command::{Command, Outcome},
    placement::NodeInfo,
    runtime::Runtime,
};

openraft::declare_raft_types!(
    /// The `openraft` types of a group. A Raft node is a disk, identified by its random number, so a broker with a new disk is a new node.
    pub(crate) Types:
        D = Command,
        R = Outcome,
        NodeId = u64,
        Node = NodeInfo,
        LeaderId = LeaderId<u64, u64>,
        AsyncRuntime = Runtime,
);

pub(crate) type LogId = alias::LogIdOf<Types>;
pub(crate) type Vote = alias::VoteOf<Types>;
pub(crate) type Entry = alias::EntryOf<Types>;
pub(crate) type StoredMembership = alias::StoredMembershipOf<Types>;
pub(crate) type SnapshotMeta = alias::SnapshotMetaOf<Types>;
pub(crate) type Snapshot = alias::SnapshotOf<Types, crate::state::State>;

/// Returns the size of the value that an entry puts, or 0 for any other entry.
pub(crate) fn value_bytes_of(entry: &Entry) -> usize {
    match &entry.payload {
        EntryPayload::Normal(command) => command.value_bytes(),
        _ => 0,
    }
}
