//! One step of a scan over partitions, bounded in time, bytes and records.
//!
//! Contract: steps that follow each other's cursor return each record once, those of a partition in the order of their offsets. Partitions
//! are merged by timestamp. A step that reaches a bound returns what it has found, though another partition may have records that precede it.
//! Kafka reads only forwards, so a backward scan reads windows, which grow while they are cheap.

use std::{
    collections::{BTreeMap, VecDeque},
    ops::Range,
    time::Duration,
};

use axum::http::StatusCode;
use klamm_client::{Client, Error, Fetcher, Filter, Isolation, Record, TopicPartition};

use super::cursor::{Cursor, WINDOW_MAX};
use crate::{api::records::BYTES_MAX, problem::Problem};

/// A search reports its progress after this time.
const SEARCH_TIME: Duration = Duration::from_secs(1);
/// Without a condition, the order across partitions is worth a longer wait.
const READ_TIME: Duration = Duration::from_secs(4);
/// A step that has made no progress ends after this time.
const STALL_TIME: Duration = Duration::from_secs(8);
/// The pause after a fetch that brought nothing, as when a quota is exceeded.
const IDLE_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// A step ends once it holds so many bytes of records.
const HELD_BYTES_MAX: usize = 64 << 20;

/// What is read.
pub(super) struct Scan<'a> {
    pub(super) client: &'a Client,
    pub(super) topic: &'a str,
    pub(super) isolation: Isolation,
    pub(super) filter: Option<Filter>,
    pub(super) backward: bool,
    pub(super) limit: usize,
}

/// A partition during a step.
struct Source {
    unread: Range<i64>,
    /// Read and not yet returned, in the order of the scan.
    found: VecDeque<Record>,
}

impl Source {
    fn needs_reading(&self) -> bool {
        self.found.is_empty() && !self.unread.is_empty()
    }
}

/// Offsets of a partition that are being read.
struct Window {
    /// It shrinks by the records that do not fit.
    range: Range<i64>,
    records: VecDeque<Record>,
    bytes: usize,
}

/// How a round of fetches went.
#[derive(Default)]
struct Round {
    has_progressed: bool,
    /// Whether a window had more records than fit.
    has_overflowed: bool,
    is_complete: bool,
}

impl Scan<'_> {
    /// The next records with their partitions, and what is unread after them.
    pub(super) async fn step(&self, cursor: Cursor) -> Result<(Vec<(i32, Record)>, Cursor), Problem> {
        let Cursor { mut window, unread } = cursor;
        let source = |(partition, unread)| (partition, Source { unread, found: VecDeque::new() });
        let mut sources: BTreeMap<i32, Source> = unread.into_iter().map(source).collect();
        let time = if self.filter.is_some() { SEARCH_TIME } else { READ_TIME };
        let (began, mut records, mut has_progressed) = (self.now(), Vec::new(), false);
        while records.len() < self.limit && sources.values().any(Source::needs_reading) {
            let (round_began, deadline) =
                (self.now(), began + if has_progressed { time } else { STALL_TIME });
            let found = sources.values().flat_map(|source| &source.found);
            let held = found.chain(records.iter().map(|(_, record)| record)).map(Record::bytes_max).sum();
            let round = self.read(&mut sources, window, held, deadline).await?;
            has_progressed |= round.has_progressed;
            if !has_progressed && (window == 1 || !self.backward) {
                let why = format!("topic {} gave no records in time; a quota may be exceeded", self.topic);
                return Err(Problem::new(StatusCode::SERVICE_UNAVAILABLE, why));
            }
            let elapsed = self.now().saturating_sub(round_began);
            window = match round {
                _ if !has_progressed => window / 8,
                Round { has_overflowed: true, .. } => window / 2,
                Round { is_complete: true, .. } if elapsed < SEARCH_TIME / 16 => window * 8,
                Round { is_complete: true, .. } if elapsed < SEARCH_TIME / 2 => window * 2,
                _ => window,
            }
            .clamp(1, WINDOW_MAX);
            let is_last = !round.is_complete || self.now() >= began + time;
            self.merge(&mut sources, &mut records, is_last);
            if is_last {
                break;
            }
        }
        let unread = sources.into_iter().map(|(partition, Source { unread, found })| match found.front() {
            Some(next) if self.backward => (partition, unread.start..next.offset + 1),
            Some(next) => (partition, next.offset..unread.end),
            None => (partition, unread),
        });
        Ok((records, Cursor { window, unread: unread.filter(|(_, range)| !range.is_empty()).collect() }))
    }

    fn now(&self) -> Duration {
        self.client.env().clock.monotonic()
    }

    /// Moves found records to `records` for as long as their order is certain, or in the last round up to the limit.
    fn merge(&self, sources: &mut BTreeMap<i32, Source>, records: &mut Vec<(i32, Record)>, is_last: bool) {
        while records.len() < self.limit && (is_last || !sources.values().any(Source::needs_reading)) {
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

    /// Reads a window of each partition that needs it. A window that is incomplete at a bound stays unread.
    async fn read(
        &self,
        sources: &mut BTreeMap<i32, Source>,
        size: i64,
        mut held: usize,
        deadline: Duration,
    ) -> Result<Round, Problem> {
        let share = HELD_BYTES_MAX / 4 / sources.len().max(1);
        let mut windows = BTreeMap::new();
        for (partition, Source { unread, .. }) in sources.iter().filter(|(_, source)| source.needs_reading())
        {
            let start = if self.backward { unread.start.max(unread.end - size) } else { unread.start };
            let window = Window { range: start..unread.end, records: VecDeque::new(), bytes: 0 };
            windows.insert(TopicPartition::new(self.topic, *partition), window);
        }
        let mut positions: BTreeMap<_, _> =
            windows.iter().map(|(of, window)| (of.clone(), window.range.start)).collect();
        let mut fetcher = Fetcher::new(self.client.clone(), self.isolation, positions.clone())
            .only(self.filter.clone())
            .at_once();
        fetcher.limit(BYTES_MAX);
        let mut round = Round::default();
        while !windows.is_empty() && held < HELD_BYTES_MAX && self.now() < deadline {
            let came = match tokio::time::timeout(deadline.saturating_sub(self.now()), fetcher.poll()).await {
                Err(_) => break,
                // Retention has moved a partition's start. The next step begins there.
                Ok(Err(Error::OutOfRange { .. })) => return Ok(Round { has_progressed: true, ..round }),
                Ok(came) => came?,
            };
            let mut is_idle = true;
            for fetched in came {
                let Some(window) = windows.get_mut(&fetched.of) else { continue };
                if positions.insert(fetched.of.clone(), fetched.next) == Some(fetched.next) {
                    continue;
                }
                is_idle = false;
                held -= window.bytes;
                round.has_overflowed |= self.keep(window, fetched.records, share);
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
        Ok(Round { is_complete: windows.is_empty(), ..round })
    }

    /// Adds records to a window, and keeps those that the scan returns first: one at least. Says whether others were dropped.
    fn keep(&self, window: &mut Window, mut records: Vec<Record>, bytes_max: usize) -> bool {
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
        window.records.iter_mut().rev().take(added).for_each(detach);
        window.range != before
    }
}

/// Copies a record's bytes, which would otherwise keep a whole fetch response in memory.
fn detach(record: &mut Record) {
    let headers = record.headers.iter_mut().map(|(_, value)| value);
    for bytes in [&mut record.key, &mut record.value].into_iter().chain(headers).flatten() {
        *bytes = bytes.to_vec().into();
    }
}
