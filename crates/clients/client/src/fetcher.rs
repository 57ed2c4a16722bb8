//! Reads partitions from given offsets. It keeps one fetch in progress at each leader and returns records in
//! the order in which they arrive.
//!
//! Contract: a position moves only when its records are returned. Dropping the future of [`Fetcher::poll`]
//! loses nothing. Each fetch names its partitions; fetch sessions are not used.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use futures_util::stream::{Stream, unfold};
use klamm_protocol::{
    ErrorCode, FetchRequest,
    fetch::{FetchPartition, FetchTopic, PartitionData},
};
use tokio::task::JoinSet;

use crate::{
    At, Client, Error, Filter, Record, Result, TopicPartition, backoff::FETCH_BACKOFF, connection::Answer,
    decode,
};

/// Which records are shown.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Isolation {
    /// All; also those of open and aborted transactions.
    ReadUncommitted,
    /// Only what is committed.
    #[default]
    ReadCommitted,
}

/// How long a broker waits for records.
const WAIT_MS_MAX: i32 = 500;
/// After so many looks at half a second each, a topic that brokers don't know is gone: one that has just started may not know it yet.
const UNKNOWN_MAX: u32 = 5;
const PARTITION_BYTES_MAX: i32 = 1 << 20;
const FETCH_BYTES_MAX: i32 = 50 << 20;

/// What came of a partition.
#[derive(Debug)]
pub struct Fetched {
    /// The partition.
    pub of: TopicPartition,
    /// Its records.
    pub records: Vec<Record>,
    /// The offset after them.
    pub next: i64,
    /// Where the partition ends for this reader.
    pub end: i64,
    /// Where it ends with its open transactions.
    pub high_watermark: i64,
}

impl Fetched {
    /// Whether nothing is left to read at the moment.
    pub fn at_end(&self) -> bool {
        self.next >= self.end
    }
}

/// Who was asked, from where on in each partition, and the answer.
struct Done {
    leader: i32,
    asked: BTreeMap<TopicPartition, i64>,
    answer: Result<Answer<FetchRequest<'static>>>,
}

/// Reads partitions.
pub struct Fetcher {
    client: Client,
    isolation: Isolation,
    positions: BTreeMap<TopicPartition, i64>,
    paused: BTreeSet<TopicPartition>,
    busy: BTreeSet<i32>,
    fetches: JoinSet<Done>,
    failures: u32,
    /// Looks that found that no broker knows a topic.
    unknown: u32,
    /// After a failure, brokers are left alone until then.
    retry_at: Duration,
    /// Which records are handed out; None for all.
    filter: Option<Filter>,
    /// Of records of a partition that are handed out at a time, uncompressed.
    bytes_max: usize,
    /// Of one response.
    fetch_bytes_max: i32,
    /// How long a broker waits for records.
    wait_ms: i32,
    /// Whether a partition has another leader than the one that was asked.
    has_moved: bool,
    /// What is wrong with a partition, while others had records.
    failed: Option<Error>,
}

impl Fetcher {
    /// Reads from these offsets on. Other calls of the same client wait while this one waits for records ([`Client::apart`]).
    pub fn new(client: Client, isolation: Isolation, positions: BTreeMap<TopicPartition, i64>) -> Self {
        let (paused, busy, fetches) = Default::default();
        let bytes_max = decode::BATCH_BYTES_MAX;
        Self {
            client,
            isolation,
            positions,
            paused,
            busy,
            fetches,
            failures: 0,
            unknown: 0,
            retry_at: Duration::ZERO,
            filter: None,
            bytes_max,
            fetch_bytes_max: FETCH_BYTES_MAX,
            wait_ms: WAIT_MS_MAX,
            has_moved: false,
            failed: None,
        }
    }

    /// Hands out about so many bytes at a time from now on, uncompressed, but always a whole batch.
    pub fn limit(&mut self, bytes_max: usize) {
        self.bytes_max = bytes_max;
    }

    /// Hands out only records that the condition holds for. A Klamm broker sends no others.
    pub fn only(self, filter: Option<Filter>) -> Self {
        let client =
            filter.as_ref().map_or_else(|| self.client.clone(), |filter| self.client.with_filter(filter));
        Self { client, filter, ..self }
    }

    /// Goes on from this offset in a partition that it reads.
    pub fn seek(&mut self, of: &TopicPartition, offset: i64) {
        if let Some(position) = self.positions.get_mut(of) {
            *position = offset;
        }
        // It was about where the reader was.
        self.failed.take_if(|error| matches!(error, Error::OutOfRange { of: old, .. } if old == of));
    }

    /// The client that it reads by.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Drops what was fetched and not handed out yet. It is fetched again.
    pub fn forget(&mut self) {
        self.fetches = JoinSet::new();
        self.busy.clear();
    }

    /// Reads nothing more from these partitions.
    pub fn pause<'a>(&mut self, partitions: impl IntoIterator<Item = &'a TopicPartition>) {
        self.paused.extend(partitions.into_iter().cloned());
    }

    /// Reads these partitions again.
    pub fn resume<'a>(&mut self, partitions: impl IntoIterator<Item = &'a TopicPartition>) {
        partitions.into_iter().for_each(|of| _ = self.paused.remove(of));
    }

    /// The records as a stream, which ends with the first error.
    pub fn stream(self) -> impl Stream<Item = Result<Fetched>> {
        let next = |state: Option<(Self, VecDeque<Fetched>)>| async move {
            let (mut fetcher, mut waiting) = state?;
            while waiting.is_empty() {
                match fetcher.poll().await {
                    Ok(fetched) => waiting.extend(fetched.into_iter().filter(|one| !one.records.is_empty())),
                    Err(error) => return Some((Err(error), None)),
                }
            }
            waiting.pop_front().map(|fetched| (Ok(fetched), Some((fetcher, waiting))))
        };
        unfold(Some((self, VecDeque::new())), next)
    }

    /// Does not wait for records that are not there yet.
    pub fn at_once(self) -> Self {
        Self { wait_ms: 0, ..self }
    }

    /// Asks a broker for so many bytes at a time (`fetch.max.bytes`).
    pub fn in_responses_of(self, fetch_bytes_max: i32) -> Self {
        Self { fetch_bytes_max, ..self }
    }

    /// Asks for the next records now, so that they are on their way while the caller works.
    pub async fn prefetch(&mut self) -> Result<()> {
        self.start().await?;
        // The requests are sent by tasks of their own.
        tokio::task::yield_now().await;
        Ok(())
    }

    /// What came next; empty when nothing came within half a second.
    pub async fn poll(&mut self) -> Result<Vec<Fetched>> {
        self.next_response().await
    }

    #[klamm_env::boxed]
    async fn next_response(&mut self) -> Result<Vec<Fetched>> {
        if let Some(error) = self.failed.take() {
            return Err(error);
        }
        // Whoever stops waiting for this call finds all of it as it was.
        let now = self.client.env().clock.monotonic();
        tokio::time::sleep(self.retry_at.saturating_sub(now)).await;
        self.start().await?;
        if self.fetches.is_empty() {
            self.look_for_topic()?;
            tokio::time::sleep(Duration::from_millis(WAIT_MS_MAX as u64)).await;
            return Ok(vec![]);
        }
        let Some(done) = self.fetches.join_next().await else { return Ok(vec![]) };
        let Done { leader, asked, answer } =
            done.map_err(|error| Error::Other(format!("a fetch ended: {error}")))?;
        self.busy.remove(&leader);
        match answer.and_then(|answer| self.take(&asked, &answer)) {
            Ok(fetched) => {
                (self.failures, self.unknown) = (0, 0);
                Ok(fetched)
            }
            Err(error) => {
                let pass = error.is_retriable() || matches!(error, Error::TimedOut { .. });
                self.failures += 1;
                if !pass || self.failures > 30 {
                    return Err(error);
                }
                let pause = FETCH_BACKOFF.delay(self.failures);
                (self.retry_at, self.has_moved) = (self.client.env().clock.monotonic() + pause, true);
                Ok(vec![])
            }
        }
    }

    /// Nobody leads the partitions. That may pass, but not if their topic was deleted.
    fn look_for_topic(&mut self) -> Result<()> {
        let known = self.client.known();
        let is_gone = |of: &&TopicPartition| {
            let topic = known.topics.get(&of.topic);
            topic.is_none_or(|topic| topic.error == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
        };
        let Some(gone) = self.positions.keys().find(is_gone) else { return Ok(()) };
        self.unknown += 1;
        if self.unknown < UNKNOWN_MAX {
            return Ok(());
        }
        Err(Error::NoTopic { topic: gone.topic.clone(), address: self.client.bootstrap() })
    }

    /// Starts a fetch at each leader that has none under way.
    #[klamm_env::boxed]
    async fn start(&mut self) -> Result<()> {
        let reads = || self.positions.keys().filter(|of| !self.paused.contains(*of));
        let mut leaders = self.client.by_leader(reads());
        if leaders.remove(&None).is_some() || self.has_moved {
            let topics: BTreeSet<_> = self.positions.keys().map(|of| of.topic.clone()).collect();
            let _ = self.client.refresh(Some(&topics.into_iter().collect::<Vec<_>>()), false).await;
            self.has_moved = false;
            leaders = self.client.by_leader(reads());
            leaders.remove(&None);
        }
        for (leader, partitions) in leaders {
            let Some(leader) = leader.filter(|leader| !self.busy.contains(leader)) else { continue };
            let asked = partitions.iter().map(|of| ((*of).clone(), self.positions[*of])).collect();
            let request = self.build_request(partitions);
            let client = self.client.clone();
            self.busy.insert(leader);
            self.fetches.spawn(async move {
                let wait_max = client.timeout() + Duration::from_millis(WAIT_MS_MAX as u64);
                let answer = async { client.broker_connection(leader).await?.request(&request, i16::MAX, wait_max).await };
                Done { leader, asked, answer: answer.await }
            });
        }
        Ok(())
    }

    fn build_request(&self, partitions: BTreeSet<&TopicPartition>) -> FetchRequest<'static> {
        let known = self.client.known();
        let mut topics: Vec<FetchTopic<'static>> = Vec::new();
        // Begins elsewhere each time: brokers fill the answer in the order of the question.
        let begin = self.client.env().entropy.u64() as usize % partitions.len().max(1);
        let all: Vec<_> = partitions.into_iter().collect();
        for of in all[begin..].iter().chain(&all[..begin]) {
            if topics.last().is_none_or(|last| last.topic != of.topic) {
                let (topic, topic_id) = (of.topic.clone().into(), known.id(&of.topic));
                topics.push(FetchTopic { topic, topic_id, ..Default::default() });
            }
            topics.last_mut().expect("it was pushed").partitions.push(FetchPartition {
                partition: of.partition,
                fetch_offset: self.positions[*of],
                partition_max_bytes: PARTITION_BYTES_MAX,
                ..Default::default()
            });
        }
        FetchRequest {
            max_wait_ms: self.wait_ms,
            min_bytes: 1,
            max_bytes: i32::try_from(self.bytes_max).unwrap_or(i32::MAX).min(self.fetch_bytes_max),
            isolation_level: i8::from(self.isolation == Isolation::ReadCommitted),
            topics,
            ..Default::default()
        }
    }

    fn take(
        &mut self,
        asked: &BTreeMap<TopicPartition, i64>,
        answer: &Answer<FetchRequest<'static>>,
    ) -> Result<Vec<Fetched>> {
        let known = self.client.known();
        let told = answer.get()?;
        Error::check(told.error_code, None, || "fetching".to_owned())?;
        let (mut all, mut failed) = (Vec::new(), None);
        for topic in &told.responses {
            let Some(name) = known.name(&topic.topic, topic.topic_id) else { continue };
            for data in &topic.partitions {
                let of = TopicPartition::new(name, data.partition_index);
                // Where the reader went elsewhere meanwhile, this is no answer.
                let is_current =
                    |position: &&i64| asked.get(&of) == Some(position) && !self.paused.contains(&of);
                let Some(&position) = self.positions.get(&of).filter(is_current) else { continue };
                match self.take_partition(&of, position, data, answer) {
                    Ok(fetched) => all.push(fetched),
                    Err(error) => failed = Some(error),
                }
            }
        }
        match failed {
            // What came is handed out first.
            Some(error) if all.iter().all(|fetched| fetched.records.is_empty()) => Err(error),
            failed => {
                match failed {
                    Some(error) if error.is_retriable() => self.has_moved = true,
                    failed => self.failed = failed,
                }
                for fetched in &all {
                    self.positions.insert(fetched.of.clone(), fetched.next);
                }
                Ok(all)
            }
        }
    }

    fn take_partition(
        &self,
        of: &TopicPartition,
        position: i64,
        data: &PartitionData<'_>,
        answer: &Answer<FetchRequest<'static>>,
    ) -> Result<Fetched> {
        if data.error_code == ErrorCode::OFFSET_OUT_OF_RANGE {
            return Err(Error::OutOfRange { of: of.clone(), offset: position });
        }
        Error::check(data.error_code, None, || format!("fetching {of} at {position}"))?;
        let bytes = data.records.as_ref().map(|records| records.in_frame(answer.frame())).unwrap_or_default();
        let committed = self.isolation == Isolation::ReadCommitted;
        let aborted = data.aborted_transactions.as_deref().filter(|_| committed);
        let filter = self.filter.as_ref();
        let decode = || decode::records(&bytes, position, aborted, filter, self.bytes_max);
        // This client also serves HTTP and gRPC, on a broker's I/O threads.
        let is_long = filter.is_some_and(|filter| bytes.len() > filter.inline_bytes_max());
        let decoded = if is_long { klamm_env::busy(decode) } else { decode() };
        let decoded = decoded.map_err(|error| {
            Error::Other(format!("a batch of {of} after offset {position} is damaged: {error}"))
        })?;
        let stable = committed && data.last_stable_offset >= 0;
        let end = if stable { data.last_stable_offset } else { data.high_watermark };
        Ok(Fetched {
            of: of.clone(),
            records: decoded.records,
            next: decoded.next,
            end,
            high_watermark: data.high_watermark,
        })
    }
}

impl Client {
    /// All partitions of a topic, or the one that is named.
    pub async fn partitions(&self, topic: &str, partition: Option<i32>) -> Result<Vec<TopicPartition>> {
        let all = self.topic(topic, false).await?;
        let count = all.partitions.len();
        let all: Vec<_> = all.partitions.iter().map(|one| TopicPartition::new(topic, one.index)).collect();
        let Some(partition) = partition else { return Ok(all) };
        let of = TopicPartition::new(topic, partition);
        if all.contains(&of) {
            Ok(vec![of])
        } else {
            Err(Error::NoPartition { topic: of.topic, partition, count })
        }
    }

    /// The offset that is `back` before the end of each partition, or its start. Not every offset has a record:
    /// [`Self::offsets_of_last`] counts records.
    pub async fn tail(
        &self,
        partitions: &[TopicPartition],
        back: i64,
    ) -> Result<BTreeMap<TopicPartition, i64>> {
        let begins = self.offsets(partitions, At::Earliest, true).await?;
        let mut ends = self.offsets(partitions, At::Latest, true).await?;
        ends.iter_mut().for_each(|(of, end)| *end = (*end - back).max(begins[of]));
        Ok(ends)
    }
}
