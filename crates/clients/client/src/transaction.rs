//! Transactions (KIP-98): what is known of the one under way, and their calls. [`Sender`](crate::sender::Sender) has them wait for its batches.
//!
//! Contract: partitions and groups are added by a call of their own, and a producer keeps its epoch from one transaction to the next. Brokers
//! that know of transactions by themselves (KIP-890) serve such clients, too: the caps of the versions say so.

use std::collections::{BTreeMap, BTreeSet};

use klamm_protocol::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, EndTxnRequest, ErrorCode, InitProducerIdRequest,
    TxnOffsetCommitRequest,
    add_partitions_to_txn::AddPartitionsToTxnTopic,
    txn_offset_commit::{TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic},
};

use crate::{
    Client, Error, GroupMetadata, Result, TopicPartition, coordinator::CoordinatorKey, producer_id::ProducerId,
};

/// The last versions for clients that add partitions and groups themselves.
const ADD_PARTITIONS: i16 = 3;
const END: i16 = 4;
const COMMIT_OFFSETS: i16 = 4;
/// The same of Produce.
pub(crate) const PRODUCE: i16 = 11;

/// The transactions of a producer, one after the other.
pub(crate) struct Transaction {
    pub(crate) id: String,
    timeout_ms: i32,
    /// The partitions that take part.
    pub(crate) added: BTreeSet<TopicPartition>,
    has_offsets: bool,
    /// Whether offsets were to be committed with it, and were refused.
    lacks_offsets: bool,
    /// Whether it may be committed although the producer was not told so.
    pub(crate) may_be_committed: bool,
    /// How many records of the producer had failed when it began.
    failed_before: u64,
}

impl Transaction {
    pub(crate) fn new(id: String, timeout_ms: i32) -> Self {
        Self {
            id,
            timeout_ms,
            added: BTreeSet::new(),
            has_offsets: false,
            lacks_offsets: false,
            may_be_committed: false,
            failed_before: 0,
        }
    }

    /// Commits offsets of a group with it.
    pub(crate) async fn add_offsets(
        &mut self,
        client: &Client,
        producer: ProducerId,
        group: &GroupMetadata,
        offsets: &BTreeMap<TopicPartition, i64>,
    ) -> Result<()> {
        self.has_offsets = true;
        let added = client.add_offsets(&self.id, producer, group, offsets).await;
        self.lacks_offsets |= added.is_err();
        added
    }

    /// Commits or aborts it. `all_failed` counts the producer's records that were not written. The producer gets a new epoch if old batches
    /// may still be on their way.
    pub(crate) async fn end(
        &mut self,
        client: &Client,
        producer: &mut ProducerId,
        all_failed: u64,
        commits: bool,
    ) -> Result<()> {
        let failed = all_failed - self.failed_before;
        if commits && (failed > 0 || self.lacks_offsets) {
            let what = if failed > 0 { format!("{failed} records") } else { "a group's offsets".to_owned() };
            let why = format!("{what} of the transaction were not written; it can only be aborted");
            return Err(Error::Other(why));
        }
        let mut is_stale = failed > 0;
        if !self.added.is_empty() || self.has_offsets {
            let ended = client.end_transaction(&self.id, *producer, commits).await;
            match ended.as_ref().err().and_then(Error::code) {
                // It was committed, or it took too long and was aborted.
                Some(ErrorCode::INVALID_TXN_STATE) if !commits => {}
                // It took too long, and the broker went on without the producer: it may come back (KIP-588).
                Some(ErrorCode::PRODUCER_FENCED | ErrorCode::INVALID_PRODUCER_EPOCH) if !commits => {
                    is_stale = true;
                }
                _ => {
                    self.may_be_committed |= commits && ended.is_err();
                    ended?;
                    self.may_be_committed = false;
                }
            }
        }
        if is_stale {
            *producer = client.transactional_producer(&self.id, self.timeout_ms, Some(*producer)).await?;
        }
        (self.has_offsets, self.lacks_offsets, self.failed_before) = (false, false, all_failed);
        self.added.clear();
        match std::mem::take(&mut self.may_be_committed) && !commits {
            true => Err(Error::Other("the transaction was committed before".to_owned())),
            false => Ok(()),
        }
    }
}

impl Client {
    /// The producer of a transactional id. Whoever had the id before is fenced, and what it left open is aborted.
    pub(crate) async fn transactional_producer(
        &self,
        id: &str,
        timeout_ms: i32,
        known: Option<ProducerId>,
    ) -> Result<ProducerId> {
        let known = known.unwrap_or(ProducerId { id: -1, epoch: -1 });
        let request = InitProducerIdRequest {
            transactional_id: Some(id.into()),
            transaction_timeout_ms: timeout_ms,
            producer_id: known.id,
            producer_epoch: known.epoch,
        };
        let of = CoordinatorKey::Transaction(id);
        let answer = self.send_to_coordinator(of, &request, i16::MAX, |told| told.error_code).await?;
        let told = answer.get()?;
        Error::check(told.error_code, None, || format!("beginning to produce as {id}"))?;
        Ok(ProducerId { id: told.producer_id, epoch: told.producer_epoch })
    }

    /// Has partitions take part in the transaction.
    pub(crate) async fn add_partitions(
        &self,
        id: &str,
        producer: ProducerId,
        partitions: &[TopicPartition],
    ) -> Result<()> {
        let mut by_topic = BTreeMap::<&str, Vec<i32>>::new();
        for of in partitions {
            by_topic.entry(&of.topic).or_default().push(of.partition);
        }
        let topic = |(name, partitions): (&str, Vec<i32>)| AddPartitionsToTxnTopic {
            name: name.to_owned().into(),
            partitions,
        };
        let request = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: id.into(),
            v3_and_below_producer_id: producer.id,
            v3_and_below_producer_epoch: producer.epoch,
            v3_and_below_topics: by_topic.into_iter().map(topic).collect(),
            ..Default::default()
        };
        let first = |told: &klamm_protocol::AddPartitionsToTxnResponse<'_>| {
            let topics = told.results_by_topic_v3_and_below.iter();
            let codes = topics.flat_map(|topic| &topic.results_by_partition);
            let failed = codes.map(|one| one.partition_error_code).filter(|code| code.is_err());
            // Those that others have kept from taking part say so.
            failed.max_by_key(|code| *code != ErrorCode::OPERATION_NOT_ATTEMPTED).unwrap_or_default()
        };
        let answer =
            self.send_to_coordinator(CoordinatorKey::Transaction(id), &request, ADD_PARTITIONS, first).await?;
        Error::check(first(&answer.get()?), None, || format!("writing in a transaction of {id}"))
    }

    /// Commits offsets of a group when the transaction is committed.
    pub(crate) async fn add_offsets(
        &self,
        id: &str,
        producer: ProducerId,
        group: &GroupMetadata,
        offsets: &BTreeMap<TopicPartition, i64>,
    ) -> Result<()> {
        let ProducerId { id: producer_id, epoch: producer_epoch } = producer;
        let GroupMetadata { group, member, generation } = group;
        let what = || format!("committing offsets of group {group} in a transaction of {id}");
        let request = AddOffsetsToTxnRequest {
            transactional_id: id.into(),
            producer_id,
            producer_epoch,
            group_id: group.into(),
        };
        let of = CoordinatorKey::Transaction(id);
        let answer = self.send_to_coordinator(of, &request, i16::MAX, |told| told.error_code).await?;
        Error::check(answer.get()?.error_code, None, what)?;
        let mut topics = Vec::<TxnOffsetCommitRequestTopic<'_>>::new();
        for (of, offset) in offsets {
            if topics.last().is_none_or(|last| last.name != of.topic) {
                topics.push(TxnOffsetCommitRequestTopic { name: (&of.topic).into(), ..Default::default() });
            }
            topics.last_mut().expect("it was pushed").partitions.push(TxnOffsetCommitRequestPartition {
                partition_index: of.partition,
                committed_offset: *offset,
                committed_metadata: Some("".into()),
                ..Default::default()
            });
        }
        let request = TxnOffsetCommitRequest {
            transactional_id: id.into(),
            group_id: group.into(),
            producer_id,
            producer_epoch,
            generation_id: *generation,
            member_id: member.into(),
            topics,
            ..Default::default()
        };
        let first = |told: &klamm_protocol::TxnOffsetCommitResponse<'_>| {
            let codes = told.topics.iter().flat_map(|topic| &topic.partitions);
            codes.map(|one| one.error_code).find(|code| code.is_err()).unwrap_or_default()
        };
        let answer = self.send_to_coordinator(group, &request, COMMIT_OFFSETS, first).await?;
        Error::check(first(&answer.get()?), None, what)
    }

    /// Ends the transaction.
    pub(crate) async fn end_transaction(
        &self,
        id: &str,
        producer: ProducerId,
        committed: bool,
    ) -> Result<()> {
        let request = EndTxnRequest {
            transactional_id: id.into(),
            producer_id: producer.id,
            producer_epoch: producer.epoch,
            committed,
        };
        let of = CoordinatorKey::Transaction(id);
        let answer = self.send_to_coordinator(of, &request, END, |told| told.error_code).await?;
        let what = || format!("{} a transaction of {id}", if committed { "committing" } else { "aborting" });
        Error::check(answer.get()?.error_code, None, what)
    }
}
