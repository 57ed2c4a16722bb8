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
    decode, filtering,
};

/// The isolation level of a consumer (`isolation.level`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Isolation {
    /// Returns all records, including those of open and aborted transactions.
    ReadUncommitted,
    /// Skips the records of aborted transactions, and reads only up to the last stable offset.
    #[default]
    ReadCommitted,
}

/// The default time for which a broker waits for new records (`fetch.max.wait.ms`).
const DEFAULT_FETCH_WAIT_MS: i32 = 500;
/// The number of metadata checks, half a second apart, after which an unknown topic is considered deleted. One check is not enough, because
/// a broker that has just started may not know the topic yet.
const UNKNOWN_TOPIC_CHECKS_MAX: u32 = 5;
/// The number of consecutive temporary failures that a fetcher retries.
const RETRIES_MAX: u32 = 30;
/// The same if the broker can't reach the schema registry for a filter. Each such fetch may take seconds.
const REGISTRY_RETRIES_MAX: u32 = 5;
const PARTITION_BYTES_MAX: i32 = 1 << 20;
const FETCH_BYTES_MAX: i32 = 50 << 20;

/// The result of a fetch for one partition.
#[derive(Debug)]
pub struct Fetched {
    /// The partition.
    pub of: TopicPartition,
    /// The fetched records, in offset order.
    pub records: Vec<Record>,
    /// The offset at which the next fetch continues.
    pub next: i64,
    /// The partition's end for this consumer: the last stable offset with `ReadCommitted`, and otherwise the high watermark.
    pub end: i64,
    /// The partition's high watermark, which includes the records of open transactions.
    pub high_watermark: i64,
}

impl Fetched {
    /// Whether the consumer has reached the partition's current end.
    pub fn at_end(&self) -> bool {
        self.next >= self.end
    }
}

/// A finished Fetch request: the leader that it was sent to, the offset requested for each partition, and the response.
struct CompletedFetch {
    leader: i32,
    requested: BTreeMap<TopicPartition, i64>,
    raw_response: Result<FetchAnswer>,
}

/// The response to a Fetch request.
struct FetchAnswer {
    answer: Answer<FetchRequest<'static>>,
    /// Whether the broker applies filters.
    is_filtered: bool,
}

/// Fetches records from a fixed set of partitions, without group membership.
pub struct Fetcher {
    client: Client,
    isolation: Isolation,
    positions: BTreeMap<TopicPartition, i64>,
    paused: BTreeSet<TopicPartition>,
    busy_leaders: BTreeSet<i32>,
    fetches: JoinSet<CompletedFetch>,
    failures: u32,
    /// The number of metadata checks since the last successful fetch that found a topic unknown.
    unknown_topic_checks: u32,
    /// After a failure, no fetch starts before this monotonic time.
    retry_at: Duration,
    /// The filter that returned records must match; None to return all records.
    filter: Option<Filter>,
    /// The approximate limit on the uncompressed bytes that one poll returns for a partition.
    bytes_max: usize,
    /// The approximate limit on the memory of all records that one poll returns.
    memory_bytes_max: Option<usize>,
    /// The size limit of one Fetch response.
    fetch_bytes_max: i32,
    /// The time for which a broker waits for new records.
    wait_ms: i32,
    /// Whether the metadata must be refreshed before the next fetch, because a leader may have changed.
    needs_refresh: bool,
    /// A partition's error, which the next poll returns. It was deferred because other partitions in the response had records.
    deferred_error: Option<Error>,
}

impl Fetcher {
    /// Creates a fetcher that starts at `positions`. While it waits for records, other calls on the same connections are blocked: see
    /// [`Client::apart`].
    pub fn new(client: Client, isolation: Isolation, positions: BTreeMap<TopicPartition, i64>) -> Self {
        let (paused, busy_leaders, fetches) = Default::default();
        let bytes_max = decode::UNCOMPRESSED_BATCH_BYTES_MAX;
        Self {
            client,
            isolation,
            positions,
            paused,
            busy_leaders,
            fetches,
            failures: 0,
            unknown_topic_checks: 0,
            retry_at: Duration::ZERO,
            filter: None,
            bytes_max,
            memory_bytes_max: None,
            fetch_bytes_max: FETCH_BYTES_MAX,
            wait_ms: DEFAULT_FETCH_WAIT_MS,
            needs_refresh: false,
            deferred_error: None,
        }
    }

    /// Limits later polls to about `bytes_max` uncompressed bytes for each partition. A batch is always returned complete.
    pub fn limit(&mut self, bytes_max: usize) {
        self.bytes_max = bytes_max;
    }

    /// Limits the memory of all records of a poll to about `bytes_max` plus one batch, and decodes them off the I/O threads. For
    /// fetchers inside a broker.
    pub fn limit_memory(&mut self, bytes_max: usize) {
        self.memory_bytes_max = Some(bytes_max);
    }

    /// Returns only the records that match `filter`. A Klamm broker applies the filter itself, and sends no other records. Other
    /// brokers send all records, and the fetcher filters them; a poll then fails at a record whose schema the filter needs.
    pub fn only(self, filter: Option<Filter>) -> Self {
        let client =
            filter.as_ref().map_or_else(|| self.client.clone(), |filter| self.client.with_filter(filter));
        Self { client, filter, ..self }
    }

    /// Moves the position of a partition to `offset`. Does nothing if the fetcher does not read that partition.
    pub fn seek(&mut self, tp: &TopicPartition, offset: i64) {
        if let Some(position) = self.positions.get_mut(tp) {
            *position = offset;
        }
        // A deferred out-of-range error refers to the old position, so discard it.
        self.deferred_error.take_if(|error| matches!(error, Error::OutOfRange { of: old, .. } if old == tp));
    }

    /// Returns the client that the fetcher uses.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Discards the fetches in flight and the records that were not returned yet. Those records are fetched again.
    pub fn forget(&mut self) {
        self.fetches = JoinSet::new();
        self.busy_leaders.clear();
    }

    /// Stops fetching from these partitions until they are resumed.
    pub fn pause<'a>(&mut self, partitions: impl IntoIterator<Item = &'a TopicPartition>) {
        self.paused.extend(partitions.into_iter().cloned());
    }

    /// Resumes fetching from these partitions.
    pub fn resume<'a>(&mut self, partitions: impl IntoIterator<Item = &'a TopicPartition>) {
        partitions.into_iter().for_each(|tp| _ = self.paused.remove(tp));
    }

    /// Converts the fetcher into a stream of records, which ends after the first error.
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

    /// Makes fetches return immediately instead of waiting for new records.
    pub fn at_once(self) -> Self {
        Self { wait_ms: 0, ..self }
    }

    /// Sets the size limit of a Fetch response (`fetch.max.bytes`).
    pub fn in_responses_of(self, fetch_bytes_max: i32) -> Self {
        Self { fetch_bytes_max, ..self }
    }

    /// Starts the next fetches now, so that they overlap with the caller's processing.
    pub async fn prefetch(&mut self) -> Result<()> {
        self.start_fetches().await?;
        // Yield, so that the spawned tasks get to send their requests.
        tokio::task::yield_now().await;
        Ok(())
    }

    /// Returns the records of the next response; empty if none arrived within half a second.
    pub async fn poll(&mut self) -> Result<Vec<Fetched>> {
        self.next_response().await
    }

    #[klamm_env::boxed]
    async fn next_response(&mut self) -> Result<Vec<Fetched>> {
        if let Some(error) = self.deferred_error.take() {
            return Err(error);
        }
        // Cancel safety: if the caller drops this future, no position has moved and no records are lost.
        let now = self.client.env().clock.monotonic();
        tokio::time::sleep(self.retry_at.saturating_sub(now)).await;
        self.start_fetches().await?;
        if self.fetches.is_empty() {
            self.check_for_deleted_topic()?;
            tokio::time::sleep(Duration::from_millis(DEFAULT_FETCH_WAIT_MS as u64)).await;
            return Ok(vec![]);
        }
        let Some(done) = self.fetches.join_next().await else { return Ok(vec![]) };
        let CompletedFetch { leader, requested, raw_response } =
            done.map_err(|error| Error::Other(format!("a fetch task failed: {error}")))?;
        self.busy_leaders.remove(&leader);
        let may_block = self.memory_bytes_max.is_some();
        let process = || self.process_response(&requested, &raw_response?);
        match if may_block { klamm_env::busy(process) } else { process() } {
            Ok(fetched) => {
                (self.failures, self.unknown_topic_checks) = (0, 0);
                Ok(fetched)
            }
            Err(error) => {
                let is_temporary = error.is_retriable() || matches!(error, Error::TimedOut { .. });
                self.failures += 1;
                if !is_temporary || self.failures > self.retries_max(&error) {
                    return Err(error);
                }
                let delay = FETCH_BACKOFF.delay(self.failures);
                (self.retry_at, self.needs_refresh) = (self.client.env().clock.monotonic() + delay, true);
                Ok(vec![])
            }
        }
    }

    fn retries_max(&self, error: &Error) -> u32 {
        let decodes = self.filter.as_ref().is_some_and(Filter::decodes);
        match (decodes && error.code() == Some(filtering::REGISTRY_UNAVAILABLE), self.wait_ms) {
            (false, _) => RETRIES_MAX,
            (true, 0) => 0,
            (true, _) => REGISTRY_RETRIES_MAX,
        }
    }

    /// Handles the case that no partition has a leader. That is usually temporary, but this fails once a topic appears to be deleted.
    fn check_for_deleted_topic(&mut self) -> Result<()> {
        let metadata = self.client.known();
        let is_unknown = |tp: &&TopicPartition| {
            let topic = metadata.topics.get(&tp.topic);
            topic.is_none_or(|topic| topic.error == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
        };
        let Some(unknown) = self.positions.keys().find(is_unknown) else { return Ok(()) };
        self.unknown_topic_checks += 1;
        if self.unknown_topic_checks < UNKNOWN_TOPIC_CHECKS_MAX {
            return Ok(());
        }
        Err(Error::NoTopic { topic: unknown.topic.clone(), address: self.client.bootstrap() })
    }

    /// Starts a fetch at each leader that has no fetch in flight.
    #[klamm_env::boxed]
    async fn start_fetches(&mut self) -> Result<()> {
        let unpaused = || self.positions.keys().filter(|tp| !self.paused.contains(*tp));
        let mut leaders = self.client.group_by_leader(unpaused());
        if leaders.remove(&None).is_some() || self.needs_refresh {
            let topics: BTreeSet<_> = self.positions.keys().map(|tp| tp.topic.clone()).collect();
            let _ = self.client.refresh(Some(&topics.into_iter().collect::<Vec<_>>()), false).await;
            self.needs_refresh = false;
            leaders = self.client.group_by_leader(unpaused());
            leaders.remove(&None);
        }
        for (leader, partitions) in leaders {
            let Some(leader) = leader.filter(|leader| !self.busy_leaders.contains(leader)) else { continue };
            let requested = partitions.iter().map(|tp| ((*tp).clone(), self.positions[*tp])).collect();
            let request = self.build_request(partitions);
            let client = self.client.clone();
            self.busy_leaders.insert(leader);
            self.fetches.spawn(async move {
                let wait_max = client.timeout() + Duration::from_millis(DEFAULT_FETCH_WAIT_MS as u64);
                let raw_response = async {
                    let connection = client.broker_connection(leader).await?;
                    let answer = connection.request(&request, i16::MAX, wait_max).await?;
                    Ok(FetchAnswer { answer, is_filtered: connection.applies_filters() })
                };
                CompletedFetch { leader, requested, raw_response: raw_response.await }
            });
        }
        Ok(())
    }

    fn build_request(&self, partitions: BTreeSet<&TopicPartition>) -> FetchRequest<'static> {
        let metadata = self.client.known();
        let mut topics: Vec<FetchTopic<'static>> = Vec::new();
        // Start at a random partition for fairness: brokers fill the response in the order of the request.
        let first = self.client.env().entropy.u64() as usize % partitions.len().max(1);
        let all: Vec<_> = partitions.into_iter().collect();
        for tp in all[first..].iter().chain(&all[..first]) {
            if topics.last().is_none_or(|last| last.topic != tp.topic) {
                let (topic, topic_id) = (tp.topic.clone().into(), metadata.id(&tp.topic));
                topics.push(FetchTopic { topic, topic_id, ..Default::default() });
            }
            topics.last_mut().expect("it was pushed").partitions.push(FetchPartition {
                partition: tp.partition,
                fetch_offset: self.positions[*tp],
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

    fn process_response(
        &mut self,
        requested: &BTreeMap<TopicPartition, i64>,
        raw_response: &FetchAnswer,
    ) -> Result<Vec<Fetched>> {
        let metadata = self.client.known();
        let response = raw_response.answer.get()?;
        Error::check(response.error_code, None, || "fetching".to_owned())?;
        let (mut all, mut failed) = (Vec::new(), None);
        let mut free_bytes = self.memory_bytes_max.unwrap_or(usize::MAX);
        for topic in &response.responses {
            let Some(name) = metadata.name(&topic.topic, topic.topic_id) else { continue };
            for data in &topic.partitions {
                let tp = TopicPartition::new(name, data.partition_index);
                // Ignore the data if the partition was paused, or its position was moved, after the request was sent.
                let is_current =
                    |position: &&i64| requested.get(&tp) == Some(position) && !self.paused.contains(&tp);
                let Some(&position) = self.positions.get(&tp).filter(is_current) else { continue };
                match self.decode_partition(&tp, position, data, raw_response, &mut free_bytes) {
                    Ok(fetched) => all.push(fetched),
                    Err(error) => failed = Some(error),
                }
            }
        }
        match failed {
            // Fail now only if there are no records. Otherwise return the records first, and defer the error.
            Some(error) if all.iter().all(|fetched| fetched.records.is_empty()) => Err(error),
            failed => {
                match failed {
                    Some(error) if error.is_retriable() => self.needs_refresh = true,
                    failed => self.deferred_error = failed,
                }
                for fetched in &all {
                    self.positions.insert(fetched.of.clone(), fetched.next);
                }
                Ok(all)
            }
        }
    }

    fn decode_partition(
        &self,
        tp: &TopicPartition,
        position: i64,
        data: &PartitionData<'_>,
        raw_response: &FetchAnswer,
        free_bytes: &mut usize,
    ) -> Result<Fetched> {
        if data.error_code == ErrorCode::OFFSET_OUT_OF_RANGE {
            return Err(Error::OutOfRange { of: tp.clone(), offset: position });
        }
        let hint = self.filter.as_ref().and_then(|filter| filtering::error_hint(filter, data.error_code));
        Error::check(data.error_code, hint, || format!("fetching {tp} at {position}"))?;
        let bytes = data
            .records
            .as_ref()
            .map(|records| records.in_frame(raw_response.answer.frame()))
            .unwrap_or_default();
        let committed = self.isolation == Isolation::ReadCommitted;
        let aborted = data.aborted_transactions.as_deref().filter(|_| committed);
        let filter = self.filter.as_ref();
        let decode =
            || decode::records_within(&bytes, position, aborted, filter, self.bytes_max, *free_bytes);
        // Filtering a large response must not block the runtime: this client also serves HTTP and gRPC on a broker's I/O threads.
        let is_expensive = filter.is_some_and(|filter| bytes.len() > filter.inline_bytes_max());
        let decoded = if is_expensive { klamm_env::busy(decode) } else { decode() };
        let decoded = decoded.map_err(|error| {
            Error::Other(format!("a batch of {tp} after offset {position} is damaged: {error}"))
        })?;
        if decoded.is_oversized {
            return Err(Error::Other(format!(
                "the record at offset {} of {tp} has too many headers",
                decoded.next
            )));
        }
        *free_bytes = free_bytes.saturating_sub(decoded.memory_bytes);
        if let Some(offset) = decoded.first_unchecked.filter(|_| !raw_response.is_filtered) {
            return Err(Error::Other(format!(
                "the condition needs the schema of the record at offset {offset} of {tp}, and this broker does not apply filters; \
                 `klamm consume --decode --registry-url URL` applies them itself"
            )));
        }
        let stable = committed && data.last_stable_offset >= 0;
        let end = if stable { data.last_stable_offset } else { data.high_watermark };
        Ok(Fetched {
            of: tp.clone(),
            records: decoded.records,
            next: decoded.next,
            end,
            high_watermark: data.high_watermark,
        })
    }
}

impl Client {
    /// Returns all partitions of a topic, or only `partition` if it is given and exists.
    pub async fn partitions(&self, topic: &str, partition: Option<i32>) -> Result<Vec<TopicPartition>> {
        let all = self.topic(topic, false).await?;
        let count = all.partitions.len();
        let all: Vec<_> = all.partitions.iter().map(|one| TopicPartition::new(topic, one.index)).collect();
        let Some(partition) = partition else { return Ok(all) };
        let tp = TopicPartition::new(topic, partition);
        if all.contains(&tp) {
            Ok(vec![tp])
        } else {
            Err(Error::NoPartition { topic: tp.topic, partition, count })
        }
    }

    /// Returns the offset that is `back` offsets before the end of each partition, but not before its start. Not every offset has a record:
    /// use [`Self::offsets_of_last`] to count records.
    pub async fn tail(
        &self,
        partitions: &[TopicPartition],
        back: i64,
    ) -> Result<BTreeMap<TopicPartition, i64>> {
        let starts = self.offsets(partitions, At::Earliest, true).await?;
        let mut ends = self.offsets(partitions, At::Latest, true).await?;
        ends.iter_mut().for_each(|(tp, end)| *end = (*end - back).max(starts[tp]));
        Ok(ends)
    }
}
