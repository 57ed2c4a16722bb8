//! What a set of files has applied. It is kept in the cluster, so that any checkout of the files can prune.
//!
//! Format: the compacted topic `SET-klamm-apply` has a record for each resource. Its key is a [`Key`] and its value an [`Entry`], as JSON.
//!
//! Invariant: an entry is written after its change. So a crash can make a set forget what it has created, but never claim more.

use std::collections::BTreeMap;

use klamm_client::{
    Client, Error, ErrorCode, Fetcher, Isolation, NewTopic, Origin, Producer, ProducerOptions, Record,
};
use klamm_model::TopicName;
use serde::{Deserialize, Serialize};

use crate::ApplyError;

pub(crate) const TOPIC_SUFFIX: &str = "-klamm-apply";
const SET_NAME_BYTES_MAX: usize = 200;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Key {
    Topic(String),
    Principal(String),
    /// The user, the client id and the address, with `*` for a default.
    Quota([Option<String>; 3]),
    Subject(String),
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Entry {
    /// Whether the set has created the resource. Otherwise it has adopted it.
    pub(crate) created: bool,
    /// The id of a topic, or the id of a subject's first schema. It tells the resource from a later one of the same name.
    pub(crate) id: Option<String>,
    /// What the resource has set: the configuration keys of a topic, or else rules, members and quotas, as changes name them.
    pub(crate) keys: Vec<String>,
    /// Whether the resource's `deletionPolicy` was `Retain`.
    pub(crate) retains: bool,
    /// Whether the set has declared a user of whom the cluster knew nothing: no password, rule, quota or membership.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) owns_user: bool,
}

impl Entry {
    /// Returns whether the set has created the resource that now has this id.
    pub(crate) fn has_created(&self, id: &str) -> bool {
        self.created && self.id.as_ref().is_none_or(|own| own == id)
    }
}

pub(crate) type Entries = BTreeMap<Key, Entry>;

pub(crate) struct Ledger {
    pub(crate) topic: String,
    exists: bool,
    pub(crate) entries: Entries,
}

impl Ledger {
    pub(crate) async fn load(client: &Client, set: &str) -> Result<Self, ApplyError> {
        let topic = format!("{set}{TOPIC_SUFFIX}");
        if !(1..=SET_NAME_BYTES_MAX).contains(&set.len())
            || set.starts_with("__")
            || TopicName::parse(&topic).is_err()
        {
            return Err(ApplyError::SetName(set.to_owned()));
        }
        let partitions = match client.partitions(&topic, Some(0)).await {
            Err(Error::NoTopic { .. }) => return Ok(Self { topic, exists: false, entries: Entries::new() }),
            partitions => partitions?,
        };
        let log = client.log_ranges(&partitions, false).await?[&partitions[0]].clone();
        let positions = BTreeMap::from([(partitions[0].clone(), log.start)]);
        let mut fetcher = Fetcher::new(client.clone(), Isolation::ReadUncommitted, positions).at_once();
        let (mut entries, mut next, clock) = (Entries::new(), log.start, &client.env().clock);
        let mut deadline = clock.monotonic() + client.timeout();
        while next < log.end {
            for fetched in fetcher.poll().await? {
                for record in fetched.records {
                    let foreign =
                        |_| ApplyError::ForeignRecord { topic: topic.clone(), offset: record.offset };
                    let key =
                        serde_json::from_slice(record.key.as_deref().unwrap_or_default()).map_err(foreign)?;
                    match &record.value {
                        Some(value) => entries.insert(key, serde_json::from_slice(value).map_err(foreign)?),
                        None => entries.remove(&key),
                    };
                    deadline = clock.monotonic() + client.timeout();
                }
                next = fetched.next;
            }
            if clock.monotonic() > deadline {
                return Err(Error::TimedOut {
                    what: format!("reading {topic}"),
                    after: client.timeout(),
                    last: None,
                }
                .into());
            }
        }
        Ok(Self { topic, exists: true, entries })
    }

    /// Returns the resources of all other sets that the client may read, each with the name of such a set.
    pub(crate) async fn claims_of_others(
        &self,
        client: &Client,
    ) -> Result<BTreeMap<Key, String>, ApplyError> {
        let mut claims = BTreeMap::new();
        for topic in client.topics().await?.iter().filter(|topic| topic.name != self.topic) {
            let Some(set) = topic.name.strip_suffix(TOPIC_SUFFIX) else { continue };
            match Self::load(client, set).await {
                Err(ApplyError::Client(error))
                    if error.code() == Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED) => {}
                Err(ApplyError::ForeignRecord { .. } | ApplyError::SetName(_)) => {}
                other => claims.extend(other?.entries.into_keys().map(|key| (key, set.to_owned()))),
            }
        }
        Ok(claims)
    }

    /// Creates the topic, if it is missing.
    pub(crate) async fn create(&mut self, client: &Client) -> Result<(), ApplyError> {
        if !self.exists {
            let configs = vec![("cleanup.policy".to_owned(), "compact".to_owned())];
            client
                .create_topic(&NewTopic {
                    name: self.topic.clone(),
                    partitions: Some(1),
                    replicas: None,
                    configs,
                })
                .await?;
            self.exists = true;
        }
        Ok(())
    }

    /// Writes the differences between the stored entries and these.
    pub(crate) async fn save(&mut self, client: &Client, entries: Entries) -> Result<(), ApplyError> {
        if entries == self.entries {
            return Ok(());
        }
        let changed = entries.iter().filter(|(key, entry)| self.entries.get(*key) != Some(*entry));
        let removed = self.entries.keys().filter(|key| !entries.contains_key(*key));
        let record = |(key, entry): (&Key, Option<&Entry>)| Record {
            key: Some(serde_json::json!(key).to_string().into()),
            value: entry.map(|entry| serde_json::json!(entry).to_string().into()),
            ..Record::default()
        };
        let records = Vec::from_iter(
            changed.map(|(key, entry)| (key, Some(entry))).chain(removed.map(|key| (key, None))).map(record),
        );
        let (failures, failure) = std::sync::mpsc::sync_channel(1);
        let options = ProducerOptions { create: false, ..ProducerOptions::default() };
        let mut producer = Producer::start(client.clone(), options, move |delivery| {
            if let Err(error) = delivery.outcome {
                // Only the first error is reported.
                let _ = failures.try_send(error.clone());
            }
        })
        .await?;
        for record in &records {
            producer.send(&self.topic, Some(0), record, Origin::default()).await?;
        }
        producer.finish().await?;
        self.entries = entries;
        failure.try_recv().map_or(Ok(()), |error| Err(error.into()))
    }
}

#[cfg(test)]
#[test]
fn the_format_stays() {
    let keys = r#"[{"topic":"a"},{"principal":"User:a"},{"quota":["*",null,null]},{"subject":"a"}]"#;
    let entry = r#"{"created":true,"id":"x","keys":["retention.ms"],"retains":true}"#;
    assert_eq!(serde_json::to_string(&serde_json::from_str::<Vec<Key>>(keys).unwrap()).unwrap(), keys);
    assert_eq!(serde_json::to_string(&serde_json::from_str::<Entry>(entry).unwrap()).unwrap(), entry);
}
