//! Offline recovery of a group's log, without Raft: applies all of its entries, and builds the records that make one new disk its only
//! member.

use std::{collections::BTreeSet, io};

use async_trait::async_trait;
use bytes::Bytes;
use klamm_machine::{Format as _, PayloadReader};
use klamm_model::Slot;
use klamm_store::{Value, value_bytes};
use openraft::EntryPayload;

use super::{
    GroupIndex, RECORD_BYTES_MAX, SNAPSHOT_END_RECORD_TAG, SNAPSHOT_PART_RECORD_TAG, SNAPSHOT_RECORD_TAG,
    VALUES_RECORD_TAG, record,
};
use crate::{
    codec::RaftFormat,
    pieces::{Location, Piece, StoredValue},
    placement::{Membership, NodeInfo, Nodes},
    state::State,
    types::{Entry, LogId, SnapshotMeta, StoredMembership, Vote},
};

/// Offline read access to the files of the log that all groups share.
#[async_trait]
pub trait OfflineLogReader: Send + Sync + 'static {
    /// Reads `bytes` bytes from `offset` in the payload of the entry at `slot`.
    async fn payload(&self, slot: Slot, offset: u64, bytes: u64) -> io::Result<Bytes>;
    /// Reads `bytes` bytes from `offset` in the log file whose first slot is `first`.
    async fn file(&self, first: Slot, offset: u64, bytes: u64) -> io::Result<Bytes>;
}

/// A group's state and membership after applying all entries on this disk.
#[derive(Debug, Default)]
pub(crate) struct ReplayedGroup {
    pub(crate) state: State,
    pub(crate) members: Nodes,
    /// No vote and no entry on this disk has a higher term.
    pub(crate) term: u64,
    /// No entry on this disk has a higher index.
    pub(crate) index: u64,
}

fn nodes_of(membership: &Membership) -> Nodes {
    membership.nodes().map(|(disk, info)| (*disk, info.clone())).collect()
}

impl GroupIndex {
    /// Applies all entries. The disk does not record which ones were committed, and any of them may have been.
    pub(crate) async fn apply_all(&self, log: &dyn OfflineLogReader) -> io::Result<ReplayedGroup> {
        let (mut replayed, mut last) = (ReplayedGroup::default(), None::<LogId>);
        if let Some(saved) = &self.saved_snapshot {
            replayed.state = (*saved.state).clone();
            replayed.members = nodes_of(saved.meta.last_membership.membership());
            last = saved.meta.last_log_id;
        }
        while let Some(indexed) = self.entries.get(&last.map_or(0, |last| last.index() + 1)) {
            let bytes =
                log.payload(indexed.slot, indexed.start as u64, (indexed.end - indexed.start) as u64).await?;
            let entry = RaftFormat::get::<Entry>(&mut PayloadReader::new(bytes)).map_err(io::Error::other)?;
            match &entry.payload {
                EntryPayload::Normal(command) => {
                    replayed
                        .state
                        .apply(command, self.value_location(indexed.log_id.index(), command.value_bytes()));
                }
                EntryPayload::Membership(membership) => replayed.members = nodes_of(membership),
                EntryPayload::Blank => {}
            }
            last = Some(indexed.log_id);
        }
        replayed.term = self.term();
        let newest = self.entries.last_key_value().map(|(_, indexed)| indexed.log_id);
        for id in [last, newest, self.purged].into_iter().flatten() {
            replayed.term = replayed.term.max(**id.committed_leader_id());
            replayed.index = replayed.index.max(id.index());
        }
        Ok(replayed)
    }
}

/// Builds a record with a value's bytes for `slot` of the shared log. Returns the record and the value's location in it.
pub(crate) fn value_record(group: u32, slot: Slot, value: &Value) -> (Value, StoredValue) {
    let mut out = record(group, VALUES_RECORD_TAG);
    let piece = Piece {
        location: Location::Log { slot, offset: out.len() as u64 },
        bytes: value_bytes(value) as u64,
    };
    value.iter().for_each(|bytes| out.shared(bytes));
    (out.finish(), StoredValue::new([piece]))
}

/// Builds a record that voids a group's earlier ones.
pub(crate) fn tombstone_record(group: u32) -> Value {
    let mut out = record(group, super::TOMBSTONE_RECORD_TAG);
    RaftFormat::put(&mut out, &Vote::new(0, 0));
    RaftFormat::put(&mut out, &None::<LogId>);
    out.finish()
}

/// Builds the records of a snapshot at `term` and `index` whose only member is `disk`. The snapshot purges the log, so no old membership is
/// applied again.
pub(crate) fn snapshot_records(
    group: u32,
    state: &State,
    (term, index): (u64, u64),
    (disk, info): (u64, &NodeInfo),
) -> Vec<Value> {
    let id = LogId::new_term_index(term, index);
    let membership = Membership::new(vec![BTreeSet::from([disk])], Nodes::from([(disk, info.clone())]));
    let membership = membership.expect("its only voter is a node");
    let meta =
        SnapshotMeta { last_log_id: Some(id), last_membership: StoredMembership::new(Some(id), membership) };
    let (mut parts, mut records) = (state.encode_parts(RECORD_BYTES_MAX), Vec::<Value>::new());
    let last = parts.pop().expect("there is at least one");
    for part in parts {
        let mut out = record(group, SNAPSHOT_PART_RECORD_TAG);
        out.u8(u8::from(!records.is_empty()));
        part.iter().for_each(|piece| out.shared(piece));
        records.push(out.finish());
    }
    let mut out =
        record(group, if records.is_empty() { SNAPSHOT_RECORD_TAG } else { SNAPSHOT_END_RECORD_TAG });
    out.u8(1);
    RaftFormat::put(&mut out, &Vote::new_committed(term, disk));
    RaftFormat::put(&mut out, &Some(id));
    RaftFormat::put(&mut out, &meta);
    last.iter().for_each(|piece| out.shared(piece));
    records.push(out.finish());
    records
}
