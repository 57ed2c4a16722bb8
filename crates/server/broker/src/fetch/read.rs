//! Reads the partitions of a fetch once, in order, until the response is full. It never waits for new records.
//!
//! The first batch of a response is returned whole, even if it exceeds the limits, so that a consumer always makes progress.

use std::{ops::Range, pin::pin, sync::Arc, task::Poll, time::Duration};

use klamm_model::{ShardId, StorageClass, TopicId};
use klamm_partition::{MovePhase, Transactions};
use klamm_protocol::ErrorCode;
use klamm_shard::{
    Fetched, PartitionRead, PartitionView, ReadError, ReadLimits, Watermarks, reserve_and_read_partitions,
};

use crate::{
    FetchService, PartitionShard,
    fetch::{
        batches::without_empty_batches,
        client_filter::FetchFilter,
        filtered::{RequestFilter, ScanError, ScanRange},
        requested::{FetchParams, RequestedPartitions},
        result::PartitionResult,
    },
    request::{context::Routed, errors, response_memory::ResponseLease},
};

/// The limit on the bytes of a response that come from storage, as opposed to batches that are already in memory. The response pins these
/// batches in memory until it is sent, so clients that read a lot of old data would otherwise use a lot of memory. Small responses are also
/// cheaper: data that is still in the CPU cache costs half as much to send. Kafka's clients request the remainder in their next fetch, with
/// other partitions first.
pub(crate) const STORAGE_READ_BYTES_MAX: usize = 4 << 20;

/// The least memory that is reserved for a read whose size is not known in advance. It is the usual limit of a batch.
pub(crate) const UNPLANNED_READ_BYTES_MIN: usize = 1 << 20;

/// The uncompressed bytes that a filtered read scans, divided among its partitions.
const FILTER_SCAN_BYTES_MAX: usize = 32 << 20;

/// The smallest share of [`FILTER_SCAN_BYTES_MAX`] that a partition gets, however many partitions there are.
const FILTER_SCAN_PARTITION_BYTES_MIN: usize = 64 << 10;

/// The number of partitions that are planned and read in one chunk. A read plan takes several times the memory of its results.
const CHUNK_PARTITIONS_MAX: usize = 4096;

/// How often a read that waits for a store checks whether this broker has withdrawn.
const WITHDRAWAL_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// A partition that this broker serves and that the client may read.
pub(super) struct ReadablePartition {
    pub(super) shard_id: ShardId,
    pub(super) shard: Arc<PartitionShard>,
    pub(super) view: Arc<PartitionView>,
}

/// The result of authorizing and locating a requested partition.
pub(super) type PartitionLookup = Result<ReadablePartition, ErrorCode>;

/// The inputs of one read. `found`, `requested` and `cursors` list the same partitions in the same order.
pub(super) struct FetchReader<'a> {
    pub(super) found: &'a [PartitionLookup],
    /// The partitions with the offsets that the client requested.
    pub(super) requested: &'a RequestedPartitions,
    /// The offsets to read from. They are beyond the requested ones if an earlier read skipped records.
    pub(super) cursors: &'a RequestedPartitions,
    pub(super) params: &'a FetchParams,
    /// The client's filter, if it has one.
    pub(super) selection: Option<&'a FetchFilter>,
    pub(super) incoming: &'a Routed<'a, FetchService>,
}

/// The outputs of one read.
pub(super) struct ReadOutput {
    pub(super) results: Vec<PartitionResult>,
    /// The amount read from each partition that returned data.
    pub(super) volumes: Vec<ReadVolume>,
    pub(super) scan: FilterScanProgress,
}

/// The amount that was read from a partition, for quotas and metrics.
pub(super) struct ReadVolume {
    pub(super) topic: TopicId,
    pub(super) bytes: usize,
    pub(super) offsets: i64,
}

/// The progress of a filtered read. It stays empty without a filter.
#[derive(Default)]
pub(super) struct FilterScanProgress {
    /// Whether any record matched the filter.
    has_records: bool,
    /// For each partition whose scan advanced: its position in the request, and the first offset that was not scanned.
    pub(super) ends: Vec<(usize, i64)>,
}

impl FilterScanProgress {
    /// Whether records were scanned, and the filter rejected all of them.
    pub(super) fn skipped_everything(&self) -> bool {
        !self.has_records && !self.ends.is_empty()
    }
}

/// A partition's state just before it is read.
pub(super) struct StateBeforeRead {
    position: usize,
    marks: Watermarks,
    /// The partition's transaction state, used to list aborted transactions. Set only for `read_committed`.
    transactions: Option<Transactions>,
}

impl StateBeforeRead {
    pub(super) fn capture(position: usize, view: &PartitionView, params: &FetchParams) -> Self {
        Self {
            position,
            marks: view.watermarks(),
            transactions: params.read_committed.then(|| view.transactions()),
        }
    }

    /// Returns the exclusive end of the read.
    pub(super) fn end(&self) -> i64 {
        if self.transactions.is_some() { self.marks.last_stable_offset } else { i64::MAX }
    }

    /// Builds the result of a successful read at `offset`. The log start offset is from before the read and the high watermark from after
    /// it, so all returned records lie between the two.
    pub(super) fn into_result(self, view: &PartitionView, offset: i64, fetched: Fetched) -> PartitionResult {
        let after = view.watermarks();
        let aborted = match &self.transactions {
            Some(transactions) if fetched.bytes > 0 => transactions.aborted(offset, fetched.end),
            _ => Vec::new(),
        };
        PartitionResult {
            position: self.position,
            error: ErrorCode::NONE,
            high_watermark: after.high_watermark,
            last_stable_offset: after.last_stable_offset,
            log_start: self.marks.log_start,
            aborted: aborted.into(),
            pieces: fetched.pieces,
        }
    }
}

impl ReadOutput {
    pub(super) fn with_capacity(partitions: usize) -> Self {
        Self {
            results: Vec::with_capacity(partitions),
            volumes: Vec::new(),
            scan: FilterScanProgress::default(),
        }
    }

    /// Records the amount that a read returned to a client that requested `offset`.
    pub(super) fn add_volume(&mut self, view: &PartitionView, offset: i64, fetched: &Fetched) {
        if fetched.bytes > 0 {
            self.volumes.push(ReadVolume {
                topic: view.id.topic,
                bytes: fetched.bytes,
                offsets: fetched.end - offset,
            });
        }
    }
}

impl<'a> FetchReader<'a> {
    /// Reads all partitions, and returns a result for each.
    pub(super) async fn read(&self) -> ReadOutput {
        let count = self.found.len();
        let mut output = ReadOutput::with_capacity(count);
        let recipient = self.incoming.recipient();
        if self.selection.is_some() {
            recipient.await_room(UNPLANNED_READ_BYTES_MIN).await;
        }
        let bytes_max = self.params.bytes_max.min(recipient.allowance());
        let mut remaining =
            ReadLimits { stored_bytes: STORAGE_READ_BYTES_MAX, ..ReadLimits::from(bytes_max) };
        // The caller charges the finished response.
        let mut lease = recipient.lease();
        if self.selection.is_some() {
            lease.add(recipient, bytes_max.clamp(UNPLANNED_READ_BYTES_MIN, STORAGE_READ_BYTES_MAX));
        }
        for first in (0..count).step_by(CHUNK_PARTITIONS_MAX) {
            let chunk = first..count.min(first + CHUNK_PARTITIONS_MAX);
            let (reads, states) = self.plan(chunk.clone());
            let fetched: Vec<Result<Fetched, ScanError>> = match self.selection {
                Some(selection) => {
                    self.read_filtered(selection, &reads, &states, remaining, &mut output.scan).await
                }
                None => {
                    let at_least_one = output.volumes.is_empty();
                    let fetched = loop {
                        // Records from memory need no reservation for the read, but the response keeps them alive.
                        if let Some(fetched) =
                            self.read_watched(&reads, remaining, at_least_one, &mut lease).await
                            && lease.admits(recipient, fetched.iter().flatten().map(|one| one.bytes).sum())
                        {
                            break fetched;
                        }
                        recipient.await_room(lease.refused_bytes).await;
                        remaining.bytes = remaining.bytes.min(recipient.allowance());
                    };
                    fetched.into_iter().map(|fetched| Ok(without_empty_batches(fetched?))).collect()
                }
            };
            fetched.iter().flatten().for_each(|fetched| consume_budget(&mut remaining, fetched));
            self.add_results(chunk, fetched, states, &mut output);
        }
        output
    }

    /// Reads partitions, and records any wait for a store. A broker that has withdrawn gives up, so that the client finds the new leader.
    /// Returns None if the response must wait for memory.
    async fn read_watched(
        &self,
        reads: &[PartitionRead<'_>],
        limits: ReadLimits,
        at_least_one: bool,
        lease: &mut ResponseLease,
    ) -> Option<Vec<Result<Fetched, ReadError>>> {
        let mut reserve = |bytes| lease.try_add(self.incoming.recipient(), bytes);
        let mut read = pin!(reserve_and_read_partitions(
            reads,
            limits.bytes,
            limits.stored_bytes,
            at_least_one,
            &mut reserve
        ));
        if let Poll::Ready(results) =
            std::future::poll_fn(|context| Poll::Ready(read.as_mut().poll(context))).await
        {
            return results;
        }
        let service = &self.incoming.service;
        let (waits, clock) = (service.local_shards.read_waits(), &*service.env.clock);
        let mut wait = waits.all.start(clock);
        let mut replicas_wait = self.reads_only_replicas().then(|| waits.replicas.start(clock));
        loop {
            if let Ok(results) = tokio::time::timeout(WITHDRAWAL_CHECK_INTERVAL, read.as_mut()).await {
                wait.has_succeeded =
                    !results.iter().flatten().any(|result| matches!(result, Err(ReadError::Storage(_))));
                replicas_wait.iter_mut().for_each(|wait| wait.has_succeeded = true);
                return results;
            }
            if service.local_shards.condition().unreliable.contains(&service.config.id) {
                return Some(vec![Err(ReadError::Dropped); reads.len()]);
            }
        }
    }

    /// Returns whether only this broker's own disk or links can make the fetch wait.
    fn reads_only_replicas(&self) -> bool {
        let image = self.incoming.service.local_shards.image.load();
        self.found.iter().flatten().all(|partition| {
            let id = partition.shard_id;
            image.class_of(id) == Some(StorageClass::Replicated)
                && !id.is_single()
                && image.has_quorum_in_sync(id)
        })
    }

    /// Prepares a read for each readable partition of a chunk.
    fn plan(&self, chunk: Range<usize>) -> (Vec<PartitionRead<'a>>, Vec<StateBeforeRead>) {
        let found = self.found;
        let (mut reads, mut states) = (Vec::new(), Vec::new());
        for position in chunk {
            let Ok(ReadablePartition { shard, view, .. }) = &found[position] else { continue };
            let (_, cursor) = &self.cursors[position];
            let before = StateBeforeRead::capture(position, view, self.params);
            reads.push(PartitionRead {
                partitions: &shard.view,
                view,
                offset: cursor.offset,
                end: before.end(),
                bytes_max: cursor.bytes_max.max(0).unsigned_abs() as usize,
            });
            states.push(before);
        }
        (reads, states)
    }

    /// Reads the records that match the client's filter, one partition after the other.
    async fn read_filtered(
        &self,
        selection: &FetchFilter,
        reads: &[PartitionRead<'_>],
        states: &[StateBeforeRead],
        mut remaining: ReadLimits,
        scan: &mut FilterScanProgress,
    ) -> Vec<Result<Fetched, ScanError>> {
        // Each partition has its own scan budget, so that a partition with few matches does not starve the others.
        let readable = self.found.iter().flatten().count();
        let budget = (FILTER_SCAN_BYTES_MAX / readable.max(1)).max(FILTER_SCAN_PARTITION_BYTES_MIN);
        let (filter, mut results) =
            (RequestFilter::new(selection, self.incoming), Vec::with_capacity(reads.len()));
        for (read, state) in reads.iter().zip(states) {
            let range = ScanRange {
                from: read.offset,
                requested: self.requested[state.position].1.offset,
                room: ReadLimits { bytes: remaining.bytes.min(read.bytes_max), end: read.end, ..remaining },
                at_least_one: !scan.has_records,
            };
            let selected = filter.read(read.partitions, read.view, range, budget).await;
            results.push(selected.map(|selected| {
                scan.has_records |= selected.has_records;
                if selected.fetched.end > read.offset {
                    scan.ends.push((state.position, selected.fetched.end));
                }
                consume_budget(&mut remaining, &selected.fetched);
                selected.fetched
            }));
        }
        results
    }

    /// Adds a result for each partition of a chunk. `fetched` and `states` cover only the readable ones.
    fn add_results(
        &self,
        chunk: Range<usize>,
        fetched: Vec<Result<Fetched, ScanError>>,
        states: Vec<StateBeforeRead>,
        output: &mut ReadOutput,
    ) {
        let mut reads = fetched.into_iter().zip(states);
        for position in chunk {
            let view = match &self.found[position] {
                Ok(readable) => &readable.view,
                Err(code) => {
                    output.results.push(PartitionResult::error(position, *code));
                    continue;
                }
            };
            let (read, before) = reads.next().expect("each readable partition was read");
            let result = match read {
                Ok(fetched) => {
                    output.add_volume(view, self.requested[position].1.offset, &fetched);
                    before.into_result(view, self.cursors[position].1.offset, fetched)
                }
                // The partition is moving, and its log may already continue in another shard.
                Err(ScanError::Read(ReadError::OutOfRange)) if view.phase() != MovePhase::Serving => {
                    PartitionResult::error(position, ErrorCode::NOT_LEADER_OR_FOLLOWER)
                }
                Err(ScanError::Read(error)) => {
                    PartitionResult::error(position, errors::read_error_code(&error))
                }
                Err(ScanError::Schema(failure)) => PartitionResult::error(position, failure.error_code()),
            };
            output.results.push(result);
        }
    }
}

/// Subtracts the fetched bytes from the space that remains in the response.
fn consume_budget(remaining: &mut ReadLimits, fetched: &Fetched) {
    remaining.bytes = remaining.bytes.saturating_sub(fetched.bytes);
    remaining.stored_bytes = remaining.stored_bytes.saturating_sub(fetched.stored_bytes);
}
