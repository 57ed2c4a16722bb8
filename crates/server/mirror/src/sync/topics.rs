//! Creates the mirrored topics, and keeps their partition counts and configurations in sync with the source's.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use klamm_api::mirror::{Part, PlannedTopic};
use klamm_broker::mirror::ChangeError;
use klamm_client::{At, ErrorCode, Metadata, Topic, TopicPartition};
use klamm_cluster::{
    Cluster, MirrorChange, MirrorPhase, MirroredTopic,
    topic_config::{Configs, EXPORT_OWNER, ICEBERG_MODE},
};
use klamm_model::PartitionId;
use klamm_protocol::{DescribeConfigsRequest, describe_configs::DescribeConfigsResource};

use super::{
    RoundOutcome, SYNC_CONCURRENCY, SyncRound, SyncState,
    configs::{self, ConfigEntry},
    summarize_names,
};
use crate::{
    error::SyncError,
    fetch::{PartitionRequest, PartitionResponse, fetch},
    findings::Finding,
    patterns, source,
};

/// Kafka's resource type for a topic, and (below) its config source for a value that is set on the topic.
const RESOURCE_TYPE_TOPIC: i8 = 2;
const CONFIG_SOURCE_TOPIC: i8 = 1;
/// The maximum number of topics in one DescribeConfigs request.
const TOPICS_PER_DESCRIBE: usize = 200;

/// The reason why a topic could not be synchronized with the source's.
#[derive(Debug, thiserror::Error)]
enum TopicSyncError {
    #[error("it exists here already; delete it to have it copied")]
    Exists,
    #[error("{}", source::TOPIC_RECREATED_MESSAGE)]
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
enum DescribeConfigsError {
    #[error("the mirror needs the right DescribeConfigs on it")]
    Denied,
    #[error("{0}")]
    Refused(ErrorCode),
}

impl SyncRound<'_> {
    /// Creates and updates the mirrored topics. Returns the partitions that are mirrored, or in a dry run would be.
    pub(super) async fn sync_topics(
        &self,
        metadata: &Metadata,
        sync_state: &mut SyncState,
        outcome: &mut RoundOutcome,
    ) -> BTreeSet<TopicPartition> {
        let (image, defaults) = (self.host.image(), self.host.default_configs());
        let selected = self.topics_to_mirror(&image, metadata, outcome);
        let (mut skipped_configs, mut copied) = (BTreeMap::<String, Vec<&str>>::new(), Vec::new());
        for chunk in selected.chunks(TOPICS_PER_DESCRIBE) {
            let described = match self.describe_source_configs(chunk, None).await {
                Ok(described) => described,
                Err(error) => {
                    outcome.errors.push(error.to_string());
                    continue;
                }
            };
            let mut ready = Vec::new();
            for topic in chunk {
                match described.get(&topic.name) {
                    Some(Ok(entries)) => {
                        let (configs, keys) = configs::configs_for_target(entries, &defaults);
                        keys.into_iter()
                            .for_each(|key| skipped_configs.entry(key).or_default().push(&topic.name));
                        outcome.findings.extend(self.config_findings(&image, &topic.name, entries, &configs));
                        ready.push((*topic, configs));
                    }
                    // Skip a topic whose configuration is unknown: without its retention settings, this cluster might delete its records.
                    Some(Err(reason)) => outcome
                        .errors
                        .push(format!("the source does not describe topic {}: {reason}", topic.name)),
                    None => outcome.errors.push(format!("the source does not describe topic {}", topic.name)),
                }
            }
            if let Err(error) = self.add_export_owners(&mut ready).await {
                outcome.errors.push(error.to_string());
                continue;
            }
            for chunk in ready.chunks(SYNC_CONCURRENCY) {
                let results =
                    join_all(chunk.iter().map(|(topic, configs)| self.sync_topic(&image, topic, configs)))
                        .await;
                for ((topic, configs), result) in chunk.iter().zip(results) {
                    match result {
                        Ok(()) => {
                            copied.push(*topic);
                            outcome.plan.warnings.extend(self.limit_warning(&image, topic, configs));
                        }
                        Err(TopicSyncError::Change(reason)) => {
                            outcome.errors.push(format!("topic {}: {reason}", topic.name))
                        }
                        Err(reason) => outcome
                            .plan
                            .warnings
                            .push(format!("topic {} is not mirrored: {reason}", topic.name)),
                    }
                }
            }
        }
        let skipped_configs = skipped_configs
            .into_iter()
            .map(|(key, topics)| format!("the configuration {key}: topics {}", summarize_names(&topics)));
        outcome.plan.warnings.extend(skipped_configs);
        if let Err(error) = self.record_source_offsets(&copied, sync_state, outcome).await {
            outcome.errors.push(error.to_string());
        }
        copied.iter().flat_map(|topic| partitions_of(topic)).collect()
    }

    /// Warns of a topic that a dry run could not create, or that follows its source beyond a cap. A shorter retention would lose records.
    fn limit_warning(&self, image: &Cluster, topic: &Topic, configs: &Configs) -> Option<String> {
        let (name, count) = (&topic.name, i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX));
        let limit = self.host.exceeded_limit(name, count, configs)?;
        Some(match image.topic_named(name) {
            Some(_) => format!("topic {name} keeps its source's retention, although {limit}"),
            None => format!("topic {name} can't be created: {limit}"),
        })
    }

    /// Gives each Iceberg export the owner that it has at the source, if that user's rights are copied. Otherwise the mirror's owner is its owner.
    async fn add_export_owners(&self, topics: &mut [(&Topic, Configs)]) -> Result<(), SyncError> {
        let Some(own) = &self.stored.owner else { return Ok(()) };
        let exported =
            Vec::from_iter(topics.iter_mut().filter(|(_, configs)| configs.contains_key(ICEBERG_MODE)));
        let asked = Vec::from_iter(
            exported.iter().map(|(topic, _)| *topic).filter(|_| self.stored.copies(Part::Acls)),
        );
        let described = match asked.is_empty() {
            true => BTreeMap::new(),
            false => self.describe_source_configs(&asked, Some(EXPORT_OWNER)).await?,
        };
        for (topic, configs) in exported {
            let mut entries = described.get(&topic.name).into_iter().flatten().flatten();
            let owner = entries.find(|entry| entry.name == EXPORT_OWNER).map_or(own, |entry| &entry.value);
            configs.insert(EXPORT_OWNER.to_owned(), owner.clone());
        }
        Ok(())
    }

    fn config_findings(
        &self,
        image: &Cluster,
        topic: &str,
        entries: &[ConfigEntry],
        desired: &Configs,
    ) -> Vec<Finding> {
        let none = Configs::new();
        let here = self.mirrored_topic(image, topic).and_then(|entry| image.topic(entry.id));
        let current: &Configs = match here {
            Some(here) => &here.configs,
            None => &none,
        };
        let finding = |(key, reason): (String, String)| {
            Finding::new(format!("config:{topic}:{key}"), reason).only_for(vec![topic.to_owned()])
        };
        configs::remaining_differences(entries, desired, current).into_iter().map(finding).collect()
    }

    fn mirrored_topic<'a>(&self, image: &'a Cluster, topic: &str) -> Option<&'a MirroredTopic> {
        image.mirrors().get(self.name)?.topics.get(topic)
    }

    /// Returns the source's topics that are mirrored, or should be. A topic that the patterns no longer select stays mirrored until it is
    /// deleted or promoted.
    fn topics_to_mirror<'a>(
        &self,
        image: &Cluster,
        metadata: &'a Metadata,
        outcome: &mut RoundOutcome,
    ) -> Vec<&'a Topic> {
        let (settings, warnings) = (&self.stored.settings, &mut outcome.plan.warnings);
        let public = || metadata.topics.values().filter(|topic| !topic.internal);
        for pattern in &settings.topics {
            if !public().any(|topic| patterns::matches(pattern, &topic.name)) {
                warnings.push(format!(
                    "no topic of the source matches {pattern}, or the mirror may not describe it"
                ));
            }
        }
        let is_wanted = |topic: &&Topic| match self.mirrored_topic(image, &topic.name) {
            Some(entry @ MirroredTopic { phase: MirrorPhase::Promoting | MirrorPhase::Promoted, .. }) => {
                let is_missing =
                    image.topic(entry.id).is_none() && patterns::is_topic_selected(settings, &topic.name);
                if is_missing && !self.is_dry_run() {
                    warnings.push(format!(
                        "topic {} was promoted and deleted; `klamm mirror start` copies it again",
                        topic.name
                    ));
                }
                is_missing && self.is_dry_run()
            }
            Some(entry) if image.topic(entry.id).is_some() => {
                entry.phase == MirrorPhase::Mirroring || self.is_dry_run()
            }
            _ => patterns::is_topic_selected(settings, &topic.name),
        };
        public().filter(is_wanted).filter(|topic| !topic.partitions.is_empty()).collect()
    }

    async fn describe_source_configs(
        &self,
        topics: &[&Topic],
        only_key: Option<&'static str>,
    ) -> Result<BTreeMap<String, Result<Vec<ConfigEntry>, DescribeConfigsError>>, SyncError> {
        let resource = |topic: &&Topic| DescribeConfigsResource {
            resource_type: RESOURCE_TYPE_TOPIC,
            resource_name: topic.name.clone().into(),
            configuration_keys: only_key.map(|key| vec![key.into()]),
        };
        let request =
            DescribeConfigsRequest { resources: topics.iter().map(resource).collect(), ..Default::default() };
        let raw_response = self.source.call(None, &request, i16::MAX).await.map_err(SyncError::Source)?;
        let mut described = BTreeMap::new();
        for result in raw_response.get().map_err(SyncError::Source)?.results {
            let entries = result.configs.into_iter().filter_map(|config| {
                let is_topic_override = config.config_source == CONFIG_SOURCE_TOPIC;
                Some(ConfigEntry {
                    name: config.name.into_owned(),
                    value: config.value?.into_owned(),
                    is_topic_override,
                })
            });
            let entries = match result.error_code {
                ErrorCode::NONE => Ok(entries.collect()),
                ErrorCode::TOPIC_AUTHORIZATION_FAILED => Err(DescribeConfigsError::Denied),
                code => Err(DescribeConfigsError::Refused(code)),
            };
            described.insert(result.resource_name.into_owned(), entries);
        }
        Ok(described)
    }

    async fn sync_topic(
        &self,
        image: &Cluster,
        topic: &Topic,
        configs: &Configs,
    ) -> Result<(), TopicSyncError> {
        let (name, count) = (topic.name.as_str(), i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX));
        let Some((entry, here)) =
            self.mirrored_topic(image, name).and_then(|entry| Some((entry, image.topic(entry.id)?)))
        else {
            if image.topic_named(name).is_some() {
                return Err(TopicSyncError::Exists);
            }
            self.host
                .check_topic_creatable(name, count, configs.clone())
                .map_err(TopicSyncError::Rejected)?;
            if self.is_dry_run() {
                return Ok(());
            }
            return self
                .host
                .create_topic(self.name, (name, topic.id.0), count, configs.clone())
                .await
                .map_err(TopicSyncError::Change);
        };
        if source::is_topic_recreated(entry.source_id, topic.id.0) {
            if !self.is_dry_run() {
                let failed = MirroredTopic {
                    phase: MirrorPhase::Failed(source::TOPIC_RECREATED_MESSAGE.to_owned()),
                    ..entry.clone()
                };
                self.host
                    .change(self.name, vec![MirrorChange::Topic(name.to_owned(), failed)])
                    .await
                    .map_err(TopicSyncError::Change)?;
                tracing::error!(
                    mirror = self.name,
                    topic = name,
                    why = source::TOPIC_RECREATED_MESSAGE,
                    "a mirrored topic has failed"
                );
            }
            return Err(TopicSyncError::Recreated);
        }
        if self.is_dry_run() {
            return Ok(());
        }
        let changes = configs::diff_configs(configs, &here.configs);
        if !changes.is_empty() {
            self.host.configure_topic(here.id, changes).await.map_err(TopicSyncError::Change)?;
        }
        if topic.partitions.len() > here.partitions.len() {
            self.host.grow_topic(here.id, count).await.map_err(TopicSyncError::Change)?;
        }
        Ok(())
    }

    /// Lists the topics in the plan, stores the source's end offsets, and reserves offsets up to those ends for in-memory partitions. A dry
    /// run instead adds the topics' sizes to the plan, and checks that they are readable.
    async fn record_source_offsets(
        &self,
        topics: &[&Topic],
        sync_state: &mut SyncState,
        outcome: &mut RoundOutcome,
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
        if self.is_dry_run() {
            let (starts, ends) = (offsets(At::Earliest).await?, offsets(At::Latest).await?);
            for (planned, topic) in outcome.plan.topics.iter_mut().zip(topics) {
                let size = |topic_partition| {
                    Some((ends.get(&topic_partition)? - starts.get(&topic_partition)?).max(0).unsigned_abs())
                };
                planned.offsets = partitions_of(topic).map(size).sum();
            }
            let unreadable = self.unreadable_topics(topics, &ends).await?;
            let warning =
                format!("the mirror lacks the right Read on topics {}", summarize_names(&unreadable));
            outcome.plan.warnings.extend((!unreadable.is_empty()).then_some(warning));
            return Ok(());
        }
        let (ends, image) = (offsets(At::Latest).await?, self.host.image());
        let here = |(topic_partition, end): (&TopicPartition, &i64)| {
            Some((
                PartitionId {
                    topic: self.mirrored_topic(&image, &topic_partition.topic)?.id,
                    index: topic_partition.partition,
                },
                *end,
            ))
        };
        let reserved = ends.iter().filter_map(here).collect();
        sync_state.ends.extend(ends);
        Ok(self.host.reserve_offsets(reserved).await?)
    }

    /// Returns the topics that the mirror lacks permission to read. It tests each with a fetch at the end of its first partition.
    async fn unreadable_topics(
        &self,
        topics: &[&Topic],
        ends: &BTreeMap<TopicPartition, i64>,
    ) -> Result<Vec<String>, SyncError> {
        let (mut by_leader, mut refused) = (BTreeMap::<i32, Vec<PartitionRequest>>::new(), Vec::new());
        for (topic, first) in topics.iter().filter_map(|topic| Some((topic, topic.partitions.first()?))) {
            let Some(&offset) = ends.get(&TopicPartition::new(&topic.name, first.index)) else { continue };
            let request = PartitionRequest {
                topic: topic.name.clone(),
                topic_id: topic.id,
                index: first.index,
                leader_epoch: -1,
                offset,
            };
            by_leader.entry(first.leader).or_default().push(request);
        }
        for (leader, requests) in by_leader {
            let responses =
                fetch(self.source, leader, &requests, 0, 1).await.map_err(SyncError::Source)?.responses;
            let is_refused = |response: &Option<PartitionResponse>| {
                response
                    .as_ref()
                    .is_some_and(|response| response.error == ErrorCode::TOPIC_AUTHORIZATION_FAILED)
            };
            refused.extend(
                requests
                    .into_iter()
                    .zip(responses)
                    .filter(|(_, response)| is_refused(response))
                    .map(|(request, _)| request.topic),
            );
        }
        Ok(refused)
    }
}

fn partitions_of(topic: &Topic) -> impl Iterator<Item = TopicPartition> {
    topic.partitions.iter().map(|partition| TopicPartition::new(&topic.name, partition.index))
}
