//! How a group begins. Invariant: entry 0 of a group's log names its founders, and is the same on every disk.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use klamm_machine::PayloadReader;
use klamm_model::ShardId;
use klamm_store::flatten;
use klamm_store_remote::Failure;
use openraft::{
    EntryPayload,
    storage::{IOFlushed, RaftLogStorage as _},
};

use crate::{
    cluster::Cluster,
    command::{Command, ValueName},
    group::{Group, indeterminate},
    node::Node,
    placement::{Nodes, decode_nodes, encode_nodes, place},
    types::{Entry, LogId},
    wire::bytes,
};

/// How long a broker waits for another one to begin a group.
const TURN: Duration = Duration::from_secs(1);
/// The metadata's group has the first members of each other group under this prefix.
pub(crate) const FOUNDERS: &str = "founders/";

/// Whether a value has the form of a list of founders. It has no checksum.
pub(crate) fn are_founders(value: &Bytes) -> bool {
    let mut input = PayloadReader::new(value.clone());
    decode_nodes(&mut input).is_ok_and(|nodes| !nodes.is_empty()) && input.finish().is_ok()
}

impl Group {
    /// Begins a group that nobody used yet. If several brokers do that, they do the same. Whoever needs the group first leads it first;
    /// one that is merely asked for its vote does not begin it, too.
    pub(crate) async fn bootstrap(
        self: &Arc<Self>,
        node: &Arc<Node>,
        cluster: &Cluster,
    ) -> Result<(), Failure> {
        let bootstrap = async {
            let failed = |error| indeterminate(format!("a replica of shard {}: {error}", self.id));
            if self.raft.is_initialized().await.map_err(failed)?
                && !self.machine.log.index.lock().lacks_founders()
            {
                return Ok(());
            }
            let own = *self.raft.node_id();
            let founders = if self.id == ShardId::CLUSTER.0 {
                // All brokers need it at the same moment. They go one after the other, so that there is one candidate.
                let turn = cluster.founders.keys().take_while(|disk| **disk != own).count() as u32;
                self.await_log(TURN * turn).await;
                cluster.founders.clone()
            } else {
                node.founders(cluster, self.id).await?
            };
            // Raft refuses once it has voted, or heard of a leader.
            if !founders.contains_key(&own)
                || self.raft.initialize(founders.clone()).await.is_ok()
                || self.await_log(TURN).await
            {
                return Ok(());
            }
            // A caller that gives up must not leave the replica stopped.
            let restarted = tokio::spawn(Arc::clone(self).restart_with(Arc::clone(node), founders)).await;
            restarted.map_err(|panic| indeterminate(panic.to_string()))?
        };
        self.bootstrapped.get_or_try_init(|| bootstrap).await.copied()
    }

    /// Whether the log gets an entry within this time.
    async fn await_log(&self, within: Duration) -> bool {
        self.raft.wait(Some(within)).log_index_at_least(Some(0), "another broker begins it").await.is_ok()
    }

    /// The candidate that this replica voted for has sent no entry, and may be lost. A replica without members never stands for
    /// election. So it gets entry 0 while Raft is stopped, keeps its vote, and starts again at its next use.
    async fn restart_with(self: Arc<Self>, node: Arc<Node>, founders: Nodes) -> Result<(), Failure> {
        self.stop().await;
        let mut log = self.machine.log.clone();
        let mut written = Ok(());
        if log.index.lock().lacks_founders() {
            let entry = Entry {
                log_id: LogId::new_term_index(0, 0),
                payload: EntryPayload::Membership(founders.into()),
            };
            written = log.append([entry], IOFlushed::noop()).await;
        }
        node.remove(&self);
        written.map_err(|error| indeterminate(format!("a replica of shard {}: {error}", self.id)))
    }
}

impl Node {
    /// The shards whose groups have founders, as far as this broker's replica of the metadata knows.
    pub(crate) fn founded(&self) -> Vec<ShardId> {
        let Some(zero) = self.running(ShardId::CLUSTER.0) else { return Vec::new() };
        // ':' is the character after '9'.
        let range = ValueName::Blob(FOUNDERS.into())..ValueName::Blob(format!("{FOUNDERS}:").into());
        let shards = zero.list(range).into_iter().filter_map(|(name, _)| match name {
            ValueName::Blob(name) => name.strip_prefix(FOUNDERS)?.parse::<u32>().ok().map(ShardId),
            ValueName::Journal(_) => None,
        });
        shards.collect()
    }

    /// The disks with which a group begins: what somebody wrote first into the metadata's group.
    pub(crate) async fn founders(self: &Arc<Self>, cluster: &Cluster, id: u32) -> Result<Nodes, Failure> {
        let zero = Box::pin(self.route(ShardId::CLUSTER.0)).await?;
        let name = ValueName::Blob(format!("{FOUNDERS}{id}").into());
        let mut placed = place(&cluster.nodes, id);
        if ShardId(id).is_single() {
            // The known cluster may be old, and a single replica can't move on from a disk that is leaving.
            zero.ensure_linearizable().await?;
            let applied = self.running(ShardId::CLUSTER.0).and_then(|group| group.applied_membership());
            let now = applied.map(|(_, nodes)| nodes).unwrap_or_default();
            placed.retain(|disk| now.get(disk).is_some_and(|info| !info.is_leaving));
        }
        let nodes = cluster.nodes.iter().filter(|(disk, _)| placed.contains(disk));
        let value = vec![bytes(|out| encode_nodes(out, &nodes.map(|(d, s)| (*d, s.clone())).collect()))];
        // A single replica has no place while its home has no disk that stays.
        if !placed.is_empty() {
            zero.propose(Command::Put { name: name.clone(), value }).await?;
        }
        zero.ensure_linearizable().await?;
        let written = zero.read(self, &name, 0..u64::MAX).await?.map(flatten);
        let nodes = written.map(|written| decode_nodes(&mut PayloadReader::new(written)));
        nodes
            .and_then(Result::ok)
            .ok_or_else(|| indeterminate("the founders of a group are not there".to_owned()))
    }
}
