//! One step of a scan over partitions, bounded in time, bytes and records.
//!
//! Contract: consecutive steps, each with the previous step's cursor, return every record once and in offset order within a partition.
//! Partitions are merged by timestamp. A step that reaches a limit returns the records found so far, even if another partition may have
//! records that precede them. Kafka reads only forward, so a backward scan reads windows of offsets, which grow while they are fast to
//! read.

use std::{
    collections::{BTreeMap, VecDeque},
    ops::Range,
    time::Duration,
};

use axum::http::StatusCode;
use klamm_client::{Client, Error, Fetcher, Filter, Isolation, Record, TopicPartition};
use klamm_copy::TimeWindow;

use super::{
    cursor::{BACKWARD_WINDOW_OFFSETS_MAX, Cursor},
    formatted_filter::FormattedFilter,
};
use crate::{api::records::RESPONSE_BYTES_MAX, problem::Problem};

/// The time limit of a step with a filter, after which the step reports its progress.
const FILTERED_STEP_TIME_MAX: Duration = Duration::from_secs(1);
/// The time limit of a step without a filter. There, correct order across partitions is worth a longer wait.
const UNFILTERED_STEP_TIME_MAX: Duration = Duration::from_secs(4);
/// The time limit of a step that has made no progress.
const STALLED_STEP_TIME_MAX: Duration = Duration::from_secs(8);
/// The delay after an empty fetch, which happens for example when a quota is exceeded.
const IDLE_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// A step stops once it has buffered this many bytes of records.
const BUFFERED_BYTES_MAX: usize = 64 << 20;

/// The parameters of a scan over one topic.
pub(super) struct Scan<'a> {
    pub(super) client: &'a Client,
    pub(super) topic: &'a str,
    pub(super) isolation: Isolation,
    /// The caller's filter. Its `key like` and `value like` also match the decoded text, which previews show.
    pub(super) filter: Option<Filter>,
    /// A filter that the scan applies itself.
    pub(super) formatted_filter: Option<FormattedFilter<'a>>,
    pub(super) times: TimeWindow,
    pub(super) backward: bool,
    pub(super) limit: usize,
}

/// One partition's state during a step.
struct PartitionScan {
    unread: Range<i64>,
    /// The records that were read but not yet returned, in scan order.
    found: VecDeque<Record>,
}

impl PartitionScan {
    fn needs_reading(&self) -> bool {
        self.found.is_empty() && !self.unread.is_empty()
    }
}

/// A range of one partition's offsets that is being read, with the records read so far.
struct ReadWindow {
    /// The offsets that the window covers. The range shrinks when records are dropped because they do not fit.
    range: Range<i64>,
    records: VecDeque<Record>,
    bytes: usize,
}

/// The outcome of one round of fetches.
#[derive(Default)]
struct FetchRoundOutcome {
    has_progressed: bool,
    /// Whether a window had more records than fit.
    has_overflowed: bool,
    is_complete: bool,
}

impl Scan<'_> {
    /// Runs one step. Returns the next records with their partitions, and the cursor for the following step.
    pub(super) async fn step(&self, cursor: Cursor) -> Result<(Vec<(i32, Record)>, Cursor), Problem> {
        let Cursor { mut window, unread } = cursor;
        let source = |(partition, unread)| (partition, PartitionScan { unread, found: VecDeque::new() });
        let mut sources: BTreeMap<i32, PartitionScan> = unread.into_iter().map(source).collect();
        let is_search =
            self.filter.is_some() || self.formatted_filter.is_some() || self.times != TimeWindow::default();
        let time_limit = if is_search { FILTERED_STEP_TIME_MAX } else { UNFILTERED_STEP_TIME_MAX };
        let (started, mut records, mut has_progressed) = (self.now(), Vec::new(), false);
        while records.len() < self.limit && sources.values().any(PartitionScan::needs_reading) {
            let (round_started, deadline) =
                (self.now(), started + if has_progressed { time_limit } else { STALLED_STEP_TIME_MAX });
            let found = sources.values().flat_map(|source| &source.found);
            let held = found.chain(records.iter().map(|(_, record)| record)).map(Record::bytes_max).sum();
            let round = self.read_next_windows(&mut sources, window, held, deadline).await?;
            has_progressed |= round.has_progressed;
            if !has_progressed && (window == 1 || !self.backward) {
                let message =
                    format!("topic {} gave no records in time; a quota may be exceeded", self.topic);
                return Err(Problem::new(StatusCode::SERVICE_UNAVAILABLE, message));
            }
            let elapsed = self.now().saturating_sub(round_started);
            window = match round {
                _ if !has_progressed => window / 8,
                FetchRoundOutcome { has_overflowed: true, .. } => window / 2,
                FetchRoundOutcome { is_complete: true, .. } if elapsed < FILTERED_STEP_TIME_MAX / 16 => {
                    window * 8
                }
                FetchRoundOutcome { is_complete: true, .. } if elapsed < FILTERED_STEP_TIME_MAX / 2 => {
                    window * 2
                }
                _ => window,
            }
            .clamp(1, BACKWARD_WINDOW_OFFSETS_MAX);
            let is_last = !round.is_complete || self.now() >= started + time_limit;
            self.merge_ordered_records(&mut sources, &mut records, is_last);
            if is_last {
                break;
            }
        }
        let unread =
            sources.into_iter().map(|(partition, PartitionScan { unread, found })| match found.front() {
                Some(next) if self.backward => (partition, unread.start..next.offset + 1),
                Some(next) => (partition, next.offset..unread.end),
                None => (partition, unread),
            });
        Ok((records, Cursor { window, unread: unread.filter(|(_, range)| !range.is_empty()).collect() }))
    }

    fn now(&self) -> Duration {
        self.client.env().clock.monotonic()
    }

    /// Moves buffered records to `records` while their order across partitions is certain. The last round fills `records` up to the limit
    /// regardless.
    fn merge_ordered_records(
        &self,
        sources: &mut BTreeMap<i32, PartitionScan>,
        records: &mut Vec<(i32, Record)>,
        is_last: bool,
    ) {
        while records.len() < self.limit && (is_last || !sources.values().any(PartitionScan::needs_reading)) {
            let heads = sources
                .iter()
                .filter_map(|(partition, source)| Some((source.found.front()?.timestamp_ms, *partition)));
            let Some((_, partition)) = (if self.backward { heads.max() } else { heads.min() }) else {
                return;
            };
            let next = sources.get_mut(&partition).and_then(|source| source.found.pop_front());
            records.extend(next.map(|record| (partition, record)));
        }
    }

    /// Reads one window from each partition that has no buffered records. A window that is still incomplete when a limit is reached counts
    /// as unread.
    async fn read_next_windows(
        &self,
        sources: &mut BTreeMap<i32, PartitionScan>,
        size: i64,
        mut held: usize,
        deadline: Duration,
    ) -> Result<FetchRoundOutcome, Problem> {
        let share = BUFFERED_BYTES_MAX / 4 / sources.len().max(1);
        let mut windows = BTreeMap::new();
        for (partition, PartitionScan { unread, .. }) in
            sources.iter().filter(|(_, source)| source.needs_reading())
        {
            let start = if self.backward { unread.start.max(unread.end - size) } else { unread.start };
            let window = ReadWindow { range: start..unread.end, records: VecDeque::new(), bytes: 0 };
            windows.insert(TopicPartition::new(self.topic, *partition), window);
        }
        let mut positions: BTreeMap<_, _> =
            windows.iter().map(|(of, window)| (of.clone(), window.range.start)).collect();
        let widened = self.filter.as_ref().and_then(Filter::with_decoded_like);
        let mut fetcher = self.fetcher(positions.clone(), widened.as_ref().or(self.filter.as_ref()));
        let mut round = FetchRoundOutcome::default();
        while !windows.is_empty() && held < BUFFERED_BYTES_MAX && self.now() < deadline {
            let polled = match tokio::time::timeout(deadline.saturating_sub(self.now()), fetcher.poll()).await
            {
                Err(_) => break,
                // Retention has advanced a partition's log start offset. The next step starts there.
                Ok(Err(Error::OutOfRange { .. })) => {
                    return Ok(FetchRoundOutcome { has_progressed: true, ..round });
                }
                Ok(polled) => polled?,
            };
            let mut is_idle = true;
            for mut fetched in polled {
                let Some(window) = windows.get_mut(&fetched.of) else { continue };
                fetched.records.retain(|record| self.times.contains(record));
                if let Some(filter) = &self.formatted_filter {
                    fetched.records.retain(|record| window.range.contains(&record.offset));
                    filter.retain(&mut fetched, self.client, deadline).await?;
                }
                if positions.insert(fetched.of.clone(), fetched.next) == Some(fetched.next) {
                    continue;
                }
                is_idle = false;
                held -= window.bytes;
                round.has_overflowed |= self.add_to_window(window, fetched.records, share);
                held += window.bytes;
                if self.backward && fetched.next < window.range.end {
                    continue;
                }
                fetcher.pause([&fetched.of]);
                if let Some(window) = windows.remove(&fetched.of)
                    && let Some(source) = sources.get_mut(&fetched.of.partition)
                {
                    round.has_progressed = true;
                    if self.backward {
                        source.unread.end = window.range.start;
                        source.found = window.records.into_iter().rev().collect();
                    } else {
                        source.unread.start = fetched.next.min(window.range.end);
                        source.found = window.records;
                    }
                }
            }
            if is_idle {
                tokio::time::sleep(IDLE_POLL_INTERVAL).await;
            }
        }
        Ok(FetchRoundOutcome { is_complete: windows.is_empty(), ..round })
    }

    fn fetcher(&self, positions: BTreeMap<TopicPartition, i64>, filter: Option<&Filter>) -> Fetcher {
        let mut fetcher =
            Fetcher::new(self.client.clone(), self.isolation, positions).only(filter.cloned()).at_once();
        fetcher.limit(RESPONSE_BYTES_MAX);
        fetcher
    }

    /// Adds records to a window. If they exceed the limits, retains those that the scan returns first, and always at least one. Returns
    /// whether any were dropped.
    fn add_to_window(&self, window: &mut ReadWindow, mut records: Vec<Record>, bytes_max: usize) -> bool {
        records.retain(|record| window.range.contains(&record.offset));
        let (before, added) = (window.range.clone(), records.len());
        window.bytes += records.iter().map(Record::bytes_max).sum::<usize>();
        window.records.extend(records);
        while window.records.len() > self.limit || (window.records.len() > 1 && window.bytes > bytes_max) {
            let dropped = if self.backward { window.records.pop_front() } else { window.records.pop_back() };
            let Some(dropped) = dropped else { break };
            window.bytes -= dropped.bytes_max();
            if self.backward {
                window.range.start = dropped.offset + 1;
            } else {
                window.range.end = dropped.offset;
            }
        }
        window.records.iter_mut().rev().take(added).for_each(copy_out_of_fetch_buffer);
        window.range != before
    }
}

/// Copies a record's bytes, which would otherwise keep a whole fetch response in memory.
fn copy_out_of_fetch_buffer(record: &mut Record) {
    let headers = record.headers.iter_mut().map(|(_, value)| value);
    for bytes in [&mut record.key, &mut record.value].into_iter().chain(headers).flatten() {
        *bytes = bytes.to_vec().into();
    }
}
