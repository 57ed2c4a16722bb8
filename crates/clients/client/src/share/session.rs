//! The share session with one broker: it builds the requests and processes the responses. It has no I/O.
//!
//! Invariants: only one request is in flight at a time, because each request carries the next session epoch. Acknowledgements are pending
//! only in an open session, and each gets a result. A failed request ends the session: the broker releases its records, and the next fetch
//! opens a new one.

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
    inbox::{ShareRecord, ShareResults, ShareSessionId},
};
use crate::{
    Error, Result, TopicPartition,
    backoff::FETCH_BACKOFF,
    connection::Answer,
    decode,
    heartbeats::{PartitionId, group_by_topic},
};

/// The epoch that opens a session.
const OPEN_EPOCH: i32 = 0;
/// The epoch that closes a session.
const CLOSE_EPOCH: i32 = -1;
/// The first API version that supports lock renewals.
const RENEW_VERSION_MIN: i16 = 2;
/// The number of consecutive failures after which a temporary error is reported to the application.
const CONSECUTIVE_FAILURES_MAX: u32 = 30;

/// A request in a share session.
pub(super) enum SessionRequest {
    Fetch(ShareFetchRequest<'static>),
    Acknowledge(ShareAcknowledgeRequest<'static>),
}

/// The response to a `SessionRequest`.
pub(super) enum SessionResponse {
    Fetch(Answer<ShareFetchRequest<'static>>),
    Acknowledge(Answer<ShareAcknowledgeRequest<'static>>),
}

pub(super) struct ShareSession {
    id: ShareSessionId,
    group: String,
    member: String,
    /// The session epoch of the next request.
    epoch: i32,
    /// The API version of the last fetch.
    version: i16,
    /// The partitions that are part of the session on the broker.
    partitions: BTreeSet<PartitionId>,
    /// The session's partitions if the last fetch returned no records; otherwise empty.
    drained: BTreeSet<PartitionId>,
    pending: BTreeMap<PartitionId, PendingAcks>,
    /// The partitions whose acknowledgements are in flight.
    sent: BTreeSet<PartitionId>,
    is_busy: bool,
    failures: u32,
    /// After a failure, no fetch starts before this monotonic time.
    retry_at: Duration,
}

impl ShareSession {
    pub(super) fn new(broker: i32, group: &str, member: &str) -> Self {
        Self {
            id: ShareSessionId { broker, serial: 0 },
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

    /// Whether any acknowledgement is pending or in flight.
    pub(super) fn has_outstanding_acks(&self) -> bool {
        !self.pending.is_empty() || !self.sent.is_empty()
    }

    pub(super) fn is_backing_off(&self, now: Duration) -> bool {
        now < self.retry_at
    }

    pub(super) fn has_drained(&self, partition: PartitionId) -> bool {
        self.drained.contains(&partition)
    }

    /// Adds an acknowledgement for the next request.
    pub(super) fn add(&mut self, record: &ShareRecord, acknowledgement: Acknowledgement) -> Result<()> {
        let (code, reason) = if record.session != self.id {
            (ErrorCode::SHARE_SESSION_NOT_FOUND, "the session that acquired the record has ended")
        } else if acknowledgement == Acknowledgement::Renew && self.version < RENEW_VERSION_MIN {
            (ErrorCode::UNSUPPORTED_VERSION, "this broker can't renew locks")
        } else {
            let acks = self.pending.entry((record.topic_id, record.of.partition)).or_default();
            acks.add(record.record.offset, acknowledgement);
            return Ok(());
        };
        Err(Error::Refused { what: ack_error_context(&record.of), code, message: Some(reason.to_owned()) })
    }

    /// Builds the next request, unless one is in flight: a fetch of the `wanted` partitions that carries the pending acknowledgements.
    /// Renewals can't be part of a fetch that waits, nor can the acknowledgements of a partition that leaves the session, so those are sent
    /// first in a request of their own.
    pub(super) fn fetch(
        &mut self,
        wanted: BTreeSet<PartitionId>,
        options: &ShareOptions,
        now: Duration,
    ) -> Option<SessionRequest> {
        let needs_own_request =
            self.pending.iter().any(|(id, acks)| acks.has_renewal() || !wanted.contains(id));
        if self.is_busy || needs_own_request || wanted.is_empty() || self.is_backing_off(now) {
            return self.acknowledge();
        }
        self.is_busy = true;
        self.sent = self.pending.keys().copied().collect();
        let mut topics = Vec::new();
        for (topic_id, indexes) in group_by_topic(&wanted) {
            let mut partitions = Vec::new();
            for partition_index in indexes {
                let acks = self.pending.remove(&(topic_id, partition_index)).unwrap_or_default();
                partitions
                    .push(FetchPartition { partition_index, acknowledgement_batches: acks.into_batches() });
            }
            topics.push(FetchTopic { topic_id, partitions });
        }
        let forgotten: BTreeSet<_> = self.partitions.difference(&wanted).copied().collect();
        let forgotten = group_by_topic(&forgotten)
            .into_iter()
            .map(|(topic_id, partitions)| ForgottenTopic { topic_id, partitions })
            .collect();
        self.partitions = wanted;
        let records_max = i32::try_from(options.records_max.max(1)).unwrap_or(i32::MAX);
        Some(SessionRequest::Fetch(ShareFetchRequest {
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

    /// Builds a request with only the pending acknowledgements, if there are any and no request is in flight.
    pub(super) fn acknowledge(&mut self) -> Option<SessionRequest> {
        if self.is_busy || self.pending.is_empty() {
            return None;
        }
        Some(self.build_acknowledge_request(self.epoch))
    }

    /// Builds the request that closes the session, if it is open. The session counts as ended from here on.
    pub(super) fn close(&mut self, inbox: &mut ShareResults) -> Option<SessionRequest> {
        let call = (self.epoch != OPEN_EPOCH).then(|| self.build_acknowledge_request(CLOSE_EPOCH));
        self.reset(&Error::Other("the share consumer was closed".to_owned()), inbox);
        call
    }

    fn build_acknowledge_request(&mut self, epoch: i32) -> SessionRequest {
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
        SessionRequest::Acknowledge(ShareAcknowledgeRequest {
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

    /// Processes the response to the request in flight.
    pub(super) fn receive(
        &mut self,
        reply: Result<SessionResponse>,
        inbox: &mut ShareResults,
        now: Duration,
    ) {
        let read = match reply {
            Ok(SessionResponse::Fetch(raw_response)) => self.process_fetch_response(&raw_response, inbox),
            Ok(SessionResponse::Acknowledge(raw_response)) => {
                self.process_acknowledge_response(&raw_response, inbox).map(|()| None)
            }
            Err(error) => Err(error),
        };
        let failure = match read {
            Ok(failure) => {
                self.is_busy = false;
                self.epoch = self.epoch.checked_add(1).unwrap_or(1);
                for partition in take(&mut self.sent) {
                    let tp = inbox.topic_partition(partition);
                    let error =
                        Error::Other(format!("{}: the broker's response omits it", ack_error_context(&tp)));
                    inbox.record_ack_result(tp, Err(error));
                }
                failure
            }
            Err(error) => {
                self.reset(&error, inbox);
                Some(error)
            }
        };
        let Some(error) = failure else {
            self.failures = 0;
            return;
        };
        self.failures += 1;
        self.retry_at = now + FETCH_BACKOFF.delay(self.failures);
        inbox.needs_refresh = true;
        if !is_temporary_error(&error) || self.failures > CONSECUTIVE_FAILURES_MAX {
            inbox.deferred_error.get_or_insert(error);
        }
    }

    /// Abandons the session, so that the next fetch opens a new one. Its acknowledgements fail, and its buffered records are dropped.
    pub(super) fn reset(&mut self, error: &Error, inbox: &mut ShareResults) {
        for partition in take(&mut self.sent).into_iter().chain(take(&mut self.pending).into_keys()) {
            let tp = inbox.topic_partition(partition);
            inbox.record_ack_result(tp, Err(error.clone()));
        }
        inbox.records.retain(|record| record.session != self.id);
        self.id.serial += 1;
        (self.epoch, self.is_busy) = (OPEN_EPOCH, false);
        self.partitions.clear();
        self.drained.clear();
    }

    /// Processes a ShareFetch response. `Err` means that the entire request failed, and `Ok(Some(_))` is the error of one partition.
    fn process_fetch_response(
        &mut self,
        raw_response: &Answer<ShareFetchRequest<'static>>,
        inbox: &mut ShareResults,
    ) -> Result<Option<Error>> {
        let response = raw_response.get()?;
        let what = || format!("fetching for share group {}", self.group);
        Error::check(response.error_code, response.error_message.as_deref(), what)?;
        self.version = raw_response.version();
        inbox.update_lock_timeout(response.acquisition_lock_timeout_ms);
        let (mut failure, mut is_drained) = (None, true);
        for topic in &response.responses {
            for data in &topic.partitions {
                let partition = (topic.topic_id, data.partition_index);
                self.complete_acks(
                    partition,
                    data.acknowledge_error_code,
                    data.acknowledge_error_message.as_deref(),
                    inbox,
                );
                is_drained &= data.error_code.is_ok() && data.acquired_records.is_empty();
                if let Err(error) = self.read_partition(partition, data, raw_response.frame(), inbox)
                    && failure.as_ref().is_none_or(is_temporary_error)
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
        inbox: &mut ShareResults,
    ) -> Result<()> {
        let tp = inbox.topic_partition(partition);
        Error::check(data.error_code, data.error_message.as_deref(), || format!("fetching {tp}"))?;
        let Some(first) = data.acquired_records.iter().map(|range| range.first_offset).min() else {
            return Ok(());
        };
        // No filtering is needed: in a `read_committed` group, the broker acquires no records of aborted transactions.
        let decoded = decode::records(
            &data.records.in_frame(frame),
            first,
            None,
            None,
            decode::UNCOMPRESSED_BATCH_BYTES_MAX,
        )
        .map_err(|error| Error::Other(format!("a batch of {tp} after offset {first} is damaged: {error}")))?;
        let mut acks = self.pending.remove(&partition).unwrap_or_default();
        for (record, delivery_count) in
            acks.select_acquired_records(decoded.records, decoded.next, &data.acquired_records)
        {
            let (tp, topic_id, session) = (tp.clone(), partition.0, self.id);
            inbox.records.push_back(ShareRecord { of: tp, record, delivery_count, topic_id, session });
        }
        if !acks.is_empty() {
            self.pending.insert(partition, acks);
        }
        Ok(())
    }

    fn process_acknowledge_response(
        &mut self,
        raw_response: &Answer<ShareAcknowledgeRequest<'static>>,
        inbox: &mut ShareResults,
    ) -> Result<()> {
        let response = raw_response.get()?;
        let what = || format!("acknowledging for share group {}", self.group);
        Error::check(response.error_code, response.error_message.as_deref(), what)?;
        inbox.update_lock_timeout(response.acquisition_lock_timeout_ms);
        for topic in &response.responses {
            for data in &topic.partitions {
                self.complete_acks(
                    (topic.topic_id, data.partition_index),
                    data.error_code,
                    data.error_message.as_deref(),
                    inbox,
                );
            }
        }
        Ok(())
    }

    /// Records the result of a partition's acknowledgements, if the request carried any.
    fn complete_acks(
        &mut self,
        partition: PartitionId,
        code: ErrorCode,
        message: Option<&str>,
        inbox: &mut ShareResults,
    ) {
        if self.sent.remove(&partition) {
            let tp = inbox.topic_partition(partition);
            let result = Error::check(code, message, || ack_error_context(&tp));
            inbox.needs_refresh |= code.is_retriable();
            inbox.record_ack_result(tp, result);
        }
    }
}

fn ack_error_context(tp: &TopicPartition) -> String {
    format!("acknowledging records of {tp}")
}

/// Whether a later fetch may succeed, perhaps in a new session or at another leader.
fn is_temporary_error(error: &Error) -> bool {
    error.is_retriable()
        || matches!(error, Error::TimedOut { .. })
        || error.code() == Some(ErrorCode::FENCED_STATE_EPOCH)
}

#[cfg(test)]
mod tests;
