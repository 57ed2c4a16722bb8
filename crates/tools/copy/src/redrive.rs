//! Turns a dead letter into the record that returns, and finds its topic and partition.

use std::collections::{BTreeMap, BTreeSet};

use klamm_client::{
    Client, ConfigEntry, ConfigOwner, Error, ErrorCode, Fetcher, Isolation, Record, TopicPartition,
};
use klamm_registry_client::RegistryClient;
use klamm_schema::Side;

use crate::{
    Choices, CopyError, Guard, Job, Refusal, Risk,
    job::hash,
    letters::{self, LetterOrigin},
    survey::Survey,
};

/// The number of origins that are remembered, to recognise a second letter about the same record.
const RECENT_ORIGINS_MAX: usize = 50_000;
/// A record that is this much newer than its letter belongs to a later topic of the same name.
const CLOCK_SKEW_MS_MAX: i64 = 1_000;
const DEAD_LETTER_TOPIC_KEY: &str = "errors.deadletterqueue.topic.name";
const DEFAULT_OFFSETS_RETENTION_MINUTES: i64 = 7 * 24 * 60;
const ORIGINALS_BYTES_MAX: usize = 1 << 20;

/// The reason why a dead letter stays where it is. Each message continues a sentence about the letter.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Undeliverable {
    #[error("has no headers that name its origin; name the topic that should get it")]
    NoOrigin,
    #[error("names the topic {0:?}, which does not exist, is internal, or is not allowed")]
    NoTopic(String),
    #[error("has no key and value, and {0} no longer has its record at offset {1}")]
    RecordGone(TopicPartition, i64),
    #[error(
        "has no key and value, and the record at offset {1} of {0} seems to be another one, of a later topic with that name"
    )]
    OtherRecord(TopicPartition, i64),
    #[error("is about the record at offset {1} of {0}, whose transaction is aborted or still open")]
    Uncommitted(TopicPartition, i64),
    #[error(
        "can only return to {0}, because its group is not known to read that topic and to write its letters here"
    )]
    Unconfirmed(TopicPartition),
}

pub(crate) enum Redriven {
    /// The record goes to this topic and partition.
    To(TopicPartition, Record),
    /// Another letter about the same record has just been returned.
    Duplicate,
    Stays(Undeliverable),
}

pub(crate) struct Redrive {
    client: Client,
    /// The dead-letter topic.
    source: String,
    /// The groups that are known to write letters there, each with a topic that it reads.
    genuine: BTreeSet<(String, String)>,
    registry: RegistryClient,
    choices: Choices,
    /// The timestamp before which a letter may have been returned by a run whose progress has expired.
    forgotten_ms: i64,
    /// The topic that gets all records.
    topic: Option<String>,
    /// The existing topics that letters have named.
    guards: BTreeMap<String, Guard>,
    /// The origins of returned letters, with the hashes of their keys and values.
    recent: BTreeSet<(LetterOrigin, [Option<u64>; 2])>,
    /// The last records that were read from an origin.
    originals: Option<(TopicPartition, Vec<Record>)>,
}

/// Returns the time for which Apache Kafka keeps the offsets of a group without members.
async fn offsets_retention_ms(client: &Client) -> i64 {
    let broker = client.known().brokers.keys().next().copied().unwrap_or_default();
    let configs = client.configs(&ConfigOwner::Broker(broker)).await.unwrap_or_default();
    let entry = configs.iter().find(|entry| entry.name == "offsets.retention.minutes");
    entry.and_then(|entry| entry.value.as_ref()?.parse().ok()).unwrap_or(DEFAULT_OFFSETS_RETENTION_MINUTES)
        * 60_000
}

impl Redrive {
    pub(crate) async fn new(
        job: &Job,
        mut letters: Survey,
        topic: Option<String>,
        has_progress: bool,
    ) -> Result<Self, CopyError> {
        let client = &job.target;
        if let Some(topic) = &topic {
            client.topic(topic, false).await?;
        }
        // Klamm keeps the progress as long as the topic.
        let may_have_expired = !has_progress && !job.repeats && letters.cleanup().await?.segment_ms.is_some();
        let forgotten_ms = match may_have_expired {
            true => client.env().clock.wall_ms() - offsets_retention_ms(client).await,
            false => i64::MIN,
        };
        Ok(Self {
            client: client.apart(),
            source: job.topic.clone(),
            genuine: BTreeSet::new(),
            registry: letters.registry,
            choices: job.choices.clone(),
            forgotten_ms,
            topic,
            guards: BTreeMap::new(),
            recent: BTreeSet::new(),
            originals: None,
        })
    }

    pub(crate) async fn route(&mut self, mut letter: Record, partition: i32) -> Result<Redriven, CopyError> {
        if (0..self.forgotten_ms).contains(&letter.timestamp_ms) {
            return Err(Refusal::Forgotten { topic: self.source.clone() }.into());
        }
        let origin = letters::open(&mut letter);
        let Some(topic) = self.topic.clone().or_else(|| Some(origin.as_ref()?.topic.clone())) else {
            return Ok(Redriven::Stays(Undeliverable::NoOrigin));
        };
        let Some(count) = self.partition_count(&topic).await? else {
            return Ok(Redriven::Stays(Undeliverable::NoTopic(topic)));
        };
        if let Some(origin) = origin.as_ref().filter(|origin| origin.is_incomplete) {
            let of = TopicPartition::new(&origin.topic, origin.partition);
            let has_contents = letter.key.is_some() || letter.value.is_some();
            let may_read = topic == origin.topic || Box::pin(self.is_genuine(origin)).await;
            let original = if may_read { Box::pin(self.original(&of, origin.offset)).await? } else { None };
            match original {
                Some((original, true)) if self.is_about(&letter, origin, &original) => letter = original,
                Some((original, _)) if self.is_about(&letter, origin, &original) => {
                    return Ok(Redriven::Stays(Undeliverable::Uncommitted(of, origin.offset)));
                }
                _ if has_contents => {}
                Some(_) => return Ok(Redriven::Stays(Undeliverable::OtherRecord(of, origin.offset))),
                None if may_read => return Ok(Redriven::Stays(Undeliverable::RecordGone(of, origin.offset))),
                None => return Ok(Redriven::Stays(Undeliverable::Unconfirmed(of))),
            }
            if self.recent.len() == RECENT_ORIGINS_MAX {
                self.recent.pop_first();
            }
            let contents = [&letter.key, &letter.value].map(|part| part.as_deref().map(hash));
            if !self.recent.insert((LetterOrigin { group: None, ..origin.clone() }, contents)) {
                return Ok(Redriven::Duplicate);
            }
        }
        let guard = self.guards.get_mut(&topic).expect("its partitions were counted");
        if letter.key.is_some()
            && !guard.choices.allowed.contains(&Risk::Overwrite)
            && guard.survey.cleanup().await?.tombstones_ms.is_some()
        {
            return Err(Refusal::Overwrite { topic }.into());
        }
        let old = origin.filter(|origin| origin.topic == topic);
        if old.is_none() {
            guard.check_schema(&letter, Side::Key).await?;
            guard.check_schema(&letter, Side::Value).await?;
        }
        let partition = match (old, &letter.key) {
            // The old partition is right for the key under any partitioner.
            (Some(old), _) if (0..count as i32).contains(&old.partition) => old.partition,
            (_, Some(key)) => guard.partition_of(key).await?,
            (_, None) => partition % count as i32,
        };
        Ok(Redriven::To(TopicPartition { topic, partition }, Record { timestamp_ms: -1, ..letter }))
    }

    /// Returns whether a letter is about the record that its origin has now. The topic may have been replaced.
    fn is_about(&self, letter: &Record, origin: &LetterOrigin, record: &Record) -> bool {
        match &origin.topic_id {
            _ if letter.key.is_some() || letter.value.is_some() => {
                (&record.key, &record.value) == (&letter.key, &letter.value)
            }
            Some(id) => {
                self.client.known().topics.get(&origin.topic).is_some_and(|topic| topic.id.to_string() == *id)
            }
            None => record.timestamp_ms <= letter.timestamp_ms.saturating_add(CLOCK_SKEW_MS_MAX),
        }
    }

    async fn partition_count(&mut self, name: &str) -> Result<Option<usize>, CopyError> {
        if let Some(guard) = self.guards.get(name) {
            return Ok(Some(guard.partitions()));
        }
        let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
        if name.starts_with("__") || !(1..250).contains(&name.len()) || !name.bytes().all(is_legal) {
            return Ok(None);
        }
        let topic = match self.client.topic(name, false).await {
            Err(Error::NoTopic { .. }) => return Ok(None),
            Err(error) if error.code() == Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED) => return Ok(None),
            topic => topic?,
        };
        let guard = Guard::new(&self.client, self.registry.clone(), topic, self.choices.clone());
        Ok(Some(self.guards.entry(name.to_owned()).or_insert(guard).partitions()))
    }

    /// Returns whether the group that a letter names reads its topic, and writes its letters here. Any writer of the dead-letter topic can
    /// make up a letter, which must not move another topic's record to a place where that writer can read it.
    async fn is_genuine(&mut self, origin: &LetterOrigin) -> bool {
        let Some(group) = &origin.group else { return false };
        if self.genuine.contains(&(group.clone(), origin.topic.clone())) {
            return true;
        }
        let names_source = |entry: &ConfigEntry| {
            entry.name == DEAD_LETTER_TOPIC_KEY && entry.value.as_ref() == Some(&self.source)
        };
        self.client.group_configs(group).await.is_ok_and(|configs| configs.iter().any(names_source))
            && self
                .client
                .share_offsets(group)
                .await
                .is_ok_and(|all| all.iter().any(|one| one.of.topic == origin.topic))
            && self.genuine.insert((group.clone(), origin.topic.clone()))
    }

    /// Returns the record at an offset unless it was deleted, and whether it is committed.
    async fn original(
        &mut self,
        of: &TopicPartition,
        offset: i64,
    ) -> Result<Option<(Record, bool)>, CopyError> {
        let find = |records: &[Record]| {
            Some(records[records.binary_search_by_key(&offset, |record| record.offset).ok()?].clone())
        };
        if let Some(record) =
            self.originals.as_ref().filter(|(read, _)| read == of).and_then(|(_, records)| find(records))
        {
            return Ok(Some((record, true)));
        }
        if !(0..self.partition_count(&of.topic).await?.unwrap_or(0) as i32).contains(&of.partition) {
            return Ok(None);
        }
        let records = self.read(of, offset, Isolation::ReadCommitted).await?;
        let committed = find(&records);
        self.originals = Some((of.clone(), records));
        Ok(match committed {
            Some(record) => Some((record, true)),
            None => {
                find(&self.read(of, offset, Isolation::ReadUncommitted).await?).map(|record| (record, false))
            }
        })
    }

    /// Returns the first records from an offset on.
    async fn read(
        &self,
        of: &TopicPartition,
        offset: i64,
        isolation: Isolation,
    ) -> Result<Vec<Record>, CopyError> {
        let mut fetcher =
            Fetcher::new(self.client.clone(), isolation, BTreeMap::from([(of.clone(), offset)])).at_once();
        fetcher.limit(ORIGINALS_BYTES_MAX);
        let clock = &self.client.env().clock;
        let deadline = clock.monotonic() + 4 * self.client.timeout();
        while clock.monotonic() < deadline {
            let fetched = match fetcher.poll().await {
                Err(Error::OutOfRange { .. }) => return Ok(Vec::new()),
                fetched => fetched?.pop(),
            };
            if let Some(fetched) = fetched.filter(|fetched| fetched.next > offset || fetched.at_end()) {
                return Ok(fetched.records);
            }
        }
        Err(CopyError::Stalled(of.clone()))
    }
}
