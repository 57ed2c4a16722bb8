//! The share session with one broker: it builds the requests and reads the responses. It has no I/O.
//!
//! Invariants: one request is under way at a time, because each has the next epoch. Acknowledgements wait only in an open session,
//! and each gets a result. A failed request ends the session: the broker releases its records, and the next fetch opens a new one.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem::take,
    time::Duration,
};

use bytes::Bytes;
use klamm_protocol::{
    ErrorCode, ShareAcknowledgeRequest, ShareFetchRequest, Uuid,
    share_acknowledge::{self, AcknowledgePartition, AcknowledgeTopic},
    share_fetch::{FetchPartition, FetchTopic, ForgottenTopic, PartitionData},
};

use super::{
    AcquireMode, ShareOptions,
    acks::{Acknowledgement, PendingAcks},
    inbox::{Inbox, SessionId, ShareRecord},
};
use crate::{
    Error, Result, TopicPartition,
    backoff::FETCH_BACKOFF,
    connection::Answer,
    decode,
    heartbeats::{PartitionId, by_topic},
};

/// The epoch that opens a session.
const OPEN_EPOCH: i32 = 0;
/// The epoch that closes it.
const CLOSE_EPOCH: i32 = -1;
/// The first version with renewals.
const RENEW_SINCE: i16 = 2;
/// After so many failures in a row, a temporary error is reported.
const FAILURES_MAX: u32 = 30;

/// A request of a session.
pub(super) enum Call {
    Fetch(ShareFetchRequest<'static>),
    Acknowledge(ShareAcknowledgeRequest<'static>),
}

/// Its response.
pub(super) enum Reply {
    Fetch(Answer<ShareFetchRequest<'static>>),
    Acknowledge(Answer<ShareAcknowledgeRequest<'static>>),
}

pub(super) struct Session {
    id: SessionId,
    group: String,
    member: String,
    /// Of the next request.
    epoch: i32,
    /// Of the last fetch.
    version: i16,
    /// What the broker has in the session.
    partitions: BTreeSet<PartitionId>,
    /// The same, if the last fetch found no record there.
    drained: BTreeSet<PartitionId>,
    pending: BTreeMap<PartitionId, PendingAcks>,
    /// The partitions whose acknowledgements are under way.
    sent: BTreeSet<PartitionId>,
    is_busy: bool,
    failures: u32,
    /// No fetch begins before this time.
    retry_at: Duration,
}

impl Session {
    pub(super) fn new(broker: i32, group: &str, member: &str) -> Self {
        Self {
            id: SessionId { broker, serial: 0 },
            group: group.to_owned(),
            member: member.to_owned(),
            epoch: OPEN_EPOCH,
            version: 0,
            partitions: BTreeSet::new(),
            drained: BTreeSet::new(),
            pending: BTreeMap::new(),
            sent: BTreeSet::new(),
            is_busy: false,
            failures: 0,
            retry_at: Duration::ZERO,
        }
    }

    /// Whether acknowledgements still lack their result.
    pub(super) fn is_acknowledging(&self) -> bool {
        !self.pending.is_empty() || !self.sent.is_empty()
    }

    pub(super) fn is_backing_off(&self, now: Duration) -> bool {
        now < self.retry_at
    }

    pub(super) fn has_drained(&self, partition: PartitionId) -> bool {
        self.drained.contains(&partition)
    }

    /// Adds an acknowledgement for the next request.
    pub(super) fn add(&mut self, record: &ShareRecord, how: Acknowledgement) -> Result<()> {
        let (code, why) = if record.session != self.id {
            (ErrorCode::SHARE_SESSION_NOT_FOUND, "the session that acquired the record has ended")
        } else if how == Acknowledgement::Renew && self.version < RENEW_SINCE {
            (ErrorCode::UNSUPPORTED_VERSION, "this broker can't renew locks")
        } else {
            let acks = self.pending.entry((record.topic_id, record.of.partition)).or_default();
            acks.add(record.record.offset, how);
            return Ok(());
        };
        Err(Error::Refused { what: acknowledging(&record.of), code, message: Some(why.to_owned()) })
    }

    /// The next request for these partitions, unless one is under way: a fetch with the pending acknowledgements. A renewal can't go with a
    /// fetch that waits, nor an acknowledgement of a partition that leaves the session, so those are sent first.
    pub(super) fn fetch(
        &mut self,
        wanted: BTreeSet<PartitionId>,
        options: &ShareOptions,
        now: Duration,
    ) -> Option<Call> {
        let goes_alone = self.pending.iter().any(|(id, acks)| acks.has_renewal() || !wanted.contains(id));
        if self.is_busy || goes_alone || wanted.is_empty() || self.is_backing_off(now) {
            return self.acknowledge();
        }
        self.is_busy = true;
        self.sent = self.pending.keys().copied().collect();
        let mut topics = Vec::new();
        for (topic_id, indexes) in by_topic(&wanted) {
            let mut partitions = Vec::new();
            for partition_index in indexes {
                let acks = self.pending.remove(&(topic_id, partition_index)).unwrap_or_default();
                partitions
                    .push(FetchPartition { partition_index, acknowledgement_batches: acks.into_batches() });
            }
            topics.push(FetchTopic { topic_id, partitions });
        }
        let forgotten: BTreeSet<_> = self.partitions.difference(&wanted).copied().collect();
        let forgotten = by_topic(&forgotten)
            .into_iter()
            .map(|(topic_id, partitions)| ForgottenTopic { topic_id, partitions })
            .collect();
        self.partitions = wanted;
        let records_max = i32::try_from(options.records_max.max(1)).unwrap_or(i32::MAX);
        Some(Call::Fetch(ShareFetchRequest {
            group_id: Some(self.group.clone().into()),
            member_id: Some(self.member.clone().into()),
            share_session_epoch: self.epoch,
            max_wait_ms: i32::try_from(options.wait_max.as_millis()).unwrap_or(i32::MAX),
            min_bytes: 1,
            max_bytes: i32::try_from(options.bytes_max).unwrap_or(i32::MAX),
            max_records: records_max,
            batch_size: records_max,
            share_acquire_mode: i8::from(options.acquire_mode == AcquireMode::RecordLimit),
            topics,
            forgotten_topics_data: forgotten,
            ..Default::default()
        }))
    }

    /// A request with only the pending acknowledgements, if there are any and no request is under way.
    pub(super) fn acknowledge(&mut self) -> Option<Call> {
        if self.is_busy || self.pending.is_empty() {
            return None;
        }
        Some(self.acknowledge_in(self.epoch))
    }

    /// The request that closes the session, if that is open. The session counts as ended from here on.
    pub(super) fn close(&mut self, inbox: &mut Inbox) -> Option<Call> {
        let call = (self.epoch != OPEN_EPOCH).then(|| self.acknowledge_in(CLOSE_EPOCH));
        self.end(&Error::Other("the share consumer was closed".to_owned()), inbox);
        call
    }

    fn acknowledge_in(&mut self, epoch: i32) -> Call {
        self.is_busy = true;
        self.sent = self.pending.keys().copied().collect();
        let is_renew_ack = self.pending.values().any(PendingAcks::has_renewal);
        let mut topics = BTreeMap::<Uuid, Vec<AcknowledgePartition>>::new();
        for ((topic_id, partition_index), acks) in take(&mut self.pending) {
            let batches =
                acks.into_batches().into_iter().map(|batch| share_acknowledge::AcknowledgementBatch {
                    first_offset: batch.first_offset,
                    last_offset: batch.last_offset,
                    acknowledge_types: batch.acknowledge_types,
                });
            let partition =
                AcknowledgePartition { partition_index, acknowledgement_batches: batches.collect() };
            topics.entry(topic_id).or_default().push(partition);
        }
        Call::Acknowledge(ShareAcknowledgeRequest {
            group_id: Some(self.group.clone().into()),
            member_id: Some(self.member.clone().into()),
            share_session_epoch: epoch,
            is_renew_ack,
            topics: topics
                .into_iter()
                .map(|(topic_id, partitions)| AcknowledgeTopic { topic_id, partitions })
                .collect(),
            ..Default::default()
        })
    }

    /// Takes the response to the request under way.
    pub(super) fn receive(&mut self, reply: Result<Reply>, inbox: &mut Inbox, now: Duration) {
        let read = match reply {
            Ok(Reply::Fetch(answer)) => self.read_fetched(&answer, inbox),
            Ok(Reply::Acknowledge(answer)) => self.read_acknowledged(&answer, inbox).map(|()| None),
            Err(error) => Err(error),
        };
        let failure = match read {
            Ok(failure) => {
                self.is_busy = false;
                self.epoch = self.epoch.checked_add(1).unwrap_or(1);
                for partition in take(&mut self.sent) {
                    let of = inbox.name(partition);
                    let error =
                        Error::Other(format!("{}: the broker's response omits it", acknowledging(&of)));
                    inbox.note(of, Err(error));
                }
                failure
            }
            Err(error) => {
                self.end(&error, inbox);
                Some(error)
            }
        };
        let Some(error) = failure else {
            self.failures = 0;
            return;
        };
        self.failures += 1;
        self.retry_at = now + FETCH_BACKOFF.delay(self.failures);
        inbox.has_moved = true;
        if !is_temporary(&error) || self.failures > FAILURES_MAX {
            inbox.failed.get_or_insert(error);
        }
    }

    /// Gives up the session. Its acknowledgements fail, and its records that were not handed out are dropped.
    pub(super) fn end(&mut self, error: &Error, inbox: &mut Inbox) {
        for partition in take(&mut self.sent).into_iter().chain(take(&mut self.pending).into_keys()) {
            let of = inbox.name(partition);
            inbox.note(of, Err(error.clone()));
        }
        inbox.records.retain(|record| record.session != self.id);
        self.id.serial += 1;
        (self.epoch, self.is_busy) = (OPEN_EPOCH, false);
        self.partitions.clear();
        self.drained.clear();
    }

    /// An error is the whole request's. Otherwise it returns a partition's error, if there is one.
    fn read_fetched(
        &mut self,
        answer: &Answer<ShareFetchRequest<'static>>,
        inbox: &mut Inbox,
    ) -> Result<Option<Error>> {
        let response = answer.get()?;
        let what = || format!("fetching for share group {}", self.group);
        Error::check(response.error_code, response.error_message.as_deref(), what)?;
        self.version = answer.version();
        inbox.note_lock_timeout(response.acquisition_lock_timeout_ms);
        let (mut failure, mut is_drained) = (None, true);
        for topic in &response.responses {
            for data in &topic.partitions {
                let partition = (topic.topic_id, data.partition_index);
                self.confirm(
                    partition,
                    data.acknowledge_error_code,
                    data.acknowledge_error_message.as_deref(),
                    inbox,
                );
                is_drained &= data.error_code.is_ok() && data.acquired_records.is_empty();
                if let Err(error) = self.read_partition(partition, data, answer.frame(), inbox)
                    && failure.as_ref().is_none_or(is_temporary)
                {
                    failure = Some(error);
                }
            }
        }
        self.drained = if is_drained { self.partitions.clone() } else { BTreeSet::new() };
        Ok(failure)
    }

    fn read_partition(
        &mut self,
        partition: PartitionId,
        data: &PartitionData<'_>,
        frame: &Bytes,
        inbox: &mut Inbox,
    ) -> Result<()> {
        let of = inbox.name(partition);
        Error::check(data.error_code, data.error_message.as_deref(), || format!("fetching {of}"))?;
        let Some(first) = data.acquired_records.iter().map(|range| range.first_offset).min() else {
            return Ok(());
        };
        // The broker acquires no records of aborted transactions for a group that reads only committed ones.
        let decoded =
            decode::records(&data.records.in_frame(frame), first, None, None, decode::BATCH_BYTES_MAX)
                .map_err(|error| {
                    Error::Other(format!("a batch of {of} after offset {first} is damaged: {error}"))
                })?;
        let mut acks = self.pending.remove(&partition).unwrap_or_default();
        for (record, delivery_count) in
            acks.pick_acquired(decoded.records, decoded.next, &data.acquired_records)
        {
            let (of, topic_id, session) = (of.clone(), partition.0, self.id);
            inbox.records.push_back(ShareRecord { of, record, delivery_count, topic_id, session });
        }
        if !acks.is_empty() {
            self.pending.insert(partition, acks);
        }
        Ok(())
    }

    fn read_acknowledged(
        &mut self,
        answer: &Answer<ShareAcknowledgeRequest<'static>>,
        inbox: &mut Inbox,
    ) -> Result<()> {
        let response = answer.get()?;
        let what = || format!("acknowledging for share group {}", self.group);
        Error::check(response.error_code, response.error_message.as_deref(), what)?;
        inbox.note_lock_timeout(response.acquisition_lock_timeout_ms);
        for topic in &response.responses {
            for data in &topic.partitions {
                self.confirm(
                    (topic.topic_id, data.partition_index),
                    data.error_code,
                    data.error_message.as_deref(),
                    inbox,
                );
            }
        }
        Ok(())
    }

    /// Notes the result of a partition's acknowledgements, if the request had any.
    fn confirm(&mut self, partition: PartitionId, code: ErrorCode, message: Option<&str>, inbox: &mut Inbox) {
        if self.sent.remove(&partition) {
            let of = inbox.name(partition);
            let result = Error::check(code, message, || acknowledging(&of));
            inbox.has_moved |= code.is_retriable();
            inbox.note(of, result);
        }
    }
}

fn acknowledging(of: &TopicPartition) -> String {
    format!("acknowledging records of {of}")
}

/// Whether a later fetch may succeed, perhaps in a new session or at another leader.
fn is_temporary(error: &Error) -> bool {
    error.is_retriable()
        || matches!(error, Error::TimedOut { .. })
        || error.code() == Some(ErrorCode::FENCED_STATE_EPOCH)
}

#[cfg(test)]
mod tests;
