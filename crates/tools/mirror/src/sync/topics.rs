//! Creates topics, and has their partitions and configurations follow the source's.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use klamm_broker::mirror::ChangeError;
use klamm_client::{At, ErrorCode, Metadata, Topic, TopicPartition};
use klamm_cluster::{Cluster, MirrorChange, MirrorPhase, MirroredTopic, topic_config::Configs};
use klamm_mirror_api::PlannedTopic;
use klamm_model::PartitionId;
use klamm_protocol::{DescribeConfigsRequest, describe_configs::DescribeConfigsResource};

use super::{
    AT_ONCE, Memory, Outcome, Round,
    configs::{self, Entry},
    some_of,
};
use crate::{
    error::SyncError,
    fetch::{Read, Wanted, fetch},
    patterns, source,
};

/// Kafka's numbers for a topic as a resource, and as the source of a value.
const TOPIC: i8 = 2;
const SET_BY_TOPIC: i8 = 1;
/// Topics in one DescribeConfigs.
const DESCRIBED_AT_ONCE: usize = 200;

/// Why a topic does not follow the source's.
#[derive(Debug, thiserror::Error)]
enum FollowError {
    #[error("it exists here already; delete it to have it copied")]
    Exists,
    #[error("{}", source::RECREATED)]
    Recreated,
    /// This cluster does not accept the topic's name, size or configuration.
    #[error(transparent)]
    Rejected(ChangeError),
    /// A change failed, and the next round retries it. The other variants mean that the topic is not mirrored.
    #[error(transparent)]
    Change(ChangeError),
}

/// Why the source does not return a topic's configuration.
#[derive(Debug, thiserror::Error)]
enum DescribeError {
    #[error("the mirror needs the right DescribeConfigs on it")]
    Denied,
    #[error("{0}")]
    Refused(ErrorCode),
}

impl Round<'_> {
    /// Returns the partitions that follow the source, or would.
    pub(super) async fn topics(
        &self,
        known: &Metadata,
        memory: &mut Memory,
        outcome: &mut Outcome,
    ) -> BTreeSet<TopicPartition> {
        let (image, defaults) = (self.host.image(), self.host.default_configs());
        let wanted = self.wanted(&image, known, outcome);
        let (mut lost, mut copied) = (BTreeMap::<String, Vec<&str>>::new(), Vec::new());
        for some in wanted.chunks(DESCRIBED_AT_ONCE) {
            let described = match self.describe(some).await {
                Ok(described) => described,
                Err(error) => {
                    outcome.errors.push(error.to_string());
                    continue;
                }
            };
            let mut ready = Vec::new();
            for topic in some {
                match described.get(&topic.name) {
                    Some(Ok(entries)) => {
                        let (configs, keys) = configs::translate(entries, &defaults);
                        keys.into_iter().for_each(|key| lost.entry(key).or_default().push(&topic.name));
                        ready.push((*topic, configs));
                    }
                    // Without its retention, this cluster might delete its records.
                    Some(Err(why)) => outcome
                        .errors
                        .push(format!("the source does not describe topic {}: {why}", topic.name)),
                    None => outcome.errors.push(format!("the source does not describe topic {}", topic.name)),
                }
            }
            for some in ready.chunks(AT_ONCE) {
                let results =
                    join_all(some.iter().map(|(topic, configs)| self.follow(&image, topic, configs))).await;
                for ((topic, _), result) in some.iter().zip(results) {
                    match result {
                        Ok(()) => copied.push(*topic),
                        Err(FollowError::Change(why)) => {
                            outcome.errors.push(format!("topic {}: {why}", topic.name))
                        }
                        Err(why) => {
                            outcome.plan.warnings.push(format!("topic {} is not mirrored: {why}", topic.name))
                        }
                    }
                }
            }
        }
        let lost = lost
            .into_iter()
            .map(|(key, topics)| format!("the configuration {key}: topics {}", some_of(&topics)));
        outcome.plan.warnings.extend(lost);
        if let Err(error) = self.measure(&copied, memory, outcome).await {
            outcome.errors.push(error.to_string());
        }
        copied.iter().flat_map(|topic| partitions_of(topic)).collect()
    }

    fn entry<'a>(&self, image: &'a Cluster, topic: &str) -> Option<&'a MirroredTopic> {
        image.mirrors().get(self.name)?.topics.get(topic)
    }

    /// The source's topics that are mirrored, or should be. One that is no longer selected goes on until it is deleted or promoted.
    fn wanted<'a>(&self, image: &Cluster, known: &'a Metadata, outcome: &mut Outcome) -> Vec<&'a Topic> {
        let (settings, warnings) = (&self.stored.settings, &mut outcome.plan.warnings);
        let public = || known.topics.values().filter(|topic| !topic.internal);
        for pattern in &settings.topics {
            if !public().any(|topic| patterns::matches(pattern, &topic.name)) {
                warnings.push(format!(
                    "no topic of the source matches {pattern}, or the mirror may not describe it"
                ));
            }
        }
        let is_wanted = |topic: &&Topic| match self.entry(image, &topic.name) {
            Some(entry @ MirroredTopic { phase: MirrorPhase::Promoting | MirrorPhase::Promoted, .. }) => {
                let is_missing = image.topic(entry.id).is_none() && patterns::selects(settings, &topic.name);
                if is_missing && !self.is_dry() {
                    warnings.push(format!(
                        "topic {} was promoted and deleted; `klamm mirror start` copies it again",
                        topic.name
                    ));
                }
                is_missing && self.is_dry()
            }
            Some(entry) if image.topic(entry.id).is_some() => {
                entry.phase == MirrorPhase::Mirroring || self.is_dry()
            }
            _ => patterns::selects(settings, &topic.name),
        };
        public().filter(is_wanted).filter(|topic| !topic.partitions.is_empty()).collect()
    }

    async fn describe(
        &self,
        topics: &[&Topic],
    ) -> Result<BTreeMap<String, Result<Vec<Entry>, DescribeError>>, SyncError> {
        let resource = |topic: &&Topic| DescribeConfigsResource {
            resource_type: TOPIC,
            resource_name: topic.name.clone().into(),
            configuration_keys: None,
        };
        let request =
            DescribeConfigsRequest { resources: topics.iter().map(resource).collect(), ..Default::default() };
        let answer = self.source.call(None, &request, i16::MAX).await.map_err(SyncError::Source)?;
        let mut described = BTreeMap::new();
        for result in answer.get().map_err(SyncError::Source)?.results {
            let entries = result.configs.into_iter().filter_map(|config| {
                let is_own = config.config_source == SET_BY_TOPIC;
                Some(Entry { name: config.name.into_owned(), value: config.value?.into_owned(), is_own })
            });
            let entries = match result.error_code {
                ErrorCode::NONE => Ok(entries.collect()),
                ErrorCode::TOPIC_AUTHORIZATION_FAILED => Err(DescribeError::Denied),
                code => Err(DescribeError::Refused(code)),
            };
            described.insert(result.resource_name.into_owned(), entries);
        }
        Ok(described)
    }

    async fn follow(&self, image: &Cluster, topic: &Topic, configs: &Configs) -> Result<(), FollowError> {
        let (name, count) = (topic.name.as_str(), i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX));
        let Some((entry, here)) =
            self.entry(image, name).and_then(|entry| Some((entry, image.topic(entry.id)?)))
        else {
            if image.topic_named(name).is_some() {
                return Err(FollowError::Exists);
            }
            self.host.check_topic(name, count, configs.clone()).map_err(FollowError::Rejected)?;
            if self.is_dry() {
                return Ok(());
            }
            return self
                .host
                .create_topic(self.name, (name, topic.id.0), count, configs.clone())
                .await
                .map_err(FollowError::Change);
        };
        if source::is_recreated(entry.source_id, topic.id.0) {
            if !self.is_dry() {
                let failed = MirroredTopic {
                    phase: MirrorPhase::Failed(source::RECREATED.to_owned()),
                    ..entry.clone()
                };
                self.host
                    .change(self.name, vec![MirrorChange::Topic(name.to_owned(), failed)])
                    .await
                    .map_err(FollowError::Change)?;
                tracing::error!(
                    mirror = self.name,
                    topic = name,
                    why = source::RECREATED,
                    "a mirrored topic has failed"
                );
            }
            return Err(FollowError::Recreated);
        }
        if self.is_dry() {
            return Ok(());
        }
        let changes = configs::changes(configs, &here.configs);
        if !changes.is_empty() {
            self.host.configure_topic(here.id, changes).await.map_err(FollowError::Change)?;
        }
        if topic.partitions.len() > here.partitions.len() {
            self.host.grow_topic(here.id, count).await.map_err(FollowError::Change)?;
        }
        Ok(())
    }

    /// Lists the topics in the plan, remembers their ends, and lets partitions in memory reach those.
    async fn measure(
        &self,
        topics: &[&Topic],
        memory: &mut Memory,
        outcome: &mut Outcome,
    ) -> Result<(), SyncError> {
        let planned = |topic: &&Topic| PlannedTopic {
            name: topic.name.clone(),
            partitions: topic.partitions.len() as u32,
            offsets: None,
        };
        outcome.plan.topics = topics.iter().map(planned).collect();
        let led = topics.iter().filter(|topic| topic.is_led());
        let led: Vec<_> = led.flat_map(|topic| partitions_of(topic)).collect();
        let offsets = async |at| self.source.offsets(&led, at, false).await.map_err(SyncError::Source);
        if self.is_dry() {
            let (starts, ends) = (offsets(At::Earliest).await?, offsets(At::Latest).await?);
            for (planned, topic) in outcome.plan.topics.iter_mut().zip(topics) {
                let size = |of| Some((ends.get(&of)? - starts.get(&of)?).max(0).unsigned_abs());
                planned.offsets = partitions_of(topic).map(size).sum();
            }
            let unreadable = self.unreadable(topics, &ends).await?;
            let warning = format!("the mirror lacks the right Read on topics {}", some_of(&unreadable));
            outcome.plan.warnings.extend((!unreadable.is_empty()).then_some(warning));
            return Ok(());
        }
        let (ends, image) = (offsets(At::Latest).await?, self.host.image());
        let here = |(of, end): (&TopicPartition, &i64)| {
            Some((PartitionId { topic: self.entry(&image, &of.topic)?.id, index: of.partition }, *end))
        };
        let reserved = ends.iter().filter_map(here).collect();
        memory.ends.extend(ends);
        Ok(self.host.reserve_offsets(reserved).await?)
    }

    /// The topics that refuse a fetch at the end of their first partition.
    async fn unreadable(
        &self,
        topics: &[&Topic],
        ends: &BTreeMap<TopicPartition, i64>,
    ) -> Result<Vec<String>, SyncError> {
        let (mut by_leader, mut refused) = (BTreeMap::<i32, Vec<Wanted>>::new(), Vec::new());
        for (topic, first) in topics.iter().filter_map(|topic| Some((topic, topic.partitions.first()?))) {
            let Some(&offset) = ends.get(&TopicPartition::new(&topic.name, first.index)) else { continue };
            let wanted = Wanted {
                topic: topic.name.clone(),
                topic_id: topic.id,
                index: first.index,
                leader_epoch: -1,
                offset,
            };
            by_leader.entry(first.leader).or_default().push(wanted);
        }
        for (leader, wanted) in by_leader {
            let (reads, _) = fetch(self.source, leader, &wanted, 0, 1).await.map_err(SyncError::Source)?;
            let is_refused = |read: &Option<Read>| {
                read.as_ref().is_some_and(|read| read.error == ErrorCode::TOPIC_AUTHORIZATION_FAILED)
            };
            refused.extend(
                wanted.into_iter().zip(reads).filter(|(_, read)| is_refused(read)).map(|(one, _)| one.topic),
            );
        }
        Ok(refused)
    }
}

fn partitions_of(topic: &Topic) -> impl Iterator<Item = TopicPartition> {
    topic.partitions.iter().map(|partition| TopicPartition::new(&topic.name, partition.index))
}
