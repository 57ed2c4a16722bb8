//! Transactions (KIP-98): the state of the current transaction, and the requests to its coordinator. [`Sender`](crate::sender::Sender)
//! sends those requests only after the preceding batches.
//!
//! Contract: partitions and groups are added by explicit requests, and a producer keeps its epoch from one transaction to the next. Brokers
//! that add partitions implicitly (KIP-890) serve such clients too: the capped request versions select the older behavior.

use std::collections::{BTreeMap, BTreeSet};

use klamm_protocol::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, EndTxnRequest, ErrorCode, InitProducerIdRequest,
    TxnOffsetCommitRequest,
    add_partitions_to_txn::AddPartitionsToTxnTopic,
    txn_offset_commit::{TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic},
};

use crate::{
    Client, Error, GroupMetadata, Result, TopicPartition, coordinator::CoordinatorKey,
    producer_id::ProducerId,
};

/// The highest request versions for clients that add partitions and groups to a transaction explicitly.
const ADD_PARTITIONS_VERSION_MAX: i16 = 3;
const END_TXN_VERSION_MAX: i16 = 4;
const TXN_OFFSET_COMMIT_VERSION_MAX: i16 = 4;
/// The highest Produce version for clients that add partitions to a transaction explicitly.
pub(crate) const PRODUCE_VERSION_MAX: i16 = 11;

/// The state of a producer's current transaction. It is reused for each successive transaction.
pub(crate) struct Transaction {
    pub(crate) id: String,
    timeout_ms: i32,
    /// The partitions that were added to the transaction.
    pub(crate) added: BTreeSet<TopicPartition>,
    has_offsets: bool,
    /// Whether adding a group's offsets to the transaction failed, so that it can only be aborted.
    has_failed_offsets: bool,
    /// Whether the transaction may have been committed although the caller received no confirmation.
    pub(crate) may_be_committed: bool,
    /// The producer's total of failed records when the transaction started.
    failed_before: u64,
}

impl Transaction {
    pub(crate) fn new(id: String, timeout_ms: i32) -> Self {
        Self {
            id,
            timeout_ms,
            added: BTreeSet::new(),
            has_offsets: false,
            has_failed_offsets: false,
            may_be_committed: false,
            failed_before: 0,
        }
    }

    /// Adds a group's offsets to the transaction.
    pub(crate) async fn add_offsets(
        &mut self,
        client: &Client,
        producer: ProducerId,
        group: &GroupMetadata,
        offsets: &BTreeMap<TopicPartition, i64>,
        metadata: &str,
    ) -> Result<()> {
        self.has_offsets = true;
        let added = client.add_offsets(&self.id, producer, group, offsets, metadata).await;
        self.has_failed_offsets |= added.is_err();
        added
    }

    /// Commits or aborts the transaction. `total_failed` is the producer's total of records that were not written. The producer gets a new
    /// epoch if old batches may still be in flight.
    pub(crate) async fn end(
        &mut self,
        client: &Client,
        producer: &mut ProducerId,
        total_failed: u64,
        commits: bool,
    ) -> Result<()> {
        let failed = total_failed - self.failed_before;
        if commits && (failed > 0 || self.has_failed_offsets) {
            let what = if failed > 0 { format!("{failed} records") } else { "a group's offsets".to_owned() };
            let reason = format!("{what} of the transaction were not written; it can only be aborted");
            return Err(Error::Other(reason));
        }
        let mut is_stale = failed > 0;
        if !self.added.is_empty() || self.has_offsets {
            let ended = client.end_transaction(&self.id, *producer, commits).await;
            match ended.as_ref().err().and_then(Error::code) {
                // The transaction was already committed, or it timed out and was aborted.
                Some(ErrorCode::INVALID_TXN_STATE) if !commits => {}
                // The transaction timed out, and the broker bumped the epoch. The producer may recover by initializing again (KIP-588).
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
            *producer =
                client.init_transactional_producer(&self.id, self.timeout_ms, Some(*producer)).await?;
        }
        (self.has_offsets, self.has_failed_offsets, self.failed_before) = (false, false, total_failed);
        self.added.clear();
        match std::mem::take(&mut self.may_be_committed) && !commits {
            true => Err(Error::Other("the transaction was already committed".to_owned())),
            false => Ok(()),
        }
    }
}

impl Client {
    /// Initializes the producer id of a transactional id. This fences the previous producer, and aborts its open transaction.
    pub(crate) async fn init_transactional_producer(
        &self,
        id: &str,
        timeout_ms: i32,
        current: Option<ProducerId>,
    ) -> Result<ProducerId> {
        let current = current.unwrap_or(ProducerId { id: -1, epoch: -1 });
        let request = InitProducerIdRequest {
            transactional_id: Some(id.into()),
            transaction_timeout_ms: timeout_ms,
            producer_id: current.id,
            producer_epoch: current.epoch,
        };
        let key = CoordinatorKey::Transaction(id);
        let raw_response =
            self.send_to_coordinator(key, &request, i16::MAX, |response| response.error_code).await?;
        let response = raw_response.get()?;
        Error::check(response.error_code, None, || {
            format!("initializing the producer of transactional id {id}")
        })?;
        Ok(ProducerId { id: response.producer_id, epoch: response.producer_epoch })
    }

    /// Adds partitions to the transaction.
    pub(crate) async fn add_partitions(
        &self,
        id: &str,
        producer: ProducerId,
        partitions: &[TopicPartition],
    ) -> Result<()> {
        let mut by_topic = BTreeMap::<&str, Vec<i32>>::new();
        for tp in partitions {
            by_topic.entry(&tp.topic).or_default().push(tp.partition);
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
        let first_error = |response: &klamm_protocol::AddPartitionsToTxnResponse<'_>| {
            let topics = response.results_by_topic_v3_and_below.iter();
            let codes = topics.flat_map(|topic| &topic.results_by_partition);
            let failed = codes.map(|one| one.partition_error_code).filter(|code| code.is_err());
            // Prefer the root cause: partitions that failed only because of another one report OPERATION_NOT_ATTEMPTED.
            failed.max_by_key(|code| *code != ErrorCode::OPERATION_NOT_ATTEMPTED).unwrap_or_default()
        };
        let raw_response = self
            .send_to_coordinator(
                CoordinatorKey::Transaction(id),
                &request,
                ADD_PARTITIONS_VERSION_MAX,
                first_error,
            )
            .await?;
        Error::check(first_error(&raw_response.get()?), None, || format!("writing in a transaction of {id}"))
    }

    /// Adds a group's offsets to the transaction, so that they are committed with it.
    pub(crate) async fn add_offsets(
        &self,
        id: &str,
        producer: ProducerId,
        group: &GroupMetadata,
        offsets: &BTreeMap<TopicPartition, i64>,
        metadata: &str,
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
        let key = CoordinatorKey::Transaction(id);
        let raw_response =
            self.send_to_coordinator(key, &request, i16::MAX, |response| response.error_code).await?;
        Error::check(raw_response.get()?.error_code, None, what)?;
        let mut topics = Vec::<TxnOffsetCommitRequestTopic<'_>>::new();
        for (tp, offset) in offsets {
            if topics.last().is_none_or(|last| last.name != tp.topic) {
                topics.push(TxnOffsetCommitRequestTopic { name: (&tp.topic).into(), ..Default::default() });
            }
            topics.last_mut().expect("it was pushed").partitions.push(TxnOffsetCommitRequestPartition {
                partition_index: tp.partition,
                committed_offset: *offset,
                committed_metadata: Some(metadata.into()),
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
        let first_error = |response: &klamm_protocol::TxnOffsetCommitResponse<'_>| {
            let codes = response.topics.iter().flat_map(|topic| &topic.partitions);
            codes.map(|one| one.error_code).find(|code| code.is_err()).unwrap_or_default()
        };
        let raw_response =
            self.send_to_coordinator(group, &request, TXN_OFFSET_COMMIT_VERSION_MAX, first_error).await?;
        Error::check(first_error(&raw_response.get()?), None, what)
    }

    /// Commits or aborts the transaction with an EndTxn request.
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
        let key = CoordinatorKey::Transaction(id);
        let raw_response = self
            .send_to_coordinator(key, &request, END_TXN_VERSION_MAX, |response| response.error_code)
            .await?;
        let what = || format!("{} a transaction of {id}", if committed { "committing" } else { "aborting" });
        Error::check(raw_response.get()?.error_code, None, what)
    }
}
