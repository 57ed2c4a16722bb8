//! Copies the partitions that one broker of the source leads. The worker fetches the next response while it appends the previous one.
//!
//! Invariant: after any error, and in each new leader epoch at the source, a partition gets a new cursor, which checks that the source
//! still has the copied records.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::future::{join, join_all};
use klamm_broker::mirror::WriteError;
use klamm_client::{ApiKey, At, Client, Error, TopicPartition};
use klamm_env::Backoff;
use klamm_model::PartitionId;
use klamm_protocol::ErrorCode;
use tokio::{sync::watch, time::sleep};

use super::{
    Copier,
    cursor::{CopyError, Cursor, PartitionWrite},
};
use crate::{
    fetch::{FetchOutcome, FetchSizeLimit, PartitionRequest, PartitionResponse, fetch},
    source,
};

/// The maximum time that the source waits for records before it responds to a fetch, in milliseconds.
const FETCH_WAIT_MS: i32 = 500;
/// The delay before a partition is retried after an error.
const PARTITION_BACKOFF: Backoff = Backoff::fixed(Duration::from_millis(300));
/// Each new cursor holds its partition's last batch until it is compared with the source. No more cursors are opened while those batches
/// exceed this size.
const UNCONFIRMED_BATCH_BYTES_MAX: usize = 16 << 20;
/// The number of cursors that are opened concurrently.
const CURSOR_OPEN_CONCURRENCY: usize = 16;
/// A throttle time is still reported for this long after it has passed, because a source at its quota throttles only some of the fetches.
const THROTTLE_REPORT_LINGER: Duration = Duration::from_secs(5);

/// The partitions that a worker copies, and its fetch size.
#[derive(Debug, Clone, Default)]
pub(super) struct WorkerAssignment {
    pub(super) partitions: BTreeMap<PartitionId, PartitionRequest>,
    /// The maximum size of a fetch response.
    pub(super) bytes_max: usize,
}

struct PartitionState {
    request: PartitionRequest,
    cursor: Option<Cursor>,
    /// The earliest time, on the monotonic clock, at which a cursor may be opened after an error.
    retry_at: Duration,
}

/// The writes for one fetch response that are still to be applied, and the size of the response's frame.
type PendingWrites = (Vec<(PartitionId, PartitionWrite)>, usize);

pub(super) struct FetchWorker {
    copier: Arc<Copier>,
    /// A client of the source with its own connection, so that no other request waits behind a long-polling fetch.
    source: Client,
    leader: i32,
    partition_states: BTreeMap<PartitionId, PartitionState>,
    bytes_max: usize,
    /// The last partition that received records. The next fetch lists the partitions after it first, because brokers fill a response in
    /// request order.
    last_served: Option<PartitionId>,
    size_limit: FetchSizeLimit,
    /// The source's last throttle time in milliseconds, and the time on the monotonic clock until which it is reported.
    last_throttle: Option<(u32, Duration)>,
}

impl FetchWorker {
    pub(super) fn new(copier: Arc<Copier>, leader: i32) -> Self {
        let source = copier.source.apart();
        Self {
            copier,
            source,
            leader,
            partition_states: BTreeMap::new(),
            bytes_max: 0,
            last_served: None,
            size_limit: FetchSizeLimit::default(),
            last_throttle: None,
        }
    }

    pub(super) async fn run(mut self, mut assignments: watch::Receiver<WorkerAssignment>) {
        let mut pending = PendingWrites::default();
        assignments.mark_changed();
        loop {
            if assignments.has_changed().unwrap_or(false) {
                self.assign(assignments.borrow_and_update().clone());
            }
            self.open_cursors().await;
            let (ids, requests) = self.fetch_requests();
            let (fetched, errors) =
                join(self.fetch(&requests), self.write(std::mem::take(&mut pending))).await;
            for (id, error) in errors {
                match error {
                    WriteError::Stale => self.retry(id, None),
                    WriteError::Store(reason) => self.retry(id, Some(reason)),
                    WriteError::Refused(reason) => self.fail(id, reason.to_owned()),
                }
            }
            match fetched {
                Ok(outcome) => {
                    self.size_limit.update(&outcome);
                    self.report_throttle_time(outcome.throttle_time_ms);
                    if outcome.is_withheld() && outcome.responses.iter().any(Option::is_none) {
                        Box::pin(self.refresh_source_ends()).await;
                    }
                    pending = (self.process_responses(ids, outcome.responses).await, outcome.frame_bytes)
                }
                Err(error) => {
                    self.report_throttle_time(0);
                    self.handle_source_error(&error);
                }
            }
        }
    }

    /// Records the throttle time of the last fetch for the mirror's status.
    fn report_throttle_time(&mut self, throttle_time_ms: u32) {
        let now = self.now();
        if throttle_time_ms > 0 {
            let until = now + Duration::from_millis(throttle_time_ms.into()) + THROTTLE_REPORT_LINGER;
            self.last_throttle = Some((throttle_time_ms, until));
        }
        let recent = self.last_throttle.filter(|(_, until)| now < *until).map(|(time_ms, _)| time_ms);
        for id in self.partition_states.keys() {
            self.copier.progress.update(*id, |progress| progress.source_throttle_time_ms = recent);
        }
    }

    /// Requests the end offsets that a throttled response has omitted, so that the lag does not stay at its last value. The request uses
    /// the shared connection, because the worker's own is throttled. If it fails, the next fetch reports the cause.
    async fn refresh_source_ends(&self) {
        let named = |(id, slot): (&PartitionId, &PartitionState)| {
            (TopicPartition::new(&slot.request.topic, id.index), *id)
        };
        let ids: BTreeMap<_, _> = self.partition_states.iter().map(named).collect();
        let ends = self.copier.source.offsets(ids.keys(), At::Latest, false).await.unwrap_or_default();
        for (topic_partition, end) in ends {
            if let Some(id) = ids.get(&topic_partition) {
                self.copier.progress.update(*id, |progress| progress.source_end = Some(end));
            }
        }
    }

    fn now(&self) -> Duration {
        self.source.env().clock.monotonic()
    }

    fn assign(&mut self, WorkerAssignment { partitions, bytes_max }: WorkerAssignment) {
        let slot = |(id, request): (PartitionId, PartitionRequest)| {
            let is_same = |old: &PartitionState| {
                (old.request.topic_id, old.request.leader_epoch) == (request.topic_id, request.leader_epoch)
            };
            let old = self.partition_states.remove(&id).filter(is_same);
            (id, old.unwrap_or(PartitionState { request, cursor: None, retry_at: Duration::ZERO }))
        };
        (self.partition_states, self.bytes_max) = (partitions.into_iter().map(slot).collect(), bytes_max);
    }

    /// Opens a cursor for each partition that has none and is due for a retry, provided that the source is reachable.
    async fn open_cursors(&mut self) {
        let (now, copier) = (self.now(), Arc::clone(&self.copier));
        let is_due = |(id, slot): &(&PartitionId, &PartitionState)| {
            slot.cursor.is_none() && slot.retry_at <= now && !copier.progress.has_failed(**id)
        };
        let due: Vec<PartitionId> = self.partition_states.iter().filter(is_due).map(|(id, _)| *id).collect();
        if due.is_empty() {
            return;
        }
        if let Err(error) = self.source.version_at(Some(self.leader), ApiKey::Fetch, i16::MAX).await {
            return self.handle_source_error(&error);
        }
        let mut held: usize = self
            .partition_states
            .values()
            .filter_map(|slot| slot.cursor.as_ref())
            .map(Cursor::held_bytes)
            .sum();
        for ids in due.chunks(CURSOR_OPEN_CONCURRENCY) {
            if held > UNCONFIRMED_BATCH_BYTES_MAX {
                break;
            }
            for (id, tail) in ids.iter().zip(join_all(ids.iter().map(|id| copier.host.tail(*id))).await) {
                match (tail.map(Cursor::at), self.partition_states.get_mut(id)) {
                    (Ok(cursor), Some(slot)) => {
                        held += cursor.held_bytes();
                        slot.cursor = Some(cursor);
                    }
                    (Err(WriteError::Refused(reason)), _) => self.fail(*id, reason.to_owned()),
                    (Err(WriteError::Store(reason)), _) => self.retry(*id, Some(reason)),
                    _ => self.retry(*id, None),
                }
            }
        }
    }

    fn fetch_requests(&self) -> (Vec<PartitionId>, Vec<PartitionRequest>) {
        let ready = self.partition_states.iter().filter_map(|(id, slot)| {
            Some((*id, PartitionRequest { offset: slot.cursor.as_ref()?.offset(), ..slot.request.clone() }))
        });
        let mut ready: Vec<_> = ready.collect();
        let served = ready.partition_point(|(id, _)| Some(*id) <= self.last_served);
        ready.rotate_left(served);
        ready.into_iter().unzip()
    }

    async fn fetch(&self, requests: &[PartitionRequest]) -> Result<FetchOutcome, Error> {
        if requests.is_empty() {
            sleep(PARTITION_BACKOFF.initial()).await;
            return Ok(Default::default());
        }
        let (throttle, started_at) = (&self.copier.throttle, self.now());
        let bytes_max = self.size_limit.apply(self.bytes_max.min(throttle.bytes_max()));
        let outcome = fetch(&self.source, self.leader, requests, FETCH_WAIT_MS, bytes_max).await?;
        // Record the source's end offsets before waiting for the throttle, so that the lag is known during the wait.
        for (response, id) in outcome.responses.iter().zip(self.fetch_requests().0) {
            if let Some(response) = response.as_ref().filter(|response| response.error.is_ok()) {
                self.copier.progress.update(id, |progress| progress.source_end = Some(response.end));
            }
        }
        let bytes = outcome.responses.iter().flatten().map(|response| response.records.len()).sum();
        throttle.acquire(bytes, started_at, &*self.source.env().clock).await;
        Ok(outcome)
    }

    async fn write(&self, (writes, frame_bytes): PendingWrites) -> BTreeMap<PartitionId, WriteError> {
        let bytes: Vec<_> = writes.iter().map(|(id, write)| (*id, write.bytes)).collect();
        let writes = writes.into_iter().map(|(id, write)| (id, write.steps)).collect();
        let errors = self.copier.host.write(writes, frame_bytes).await;
        for (id, bytes) in bytes.into_iter().filter(|(id, _)| !errors.contains_key(id)) {
            self.copier.progress.add_copied_bytes(id, bytes);
            self.copier.progress.update(id, |progress| progress.error = None);
        }
        errors
    }

    /// Turns the partitions' fetch responses into writes, and handles their errors.
    async fn process_responses(
        &mut self,
        ids: Vec<PartitionId>,
        responses: Vec<Option<PartitionResponse>>,
    ) -> Vec<(PartitionId, PartitionWrite)> {
        let (mut writes, mut out_of_range) = (Vec::new(), Vec::new());
        for (id, response) in ids.into_iter().zip(responses) {
            let Some((response, PartitionState { cursor: Some(cursor), request, .. })) =
                response.zip(self.partition_states.get_mut(&id))
            else {
                continue;
            };
            // The offset seems out of range, but a new leader's high watermark may lag. Check with ListOffsets, which waits for it
            // (KIP-207).
            if response.error == ErrorCode::OFFSET_OUT_OF_RANGE
                || (response.error.is_ok() && response.end < cursor.end())
            {
                out_of_range.push((id, TopicPartition::new(&request.topic, id.index)));
                continue;
            }
            if response.error.is_err() {
                self.retry(id, Some(format!("the source refuses the fetch: {}", response.error)));
                self.copier.stale.notify_one();
                continue;
            }
            let advanced = cursor.advance(&response);
            self.copier.progress.update(id, |progress| {
                progress.is_confirmed = advanced.is_ok() && cursor.is_source_log_confirmed()
            });
            match advanced {
                Ok(write) if write.steps.is_empty() => {
                    // A missing marker is only a transient error here, because a new leader's high watermark may lag.
                    let error = cursor
                        .lacks_abort_marker(response.end)
                        .then(|| CopyError::LostMarker(response.end).to_string());
                    self.copier.progress.update(id, |progress| progress.error = error);
                }
                Ok(write) => {
                    if write.has_lost {
                        self.copier.progress.update(id, |progress| progress.has_lost = true);
                        let (mirror, topic) = (&self.copier.name, &request.topic);
                        tracing::warn!(
                            mirror,
                            topic,
                            partition = id.index,
                            start = response.start,
                            "the source has deleted records before they were copied; the partition begins anew at its log start"
                        );
                    }
                    self.last_served = Some(id);
                    writes.push((id, write));
                }
                Err(fault) => self.retry_or_fail(id, &fault),
            }
        }
        self.resolve_out_of_range(out_of_range).await;
        writes
    }

    /// Requests the source's log start and end offsets for partitions whose fetch offset was out of range, and moves, retries or fails each
    /// cursor.
    async fn resolve_out_of_range(&mut self, partitions: Vec<(PartitionId, TopicPartition)>) {
        let requested: Vec<_> =
            partitions.iter().map(|(_, topic_partition)| topic_partition.clone()).collect();
        let offsets = async {
            let starts = self.source.offsets(&requested, At::Earliest, false).await?;
            Ok((starts, self.source.offsets(&requested, At::Latest, false).await?))
        };
        let (starts, ends) = match offsets.await {
            Ok(offsets) => offsets,
            Err(error) => return self.handle_source_error(&error),
        };
        for (id, topic_partition) in partitions {
            let Some(cursor) = self.partition_states.get_mut(&id).and_then(|slot| slot.cursor.as_mut())
            else {
                continue;
            };
            let Some((start, end)) = starts.get(&topic_partition).zip(ends.get(&topic_partition)) else {
                continue;
            };
            let before = cursor.offset();
            match cursor.update_source_offsets(*start, *end) {
                Ok(()) if cursor.offset() > before => {}
                // The source has the offset after all, but perhaps with different records, so confirm it with a new cursor.
                Ok(()) => self.retry(id, None),
                Err(fault) => self.retry_or_fail(id, &fault),
            }
        }
    }

    fn handle_source_error(&mut self, error: &Error) {
        let reason = source::describe_error(error);
        for id in self.partition_states.keys().copied().collect::<Vec<_>>() {
            self.retry(id, Some(reason.clone()));
        }
        self.copier.stale.notify_one();
    }

    fn retry_or_fail(&mut self, id: PartitionId, fault: &CopyError) {
        if fault.is_retriable() {
            self.retry(id, Some(fault.to_string()))
        } else {
            self.fail(id, fault.to_string())
        }
    }

    fn retry(&mut self, id: PartitionId, error: Option<String>) {
        let retry_at = self.now() + PARTITION_BACKOFF.initial();
        if let Some(slot) = self.partition_states.get_mut(&id) {
            (slot.cursor, slot.retry_at) = (None, retry_at);
        }
        self.copier.progress.update(id, |progress| {
            (progress.is_confirmed, progress.error) = (false, error.or(progress.error.take()))
        });
    }

    /// Marks a partition as permanently failed. The controller fails the whole topic when its next poll reports this.
    fn fail(&mut self, id: PartitionId, reason: String) {
        self.retry(id, None);
        self.copier.progress.update(id, |progress| progress.failure = Some(reason));
    }
}
