//! Offsets that are committed within transactions (KIP-98, KIP-447). They are pending until the transaction ends.
//!
//! The number of each producer's last ended transaction is retained for a while, so that a late commit for it can be refused.

use std::{collections::BTreeMap, sync::Arc};

use imbl::OrdMap;
use klamm_machine::{Corrupt, PayloadReader, PayloadWriter};
use klamm_model::{Bug, ProducerId, TopicId, TopicName, planted};

use crate::{CommittedOffset, GroupId, codec};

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

type Offsets = BTreeMap<(TopicName, i32), CommittedOffset>;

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
            entry.offsets.iter().any(|((name, _), offset)| name == topic && offset.is_of(id))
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

    pub(crate) fn add(
        &mut self,
        group: &GroupId,
        producer: ProducerId,
        offsets: &[(TopicName, i32, CommittedOffset)],
        time_ms: i64,
    ) {
        let entry = self.producer_mut(group, producer);
        entry.changed_ms = time_ms;
        let offsets =
            offsets.iter().map(|(topic, partition, offset)| ((topic.clone(), *partition), offset.clone()));
        entry.offsets.extend(offsets);
    }

    /// Marks a transaction as ended, and returns its pending offsets. Also drops the group's expired producers.
    pub(crate) fn end(&mut self, group: &GroupId, transaction: Transaction, time_ms: i64) -> Offsets {
        let entry = self.producer_mut(group, transaction.producer);
        (entry.last_ended, entry.changed_ms) = (transaction.number, time_ms);
        let offsets = std::mem::take(&mut entry.offsets);
        let old = self.producers_of(group).filter(|(_, entry)| entry.is_expired(time_ms));
        for producer in old.map(|(producer, _)| producer).collect::<Vec<_>>() {
            self.by_producer.remove(&(group.clone(), producer));
        }
        offsets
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
        let key = (topic.clone(), partition);
        let producers = self.producers_of(group).filter(|(_, entry)| entry.offsets.contains_key(&key));
        for producer in producers.map(|(producer, _)| producer).collect::<Vec<_>>() {
            self.producer_mut(group, producer).offsets.remove(&key);
        }
    }

    /// Discards the pending offsets of a deleted topic. The offsets of a newer topic with the same name are kept.
    pub(crate) fn discard_topic(&mut self, topic: &TopicName, id: TopicId) {
        for (group, producer) in self.pending_for_topic(topic, id) {
            self.producer_mut(&group, producer)
                .offsets
                .retain(|(name, _), offset| name != topic || !offset.is_of(id));
        }
    }

    /// Discards all pending offsets of a group.
    pub(crate) fn discard_group(&mut self, group: &GroupId) {
        let open = self.producers_of(group).filter(|(_, entry)| !entry.offsets.is_empty());
        for producer in open.map(|(producer, _)| producer).collect::<Vec<_>>() {
            self.producer_mut(group, producer).offsets.clear();
        }
    }

    /// Encodes the state for a snapshot: calls `put` for each group and producer, with a function that writes the value.
    pub(crate) fn encode(&self, mut put: impl FnMut(&GroupId, ProducerId, &dyn Fn(&mut PayloadWriter))) {
        for ((group, producer), entry) in &self.by_producer {
            put(group, *producer, &|out| {
                out.u64(entry.last_ended);
                out.i64(entry.changed_ms);
                codec::put_count(out, entry.offsets.len());
                for ((topic, partition), offset) in &entry.offsets {
                    codec::put_text(out, topic.as_str());
                    out.i32(*partition);
                    codec::put_offset(out, offset);
                }
            });
        }
    }

    pub(crate) fn restore(
        &mut self,
        group: GroupId,
        producer: ProducerId,
        input: &mut PayloadReader,
    ) -> Result<(), Corrupt> {
        let mut entry = ProducerOffsets {
            last_ended: input.u64()?,
            changed_ms: input.i64()?,
            ..ProducerOffsets::default()
        };
        for _ in 0..input.count(45)? {
            let key = (codec::topic(input)?, input.i32()?);
            entry.offsets.insert(key, codec::offset(input)?);
        }
        self.by_producer.insert((group, producer), Arc::new(entry));
        Ok(())
    }
}

/// Returns whether the offsets of an ended transaction take effect: only on commit, unless a test has planted the bug.
pub(crate) fn should_apply_offsets(commit: bool) -> bool {
    commit || planted(Bug::CommitAbortedOffsets)
}
