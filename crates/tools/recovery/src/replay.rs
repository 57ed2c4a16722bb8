//! Replays journals that may have holes. A record after a hole is applied, and what it presupposes is made up for. Pure.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use klamm_broker::{Coordinators, Either};
use klamm_cluster::{Cluster, ClusterRecord};
use klamm_group::{GroupId, GroupRecord, Groups};
use klamm_machine::{Machine, ReplayContext};
use klamm_model::{Offset, PartitionId, ProducerId};
use klamm_partition::{PartitionRecord, Partitions, StoredBatch, layers};
use klamm_records::{BatchHeader, PatchedHead, ValidBatch};
use klamm_transaction::{Stage, Transaction, TransactionRecord};

/// Transactions, by producer and number, of which some shard says that they were committed.
pub(crate) type Commits = BTreeSet<(ProducerId, u64)>;

/// Merged segments don't have the numbers of transactions. No coordinator gives this one out.
const UNNUMBERED: u64 = 0;
/// As the number of a transaction that ends, it ends whichever its producer id has open, and all later ones.
pub(crate) const LAST: u64 = u64::MAX;

/// What a replay of partitions notes beside their state.
#[derive(Debug, Clone, Default)]
pub(crate) struct Trace {
    /// The partitions with a batch after the last hole: their end is certain.
    pub(crate) complete: BTreeSet<PartitionId>,
    /// Transactions that were aborted because their marker is lost, with their first offset.
    pub(crate) aborted: Vec<(PartitionId, ProducerId, Offset)>,
    /// Offsets that were skipped while transactions were open.
    skipped: BTreeMap<PartitionId, Vec<Range<Offset>>>,
}

/// A machine that can replay records after a hole.
pub(crate) trait Lenient: Machine {
    /// False if the record contradicts the state and was skipped.
    fn replay_leniently(
        &mut self,
        record: &Self::Record,
        at: ReplayContext,
        trace: &mut Trace,
        commits: &mut Commits,
    ) -> bool;

    /// If the record is a batch: the id under which segments have it, and its header.
    fn stored_batch(&self, _record: &Self::Record) -> Option<(PartitionId, BatchHeader)> {
        None
    }

    /// Replays a batch of a merged segment, in place of a lost snapshot.
    fn replay_merged(&mut self, _stored: PartitionId, _batch: &ValidBatch, _at: ReplayContext) {}
}

impl Lenient for Cluster {
    fn replay_leniently(
        &mut self,
        record: &ClusterRecord,
        at: ReplayContext,
        _: &mut Trace,
        _: &mut Commits,
    ) -> bool {
        self.replay_after_loss(record, at);
        true
    }
}

/// Notes a transaction if its coordinator has decided to commit it.
pub(crate) fn note_commit(commits: &mut Commits, transaction: &Transaction) {
    if matches!(transaction.stage, Stage::PrepareCommit | Stage::CompleteCommit) {
        commits.insert((transaction.marker.id, transaction.number));
    }
}

/// The group that a record is about, if the state has it as another type. It was deleted in between.
fn of_another_type<'r>(groups: &Groups, record: &'r GroupRecord) -> Option<&'r GroupId> {
    match record {
        GroupRecord::ShareChanged { group, .. } if groups.share_group(group.as_str()).is_none() => {
            let is_pending = groups.pending_transactions().any(|(pending, _)| pending == group);
            (is_pending || groups.get(group.as_str()).is_some()).then_some(group)
        }
        GroupRecord::Completed { group, .. }
        | GroupRecord::ConsumerChanged { group, .. }
        | GroupRecord::Downgraded { group, .. }
        | GroupRecord::Committed { group, .. }
        | GroupRecord::CommittedInTransaction { group, .. } => {
            groups.share_group(group.as_str()).is_some().then_some(group)
        }
        _ => None,
    }
}

impl Lenient for Coordinators {
    fn replay_leniently(
        &mut self,
        record: &Self::Record,
        at: ReplayContext,
        _: &mut Trace,
        commits: &mut Commits,
    ) -> bool {
        if let Either::Group(change) = record
            && let Some(group) = of_another_type(&self.groups, change)
        {
            self.groups.replay(&GroupRecord::GroupDeleted { group: group.clone() }, at);
        }
        match record {
            Either::Group(GroupRecord::Completed { group, generation }) => {
                let known = self.groups.get(group.as_str()).and_then(|known| known.generation());
                // Generations rise, so the group was deleted in between.
                if known.is_some_and(|known| known.id > generation.id) {
                    self.groups.replay(&GroupRecord::GroupDeleted { group: group.clone() }, at);
                }
            }
            Either::Group(GroupRecord::TransactionEnded { transaction, commit: true, .. }) => {
                commits.insert((transaction.producer, transaction.number));
            }
            Either::Transaction(
                TransactionRecord::ParticipantsAdded { id, .. }
                | TransactionRecord::EndDecided { id, .. }
                | TransactionRecord::Completed(id),
            ) => {
                let Some(known) = self.transactions.get(id.as_str()) else { return false };
                let is_join = matches!(record, Either::Transaction(TransactionRecord::ParticipantsAdded { .. }));
                if is_join && known.stage.is_ending() {
                    self.transactions.replay(&TransactionRecord::Completed(id.clone()), at);
                }
            }
            _ => {}
        }
        self.replay(record, at);
        if let Either::Transaction(TransactionRecord::EndDecided { id, .. }) = record
            && let Some(transaction) = self.transactions.get(id.as_str())
        {
            note_commit(commits, transaction);
        }
        true
    }
}

impl Lenient for Partitions {
    fn replay_leniently(
        &mut self,
        record: &PartitionRecord,
        at: ReplayContext,
        trace: &mut Trace,
        commits: &mut Commits,
    ) -> bool {
        if let PartitionRecord::Batch(batch) = record {
            trace.complete.insert(batch.partition);
            if let Some((marker, number)) = batch.marker().zip(batch.transaction)
                && marker.commit
            {
                commits.insert((batch.header().producer_id, number));
            }
            end_unmarked(self, batch, trace, commits);
        }
        self.replay_after_loss(record, at)
    }

    fn stored_batch(&self, record: &PartitionRecord) -> Option<(PartitionId, BatchHeader)> {
        let PartitionRecord::Batch(batch) = record else { return None };
        let (id, header) = (batch.partition, batch.header());
        let all = self.get(id).map(|partition| layers::all(&partition.layers, id)).unwrap_or_default();
        // A partition appends to its last layer only.
        Some((all.last().map_or(id, |layer| layer.stored_id), header))
    }

    fn replay_merged(&mut self, stored: PartitionId, batch: &ValidBatch, at: ReplayContext) {
        let header = batch.header();
        let is_empty = header.record_count == 0;
        // Compaction has been here. It removes commit markers, and leaves no aborted records.
        if let Some(known) =
            self.get(stored).filter(|known| is_empty || known.next_offset < header.base_offset)
        {
            let open: Vec<_> = known.transactions.all_open().map(|(producer, _)| producer).collect();
            open.into_iter().for_each(|producer| self.commit_without_marker(stored, producer));
        }
        let (head, rest) = PatchedHead::split(batch);
        let batch = StoredBatch {
            partition: stored,
            head,
            rest,
            producer_expiration_ms: i64::MAX,
            foreign_producer: false,
            transaction: (header.attributes.is_transactional() && !is_empty).then_some(UNNUMBERED),
            is_mirrored: false,
        };
        self.replay_after_loss(&PartitionRecord::Batch(batch), at);
    }
}

/// Ends a transaction whose marker was lost, before the next one of its producer. Otherwise it would share that one's outcome.
fn end_unmarked(partitions: &mut Partitions, batch: &StoredBatch, trace: &mut Trace, commits: &Commits) {
    let (id, header) = (batch.partition, batch.header());
    let Some(known) = partitions.get(id) else { return };
    if known.next_offset < header.base_offset && known.transactions.all_open().next().is_some() {
        trace.skipped.entry(id).or_default().push(known.next_offset..header.base_offset);
    }
    let producer = header.producer_id;
    let Some(open) = known.transactions.open(producer) else { return };
    if open.number == UNNUMBERED
        || batch.transaction.is_some_and(|number| number == open.number || number == LAST)
    {
        return;
    }
    let has_room = |gap: &&mut Range<Offset>| gap.start < gap.end && open.first_offset < gap.start;
    let Some(gap) = trace.skipped.get_mut(&id).and_then(|gaps| gaps.iter_mut().rfind(has_room)) else {
        return;
    };
    if commits.contains(&(producer, open.number)) {
        partitions.commit_without_marker(id, producer);
    } else {
        gap.end -= 1;
        partitions.abort_at(id, producer, gap.end);
        trace.aborted.push((id, producer, open.first_offset));
    }
}
