//! Verifies values, and replaces damaged ones with another replica's (`docs/adr/0053`).
//!
//! Invariant: a damaged value is copied only if no replica has an intact one, and never replaces bytes that this disk can read.

use std::{collections::BTreeSet, ops::Range};

use bytes::{Bytes, BytesMut};
use klamm_env::busy;
use klamm_model::ShardId;
use klamm_peer::PeerError;
use klamm_store::{Entry, Head, Name, Value, flatten};
use klamm_store_remote::DEADLINE;

use crate::{
    command::ValueName,
    error::{ReplicaError, SnapshotError},
    group::Group,
    node::Node,
    pieces::{Piece, Place, Stored},
    placement::place,
    router::RemoteGroup,
    rpc::{PART_BYTES, VALUE, group_body},
};

/// The best copy of a value that the replicas have.
pub(crate) enum BestCopy {
    Intact(Bytes),
    Damaged(Bytes),
}

impl Node {
    /// Whether a value matches the checksums in it.
    pub(crate) fn is_intact(&self, name: &ValueName, value: &Bytes) -> bool {
        let check = || match name {
            ValueName::Journal(Name::Entry(_)) => Entry::decode(std::slice::from_ref(value)).is_ok(),
            ValueName::Journal(Name::Head(_)) => Head::decode(value).is_some(),
            // A piece of a blob that is being put has no checksum of its own.
            ValueName::Blob(name) => name.contains('#') || (self.settings.verify)(name, value),
        };
        if value.len() as u64 > PART_BYTES { busy(check) } else { check() }
    }
}

impl Group {
    /// The other disks that may have this group's values: `members`, and those where the group belongs. `first` comes first.
    pub(crate) fn sources(
        &self,
        node: &Node,
        first: Option<u64>,
        members: impl Iterator<Item = u64>,
    ) -> Vec<u64> {
        let mut disks: BTreeSet<u64> = members.collect();
        if let Some(cluster) = node.known_cluster() {
            disks.extend(place(&cluster.nodes, self.id));
            disks.retain(|disk| cluster.nodes.contains_key(disk));
        }
        first
            .into_iter()
            .chain(disks.into_iter().filter(|disk| Some(*disk) != first && *disk != node.disk))
            .collect()
    }

    /// Copies a value of `bytes` from the first of `sources` that has it intact. Fails rather than settle for a damaged copy while
    /// a replica that may have a better one does not respond.
    pub(crate) async fn fetch_best(
        &self,
        node: &Node,
        sources: &[u64],
        name: &ValueName,
        bytes: u64,
    ) -> Result<BestCopy, ReplicaError> {
        let (mut damaged, mut refusal, mut silence) = (None, None, None);
        for &disk in sources {
            let info = node.known_cluster().and_then(|cluster| cluster.nodes.get(&disk).cloned());
            match self.fetch_from(node, disk, name, bytes).await {
                Ok(value) if node.is_intact(name, &value) => return Ok(BestCopy::Intact(value)),
                Ok(value) => {
                    let broker = info.map(|info| info.broker);
                    tracing::warn!(
                        shard = self.id,
                        ?name,
                        broker,
                        "a broker's copy of a value is damaged; trying the other replicas"
                    );
                    damaged.get_or_insert(value);
                }
                Err(error @ (ReplicaError::Peer(PeerError::Refused(_)) | ReplicaError::Snapshot(_))) => {
                    refusal = Some(error)
                }
                // A lost disk never responds again.
                Err(error) if info.is_some_and(|info| info.is_leaving) => refusal = Some(error),
                Err(error) => silence = Some(error),
            }
        }
        match (silence, damaged) {
            (Some(error), _) => Err(error),
            (None, Some(value)) => Ok(BestCopy::Damaged(value)),
            (None, None) => Err(refusal.unwrap_or(ReplicaError::ValueGone)),
        }
    }

    async fn fetch_from(
        &self,
        node: &Node,
        disk: u64,
        name: &ValueName,
        bytes: u64,
    ) -> Result<Bytes, ReplicaError> {
        let mut value = BytesMut::new();
        while (value.len() as u64) < bytes {
            let at = value.len() as u64;
            let body = group_body(self.id, disk, |out| {
                name.encode(out);
                out.u64(at);
                out.u64((bytes - at).min(PART_BYTES));
            });
            let part = node.call(disk, None, VALUE, body, DEADLINE).await?;
            if part.is_empty() {
                return Err(SnapshotError::Truncated.into());
            }
            value.extend_from_slice(&part);
            // Others need the disks and the network, too.
            node.throttle.pass(part.len()).await;
        }
        Ok(value.freeze())
    }

    /// Bytes of a value that this disk can't read, or has damaged, from another one. The value gets a new place here.
    pub(crate) async fn read_repair(&self, name: &ValueName, range: Range<u64>) -> Option<Value> {
        let before = self.find(name);
        let _turn = self.healing.lock().await;
        if self.find(name) != before {
            return self.read(name, range).await.ok()?; // somebody else needed it, too
        }
        let node = self.node.get().ok()?;
        let cluster = node
            .known_cluster()
            .filter(|cluster| cluster.nodes.len() > 1 && !ShardId(self.id).is_single())?;
        let remote = RemoteGroup::new(&node, self.id, cluster).without(*self.raft.node_id());
        let mut whole = flatten(remote.read(name, 0..u64::MAX).await.ok()??);
        if !node.is_intact(name, &whole) {
            let sources = self.sources(&node, None, self.members().voter_ids());
            match self.fetch_best(&node, &sources, name, whole.len() as u64).await {
                Ok(BestCopy::Intact(value)) => whole = value,
                _ if self.read(name, 0..u64::MAX).await.is_ok() => return None,
                _ => {}
            }
        }
        tracing::warn!(
            shard = self.id,
            ?name,
            "this disk has lost or damaged a value; it gets another broker's copy"
        );
        let _places = self.machine.disk.deleting.read().await;
        if let Ok(number) = self.machine.disk.files.put(&whole).await {
            let piece = Piece { place: Place::File { number, at: 0 }, bytes: whole.len() as u64 };
            let mut applied = self.machine.applied.lock();
            if applied.state.values.contains_key(name) {
                applied.state.values.insert(name.clone(), Stored::new([piece]));
            }
        }
        // A start would find the old place otherwise.
        self.trigger_snapshot().await;
        let end = range.end.min(whole.len() as u64);
        Some(vec![whole.slice(range.start.min(end) as usize..end as usize)])
    }
}
