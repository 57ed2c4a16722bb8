//! Offsets that are committed within transactions (KIP-98, KIP-447). They are pending until the transaction ends.
//!
//! Of several commits for one partition, the one that was written last wins, whichever transaction ends last.
//!
//! The number of each producer's last ended transaction is retained for a while, so that a late commit for it can be refused.

use std::{collections::BTreeMap, sync::Arc};

use imbl::OrdMap;
use klamm_machine::{Corrupt, Format as _, PayloadReader, PayloadWriter};
use klamm_model::{Bug, ProducerId, TopicId, TopicName, planted};

use crate::{CommittedOffset, GroupId, codec::GroupFormat};

/// How long the number of an ended transaction is retained. No request stays in flight for this long.
const ENDED_TRANSACTION_RETENTION_MS: i64 = 3_600_000;

/// Identifies a transaction by its producer and by the number that the transaction coordinator gave it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Transaction {
    /// The producer that owns the transaction.
    pub producer: ProducerId,
    /// The transaction's number, which increases with each of the producer's transactions.
    pub number: u64,
}

impl ProducerOffsets {
    /// Returns whether the entry can be dropped: it has no pending offsets, and its retention time has passed.
    fn is_expired(&self, time_ms: i64) -> bool {
        self.offsets.is_empty() && time_ms.saturating_sub(self.changed_ms) >= ENDED_TRANSACTION_RETENTION_MS
    }
}

/// An offset that takes effect when its transaction commits.
#[derive(Debug, Clone, PartialEq, Eq)]
struct PendingOffset {
    offset: CommittedOffset,
    /// The order among the partition's pending offsets: a higher rank was written later.
    rank: u64,
}

type Offsets = BTreeMap<(TopicName, i32), PendingOffset>;

/// One producer's transactional commits for one group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct ProducerOffsets {
    /// The number of the last transaction that ended.
    last_ended: u64,
    changed_ms: i64,
    /// The pending offsets of the producer's open transaction.
    offsets: Offsets,
}

/// The pending offsets of open transactions, for all groups.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct TransactionalOffsets {
    by_producer: OrdMap<(GroupId, ProducerId), Arc<ProducerOffsets>>,
}

impl TransactionalOffsets {
    /// Returns the metadata of each pending offset.
    pub(crate) fn pending_metadata(&self) -> impl Iterator<Item = &str> {
        self.by_producer
            .values()
            .flat_map(|entry| entry.offsets.values())
            .map(|pending| &*pending.offset.metadata)
    }

    fn producers_of(&self, group: &GroupId) -> impl Iterator<Item = (ProducerId, &Arc<ProducerOffsets>)> {
        let all = (group.clone(), ProducerId::MIN)..=(group.clone(), ProducerId::MAX);
        self.by_producer.range(all).map(|((_, producer), entry)| (*producer, entry))
    }

    fn producer_mut(&mut self, group: &GroupId, producer: ProducerId) -> &mut ProducerOffsets {
        Arc::make_mut(self.by_producer.entry((group.clone(), producer)).or_default())
    }

    /// Returns whether the transaction has already ended for this group.
    pub(crate) fn has_ended(&self, group: &GroupId, transaction: Transaction) -> bool {
        let entry = self.by_producer.get(&(group.clone(), transaction.producer));
        entry.is_some_and(|entry| transaction.number <= entry.last_ended)
    }

    /// Returns whether an open transaction has pending offsets for the group.
    pub(crate) fn has_pending_offsets(&self, group: &GroupId) -> bool {
        self.producers_of(group).any(|(_, entry)| !entry.offsets.is_empty())
    }

    /// Returns the groups that have pending offsets. A group appears once for each open transaction.
    pub(crate) fn groups_with_pending_offsets(&self) -> impl Iterator<Item = &GroupId> {
        self.by_producer.iter().filter(|(_, entry)| !entry.offsets.is_empty()).map(|((group, _), _)| group)
    }

    /// Returns the group and the producer of each transaction with pending offsets for a topic.
    pub(crate) fn pending_for_topic(&self, topic: &TopicName, id: TopicId) -> Vec<(GroupId, ProducerId)> {
        let has_topic = |entry: &ProducerOffsets| {
            entry.offsets.iter().any(|((name, _), pending)| name == topic && pending.offset.is_of(id))
        };
        self.by_producer.iter().filter(|(_, entry)| has_topic(entry)).map(|(key, _)| key.clone()).collect()
    }

    /// Returns the group and the producer of each transaction with pending offsets.
    pub(crate) fn pending(&self) -> impl Iterator<Item = &(GroupId, ProducerId)> {
        self.by_producer.iter().filter(|(_, entry)| !entry.offsets.is_empty()).map(|(key, _)| key)
    }

    /// Returns whether an open transaction has a pending offset for the partition.
    pub(crate) fn is_unstable(&self, group: &GroupId, topic: &TopicName, partition: i32) -> bool {
        let key = (topic.clone(), partition);
        self.producers_of(group).any(|(_, entry)| entry.offsets.contains_key(&key))
    }

    /// Returns the rank that orders a producer's new offset after those of other producers. It is 0 if they have none for the partition.
    pub(crate) fn next_rank(&self, group: &GroupId, producer: ProducerId, key: &(TopicName, i32)) -> u64 {
        let others = self.producers_of(group).filter(|(other, _)| *other != producer);
        others
            .filter_map(|(_, entry)| Some(entry.offsets.get(key)?.rank.saturating_add(1)))
            .max()
            .unwrap_or(0)
    }

    /// Adds pending offsets. With `is_ordered`, they rank above the pending offsets of other producers.
    pub(crate) fn add(
        &mut self,
        group: &GroupId,
        producer: ProducerId,
        offsets: &[(TopicName, i32, CommittedOffset)],
        is_ordered: bool,
        time_ms: i64,
    ) {
        let to_pending = |(topic, partition, offset): &(TopicName, i32, CommittedOffset)| {
            let key = (topic.clone(), *partition);
            let rank = if is_ordered { self.next_rank(group, producer, &key) } else { 0 };
            (key, PendingOffset { offset: offset.clone(), rank })
        };
        let offsets: Vec<_> = offsets.iter().map(to_pending).collect();
        let entry = self.producer_mut(group, producer);
        entry.changed_ms = time_ms;
        entry.offsets.extend(offsets);
    }

    /// Marks a transaction as ended, and returns the offsets that take effect. They supersede the pending offsets of lower ranks. Also
    /// drops the group's expired producers.
    pub(crate) fn end(
        &mut self,
        group: &GroupId,
        transaction: Transaction,
        commit: bool,
        time_ms: i64,
    ) -> Vec<((TopicName, i32), CommittedOffset)> {
        let entry = self.producer_mut(group, transaction.producer);
        (entry.last_ended, entry.changed_ms) = (transaction.number, time_ms);
        let mut offsets = std::mem::take(&mut entry.offsets);
        if !commit && !planted(Bug::CommitAbortedOffsets) {
            offsets.clear();
        }
        for (key, committed) in offsets.iter().filter(|(_, committed)| committed.rank > 0) {
            self.discard_if(group, key, |pending| pending.rank < committed.rank);
        }
        let old = self.producers_of(group).filter(|(_, entry)| entry.is_expired(time_ms));
        for producer in old.map(|(producer, _)| producer).collect::<Vec<_>>() {
            self.by_producer.remove(&(group.clone(), producer));
        }
        offsets.into_iter().map(|(key, pending)| (key, pending.offset)).collect()
    }

    /// Returns whether [`TransactionalOffsets::expire`] would drop any producer.
    pub(crate) fn has_expired_producers(&self, time_ms: i64) -> bool {
        self.by_producer.values().any(|entry| entry.is_expired(time_ms))
    }

    /// Drops the producers whose last transaction ended more than the retention time ago, including those of deleted groups.
    pub(crate) fn expire(&mut self, time_ms: i64) {
        let old = self.by_producer.iter().filter(|(_, entry)| entry.is_expired(time_ms));
        for key in old.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            self.by_producer.remove(&key);
        }
    }

    /// Discards a partition's pending offsets, because a later commit outside of a transaction has superseded them.
    pub(crate) fn discard_partition(&mut self, group: &GroupId, topic: &TopicName, partition: i32) {
        self.discard_if(group, &(topic.clone(), partition), |_| true);
    }

    fn discard_if(
        &mut self,
        group: &GroupId,
        key: &(TopicName, i32),
        is_superseded: impl Fn(&PendingOffset) -> bool,
    ) {
        let producers =
            self.producers_of(group).filter(|(_, entry)| entry.offsets.get(key).is_some_and(&is_superseded));
        for producer in producers.map(|(producer, _)| producer).collect::<Vec<_>>() {
            self.producer_mut(group, producer).offsets.remove(key);
        }
    }

    /// Discards the pending offsets of a deleted topic. The offsets of a newer topic with the same name are kept.
    pub(crate) fn discard_topic(&mut self, topic: &TopicName, id: TopicId) {
        for (group, producer) in self.pending_for_topic(topic, id) {
            self.producer_mut(&group, producer)
                .offsets
                .retain(|(name, _), pending| name != topic || !pending.offset.is_of(id));
        }
    }

    /// Discards all pending offsets of a group.
    pub(crate) fn discard_group(&mut self, group: &GroupId) {
        let open = self.producers_of(group).filter(|(_, entry)| !entry.offsets.is_empty());
        for producer in open.map(|(producer, _)| producer).collect::<Vec<_>>() {
            self.producer_mut(group, producer).offsets.clear();
        }
    }

    /// Encodes the state for a snapshot: calls `put` for each group and producer, with whether the value has ranks, and a function that
    /// writes it.
    pub(crate) fn encode(
        &self,
        mut put: impl FnMut(&GroupId, ProducerId, bool, &dyn Fn(&mut PayloadWriter)),
    ) {
        for ((group, producer), entry) in &self.by_producer {
            let has_ranks = entry.offsets.values().any(|pending| pending.rank > 0);
            put(group, *producer, has_ranks, &|out| {
                out.u64(entry.last_ended);
                out.i64(entry.changed_ms);
                out.count(entry.offsets.len());
                for ((topic, partition), pending) in &entry.offsets {
                    GroupFormat::put(out, topic);
                    out.i32(*partition);
                    GroupFormat::put(out, &pending.offset);
                    if has_ranks {
                        out.u64(pending.rank);
                    }
                }
            });
        }
    }

    pub(crate) fn restore(
        &mut self,
        group: GroupId,
        producer: ProducerId,
        has_ranks: bool,
        input: &mut PayloadReader,
    ) -> Result<(), Corrupt> {
        let mut entry = ProducerOffsets {
            last_ended: input.u64()?,
            changed_ms: input.i64()?,
            ..ProducerOffsets::default()
        };
        for _ in 0..input.count(45)? {
            let key = GroupFormat::get(input)?;
            let offset = GroupFormat::get(input)?;
            let rank = if has_ranks { input.u64()? } else { 0 };
            entry.offsets.insert(key, PendingOffset { offset, rank });
        }
        self.by_producer.insert((group, producer), Arc::new(entry));
        Ok(())
    }
}
