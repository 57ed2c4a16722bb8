//! Bootstraps new groups. Invariant: entry 0 of a group's log names its founders (its first members), and is the same on every disk.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use klamm_machine::{Format as _, PayloadReader};
use klamm_model::ShardId;
use klamm_store::{Value, flatten};
use klamm_store_remote::Failure;
use openraft::{
    EntryPayload,
    storage::{IOFlushed, RaftLogStorage as _},
};

use crate::{
    cluster::Cluster,
    codec::RaftFormat,
    command::{Command, ValueName},
    group::{Group, indeterminate_failure},
    node::Node,
    placement::Nodes,
    types::{Entry, LogId},
};

/// How long a broker waits for another broker to bootstrap a group.
const BOOTSTRAP_WAIT: Duration = Duration::from_secs(1);
/// The name prefix under which the metadata group stores the founders of each other group.
pub(crate) const FOUNDERS_BLOB_PREFIX: &str = "founders/";

fn founders_name(id: u32) -> ValueName {
    ValueName::Blob(format!("{FOUNDERS_BLOB_PREFIX}{id}").into())
}

fn decode_founders(value: Value) -> Option<Nodes> {
    RaftFormat::get(&mut PayloadReader::new(flatten(value))).ok()
}

/// Returns whether a value decodes as a list of founders. Such a value has no checksum to verify.
pub(crate) fn is_founders_list(value: &Bytes) -> bool {
    let mut input = PayloadReader::new(value.clone());
    RaftFormat::get::<Nodes>(&mut input).is_ok_and(|nodes| !nodes.is_empty()) && input.finish().is_ok()
}

impl Group {
    /// Bootstraps a group that has not been used yet. If several brokers do so, they write the same entry. The broker that needs the group
    /// first becomes its first leader; a broker that only gets a vote request does not bootstrap it.
    pub(crate) async fn bootstrap(
        self: &Arc<Self>,
        node: &Arc<Node>,
        cluster: &Cluster,
    ) -> Result<(), Failure> {
        let bootstrap = async {
            let failed = |error| indeterminate_failure(format!("a replica of shard {}: {error}", self.id));
            if self.raft.is_initialized().await.map_err(failed)?
                && !self.machine.log.index.lock().is_uninitialized()
            {
                return Ok(());
            }
            let own = *self.raft.node_id();
            let founders = if self.id == ShardId::CLUSTER.0 {
                // All brokers need the metadata group at the same moment. They bootstrap it in turn, so that there is only one candidate.
                let turn = cluster.founders.keys().take_while(|disk| **disk != own).count() as u32;
                self.wait_for_first_entry(BOOTSTRAP_WAIT * turn).await;
                cluster.founders.clone()
            } else {
                node.founders(cluster, self.id).await?
            };
            // `initialize` fails once this replica has voted or heard from a leader.
            if !founders.contains_key(&own)
                || self.raft.initialize(founders.clone()).await.is_ok()
                || self.wait_for_first_entry(BOOTSTRAP_WAIT).await
            {
                return Ok(());
            }
            // Spawn the restart, so that a cancelled caller can't leave the replica stopped.
            let restarted =
                tokio::spawn(Arc::clone(self).restart_with_founders(Arc::clone(node), founders)).await;
            restarted.map_err(|panic| indeterminate_failure(panic.to_string()))?
        };
        self.bootstrapped.get_or_try_init(|| bootstrap).await.copied()
    }

    /// Waits up to `time_limit` for the log to get an entry, and returns whether it did.
    async fn wait_for_first_entry(&self, time_limit: Duration) -> bool {
        self.raft.wait(Some(time_limit)).log_index_at_least(Some(0), "another broker begins it").await.is_ok()
    }

    /// Stops Raft and writes entry 0 directly to the log. The replica keeps its vote, and restarts at its next use.
    ///
    /// This is needed if the candidate that this replica voted for has sent no entry and may be lost, because a replica without a
    /// membership never stands for election.
    async fn restart_with_founders(self: Arc<Self>, node: Arc<Node>, founders: Nodes) -> Result<(), Failure> {
        self.stop().await;
        let mut log = self.machine.log.clone();
        let mut written = Ok(());
        if log.index.lock().is_uninitialized() {
            let entry = Entry {
                log_id: LogId::new_term_index(0, 0),
                payload: EntryPayload::Membership(founders.into()),
            };
            written = log.append([entry], IOFlushed::noop()).await;
        }
        node.remove(&self);
        written.map_err(|error| indeterminate_failure(format!("a replica of shard {}: {error}", self.id)))
    }
}

impl Node {
    /// Returns the shards whose groups have founders, according to this broker's replica of the metadata.
    pub(crate) fn founded_shards(&self) -> Vec<ShardId> {
        let Some(metadata) = self.running_group(ShardId::CLUSTER.0) else { return Vec::new() };
        // ':' is the character after '9'.
        let range = ValueName::Blob(FOUNDERS_BLOB_PREFIX.into())
            ..ValueName::Blob(format!("{FOUNDERS_BLOB_PREFIX}:").into());
        let shards = metadata.list(range).into_iter().filter_map(|(name, _)| match name {
            ValueName::Blob(name) => {
                name.strip_prefix(FOUNDERS_BLOB_PREFIX)?.parse::<u32>().ok().map(ShardId)
            }
            ValueName::Journal(_) => None,
        });
        shards.collect()
    }

    /// Bootstraps a group that is no longer placed here, if this disk is one of its founders and has never had an entry of it. Only founders
    /// can elect the first leader, and the placement may have left all of them before any had started.
    pub(crate) async fn bootstrap_if_unused_founder(self: &Arc<Self>, id: u32) -> Result<(), Failure> {
        let index = self.indexes.lock().get(&id).cloned();
        let is_used = index.is_some_and(|index| {
            let index = index.lock();
            index.is_deleted || !index.is_uninitialized()
        });
        let is_excluded = is_used || ShardId(id).is_single() || self.directories.is_lost(id);
        let Some(metadata) = self.running_group(ShardId::CLUSTER.0).filter(|_| !is_excluded) else {
            return Ok(());
        };
        let written = metadata.read_or_repair(self, &founders_name(id), 0..u64::MAX).await?;
        if written.and_then(decode_founders).is_some_and(|founders| founders.contains_key(&self.disk)) {
            let cluster = self.cluster().await?;
            self.get_or_start_replica(id).await?.bootstrap(self, &cluster).await?;
        }
        Ok(())
    }

    /// Returns the founders of a group. It proposes a placement to the metadata group, where the first proposal by any broker wins.
    pub(crate) async fn founders(self: &Arc<Self>, cluster: &Cluster, id: u32) -> Result<Nodes, Failure> {
        let metadata = Box::pin(self.route(ShardId::CLUSTER.0)).await?;
        let name = founders_name(id);
        let mut placed = self.placement().disks_of(&cluster.nodes, id);
        placed.retain(|disk| cluster.nodes.contains_key(disk));
        if ShardId(id).is_single() {
            // The cached cluster may be stale, and a single replica can't move away from a disk that is leaving.
            metadata.ensure_linearizable().await?;
            let applied = self.running_group(ShardId::CLUSTER.0).and_then(|group| group.applied_membership());
            let current_nodes = applied.map(|(_, nodes)| nodes).unwrap_or_default();
            placed.retain(|disk| current_nodes.get(disk).is_some_and(|info| !info.is_leaving));
        }
        let nodes = cluster.nodes.iter().filter(|(disk, _)| placed.contains(disk));
        let value =
            vec![RaftFormat::to_bytes::<Nodes>(&nodes.map(|(d, s)| (*d, s.clone())).collect()).into()];
        // A single replica can't be placed while its home broker has only disks that are leaving.
        if !placed.is_empty() {
            metadata.propose(Command::Put { name: name.clone(), value }).await?;
        }
        metadata.ensure_linearizable().await?;
        let written = metadata.read(self, &name, 0..u64::MAX).await?;
        written
            .and_then(decode_founders)
            .ok_or_else(|| indeterminate_failure("the founders of a group are not there".to_owned()))
    }
}
