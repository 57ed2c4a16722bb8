//! The recovered state of all shards, and the records that a repair appends to each. This module does no I/O.

use std::collections::BTreeMap;

use bytes::Bytes;
use klamm_cluster::Cluster;
use klamm_coordinators::Coordinators;
use klamm_env::Env;
use klamm_machine::{Corrupt, Machine, PayloadReader, PayloadWriter, Record, ReplayContext};
use klamm_model::{Epoch, PartitionId, ShardId};
use klamm_partition::Partitions;
use klamm_store::{EntryKind, Header, Nonce};

use crate::{
    chain::RepairOwner,
    replay::{CommittedTransactions, LenientReplayFindings, record_commit},
    report::LossPeriod,
};

/// The number of epochs to skip, because the lost entries may include takeovers. Clients ignore a leader whose epoch is below one that they
/// have seen.
const EPOCHS_TO_SKIP: u32 = 1000;

/// The recovered state of one shard, and the repair's changes to it.
#[derive(Clone)]
pub(crate) struct ShardState<M> {
    pub(crate) machine: M,
    /// The highest epoch among the shard's entries.
    pub(crate) epoch: Epoch,
    /// The period in which the shard's possibly missing entries were written; None if the state is exact.
    pub(crate) loss: Option<LossPeriod>,
    pub(crate) trace: LenientReplayFindings,
    /// The encoded records that the repair appends. They are already applied to `machine`.
    pub(crate) amendments: Vec<Bytes>,
    last_ms: Option<i64>,
}

impl<M: Machine> ShardState<M> {
    pub(crate) fn new(machine: M) -> Self {
        Self {
            machine,
            epoch: Epoch(0),
            loss: None,
            trace: LenientReplayFindings::default(),
            amendments: Vec::new(),
            last_ms: None,
        }
    }

    /// Records that entries may be missing after the last one that was replayed.
    pub(crate) fn mark_entries_lost(&mut self) {
        let after_ms = self.loss.map_or(self.last_ms, |loss| loss.after_ms);
        self.loss = Some(LossPeriod { after_ms, until_ms: None });
        self.trace.complete.clear();
    }

    /// Records the epoch and the time of the next entry, and returns the context for replaying it.
    pub(crate) fn observe_entry(&mut self, header: &Header) -> ReplayContext {
        self.epoch = self.epoch.max(header.epoch);
        self.last_ms = Some(header.time_ms);
        if let Some(loss) = &mut self.loss {
            loss.until_ms = loss.until_ms.or(self.last_ms);
        }
        ReplayContext { slot: header.key.slot, epoch: header.epoch, time_ms: header.time_ms }
    }

    /// Applies one of the repair's records to the state machine, and adds it to `amendments`.
    pub(crate) fn apply_repair_record(&mut self, record: &M::Record, owner: &RepairOwner) {
        self.machine.replay(record, owner.replay_context());
        let mut out = PayloadWriter::default();
        record.encode(&mut out);
        self.amendments.push(Bytes::from(out.finish().concat()));
    }
}

/// Decodes the records of an entry, each with its position in the payload.
pub(crate) fn decode_records<R: Record>(
    header: &Header,
    payload: &Bytes,
) -> Result<Vec<(usize, R)>, Corrupt> {
    let (mut input, mut all) = (PayloadReader::new(payload.clone()), Vec::new());
    while header.kind == EntryKind::Records && input.remaining() > 0 {
        let position = payload.len() - input.remaining();
        all.push((position, R::decode(&mut input)?));
    }
    Ok(all)
}

/// Formats a partition as `topic-index`, or by its id if the topic is unknown.
pub(crate) fn partition_name(cluster: &Cluster, id: PartitionId) -> String {
    cluster.topic(id.topic).map_or_else(|| id.to_string(), |topic| format!("{}-{}", topic.name, id.index))
}

/// The recovered state of all durable shards.
#[derive(Clone)]
pub(crate) struct RecoveredShards {
    pub(crate) metadata: ShardState<Cluster>,
    pub(crate) groups: BTreeMap<ShardId, ShardState<Coordinators>>,
    pub(crate) partitions: BTreeMap<ShardId, ShardState<Partitions>>,
    pub(crate) commits: CommittedTransactions,
}

impl RecoveredShards {
    pub(crate) fn new(metadata: ShardState<Cluster>) -> Self {
        Self {
            metadata,
            groups: BTreeMap::new(),
            partitions: BTreeMap::new(),
            commits: CommittedTransactions::new(),
        }
    }

    /// Adds a group shard. Call this before partition shards are replayed, because they need the outcomes of its transactions.
    pub(crate) fn add_groups(&mut self, shard: ShardId, state: ShardState<Coordinators>) {
        for (_, transaction) in state.machine.transactions.iter() {
            record_commit(&mut self.commits, transaction);
        }
        self.groups.insert(shard, state);
    }

    /// Returns true if any shard's state may lack entries.
    pub(crate) fn has_loss(&self) -> bool {
        self.metadata.loss.is_some()
            || self.groups.values().any(|state| state.loss.is_some())
            || self.partitions.values().any(|state| state.loss.is_some())
    }

    /// Returns the encoded records that the repair appends to a shard.
    pub(crate) fn amendments(&self, shard: ShardId) -> &[Bytes] {
        match (self.groups.get(&shard), self.partitions.get(&shard)) {
            (Some(state), _) => &state.amendments,
            (_, Some(state)) => &state.amendments,
            (None, None) => &self.metadata.amendments,
        }
    }

    /// Returns an owner for the repair, whose epoch is above every leader epoch that a client can have seen.
    pub(crate) fn next_owner(&self, env: &Env) -> RepairOwner {
        let cluster = &self.metadata.machine;
        let mut epochs = vec![self.metadata.epoch, cluster.memory_epoch()];
        epochs.extend(cluster.shards().map(|(id, shard)| shard.epoch.max(cluster.journal_end(id).0)));
        epochs.extend(self.groups.values().map(|state| state.epoch));
        let mut lead = 0;
        for state in self.partitions.values() {
            epochs.push(state.epoch);
            for (id, partition) in state.machine.iter() {
                epochs.extend(partition.epochs.last().map(|last| last.epoch));
                lead = partition.epoch_lead.max(cluster.epoch_lead(id)).max(lead);
            }
        }
        let highest = epochs.into_iter().max().unwrap_or_default();
        RepairOwner {
            epoch: Epoch(highest.0 + lead + EPOCHS_TO_SKIP),
            time_ms: env.clock.wall_ms(),
            nonce: Nonce(env.entropy.bytes16()),
        }
    }
}
