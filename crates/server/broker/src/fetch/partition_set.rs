//! The partitions that a consumer fetches, kept from one request to the next (`docs/adr/0068-fetches-track-changes.md`).
//!
//! A partition is *idle* if the consumer has read it to the end and knows its current offsets. A fetch neither looks up nor reads an idle
//! partition. The partition becomes *stale* when it changes, when the consumer requests another offset, or when the [`LookupContext`]
//! changes. [`PartitionSet::refresh`] looks up the stale partitions, and each of them is then idle or *pending*. A fetch reads the pending
//! ones.
//!
//! Invariant: the tracker watches each listed partition that is not stale, or has a change of it to report.

use std::{collections::BTreeMap, sync::Arc};

use indexmap::IndexMap;
use klamm_protocol::{CompactFetchPartition, CompactFetchRequest, ErrorCode};
use klamm_shard::{ChangeTracker, PartitionView};

use crate::fetch::{
    available::AvailableData,
    lookup_context::{LookupContext, LookupInputs},
    requested::{FetchParams, PartitionKey, RequestedPartition, RequestedPartitions},
    result::PartitionResult,
};

/// The memory of one partition in a set, with its registration in the partition and the spare capacity of the tables.
const PARTITION_BYTES: usize = 320;
/// A set is rebuilt when it has this many more unlisted partitions than listed ones.
const UNLISTED_SURPLUS_MAX: usize = 64;
/// The rank of a partition that a session has forgotten.
const UNLISTED: u64 = 0;

/// The offsets of a partition in the last response that contained it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ReportedOffsets {
    pub(crate) high_watermark: i64,
    pub(crate) last_stable_offset: i64,
    pub(crate) log_start: i64,
}

impl ReportedOffsets {
    /// Returns the offsets that a result reports, or None if it is an error.
    pub(crate) fn of(result: &PartitionResult) -> Option<Self> {
        let PartitionResult { error, high_watermark, last_stable_offset, log_start, .. } = *result;
        error.is_ok().then_some(Self { high_watermark, last_stable_offset, log_start })
    }
}

/// Authorizes and locates a partition.
type FindView<'a> = &'a dyn Fn(&PartitionKey, &RequestedPartition) -> Result<Arc<PartitionView>, ErrorCode>;

struct Entry {
    requested: RequestedPartition,
    /// None if no response has contained the partition yet, or if the last one had an error for it.
    reported: Option<ReportedOffsets>,
    /// Partitions are served in the order of their ranks.
    rank: u64,
    /// The position of the partition that followed this one in the last request. Clients repeat their order, so this saves hashing.
    successor: u32,
    is_stale: bool,
    /// Whether the consumer has received offsets of the partition. Unlike `reported`, this stays set while a full fetch omits it.
    is_known: bool,
}

/// The partitions of a fetch session, or of a connection's fetches without a session. A partition is identified by its position.
#[derive(Default)]
pub(crate) struct PartitionSet {
    entries: IndexMap<PartitionKey, Entry>,
    last_rank: u64,
    /// Partitions with a higher rank are *listed*: they belong to the current fetch. Clients often list the others again soon.
    unlisted_rank_max: u64,
    listed: usize,
    /// The position of the partition with which the next request probably starts. librdkafka rotates its list by one each time.
    expected_first: usize,
    /// Whether the current fetch is a full one, whose response also has the offsets of idle partitions.
    is_full_fetch: bool,
    /// The memory of the topics' names.
    name_bytes: usize,
    may_have_derived: bool,
    stale: Vec<usize>,
    /// The bytes that each pending partition has available, and their sum.
    pending: BTreeMap<usize, u64>,
    pending_bytes: u64,
    tracker: ChangeTracker,
    context: Option<LookupContext>,
}

impl PartitionSet {
    /// Returns the number of partitions that the set keeps in memory.
    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Estimates the set's memory.
    pub(crate) fn bytes(&self) -> usize {
        self.len() * PARTITION_BYTES + self.name_bytes
    }

    /// Whether a partition may belong to the derived offsets topic, whose changes are not tracked.
    pub(super) fn may_have_derived(&self) -> bool {
        self.may_have_derived
    }

    pub(super) fn key(&self, position: usize) -> &PartitionKey {
        self.entries.get_index(position).expect("positions are stable during a fetch").0
    }

    pub(super) fn requested_at(&self, position: usize) -> &RequestedPartition {
        &self.entries[position].requested
    }

    pub(crate) fn reported(&self, position: usize) -> Option<ReportedOffsets> {
        self.entries[position].reported
    }

    /// Returns the listed partitions whose offsets the consumer has not received yet. Call this before [`Self::refresh`].
    pub(super) fn unknown_to_consumer(&self) -> Vec<usize> {
        let is_unknown = |position: &usize| {
            let entry = &self.entries[*position];
            !entry.is_known && entry.rank > self.unlisted_rank_max
        };
        match self.context {
            Some(_) => self.stale.iter().copied().filter(is_unknown).collect(),
            None => (0..self.len()).filter(is_unknown).collect(),
        }
    }

    /// Replaces the listed partitions with those of a full fetch. Returns their positions in the request's order, without repeats.
    pub(crate) fn replace(&mut self, request: &CompactFetchRequest<'_>) -> Vec<usize> {
        (self.unlisted_rank_max, self.listed) = (self.last_rank, 0);
        self.is_full_fetch = true;
        if !self.entries.is_empty() {
            return self.list_all(request);
        }
        // Growing in steps would double the peak memory. A request that repeats partitions leaves capacity unused.
        self.entries.reserve_exact(request.topics.iter().map(|topic| topic.partitions.len()).sum());
        let positions = self.list_all(request);
        self.entries.shrink_to_fit();
        positions
    }

    /// Adds or updates the partitions of an incremental fetch, and removes those that it lists as forgotten.
    pub(crate) fn update(&mut self, request: &CompactFetchRequest<'_>) {
        self.is_full_fetch = false;
        self.list_all(request);
        for topic in &request.forgotten_topics_data {
            let mut key = PartitionKey { name: Arc::from(&*topic.topic), id: topic.topic_id, index: 0 };
            for index in &topic.partitions {
                key.index = *index;
                if let Some(entry) = self.entries.get_mut(&key) {
                    self.listed -= usize::from(entry.rank > self.unlisted_rank_max);
                    (entry.rank, entry.reported, entry.is_known) = (UNLISTED, None, false);
                }
            }
        }
    }

    /// Lists the request's partitions, and returns the positions of those that were not listed before.
    fn list_all(&mut self, request: &CompactFetchRequest<'_>) -> Vec<usize> {
        // A cancelled fetch may have left pending partitions.
        if !self.pending.is_empty() {
            self.take_pending();
        }
        let mut added = Vec::with_capacity(request.topics.iter().map(|topic| topic.partitions.len()).sum());
        let mut previous = None::<usize>;
        for topic in &request.topics {
            let mut name: Option<Arc<str>> = None;
            for partition in &topic.partitions {
                let (id, index) = (topic.topic_id, partition.partition);
                let is_at = |position: &usize| {
                    let key = self.entries.get_index(*position).map(|(key, _)| key);
                    key.is_some_and(|key| key.index == index && key.is_of_topic(&topic.topic, id))
                };
                // The next position is tried first, because the processor need not wait for a load to know it.
                let next = previous.map_or(self.expected_first, |previous| previous + 1);
                let successor = || previous.map(|previous| self.entries[previous].successor as usize);
                let position = match Some(next).filter(is_at).or_else(|| successor().filter(is_at)) {
                    Some(position) => position,
                    None => {
                        let name = Arc::clone(name.get_or_insert_with(|| Arc::from(&*topic.topic)));
                        let position = self.find_or_insert(PartitionKey { name, id, index });
                        if let Some(previous) = previous {
                            self.entries[previous].successor = position as u32;
                        }
                        position
                    }
                };
                if self.list(position, partition) {
                    added.push(position);
                }
                previous = Some(position);
            }
        }
        self.listed += added.len();
        self.expected_first = added.get(1).copied().unwrap_or(0);
        added
    }

    fn find_or_insert(&mut self, key: PartitionKey) -> usize {
        let entry = self.entries.entry(key);
        let position = entry.index();
        entry.or_insert_with_key(|key| {
            self.name_bytes += key.name.len();
            self.may_have_derived |= key.may_be_derived();
            let requested = RequestedPartition::default();
            Entry {
                requested,
                reported: None,
                rank: UNLISTED,
                successor: 0,
                is_stale: false,
                is_known: false,
            }
        });
        position
    }

    /// Applies the request's fields for one partition. Returns true if the partition was not listed before.
    fn list(&mut self, position: usize, partition: &CompactFetchPartition) -> bool {
        let (entry, requested) = (&mut self.entries[position], RequestedPartition::from(partition));
        let is_added = entry.rank <= self.unlisted_rank_max;
        if is_added {
            self.last_rank += 1;
            entry.rank = self.last_rank;
        }
        if entry.requested != requested || entry.reported.is_none() {
            entry.requested = requested;
            self.mark_stale(position);
        }
        is_added
    }

    fn mark_stale(&mut self, position: usize) {
        if !std::mem::replace(&mut self.entries[position].is_stale, true) {
            self.stale.push(position);
        }
    }

    /// Looks up the stale partitions, and returns the data that the pending ones could return now.
    pub(super) fn refresh(
        &mut self,
        inputs: &LookupInputs<'_>,
        find_view: FindView<'_>,
        params: &FetchParams,
    ) -> AvailableData {
        if !self.context.as_ref().is_some_and(|context| context.is_current(inputs)) {
            self.context = Some(LookupContext::capture(inputs));
            (0..self.len()).for_each(|position| self.mark_stale(position));
        }
        self.tracker.take_changed().into_iter().for_each(|position| self.mark_stale(position));
        let mut must_respond = self.listed == 0;
        while let Some(position) = self.stale.pop() {
            self.entries[position].is_stale = false;
            self.pending_bytes -= self.pending.remove(&position).unwrap_or(0);
            if let Some(available) = self.inspect(position, find_view, params) {
                must_respond |= available.must_respond;
                self.pending_bytes += available.bytes;
                self.pending.insert(position, available.bytes);
            }
        }
        AvailableData { bytes: self.pending_bytes, must_respond }
    }

    /// Watches a partition, and returns the data that it has available. Returns None if it is idle or unlisted.
    fn inspect(
        &mut self,
        position: usize,
        find_view: FindView<'_>,
        params: &FetchParams,
    ) -> Option<AvailableData> {
        let (key, entry) = self.entries.get_index_mut(position).expect("stale positions are valid");
        if entry.rank <= self.unlisted_rank_max {
            // This makes the partition stale when it is listed again.
            entry.reported = None;
            return None;
        }
        // The fetch responds at once and reads this partition anyway, so a lookup would be wasted.
        let is_behind = entry.reported.is_some_and(|last| entry.requested.offset < last.last_stable_offset);
        if is_behind && self.pending_bytes >= params.bytes_min {
            return Some(AvailableData::MUST_RESPOND);
        }
        let Ok(view) = find_view(key, &entry.requested) else {
            return Some(AvailableData::MUST_RESPOND);
        };
        self.tracker.watch(position, &view);
        let marks = view.watermarks();
        let available = AvailableData::of(&view, marks, &entry.requested, params);
        let current = ReportedOffsets {
            high_watermark: marks.high_watermark,
            last_stable_offset: marks.last_stable_offset,
            log_start: marks.log_start,
        };
        let is_at_end = !available.must_respond && entry.requested.offset >= params.readable_end(marks);
        if is_at_end && self.is_full_fetch {
            (entry.reported, entry.is_known) = (Some(current), true);
        }
        (!is_at_end || entry.reported != Some(current)).then_some(available)
    }

    /// Waits until a watched partition has changed since the last refresh.
    pub(super) async fn changed(&self) {
        self.tracker.changed().await;
    }

    /// Returns the pending partitions in the order in which they are served. The next fetch looks them up again.
    pub(super) fn take_pending(&mut self) -> Vec<usize> {
        self.pending_bytes = 0;
        let pending = std::mem::take(&mut self.pending);
        self.prepare_read(pending.into_keys().collect())
    }

    /// Like [`Self::take_pending`], for all listed partitions.
    pub(super) fn take_listed(&mut self) -> Vec<usize> {
        let listed = (0..self.len()).filter(|position| self.entries[*position].rank > self.unlisted_rank_max);
        self.prepare_read(listed.collect())
    }

    fn prepare_read(&mut self, mut positions: Vec<usize>) -> Vec<usize> {
        positions.sort_unstable_by_key(|position| self.entries[*position].rank);
        positions.iter().for_each(|position| self.mark_stale(*position));
        positions
    }

    /// Returns the fetch offsets and limits of these partitions.
    pub(super) fn requested(&self, positions: &[usize]) -> RequestedPartitions {
        positions.iter().map(|at| (self.key(*at).clone(), self.entries[*at].requested)).collect()
    }

    /// Remembers the offsets that a response reports, for the next fetch to compare with.
    pub(crate) fn record_reported_offsets(&mut self, results: &[PartitionResult]) {
        for result in results {
            let entry = &mut self.entries[result.position];
            (entry.reported, entry.is_known) = (ReportedOffsets::of(result), result.error.is_ok());
        }
    }

    /// Makes the next fetch serve a listed partition after all others.
    pub(crate) fn move_to_back(&mut self, position: usize) {
        self.last_rank += 1;
        self.entries[position].rank = self.last_rank;
    }

    /// Forgets the offsets of the unlisted partitions, so that a new session reports them when they are added to it.
    pub(crate) fn forget_unlisted(&mut self) {
        let unlisted = self.entries.values_mut().filter(|entry| entry.rank <= self.unlisted_rank_max);
        unlisted.for_each(|entry| (entry.reported, entry.is_known) = (None, false));
    }

    /// Drops the unlisted partitions if they outnumber the listed ones. This changes the positions.
    pub(crate) fn shrink(&mut self) {
        if self.len() <= 2 * self.listed + UNLISTED_SURPLUS_MAX {
            return;
        }
        let Self { entries, last_rank, unlisted_rank_max, listed, .. } = std::mem::take(self);
        *self = Self { last_rank, unlisted_rank_max, listed, ..Self::default() };
        for (key, entry) in entries.into_iter().filter(|(_, entry)| entry.rank > unlisted_rank_max) {
            let position = self.find_or_insert(key);
            self.entries[position] = Entry { is_stale: false, ..entry };
        }
    }
}
