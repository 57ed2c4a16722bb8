//! Replays journals that may have holes. A record after a hole is still applied, and any missing state that it depends on is reconstructed.
//! This module does no I/O.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use klamm_cluster::{Cluster, ClusterRecord};
use klamm_coordinators::{Coordinators, GroupOrTransaction};
use klamm_group::{GroupId, GroupRecord, Groups};
use klamm_machine::{Machine, ReplayContext};
use klamm_model::{Offset, PartitionId, ProducerId};
use klamm_partition::{PartitionRecord, Partitions, StoredBatch, layers};
use klamm_records::{BatchHeader, PatchedHead, ValidBatch};
use klamm_transaction::{Stage, Transaction, TransactionRecord};

/// The transactions whose commit some shard has recorded, as producer id and transaction number.
pub(crate) type CommittedTransactions = BTreeSet<(ProducerId, u64)>;

/// The transaction number for batches from merged segments, which do not store the real number. No coordinator assigns this value.
const UNKNOWN_TRANSACTION_NUMBER: u64 = 0;
/// A wildcard transaction number. A marker with it ends whichever transaction the producer id has open, and all later ones.
pub(crate) const ANY_TRANSACTION_NUMBER: u64 = u64::MAX;

/// The information that a lenient replay of partitions collects in addition to their state.
#[derive(Debug, Clone, Default)]
pub(crate) struct LenientReplayFindings {
    /// The partitions that have a batch after the journal's last hole, so their end offset is certain.
    pub(crate) complete: BTreeSet<PartitionId>,
    /// The transactions that were aborted because their marker is lost, as partition, producer id and first offset.
    pub(crate) aborted: Vec<(PartitionId, ProducerId, Offset)>,
    /// By partition, the ranges of lost offsets during which transactions were open.
    skipped: BTreeMap<PartitionId, Vec<Range<Offset>>>,
}

/// A state machine that can replay records after a hole in its journal.
pub(crate) trait LenientReplay: Machine {
    /// Replays a record whose predecessors may be lost. Returns false if the record contradicts the state and was skipped.
    fn replay_leniently(
        &mut self,
        record: &Self::Record,
        context: ReplayContext,
        trace: &mut LenientReplayFindings,
        commits: &mut CommittedTransactions,
    ) -> bool;

    /// If the record is a batch, returns the partition id under which segments store it, and its header.
    fn stored_batch(&self, _record: &Self::Record) -> Option<(PartitionId, BatchHeader)> {
        None
    }

    /// Maps each id under which segments store batches to its partition, and to the offset from which the state lacks them.
    fn partitions_by_stored_id(&self) -> BTreeMap<PartitionId, (PartitionId, Offset)> {
        BTreeMap::new()
    }

    /// Aborts a partition's open transactions if offsets before `next` are lost, because their abort markers may be among those.
    fn abort_before_gap(&mut self, _id: PartitionId, _next: Offset, _trace: &mut LenientReplayFindings) {}

    /// Replays a batch from a merged segment, to rebuild the state of a lost snapshot.
    fn replay_merged_batch(&mut self, _stored: PartitionId, _batch: &ValidBatch, _at: ReplayContext) {}
}

impl LenientReplay for Cluster {
    fn replay_leniently(
        &mut self,
        record: &ClusterRecord,
        context: ReplayContext,
        _: &mut LenientReplayFindings,
        _: &mut CommittedTransactions,
    ) -> bool {
        self.replay_after_loss(record, context);
        true
    }
}

/// Adds the transaction to `commits` if its coordinator has decided to commit it.
pub(crate) fn record_commit(commits: &mut CommittedTransactions, transaction: &Transaction) {
    if matches!(transaction.stage, Stage::PrepareCommit | Stage::CompleteCommit) {
        commits.insert((transaction.marker.id, transaction.number));
    }
}

/// Returns the record's group if the state has that group with a different type. The group must then have been deleted in a lost entry.
fn group_with_conflicting_type<'r>(groups: &Groups, record: &'r GroupRecord) -> Option<&'r GroupId> {
    match record {
        GroupRecord::ShareChanged { group, .. } if groups.share_group(group.as_str()).is_none() => {
            let is_pending = groups.pending_transactions().any(|(pending, _)| pending == group);
            (is_pending || groups.get(group.as_str()).is_some()).then_some(group)
        }
        GroupRecord::Completed { group, .. }
        | GroupRecord::ConsumerChanged { group, .. }
        | GroupRecord::StreamsChanged { group, .. }
        | GroupRecord::Downgraded { group, .. }
        | GroupRecord::Committed { group, .. }
        | GroupRecord::CommittedInTransaction { group, .. } => {
            groups.share_group(group.as_str()).is_some().then_some(group)
        }
        _ => None,
    }
}

impl LenientReplay for Coordinators {
    fn replay_leniently(
        &mut self,
        record: &Self::Record,
        context: ReplayContext,
        _: &mut LenientReplayFindings,
        commits: &mut CommittedTransactions,
    ) -> bool {
        if let GroupOrTransaction::Group(change) = record
            && let Some(group) = group_with_conflicting_type(&self.groups, change)
        {
            self.groups.replay(&GroupRecord::GroupDeleted { group: group.clone() }, context);
        }
        match record {
            GroupOrTransaction::Group(GroupRecord::Completed { group, generation }) => {
                let known = self.groups.get(group.as_str()).and_then(|known| known.generation());
                // Generation ids only increase, so a lower one means that the group was deleted in a lost entry.
                if known.is_some_and(|known| known.id > generation.id) {
                    self.groups.replay(&GroupRecord::GroupDeleted { group: group.clone() }, context);
                }
            }
            GroupOrTransaction::Group(GroupRecord::TransactionEnded {
                transaction, commit: true, ..
            }) => {
                commits.insert((transaction.producer, transaction.number));
            }
            GroupOrTransaction::Transaction(
                TransactionRecord::ParticipantsAdded { id, .. }
                | TransactionRecord::EndDecided { id, .. }
                | TransactionRecord::Completed(id),
            ) => {
                let Some(known) = self.transactions.get(id.as_str()) else { return false };
                let is_join = matches!(
                    record,
                    GroupOrTransaction::Transaction(TransactionRecord::ParticipantsAdded { .. })
                );
                if is_join && known.stage.awaits_markers() {
                    self.transactions.replay(&TransactionRecord::Completed(id.clone()), context);
                }
            }
            _ => {}
        }
        self.replay(record, context);
        if let GroupOrTransaction::Transaction(TransactionRecord::EndDecided { id, .. }) = record
            && let Some(transaction) = self.transactions.get(id.as_str())
        {
            record_commit(commits, transaction);
        }
        true
    }
}

impl LenientReplay for Partitions {
    fn replay_leniently(
        &mut self,
        record: &PartitionRecord,
        context: ReplayContext,
        trace: &mut LenientReplayFindings,
        commits: &mut CommittedTransactions,
    ) -> bool {
        if let PartitionRecord::Batch(batch) = record {
            trace.complete.insert(batch.partition);
            if let Some((marker, number)) = batch.marker().zip(batch.transaction)
                && marker.commit
            {
                commits.insert((batch.header().producer_id, number));
            }
            end_transaction_with_lost_marker(self, batch, trace, commits);
        }
        self.replay_after_loss(record, context)
    }

    fn stored_batch(&self, record: &PartitionRecord) -> Option<(PartitionId, BatchHeader)> {
        let PartitionRecord::Batch(batch) = record else { return None };
        let (id, header) = (batch.partition, batch.header());
        let all = self.get(id).map(|partition| layers::all(&partition.layers, id)).unwrap_or_default();
        // A partition appends to its last layer only.
        Some((all.last().map_or(id, |layer| layer.stored_id), header))
    }

    fn partitions_by_stored_id(&self) -> BTreeMap<PartitionId, (PartitionId, Offset)> {
        let (mut closed, mut last) = (BTreeMap::new(), Vec::new());
        for (id, partition) in self.iter() {
            let all = layers::all(&partition.layers, id);
            closed.extend(
                all.iter().map(|layer| layer.stored_id).chain([id]).map(|stored| (stored, (id, Offset::MAX))),
            );
            last.extend(all.last().map(|layer| (layer.stored_id, (id, partition.next_offset))));
        }
        closed.into_iter().chain(last).collect()
    }

    fn abort_before_gap(&mut self, id: PartitionId, next: Offset, trace: &mut LenientReplayFindings) {
        let Some(known) = self.get(id) else { return };
        let open = known.transactions.all_open().map(|(producer, open)| (producer, open.first_offset));
        for ((producer, first_offset), offset) in Vec::from_iter(open.zip(known.next_offset..next)) {
            self.abort_without_marker(id, producer, offset);
            trace.aborted.push((id, producer, first_offset));
        }
    }

    fn replay_merged_batch(&mut self, stored: PartitionId, batch: &ValidBatch, context: ReplayContext) {
        let header = batch.header();
        let is_empty = header.record_count == 0;
        // An empty batch or a gap in the offsets shows that the log was compacted here. Compaction removes commit markers and leaves no
        // aborted records, so the open transactions were committed.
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
            transaction: (header.attributes.is_transactional() && !is_empty)
                .then_some(UNKNOWN_TRANSACTION_NUMBER),
            is_mirrored: false,
        };
        self.replay_after_loss(&PartitionRecord::Batch(batch), context);
    }
}

/// Ends a transaction whose marker was lost, before its producer's next transaction is replayed. Otherwise the two would merge, and share
/// the later one's outcome.
fn end_transaction_with_lost_marker(
    partitions: &mut Partitions,
    batch: &StoredBatch,
    trace: &mut LenientReplayFindings,
    commits: &CommittedTransactions,
) {
    let (id, header) = (batch.partition, batch.header());
    let Some(partition) = partitions.get(id) else { return };
    if partition.next_offset < header.base_offset && partition.transactions.all_open().next().is_some() {
        trace.skipped.entry(id).or_default().push(partition.next_offset..header.base_offset);
    }
    let producer = header.producer_id;
    let Some(open) = partition.transactions.open(producer) else { return };
    if batch.transaction.is_some_and(|number| number == open.number || number == ANY_TRANSACTION_NUMBER) {
        return;
    }
    let fits_marker = |gap: &&mut Range<Offset>| gap.start < gap.end && open.first_offset < gap.start;
    let Some(gap) = trace.skipped.get_mut(&id).and_then(|gaps| gaps.iter_mut().rfind(fits_marker)) else {
        return;
    };
    if commits.contains(&(producer, open.number)) {
        partitions.commit_without_marker(id, producer);
    } else {
        gap.end -= 1;
        partitions.abort_without_marker(id, producer, gap.end);
        trace.aborted.push((id, producer, open.first_offset));
    }
}

#[test]
fn transaction_that_is_open_before_lost_offsets_is_aborted() {
    use klamm_model::{Epoch, Slot, TopicId};
    use klamm_records::{BatchBuilder, Compression};

    let id = PartitionId { topic: TopicId([1; 16]), index: 0 };
    let (mut partitions, mut trace) = (Partitions::default(), LenientReplayFindings::default());
    for (offset, producer) in [(0, 7), (1, 7), (9, 8)] {
        let mut builder = BatchBuilder::new(Compression::default())
            .base_offset(offset)
            .leader_epoch(0)
            .producer(producer, 0, offset as i32)
            .transactional();
        builder.push(0, None, None, &[]);
        let batch = crate::segment::first_valid_batch(&builder.build().unwrap()).unwrap();
        partitions.abort_before_gap(id, offset, &mut trace);
        partitions.replay_merged_batch(
            id,
            &batch,
            ReplayContext { slot: Slot(0), epoch: Epoch(0), time_ms: 0 },
        );
    }
    assert_eq!(trace.aborted, [(id, 7, 0)]);
    assert_eq!(partitions.get(id).unwrap().transactions.aborted(0, 10)[0].last_offset, 2);
}
