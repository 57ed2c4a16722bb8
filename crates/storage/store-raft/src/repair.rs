//! Verifies values, and replaces damaged ones with another replica's (`docs/adr/0053`).
//!
//! Invariant: a damaged value is copied only if no replica that responds has an intact one, and never replaces bytes that this disk can read.

use std::{collections::BTreeSet, ops::Range};

use bytes::{Bytes, BytesMut};
use klamm_env::busy;
use klamm_model::{Bug, ShardId, planted};
use klamm_peer::{PeerError, Raw};
use klamm_store::{Entry, Head, Name, Value, flatten};
use klamm_store_remote::{DEADLINE, Failure};

use crate::{
    command::ValueName,
    error::{ReplicaError, SnapshotError},
    founding::{FOUNDERS_BLOB_PREFIX, is_founders_list},
    group::Group,
    node::Node,
    pieces::{Location, Piece, StoredValue},
    placement::table::{PlacementTable, TABLE_BLOB_PREFIX},
    rpc::{FetchValue, VALUE_TRANSFER_PART_BYTES, ValueRange},
};

/// The most memory that is preallocated for a value whose size another broker reported.
const PREALLOCATED_BYTES_MAX: u64 = 1 << 30;

/// The error when no responding replica has an intact copy of a value.
pub(crate) struct NoIntactCopy {
    /// The first damaged copy that could be read.
    pub(crate) damaged: Option<Bytes>,
    /// The disks that did not respond, but may do so later.
    pub(crate) unresponsive: Vec<u64>,
    /// The error of the last failed call.
    pub(crate) error: ReplicaError,
}

impl Node {
    /// Returns the name of the blob's index, if it can have one.
    pub(crate) fn index_name(&self, name: &ValueName) -> Option<ValueName> {
        let ValueName::Blob(name) = name else { return None };
        (self.settings.index_name)(name).map(|index| ValueName::Blob(index.into()))
    }
}

impl Group {
    /// Returns whether a value matches its own checksums, and also its index if this replica has that.
    pub(crate) async fn is_intact(&self, node: &Node, name: &ValueName, value: &Bytes) -> bool {
        let index =
            node.index_name(name).and_then(|index| self.find(&index).or_else(|| self.staged.find(&index)));
        let index = match index {
            Some(stored) => self.machine.storage.read(&stored).await.ok().map(flatten),
            None => None,
        };
        let check = || match name {
            _ if planted(Bug::CopyUnverified) => true,
            ValueName::Journal(Name::Entry(_)) => Entry::decode(std::slice::from_ref(value)).is_ok(),
            ValueName::Journal(Name::Head(_)) => Head::decode(value).is_some(),
            ValueName::Blob(name) if name.starts_with(FOUNDERS_BLOB_PREFIX) => is_founders_list(value),
            ValueName::Blob(name) if name.starts_with(TABLE_BLOB_PREFIX) => {
                PlacementTable::decode(value).is_ok()
            }
            // A piece of a blob that is being put has no checksum of its own.
            ValueName::Blob(name) => {
                name.contains('#') || (node.settings.verify)(name, value, index.as_ref())
            }
        };
        if value.len() as u64 > VALUE_TRANSFER_PART_BYTES { busy(check) } else { check() }
    }

    /// Returns the other disks that may have this group's values: `first`, followed by `members` and the disks that the group is placed on.
    pub(crate) fn repair_source_disks(
        &self,
        node: &Node,
        first: Option<u64>,
        members: impl Iterator<Item = u64>,
    ) -> Vec<u64> {
        let mut disks: BTreeSet<u64> = members.collect();
        if let Some(cluster) = node.known_cluster() {
            disks.extend(node.placement().disks_of(&cluster.nodes, self.id));
            disks.retain(|disk| cluster.nodes.contains_key(disk));
        }
        first
            .into_iter()
            .chain(disks.into_iter().filter(|disk| Some(*disk) != first && *disk != node.disk))
            .collect()
    }

    /// Fetches a value of `bytes` bytes from the first of `sources` that has an intact copy.
    pub(crate) async fn fetch_intact_copy(
        &self,
        node: &Node,
        sources: &[u64],
        name: &ValueName,
        bytes: u64,
    ) -> Result<Bytes, Box<NoIntactCopy>> {
        let mut failure =
            NoIntactCopy { damaged: None, unresponsive: Vec::new(), error: ReplicaError::ValueGone };
        for &disk in sources {
            let info = node.known_cluster().and_then(|cluster| cluster.nodes.get(&disk).cloned());
            match self.fetch_value_from(node, disk, name, bytes).await {
                Ok(value) if self.is_intact(node, name, &value).await => return Ok(value),
                Ok(value) => {
                    let broker = info.map(|info| info.broker);
                    tracing::warn!(
                        shard = self.id,
                        ?name,
                        broker,
                        "a broker's copy of a value is damaged; trying the other replicas"
                    );
                    failure.damaged.get_or_insert(value);
                }
                Err(error) => {
                    let has_responded = matches!(
                        error,
                        ReplicaError::Peer(PeerError::Refused(_)) | ReplicaError::Snapshot(_)
                    );
                    // A leaving disk may be lost and never respond, so it is not waited for unless it is the first source.
                    if !has_responded && (disk == sources[0] || info.is_none_or(|info| !info.is_leaving)) {
                        failure.unresponsive.push(disk);
                    }
                    failure.error = error;
                }
            }
        }
        Err(Box::new(failure))
    }

    async fn fetch_value_from(
        &self,
        node: &Node,
        disk: u64,
        name: &ValueName,
        bytes: u64,
    ) -> Result<Bytes, ReplicaError> {
        let mut value = BytesMut::with_capacity(bytes.min(PREALLOCATED_BYTES_MAX) as usize);
        while (value.len() as u64) < bytes {
            let start = value.len() as u64;
            let range = ValueRange {
                name: name.clone(),
                start,
                bytes: (bytes - start).min(VALUE_TRANSFER_PART_BYTES),
            };
            let Raw(part) = node
                .connections
                .call_group(FetchValue, self.header_for(disk), None, &range, DEADLINE)
                .await?;
            if part.is_empty() {
                return Err(SnapshotError::Truncated.into());
            }
            value.extend_from_slice(&part);
            node.throttle_copy(self, part.len()).await;
        }
        Ok(value.freeze())
    }

    /// Reads a journal entry without the rest of its record in the shared log, and returns it if it is intact. A replica that catches up
    /// writes hundreds of entries into one record, and a takeover reads each of them.
    async fn read_entry_alone(&self, node: &Node, name: &ValueName) -> Option<Bytes> {
        let ValueName::Journal(Name::Entry(_)) = name else { return None };
        let stored = self.find(name)?;
        let whole = 0..stored.bytes();
        let value = flatten(self.machine.storage.read_ranges(&stored, &[whole]).await.ok()?.pop()?);
        self.is_intact(node, name, &value).await.then_some(value)
    }

    /// Like [`Group::read`], but falls back on another replica's copy if this disk can't read its own. A complete value is also verified.
    /// The caller must verify a partial range itself.
    pub(crate) async fn read_or_repair(
        &self,
        node: &Node,
        name: &ValueName,
        range: Range<u64>,
    ) -> Result<Option<Value>, Failure> {
        if range == (0..u64::MAX)
            && let Some(entry) = self.read_entry_alone(node, name).await
        {
            return Ok(Some(vec![entry]));
        }
        let damaged = match self.read(name, range.clone()).await {
            Ok(Some(value)) if range == (0..u64::MAX) => {
                let local_copy = flatten(value);
                if self.is_intact(node, name, &local_copy).await {
                    return Ok(Some(vec![local_copy]));
                }
                Ok(vec![local_copy])
            }
            Err(failure) => Err(failure),
            read => return read,
        };
        if let Some(value) = self.read_repair(node, name, range).await {
            return Ok(Some(value));
        }
        // The value may have been deleted meanwhile.
        self.find(name).map(|_| damaged).transpose()
    }

    /// Replaces a value that is unreadable or damaged on this disk with another replica's copy, which is stored in a new value file.
    /// Returns the requested range, or None if there is no better copy.
    pub(crate) async fn read_repair(
        &self,
        node: &Node,
        name: &ValueName,
        range: Range<u64>,
    ) -> Option<Value> {
        let before = self.find(name);
        let _guard = self.repair_lock.lock().await;
        // A concurrent caller may have repaired the value. A relocation also changes its place, but keeps the damage.
        if self.find(name) != before
            && let Ok(Some(value)) = self.read(name, 0..u64::MAX).await
            && self.is_intact(node, name, &flatten(value)).await
        {
            return self.read(name, range).await.ok()?;
        }
        let bytes = before.filter(|_| !ShardId(self.id).is_single())?.bytes();
        let sources = self.repair_source_disks(node, None, self.members().voter_ids());
        let peer_copy = match self.fetch_intact_copy(node, &sources, name, bytes).await {
            Ok(value) => value,
            Err(_) if self.read(name, 0..u64::MAX).await.is_ok() => return None,
            Err(failure) => failure.damaged?,
        };
        tracing::warn!(
            shard = self.id,
            ?name,
            "this disk has lost or damaged a value; it gets another broker's copy"
        );
        let _deletion_guard = self.machine.storage.deletion_lock.read().await;
        if let Ok(number) = self.machine.storage.files.put(&peer_copy).await {
            let piece =
                Piece { location: Location::File { number, offset: 0 }, bytes: peer_copy.len() as u64 };
            let mut applied = self.machine.applied.lock();
            if applied.state.values.contains_key(name) {
                applied.state.values.insert(name.clone(), StoredValue::new([piece]));
            }
        }
        // Without a new snapshot, a restart would use the old location again.
        self.trigger_snapshot().await;
        let end = range.end.min(peer_copy.len() as u64);
        Some(vec![peer_copy.slice(range.start.min(end) as usize..end as usize)])
    }
}
