//! Reads the partitions of a fetch once, in order, until the response is full. It never waits for new records.
//!
//! The first batch of a response is returned whole, even if it exceeds the limits, so that a consumer always makes progress.

use std::{ops::Range, sync::Arc, time::Duration};

use bytes::Bytes;
use klamm_model::{ShardId, TopicId};
use klamm_partition::{AbortedTransaction, Phase, Transactions};
use klamm_protocol::ErrorCode;
use klamm_shard::{Fetched, PartitionRead, PartitionView, ReadError, Room, Watermarks, read_partitions};

use crate::{
    PartitionShard,
    fetch::{
        batches::without_empty_batches,
        filter_pools::FilterPools,
        filtered::{ScanRange, Selection},
        sessions::RequestedPartitions,
    },
    request::errors,
};

/// The most bytes of a response that may come from batches that are not in memory yet. The response keeps these
/// batches in memory until it is sent, so clients that read much old data would otherwise use much memory. Small
/// responses are also cheaper: data that is sent while it is still in the processor's cache costs half. Kafka's
/// clients ask for the rest with their next fetch, for other partitions first.
pub(crate) const STORED_BYTES_MAX: usize = 4 << 20;

/// The uncompressed bytes that a filtered read scans, divided among its partitions.
const SCANNED_BYTES_MAX: usize = 32 << 20;

/// The smallest share of [`SCANNED_BYTES_MAX`] that a partition gets, however many partitions there are.
const SCANNED_BYTES_MIN: usize = 64 << 10;

/// The partitions that are planned and read together. A plan takes several times the memory of its results.
const CHUNK_PARTITIONS_MAX: usize = 4096;

/// The limits of a fetch.
pub(crate) struct FetchParams {
    pub(crate) wait: Duration,
    pub(crate) bytes_min: u64,
    pub(crate) bytes_max: usize,
    /// Whether records of open transactions are left out (`isolation.level=read_committed`).
    pub(crate) read_committed: bool,
}

/// The result of reading one partition. A fetch may have very many, so this type is kept small.
pub(crate) struct PartitionResult {
    /// The partition's index in the fetch's [`RequestedPartitions`].
    pub(crate) position: usize,
    pub(crate) error: ErrorCode,
    pub(crate) high_watermark: i64,
    pub(crate) last_stable_offset: i64,
    pub(crate) log_start: i64,
    /// The transactions whose records the client must discard.
    pub(crate) aborted: Box<[AbortedTransaction]>,
    pub(crate) pieces: Vec<Bytes>,
}

impl PartitionResult {
    pub(crate) fn error(position: usize, error: ErrorCode) -> Self {
        Self {
            position,
            error,
            high_watermark: -1,
            last_stable_offset: -1,
            log_start: -1,
            aborted: Box::default(),
            pieces: Vec::new(),
        }
    }
}

/// A partition that this broker serves and that the client may read.
pub(super) struct Readable {
    pub(super) shard_id: ShardId,
    pub(super) shard: Arc<PartitionShard>,
    pub(super) view: Arc<PartitionView>,
}

/// The outcome of looking a requested partition up.
pub(super) type Lookup = Result<Readable, ErrorCode>;

/// The inputs of one read. `found`, `requested` and `cursors` list the same partitions in the same order.
pub(super) struct Reader<'a> {
    pub(super) found: &'a [Lookup],
    /// The offsets that the client asked for.
    pub(super) requested: &'a RequestedPartitions,
    /// The offsets to read from. They are beyond the requested ones if an earlier read skipped records.
    pub(super) cursors: &'a RequestedPartitions,
    pub(super) params: &'a FetchParams,
    /// The client's filter, if it has one.
    pub(super) selection: Option<&'a Selection>,
    pub(super) filter_pools: &'a FilterPools,
}

/// The outputs of one read.
pub(super) struct ReadOutput {
    pub(super) results: Vec<PartitionResult>,
    /// An entry for each partition that returned data.
    pub(super) volumes: Vec<Volume>,
    pub(super) scan: ScanProgress,
}

/// The amount that was read from a partition, for quotas and metrics.
pub(super) struct Volume {
    pub(super) topic: TopicId,
    pub(super) bytes: usize,
    pub(super) offsets: i64,
}

/// How far a filtered read got. It stays empty without a filter.
#[derive(Default)]
pub(super) struct ScanProgress {
    /// Whether any record matched the filter.
    has_records: bool,
    /// The position of each partition that advanced, and the first offset that was not scanned.
    pub(super) ends: Vec<(usize, i64)>,
}

impl ScanProgress {
    /// Whether records were scanned, and the filter rejected all of them.
    pub(super) fn skipped_everything(&self) -> bool {
        !self.has_records && !self.ends.is_empty()
    }
}

/// A partition's state just before it is read.
struct BeforeRead {
    position: usize,
    marks: Watermarks,
    /// Set for `read_committed`.
    transactions: Option<Transactions>,
}

impl<'a> Reader<'a> {
    /// Returns a result for each partition.
    pub(super) async fn read(&self) -> ReadOutput {
        let count = self.found.len();
        let mut output = ReadOutput {
            results: Vec::with_capacity(count),
            volumes: Vec::new(),
            scan: ScanProgress::default(),
        };
        let mut left = Room { stored_bytes: STORED_BYTES_MAX, ..Room::from(self.params.bytes_max) };
        for first in (0..count).step_by(CHUNK_PARTITIONS_MAX) {
            let chunk = first..count.min(first + CHUNK_PARTITIONS_MAX);
            let (reads, states) = self.plan(chunk.clone());
            let fetched: Vec<Result<Fetched, ReadError>> = match self.selection {
                Some(selection) => {
                    self.read_filtered(selection, &reads, &states, left, &mut output.scan).await
                }
                None => {
                    let at_least_one = output.volumes.is_empty();
                    let fetched = read_partitions(&reads, left.bytes, left.stored_bytes, at_least_one).await;
                    fetched.into_iter().map(|fetched| fetched.map(without_empty_batches)).collect()
                }
            };
            fetched.iter().flatten().for_each(|fetched| consume(&mut left, fetched));
            self.add_results(chunk, fetched, states, &mut output);
        }
        output
    }

    /// Prepares a read for each readable partition of a chunk.
    fn plan(&self, chunk: Range<usize>) -> (Vec<PartitionRead<'a>>, Vec<BeforeRead>) {
        let (found, read_committed) = (self.found, self.params.read_committed);
        let (mut reads, mut states) = (Vec::new(), Vec::new());
        for position in chunk {
            let Ok(Readable { shard, view, .. }) = &found[position] else { continue };
            let cursor = &self.cursors[position];
            let (marks, transactions) = (view.watermarks(), read_committed.then(|| view.transactions()));
            reads.push(PartitionRead {
                partitions: &shard.view,
                view,
                offset: cursor.offset,
                end: if read_committed { marks.last_stable_offset } else { i64::MAX },
                bytes_max: cursor.bytes_max.max(0).unsigned_abs() as usize,
            });
            states.push(BeforeRead { position, marks, transactions });
        }
        (reads, states)
    }

    /// Reads the records that match the client's filter, one partition after the other.
    async fn read_filtered(
        &self,
        selection: &Selection,
        reads: &[PartitionRead<'_>],
        states: &[BeforeRead],
        mut left: Room,
        scan: &mut ScanProgress,
    ) -> Vec<Result<Fetched, ReadError>> {
        // Each partition has its own budget, so that one with few matches does not hold up the others.
        let readable = self.found.iter().flatten().count();
        let budget = (SCANNED_BYTES_MAX / readable.max(1)).max(SCANNED_BYTES_MIN);
        let mut results = Vec::with_capacity(reads.len());
        for (read, state) in reads.iter().zip(states) {
            let range = ScanRange {
                from: read.offset,
                requested: self.requested[state.position].offset,
                room: Room { bytes: left.bytes.min(read.bytes_max), end: read.end, ..left },
                at_least_one: !scan.has_records,
            };
            let selected = selection.read(self.filter_pools, read.partitions, read.view, range, budget).await;
            results.push(selected.map(|selected| {
                scan.has_records |= selected.has_records;
                if selected.fetched.end > read.offset {
                    scan.ends.push((state.position, selected.fetched.end));
                }
                consume(&mut left, &selected.fetched);
                selected.fetched
            }));
        }
        results
    }

    /// Adds a result for each partition of a chunk. `fetched` and `states` cover only the readable ones.
    fn add_results(
        &self,
        chunk: Range<usize>,
        fetched: Vec<Result<Fetched, ReadError>>,
        states: Vec<BeforeRead>,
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
                    if fetched.bytes > 0 {
                        let offsets = fetched.end - self.requested[position].offset;
                        output.volumes.push(Volume { topic: view.id.topic, bytes: fetched.bytes, offsets });
                    }
                    self.result_with_records(view, before, fetched)
                }
                // The partition is moving, and its log may already continue in another shard.
                Err(ReadError::OutOfRange) if view.phase() != Phase::Serving => {
                    PartitionResult::error(position, ErrorCode::NOT_LEADER_OR_FOLLOWER)
                }
                Err(error) => PartitionResult::error(position, errors::of_read(&error)),
            };
            output.results.push(result);
        }
    }

    /// The log start is from before the read and the high watermark from after it, so all returned records lie between the two.
    fn result_with_records(
        &self,
        view: &PartitionView,
        before: BeforeRead,
        fetched: Fetched,
    ) -> PartitionResult {
        let after = view.watermarks();
        let aborted = match &before.transactions {
            Some(transactions) if fetched.bytes > 0 => {
                transactions.aborted(self.cursors[before.position].offset, fetched.end)
            }
            _ => Vec::new(),
        };
        PartitionResult {
            position: before.position,
            error: ErrorCode::NONE,
            high_watermark: after.high_watermark,
            last_stable_offset: after.last_stable_offset,
            log_start: before.marks.log_start,
            aborted: aborted.into(),
            pieces: fetched.pieces,
        }
    }
}

/// Subtracts what was read from the space that is left in the response.
fn consume(left: &mut Room, fetched: &Fetched) {
    left.bytes = left.bytes.saturating_sub(fetched.bytes);
    left.stored_bytes = left.stored_bytes.saturating_sub(fetched.stored_bytes);
}
