//! Finds out how a topic is written: how its keys are placed, whether it has schemas, and how long it keeps records. Each question is
//! asked at most once, and only when a record raises it.

use std::{collections::BTreeMap, ops::Range, time::Duration};

use klamm_client::{
    Client, ConfigOwner, Error, ErrorCode, Fetcher, Isolation, Record, Topic, TopicPartition,
};
use klamm_registry_client::{Error as RegistryError, RegistryClient};
use klamm_schema::{FramedPayload, Side};
use tokio::time::timeout;

use crate::partitioner::{KeyEvidence, Sample};

const SAMPLED_PARTITIONS_MAX: usize = 16;
const SAMPLED_OFFSETS: i64 = 256;
const SAMPLED_BYTES_MAX: usize = 4 << 20;
/// A partition or a registry that is slower does not hold the writing up.
const LOOKUP_TIME_MAX: Duration = Duration::from_secs(5);
/// Kafka's defaults, which are assumed if the client may not read the topic's configuration. It may then also be compacted.
const DEFAULT_RETENTION_MS: i64 = 7 * DEFAULT_TOMBSTONES_MS;
const DEFAULT_TOMBSTONES_MS: i64 = 86_400_000;

/// Returns a record's key or value, and the header that names its schema.
pub(crate) fn payload(record: &Record, side: Side) -> Option<(&[u8], Option<&[u8]>)> {
    let bytes = if side == Side::Key { &record.key } else { &record.value };
    let header = record.headers.iter().rfind(|(name, _)| name == side.header());
    Some((bytes.as_deref()?, header.and_then(|(_, value)| value.as_deref())))
}

/// Returns a key or value with the id that it begins with, or that its header has.
pub(crate) fn framed(record: &Record, side: Side) -> Option<FramedPayload<'_>> {
    let (bytes, header) = payload(record, side)?;
    if header.is_none() && !matches!(bytes, [0 | 1, ..]) {
        return None;
    }
    FramedPayload::parse(bytes, header).ok().filter(|framed| framed.id.is_plausible())
}

/// The settings that decide which records a topic keeps.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Cleanup {
    /// The age of a record's timestamp at which it is deleted.
    pub(crate) retention_ms: Option<i64>,
    /// Whether the broker replaces the timestamps.
    pub(crate) has_append_times: bool,
    /// The time for which tombstones are kept, if the topic is or may be compacted.
    pub(crate) tombstones_ms: Option<i64>,
    /// How long Apache Kafka can keep an expired record, because it deletes whole segments. None for Klamm.
    pub(crate) segment_ms: Option<i64>,
}

/// What a survey has found out from the records and the registry.
#[derive(Debug, Clone, Default)]
pub struct Findings {
    keys: Option<KeyEvidence>,
    /// By [`Side`].
    has_schema: [Option<bool>; 2],
    has_seen_records: bool,
}

impl Findings {
    /// Returns whether they rest on records, so that further records are unlikely to change them.
    pub fn has_seen_records(&self) -> bool {
        self.has_seen_records
    }
}

fn tail_start(log: &Range<i64>) -> i64 {
    log.start.max(log.end - SAMPLED_OFFSETS)
}

/// Records from one end of some partitions.
#[derive(Default)]
struct Sampled {
    records: Sample,
    /// Whether a partition has further records.
    is_partial: bool,
    /// Whether the reading has failed.
    has_failed: bool,
}

pub(crate) struct Survey {
    client: Client,
    pub(crate) registry: RegistryClient,
    pub(crate) topic: Topic,
    pub(crate) findings: Findings,
    cleanup: Option<Cleanup>,
    tail: Option<Sampled>,
}

impl Survey {
    pub(crate) fn new(client: &Client, registry: RegistryClient, topic: Topic) -> Self {
        Self {
            client: client.apart(),
            registry,
            topic,
            findings: Findings::default(),
            cleanup: None,
            tail: None,
        }
    }

    pub(crate) async fn cleanup(&mut self) -> Result<Cleanup, Error> {
        if let Some(cleanup) = self.cleanup {
            return Ok(cleanup);
        }
        let configs = match Box::pin(self.client.configs(&ConfigOwner::Topic(self.topic.name.clone()))).await
        {
            Err(error) if error.code() == Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED) => Vec::new(),
            configs => configs?,
        };
        let value = |key: &str| configs.iter().find(|entry| entry.name == key)?.value.as_deref();
        let number = |key: &str| value(key)?.parse::<i64>().ok();
        let policy = value("cleanup.policy").unwrap_or("compact,delete");
        Ok(*self.cleanup.insert(Cleanup {
            retention_ms: number("retention.ms")
                .or(Some(DEFAULT_RETENTION_MS))
                .filter(|ms| policy.contains("delete") && *ms >= 0),
            has_append_times: value("message.timestamp.type") == Some("LogAppendTime"),
            tombstones_ms: number("delete.retention.ms")
                .or(Some(DEFAULT_TOMBSTONES_MS))
                .filter(|_| policy.contains("compact")),
            segment_ms: number("segment.ms")
                .filter(|_| !configs.iter().any(|entry| entry.name.starts_with("klamm."))),
        }))
    }

    /// Returns the rules that fit the topic's keys. A client that may not read the topic gets no evidence.
    pub(crate) async fn keys(&mut self) -> Result<&KeyEvidence, Error> {
        let evidence = match self.findings.keys.take() {
            Some(evidence) => evidence,
            None => Box::pin(self.find_keys()).await?,
        };
        Ok(self.findings.keys.insert(evidence))
    }

    async fn find_keys(&mut self) -> Result<KeyEvidence, Error> {
        let count = self.topic.partitions.len();
        if count < 2 {
            return Ok(KeyEvidence::None);
        }
        let tail = self.tail().await;
        let (mut evidence, has_failed) = (KeyEvidence::of(&tail.records, count), tail.has_failed);
        if tail.is_partial && (evidence == KeyEvidence::None || evidence.candidates().len() > 1) {
            let head = self.sample(|log| log.start, Isolation::ReadUncommitted).await;
            evidence = evidence.with_older(KeyEvidence::of(&head.records, count));
        }
        Ok(match evidence {
            KeyEvidence::None if has_failed => KeyEvidence::Unknown,
            // A new record would not replace the value that its key has in another partition.
            KeyEvidence::Grown(_) if self.cleanup().await?.tombstones_ms.is_some() => KeyEvidence::Unknown,
            evidence => evidence,
        })
    }

    /// Returns whether the topic has keys, and may keep only the last record of each.
    pub(crate) async fn is_compacted(&mut self) -> Result<bool, Error> {
        Ok(self.cleanup().await?.tombstones_ms.is_some() && self.has_keys().await)
    }

    pub(crate) async fn has_keys(&mut self) -> bool {
        self.tail().await.records.values().flatten().any(|record| record.key.is_some())
    }

    /// Returns the newest timestamp of a committed record with a key, if the topic may keep only the last record of each.
    pub(crate) async fn newest_compacted_ms(&mut self) -> Result<Option<i64>, Error> {
        if self.cleanup().await?.tombstones_ms.is_none() {
            return Ok(None);
        }
        let tail = Box::pin(self.sample(tail_start, Isolation::ReadCommitted)).await;
        Ok(tail
            .records
            .values()
            .flatten()
            .filter(|record| record.key.is_some())
            .map(|record| record.timestamp_ms)
            .max())
    }

    /// Returns whether the topic has got more partitions since its first keys, which may then be in two of them.
    pub(crate) async fn has_grown(&mut self) -> bool {
        let (head, count) = (
            Box::pin(self.sample(|log| log.start, Isolation::ReadUncommitted)).await,
            self.topic.partitions.len(),
        );
        [&head, self.tail().await]
            .iter()
            .any(|sample| matches!(KeyEvidence::of(&sample.records, count), KeyEvidence::Grown(_)))
    }

    /// Returns whether the topic's consumers expect a schema on this side.
    pub(crate) async fn has_schema(&mut self, side: Side) -> bool {
        if self.findings.has_schema[side as usize].is_none() {
            self.findings.has_schema[side as usize] = Some(Box::pin(self.find_schema(side)).await);
        }
        self.findings.has_schema[side as usize] == Some(true)
    }

    async fn find_schema(&mut self, side: Side) -> bool {
        let (registry, subject) = (self.registry.clone(), side.subject(&self.topic.name));
        let api = registry.api();
        match timeout(LOOKUP_TIME_MAX, api.version(&subject, None, false)).await {
            // A subject can also describe plain JSON.
            Ok(Ok(Some(_))) => {
                return self.framed_payloads(side).await.is_none_or(|framed| !framed.is_empty());
            }
            Ok(Ok(None)) if api.has_subjects().await.unwrap_or(false) => {}
            _ => return false,
        }
        // The subjects may be named after the records' types.
        let Some(record) =
            self.framed_payloads(side).await.and_then(|framed| framed.last().copied().cloned())
        else {
            return false;
        };
        let Some((bytes, header)) = payload(&record, side) else { return false };
        matches!(
            registry.decode(&subject, bytes, header, None).await,
            Ok(_) | Err(RegistryError::Refused { .. })
        )
    }

    /// Returns those of the newest records that name a schema on this side, if most do. Returns None if no record has that side.
    pub(crate) async fn framed_payloads(&mut self, side: Side) -> Option<Vec<&Record>> {
        let records = self.tail().await.records.values().flatten();
        let (named, plain): (Vec<_>, Vec<_>) = records
            .filter(|record| payload(record, side).is_some())
            .partition(|record| framed(record, side).is_some());
        match (named.len(), plain.len()) {
            (0, 0) => None,
            (some, others) => Some(if some >= others { named } else { Vec::new() }),
        }
    }

    /// Returns the newest records that have this side, if it has the same length in all of them, as numbers and hashes do.
    pub(crate) async fn of_fixed_width(&mut self, side: Side) -> Option<Vec<&Record>> {
        let width = |record: &Record| payload(record, side).map(|(bytes, _)| bytes.len());
        let records =
            Vec::from_iter(self.tail().await.records.values().flatten().filter(|one| width(one).is_some()));
        records.iter().all(|one| width(one) == width(records[0])).then_some(records)
    }

    async fn tail(&mut self) -> &Sampled {
        let tail = match self.tail.take() {
            Some(tail) => tail,
            None => Box::pin(self.sample(tail_start, Isolation::ReadUncommitted)).await,
        };
        self.findings.has_seen_records = !tail.records.is_empty();
        self.tail.insert(tail)
    }

    async fn sample(&self, start: fn(&Range<i64>) -> i64, isolation: Isolation) -> Sampled {
        let mut sampled = Sampled::default();
        let read = timeout(LOOKUP_TIME_MAX, Box::pin(self.read(start, isolation, &mut sampled))).await;
        sampled.has_failed = !matches!(read, Ok(Ok(())));
        sampled
    }

    async fn read(
        &self,
        start: fn(&Range<i64>) -> i64,
        isolation: Isolation,
        sampled: &mut Sampled,
    ) -> Result<(), Error> {
        if !self.client.may_read(&self.topic.name).await? {
            return Ok(());
        }
        let led = self.topic.partitions.iter().zip(0..).filter(|(partition, _)| partition.leader >= 0);
        let led = Vec::from_iter(led.map(|(_, index)| TopicPartition::new(&self.topic.name, index)));
        let mut logs = self.client.log_ranges(&led, isolation == Isolation::ReadCommitted).await?;
        logs.retain(|_, log| !log.is_empty());
        sampled.is_partial = logs.values().any(|log| log.end - log.start > SAMPLED_OFFSETS);
        let chosen = logs.iter().step_by(logs.len().div_ceil(SAMPLED_PARTITIONS_MAX).max(1));
        let mut unread = BTreeMap::from_iter(chosen.map(|(of, log)| (of.clone(), start(log))));
        let fetcher = Fetcher::new(self.client.clone(), isolation, unread.clone());
        let mut fetcher = fetcher.at_once().in_responses_of(SAMPLED_BYTES_MAX as i32);
        fetcher.limit(SAMPLED_BYTES_MAX / SAMPLED_PARTITIONS_MAX);
        fetcher.limit_memory(SAMPLED_BYTES_MAX);
        while !unread.is_empty() {
            let response = match fetcher.poll().await {
                // Retention has overtaken the sample.
                Err(Error::OutOfRange { of, .. }) => {
                    fetcher.pause([&of]);
                    unread.remove(&of);
                    continue;
                }
                response => response?,
            };
            for mut fetched in response.into_iter().filter(|one| one.at_end() || !one.records.is_empty()) {
                fetcher.pause([&fetched.of]);
                unread.remove(&fetched.of);
                fetched.records.truncate(SAMPLED_OFFSETS as usize);
                sampled.records.entry(fetched.of.partition).or_default().append(&mut fetched.records);
            }
        }
        Ok(())
    }
}
