//! Offsets that are committed within transactions (KIP-98, KIP-447). They wait for the transaction's end.
//!
//! Of each producer the number of its last transaction is kept for a while after its end: a commit that comes late is known by it.

use std::{collections::BTreeMap, sync::Arc};

use imbl::OrdMap;
use klamm_machine::{Corrupt, PayloadReader, PayloadWriter};
use klamm_model::{Bug, ProducerId, TopicId, TopicName, planted};

use crate::{CommittedOffset, GroupId, codec};

/// How long the end of a transaction is remembered; no request is on its way for so long.
const REMEMBERED_MS: i64 = 3_600_000;

/// A transaction, as its coordinator numbers those of a producer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Transaction {
    /// The producer.
    pub producer: ProducerId,
    /// The transaction's number.
    pub number: u64,
}

impl Writer {
    /// Whether it may be forgotten.
    fn is_old(&self, time_ms: i64) -> bool {
        self.offsets.is_empty() && time_ms.saturating_sub(self.changed_ms) >= REMEMBERED_MS
    }
}

type Offsets = BTreeMap<(TopicName, i32), CommittedOffset>;

/// What a producer commits for a group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Writer {
    /// The number of the last transaction that ended.
    ended: u64,
    changed_ms: i64,
    /// Those of the open transaction.
    offsets: Offsets,
}

/// The offsets of open transactions, of all groups.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct TransactionalOffsets {
    writers: OrdMap<(GroupId, ProducerId), Arc<Writer>>,
}

impl TransactionalOffsets {
    fn of(&self, group: &GroupId) -> impl Iterator<Item = (ProducerId, &Arc<Writer>)> {
        let all = (group.clone(), ProducerId::MIN)..=(group.clone(), ProducerId::MAX);
        self.writers.range(all).map(|((_, producer), writer)| (*producer, writer))
    }

    fn writer(&mut self, group: &GroupId, producer: ProducerId) -> &mut Writer {
        Arc::make_mut(self.writers.entry((group.clone(), producer)).or_default())
    }

    /// Whether a transaction has ended.
    pub(crate) fn is_over(&self, group: &GroupId, transaction: Transaction) -> bool {
        let writer = self.writers.get(&(group.clone(), transaction.producer));
        writer.is_some_and(|writer| transaction.number <= writer.ended)
    }

    /// Whether an open transaction commits offsets for a group.
    pub(crate) fn is_open(&self, group: &GroupId) -> bool {
        self.of(group).any(|(_, writer)| !writer.offsets.is_empty())
    }

    /// The groups for which open transactions commit offsets, once for each transaction.
    pub(crate) fn open_groups(&self) -> impl Iterator<Item = &GroupId> {
        self.writers.iter().filter(|(_, writer)| !writer.offsets.is_empty()).map(|((group, _), _)| group)
    }

    /// The groups and producers with pending offsets of a topic.
    pub(crate) fn with_topic(&self, topic: &TopicName, id: TopicId) -> Vec<(GroupId, ProducerId)> {
        let has_topic = |writer: &Writer| {
            writer.offsets.iter().any(|((name, _), offset)| name == topic && offset.is_of(id))
        };
        self.writers.iter().filter(|(_, writer)| has_topic(writer)).map(|(key, _)| key.clone()).collect()
    }

    /// The groups and producers with pending offsets.
    pub(crate) fn pending(&self) -> impl Iterator<Item = &(GroupId, ProducerId)> {
        self.writers.iter().filter(|(_, writer)| !writer.offsets.is_empty()).map(|(key, _)| key)
    }

    /// Whether the offset of a partition depends on an open transaction.
    pub(crate) fn is_unstable(&self, group: &GroupId, topic: &TopicName, partition: i32) -> bool {
        let key = (topic.clone(), partition);
        self.of(group).any(|(_, writer)| writer.offsets.contains_key(&key))
    }

    pub(crate) fn add(
        &mut self,
        group: &GroupId,
        producer: ProducerId,
        offsets: &[(TopicName, i32, CommittedOffset)],
        time_ms: i64,
    ) {
        let writer = self.writer(group, producer);
        writer.changed_ms = time_ms;
        let offsets =
            offsets.iter().map(|(topic, partition, offset)| ((topic.clone(), *partition), offset.clone()));
        writer.offsets.extend(offsets);
    }

    /// Ends a transaction: the offsets that were committed in it.
    pub(crate) fn end(&mut self, group: &GroupId, transaction: Transaction, time_ms: i64) -> Offsets {
        let writer = self.writer(group, transaction.producer);
        (writer.ended, writer.changed_ms) = (transaction.number, time_ms);
        let offsets = std::mem::take(&mut writer.offsets);
        let old = self.of(group).filter(|(_, writer)| writer.is_old(time_ms));
        for producer in old.map(|(producer, _)| producer).collect::<Vec<_>>() {
            self.writers.remove(&(group.clone(), producer));
        }
        offsets
    }

    /// Whether there are producers that [`TransactionalOffsets::expire`] would forget.
    pub(crate) fn has_old(&self, time_ms: i64) -> bool {
        self.writers.values().any(|writer| writer.is_old(time_ms))
    }

    /// Forgets producers whose last transaction ended long ago; their groups may be gone.
    pub(crate) fn expire(&mut self, time_ms: i64) {
        let old = self.writers.iter().filter(|(_, writer)| writer.is_old(time_ms));
        for key in old.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            self.writers.remove(&key);
        }
    }

    /// Forgets an offset: a later one was committed outside of transactions, or it was deleted.
    pub(crate) fn forget(&mut self, group: &GroupId, topic: &TopicName, partition: i32) {
        let key = (topic.clone(), partition);
        let producers = self.of(group).filter(|(_, writer)| writer.offsets.contains_key(&key));
        for producer in producers.map(|(producer, _)| producer).collect::<Vec<_>>() {
            self.writer(group, producer).offsets.remove(&key);
        }
    }

    /// Forgets the offsets of a deleted topic. Those of a newer topic with its name stay.
    pub(crate) fn forget_topic(&mut self, topic: &TopicName, id: TopicId) {
        for (group, producer) in self.with_topic(topic, id) {
            self.writer(&group, producer)
                .offsets
                .retain(|(name, _), offset| name != topic || !offset.is_of(id));
        }
    }

    /// Forgets the offsets of a group.
    pub(crate) fn forget_group(&mut self, group: &GroupId) {
        let open = self.of(group).filter(|(_, writer)| !writer.offsets.is_empty());
        for producer in open.map(|(producer, _)| producer).collect::<Vec<_>>() {
            self.writer(group, producer).offsets.clear();
        }
    }

    /// Gives the persisted form: for each group and producer.
    pub(crate) fn encode(&self, mut put: impl FnMut(&GroupId, ProducerId, &dyn Fn(&mut PayloadWriter))) {
        for ((group, producer), writer) in &self.writers {
            put(group, *producer, &|out| {
                out.u64(writer.ended);
                out.i64(writer.changed_ms);
                codec::put_count(out, writer.offsets.len());
                for ((topic, partition), offset) in &writer.offsets {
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
        let mut writer = Writer { ended: input.u64()?, changed_ms: input.i64()?, ..Writer::default() };
        for _ in 0..input.count(45)? {
            let key = (codec::topic(input)?, input.i32()?);
            writer.offsets.insert(key, codec::offset(input)?);
        }
        self.writers.insert((group, producer), Arc::new(writer));
        Ok(())
    }
}

/// Whether offsets take effect.
pub(crate) fn applies(commit: bool) -> bool {
    commit || planted(Bug::CommitAbortedOffsets)
}
