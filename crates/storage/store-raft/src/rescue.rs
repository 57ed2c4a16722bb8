//! Gives a group that has lost its quorum for good a new start from one surviving replica (`docs/adr/0105`).
//!
//! The replica installs a snapshot of everything in its log, in which it is the only voter. That one write also holds a Takeover of the
//! shard's journal, so the shard starts anew even if its last entries are lost.
//!
//! Invariant: the lost disks have left the cluster before, or leave it by the same write.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::{Arc, atomic::Ordering},
};

use async_trait::async_trait;
use futures_util::TryStreamExt as _;
use klamm_model::{Bug, Epoch, Reconciled, Reconciliation, ShardId, planted};
use klamm_store::{
    Carrier, Claim, Driver, Entry, EntryKind, Header, Journal as _, Key, Listing, Name, Nonce, Ownership,
    PutError, StorageError, Value, Written, acquire,
    entry::{HEADER_BYTES, crc32c},
    flatten, value_bytes,
};
use openraft::{ChangeMembers, EntryPayload, RaftLogReader as _};
use parking_lot::Mutex;

use crate::{
    Replicas,
    cluster::{JoinState, NO_DISK},
    command::ValueName,
    discovery::DISCOVERY_CALL_TIMEOUT,
    error::{MembershipError, ReplicaError, SnapshotError},
    group::Group,
    machine::ValueStorage,
    node::Node,
    pieces::{Piece, StoredValue},
    placement::{Membership, Nodes},
    rpc::DoneOrRedirect,
    state::State,
    stranding::{GENERATION_SHIFT, ReplicaSummary, RescueRequest, generation},
    types::{LogId, Snapshot, SnapshotMeta, StoredMembership, Vote},
};

fn last_entry(state: &State) -> Option<(Key, &StoredValue)> {
    match state.values.range(..ValueName::Journal(Name::Head(Default::default()))).next_back()? {
        (ValueName::Journal(Name::Entry(key)), stored) => Some((*key, stored)),
        _ => None,
    }
}

impl Node {
    /// Handles [`DescribeReplicas`](crate::rpc::DescribeReplicas). A broker that waits for a majority starts its replicas for it.
    pub(crate) async fn describe_replicas(
        self: &Arc<Self>,
        disk: u64,
    ) -> Result<Vec<ReplicaSummary>, ReplicaError> {
        let cluster = self.known_cluster().filter(|_| disk == self.disk).ok_or(ReplicaError::WrongDisk)?;
        let is_rejoining = matches!(*self.join_state.borrow(), JoinState::Rejoining(_));
        if is_rejoining {
            self.raise_election_floors(&self.poll_members(&cluster).await).await;
        }
        let ([known, _], mut summaries) = (self.known_and_settled_groups(0), Vec::new());
        for id in known.into_iter().filter(|id| !self.directories.is_lost(*id)) {
            let group = self.get_or_start_replica(id).await?;
            let last = group.machine.log.index.lock().last_log_id();
            let voters = group.effective_membership().await?.get_joint_config().clone();
            summaries.push(ReplicaSummary { group: id, last, voters });
        }
        if is_rejoining {
            self.refresh_cluster(cluster).await;
        }
        Ok(summaries)
    }

    /// Handles [`Reconcile`](crate::rpc::Reconcile).
    pub(crate) async fn reconcile_shards(&self, request: Reconciliation) -> Result<Reconciled, ReplicaError> {
        let Some(advisor) = self.advisor.get() else { return Ok(Reconciled::default()) };
        Ok(advisor.reconcile(&request).await)
    }

    /// Handles [`Rescue`](crate::rpc::Rescue). Returns the time of the journal's last entry in milliseconds, or 0 if it has none.
    pub(crate) async fn rescue(self: &Arc<Self>, request: RescueRequest) -> Result<u64, ReplicaError> {
        let RescueRequest { group: id, disk, survivors, recorded_epoch, is_preview } = request;
        let cluster = self.known_cluster().filter(|_| disk == self.disk).ok_or(ReplicaError::WrongDisk)?;
        // If no copy is left, the group starts anew from an empty replica.
        let group = self.get_or_start_replica(id).await?;
        let members = group.effective_membership().await?;
        let summary = ReplicaSummary { group: id, last: None, voters: members.get_joint_config().clone() };
        if summary.has_quorum(&survivors) {
            return Err(MembershipError::HasQuorum(id).into());
        }
        for (lost, info) in members.nodes().filter(|(other, _)| !survivors.contains(other) && !is_preview) {
            let status = self.connections.status_at(&info.address, DISCOVERY_CALL_TIMEOUT).await;
            let is_member = cluster.nodes.contains_key(lost);
            if is_member && (id != 0 || status.is_some_and(|status| status.introduction.disk == *lost)) {
                return Err(MembershipError::DiskNotLost(info.broker).into());
            }
        }
        let mut nodes = cluster.nodes.clone();
        if id == 0 {
            nodes.extend(members.nodes().map(|(disk, info)| (*disk, info.clone())));
        }
        nodes.retain(|other, _| *other == disk || id == 0 && survivors.contains(other));
        let node = Arc::clone(self);
        // The task completes even if the caller disconnects.
        tokio::spawn(
            async move { group.restart_alone(&node, nodes, Epoch(recorded_epoch), is_preview).await },
        )
        .await?
    }
}

impl Group {
    /// Unlike [`Self::members`], this is right in a replica that has only just started.
    async fn effective_membership(&self) -> Result<Membership, ReplicaError> {
        let read = self.raft.with_raft_state(|state| state.membership_state.effective().membership().clone());
        read.await.map_err(ReplicaError::raft)
    }

    async fn restart_alone(
        &self,
        node: &Node,
        nodes: Nodes,
        recorded_epoch: Epoch,
        is_preview: bool,
    ) -> Result<u64, ReplicaError> {
        let _installing = self.staged.install_lock.try_lock().map_err(|_| SnapshotError::InProgress)?;
        let deletions = self.machine.storage.deletion_lock.read().await;
        let (mut state, last_index) = self.state_with_all_entries().await?;
        let last_write_ms = match last_entry(&state) {
            Some((_, stored)) => {
                let header = flatten(self.machine.storage.read(&stored.slice(0..HEADER_BYTES as u64)).await?);
                Header::decode(&header).map_err(io::Error::other)?.time_ms.max(0).unsigned_abs()
            }
            None => 0,
        };
        if is_preview {
            return Ok(last_write_ms);
        }
        let (names, values): (Vec<_>, Vec<_>) =
            self.take_journal_over(node, &state, recorded_epoch).await?.into_iter().unzip();
        let locations = self.machine.log.put_values(values.clone()).await?;
        for ((name, value), location) in names.into_iter().zip(values).zip(locations) {
            let piece = Piece { location, bytes: value_bytes(&value) as u64 };
            state.values.insert(ValueName::Journal(name), StoredValue::new([piece]));
        }
        let term = (generation(self.current_vote().await?.leader_id.term) + 1) << GENERATION_SHIFT;
        let last = LogId::new_term_index(term, last_index + (1 << GENERATION_SHIFT));
        // Staged values keep their files.
        self.staged.last_index.store(last.index(), Ordering::Relaxed);
        *self.staged.state.lock() = state.clone();
        drop(deletions);

        let members =
            Membership::new(vec![BTreeSet::from([node.disk])], nodes).map_err(ReplicaError::raft)?;
        let meta = SnapshotMeta {
            last_log_id: Some(last),
            last_membership: StoredMembership::new(Some(last), members),
        };
        let installed = self
            .raft
            .install_full_snapshot(Vote::new_committed(term, NO_DISK), Snapshot { meta, snapshot: state });
        installed.await.map_err(ReplicaError::raft)?;
        self.wait_for_applied(last.index()).await?;
        self.staged.state.lock().values.clear();
        tracing::warn!(shard = self.id, "a shard has lost its quorum, and goes on from this replica");
        Ok(last_write_ms)
    }

    /// Returns the state after all entries of the log, and the last one's index. Any of them may have been committed.
    async fn state_with_all_entries(&self) -> io::Result<(State, u64)> {
        let (mut state, mut next) = {
            let applied = self.machine.applied.lock();
            (applied.state.clone(), applied.last.map_or(0, |last| last.index() + 1))
        };
        let mut log = self.machine.log.clone();
        let end = if planted(Bug::RescueOnlyAppliedEntries) { next } else { u64::MAX };
        let mut entries = std::pin::pin!(log.entries_stream(next..end).await);
        while let Some(entry) = entries.try_next().await? {
            if entry.log_id.index() != next {
                return Err(io::Error::other("the replica's log has changed meanwhile"));
            }
            if let EntryPayload::Normal(command) = &entry.payload {
                state.apply(command, self.machine.value_location(&entry));
            }
            next += 1;
        }
        Ok((state, next.saturating_sub(1)))
    }

    /// Returns a Takeover that continues the journal, and an empty entry with its key-epoch, by which [`Self::is_fenced`] knows the old ones.
    async fn take_journal_over(
        &self,
        node: &Node,
        state: &State,
        recorded_epoch: Epoch,
    ) -> io::Result<BTreeMap<Name, Value>> {
        let draft = Arc::new(DraftJournal {
            storage: self.machine.storage.clone(),
            state: state.clone(),
            puts: Mutex::default(),
        });
        let (journal, shard) = (Carrier::new(Arc::clone(&draft), ShardId(self.id)), ShardId(self.id));
        let last_epoch = journal.tail().await.map_err(io::Error::other)?.next.epoch.max(recorded_epoch);
        let (nonce, time_ms) = (Nonce(node.env.entropy.bytes16()), node.env.clock.steady_ms());
        let claim = Claim {
            shard,
            writer: 0,
            nonce,
            time_ms,
            epoch_above: Epoch(last_epoch.0 + Epoch::SKIPPED_BY_RESCUE),
            only_at: None,
        };
        let Ownership { epoch, nonce, next, hash, .. } =
            acquire(&journal, claim).await.map_err(io::Error::other)?;
        let header = Header {
            kind: EntryKind::Records,
            shard,
            key: next,
            epoch,
            writer: claim.writer,
            nonce,
            previous: hash,
            durable: next.slot,
            time_ms,
            payload_bytes: 0,
            payload_crc: crc32c([]),
        };
        journal
            .append(Entry { header, payload: Vec::new() }, Written::ignore())
            .await
            .map_err(io::Error::other)?;
        Ok(std::mem::take(&mut *draft.puts.lock()))
    }

    /// Returns whether an entry comes from an owner before a rescue. That owner may be beyond the slot of the Takeover, which then does not stop it.
    pub(crate) fn is_fenced(&self, key: Key) -> bool {
        let applied = self.machine.applied.lock();
        applied.last.is_some_and(|last| generation(**last.committed_leader_id()) > 0)
            && last_entry(&applied.state).is_some_and(|(newest, _)| newest.epoch > key.epoch)
    }

    /// Refuses the vote of a disk that was given up for a rescue. If it learnt the new term, the lost disks could elect a leader above it.
    pub(crate) fn check_not_given_up(&self, vote: Vote) -> Result<(), ReplicaError> {
        let is_earlier = generation(vote.leader_id.term) < generation(self.machine.log.index.lock().term());
        if is_earlier && !self.connections()?.is_in_cluster(vote.leader_id.voted_for) {
            return Err(ReplicaError::GivenUp);
        }
        Ok(())
    }

    /// Handles [`Expel`](crate::rpc::Expel) in the metadata group.
    pub(crate) async fn expel(
        self: &Arc<Self>,
        lost: BTreeSet<u64>,
    ) -> Result<DoneOrRedirect<()>, ReplicaError> {
        if !self.is_leader() {
            return Ok(DoneOrRedirect::Redirect(self.raft.current_leader().await));
        }
        let group = Arc::clone(self);
        // The changes run in their own task, because an interrupted one would stay half done.
        let changes = tokio::spawn(async move {
            let _guard = group.membership_lock.lock().await;
            if group.members().voter_ids().any(|voter| lost.contains(&voter)) {
                group.change_membership(ChangeMembers::RemoveVoters(lost.clone())).await?;
            }
            group.change_membership(ChangeMembers::RemoveNodes(lost)).await
        });
        changes.await?.map(DoneOrRedirect::Done)
    }
}

impl Replicas {
    /// Returns whether the metadata has ever been rescued, and so may have lost entries.
    pub fn was_metadata_rescued(&self) -> bool {
        let metadata = self.node.running_group(ShardId::CLUSTER.0);
        metadata.is_some_and(|metadata| generation(metadata.machine.log.index.lock().term()) > 0)
    }
}

/// A replica's journal, with puts that are only collected.
struct DraftJournal {
    storage: ValueStorage,
    state: State,
    puts: Mutex<BTreeMap<Name, Value>>,
}

#[async_trait]
impl Driver for DraftJournal {
    async fn put(&self, name: Name, value: Value, _: Written) -> Result<(), PutError> {
        if self.state.values.contains_key(&ValueName::Journal(name)) {
            return Err(PutError::Exists);
        }
        self.puts.lock().insert(name, value);
        Ok(())
    }

    async fn get(&self, name: Name) -> Result<Option<Value>, StorageError> {
        match self.state.values.get(&ValueName::Journal(name)) {
            Some(stored) => self
                .storage
                .read(stored)
                .await
                .map(Some)
                .map_err(|error| StorageError::failed("can't read the replica", error)),
            None => Ok(self.puts.lock().get(&name).cloned()),
        }
    }

    async fn list(&self, listing: Listing) -> Result<Vec<Name>, StorageError> {
        let names = BTreeSet::from_iter(self.state.journal_names().chain(self.puts.lock().keys().copied()));
        Ok(names.into_iter().filter(|name| listing.includes(*name)).collect())
    }

    async fn delete(&self, _: &[Name]) -> Result<(), StorageError> {
        Err(StorageError::Unavailable("a takeover deletes nothing".to_owned()))
    }
}
