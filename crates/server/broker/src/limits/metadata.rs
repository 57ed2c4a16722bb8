//! Admits topics, partitions, configurations and schemas. This runs on the controller, which stands for all brokers' memory.

use std::sync::Arc;

use klamm_cluster::{
    Cluster, Command, ConfigOwner, NewTopic, Team, Topic,
    topic_config::{Configs, configs_memory_bytes},
};
use klamm_env::StateKind;
use klamm_model::{StorageClass, TopicName};
use klamm_registry::{Command as RegistryCommand, Registry, names};
use tokio::sync::MutexGuard;

use super::{
    error::{LimitError, require_under_cap},
    ledger::{Ledger, PARTITION_BYTES, PARTITION_METADATA_BYTES, TOPIC_BYTES},
};
use crate::{LimitService, LogConfig};

/// Kafka Streams creates such topics without a retention, and deletes their records itself.
const REPARTITION_SUFFIXES: [&str; 3] =
    ["-repartition", "-subscription-registration-topic", "-subscription-response-topic"];

/// Partitions that are admitted. They count until this is dropped, so hold it until they are in the image.
pub(crate) struct TopicClaim {
    ledger: Arc<Ledger>,
    entry: (TopicName, usize),
}

impl Drop for TopicClaim {
    fn drop(&mut self) {
        let mut pending = self.ledger.pending_topics.lock();
        if let Some(index) = pending.iter().position(|entry| *entry == self.entry) {
            pending.swap_remove(index);
        }
    }
}

/// Returns the age of the oldest records that a topic keeps. A topic that is only compacted holds state, which has no age.
fn retained_ms(name: &TopicName, log: &LogConfig) -> u64 {
    match log.retention_ms.filter(|_| log.cleanup_delete) {
        Some(ms) => ms.unsigned_abs(),
        None if log.cleanup_compact && !log.cleanup_delete => 0,
        None if REPARTITION_SUFFIXES.iter().any(|suffix| name.as_str().ends_with(suffix)) => 0,
        None => u64::MAX,
    }
}

fn require_class(team: &Team, class: StorageClass) -> Result<(), LimitError> {
    if team.caps.classes.is_empty() || team.caps.classes.contains(&class) {
        return Ok(());
    }
    let allowed = Vec::from_iter(team.caps.classes.iter().map(|class| class.name())).join(" or ");
    Err(LimitError::Class { team: team.name.clone(), class, allowed })
}

fn require_retention(team: &Team, ms: u64) -> Result<(), LimitError> {
    match team.caps.retention_ms.filter(|cap| ms > *cap) {
        Some(cap) => Err(LimitError::Retention { team: team.name.clone(), cap }),
        None => Ok(()),
    }
}

impl LimitService {
    /// Admits the partitions that a command would create.
    pub(crate) fn admit_topic_change(&self, command: &Command) -> Result<Option<TopicClaim>, LimitError> {
        match command {
            Command::CreateTopic(new)
            | Command::CreateAssigned { new, .. }
            | Command::ForkTopic { new, .. } => self.admit_topic(new),
            Command::AddPartitions { topic, total, .. } => {
                let topic = self.local_shards.image.load().topic(*topic).cloned();
                topic.map(|topic| self.claim_partitions(&topic.name, *total as usize, 0)).transpose()
            }
            _ => Ok(None),
        }
    }

    /// Admits a new topic. One whose name is taken passes, so that the client learns that it exists.
    pub(crate) fn admit_topic(&self, new: &NewTopic) -> Result<Option<TopicClaim>, LimitError> {
        let image = self.local_shards.image.load();
        if image.check_name(&new.name).is_err() {
            return Ok(None);
        }
        let teams = self.local_shards.ledger().capped_teams(&image);
        for team in
            teams.as_deref().unwrap_or_default().iter().filter(|team| team.owns_topic(new.name.as_str()))
        {
            require_class(team, new.class)?;
        }
        self.check_retention_cap(&new.name, &new.configs)?;
        self.claim_partitions(
            &new.name,
            new.partitions as usize,
            TOPIC_BYTES + configs_memory_bytes(&new.configs),
        )
        .map(Some)
    }

    fn claim_partitions(
        &self,
        name: &TopicName,
        total: usize,
        other_bytes: usize,
    ) -> Result<TopicClaim, LimitError> {
        let ledger = self.local_shards.ledger();
        // The image is loaded under the lock, so it has the partitions of each claim that has ended.
        let mut pending = ledger.pending_topics.lock();
        let image = self.local_shards.image.load();
        let missing = |name: &TopicName, total: usize| {
            total.saturating_sub(image.topic_named(name.as_str()).map_or(0, |topic| topic.partitions.len()))
        };
        let claimed = |counts: &dyn Fn(&str) -> bool| -> usize {
            let others = pending.iter().filter(|(other, _)| other != name && counts(other.as_str()));
            others.map(|(other, total)| missing(other, *total)).sum()
        };
        let added = missing(name, total);
        let teams = ledger.capped_teams(&image);
        for team in teams.as_deref().unwrap_or_default().iter().filter(|team| team.owns_topic(name.as_str()))
        {
            let used = || image.partitions_of_team(team) + claimed(&|other| team.owns_topic(other)) as u64;
            require_under_cap(&team.name, "partitions", team.caps.partitions, added as u64, used)?;
        }
        ledger.measure_metadata(&image);
        let bytes = (added + claimed(&|_| true)) * (PARTITION_BYTES + PARTITION_METADATA_BYTES) + other_bytes;
        ledger.memory.require(StateKind::Topics, bytes)?;
        pending.push((name.clone(), total));
        Ok(TopicClaim { ledger: Arc::clone(ledger), entry: (name.clone(), total) })
    }

    /// Admits a topic's new configuration. A topic that is older than its team's caps may keep what it has.
    pub(crate) fn admit_topic_configs(
        &self,
        topic: &Topic,
        after: &Configs,
        class: StorageClass,
    ) -> Result<(), LimitError> {
        let (image, tunables) = (self.local_shards.image.load(), self.configs.tunables());
        let [before_ms, after_ms] =
            [&topic.configs, after].map(|configs| retained_ms(&topic.name, &tunables.log.with(configs)));
        let teams = self.local_shards.ledger().capped_teams(&image).filter(|_| class != topic.class);
        for team in
            teams.as_deref().unwrap_or_default().iter().filter(|team| team.owns_topic(topic.name.as_str()))
        {
            require_class(team, class)?;
        }
        if after_ms > before_ms {
            self.check_retention_cap(&topic.name, after)?;
        }
        let bytes = configs_memory_bytes(after).saturating_sub(configs_memory_bytes(&topic.configs));
        Ok(self.measured_ledger(&image).memory.require_growth(StateKind::Topics, bytes)?)
    }

    /// Checks a topic's retention against its teams' caps, also if the topic has had it before.
    pub(crate) fn check_retention_cap(&self, name: &TopicName, configs: &Configs) -> Result<(), LimitError> {
        let teams = self.local_shards.ledger().capped_teams(&self.local_shards.image.load());
        let mut owners =
            teams.as_deref().unwrap_or_default().iter().filter(|team| team.owns_topic(name.as_str()));
        owners.try_for_each(|team| {
            require_retention(team, retained_ms(name, &self.configs.tunables().log.with(configs)))
        })
    }

    /// Admits a group's new configuration, which needs no group.
    pub(crate) fn admit_group_configs(&self, owner: &ConfigOwner, after: &Configs) -> Result<(), LimitError> {
        let image = self.local_shards.image.load();
        let bytes = owner.memory_bytes(after).saturating_sub(owner.memory_bytes(&image.configs_of(owner)));
        Ok(self.measured_ledger(&image).memory.require(StateKind::Topics, bytes)?)
    }

    /// Admits a command of the schema registry. The guard must be held until the command's change is in the image.
    pub(crate) async fn admit_registry_command(
        &self,
        command: &RegistryCommand,
    ) -> Result<Option<MutexGuard<'_, ()>>, LimitError> {
        let (ledger, image) = (self.local_shards.ledger(), self.local_shards.image.load());
        let memory = &self.measured_ledger(&image).memory;
        let new = match command {
            RegistryCommand::Register(new) => new,
            RegistryCommand::Restore(_) | RegistryCommand::Delete(_) => return Ok(None),
            RegistryCommand::Configure { .. }
            | RegistryCommand::SetMode { .. }
            | RegistryCommand::SetStrictness { .. } => {
                return Ok(memory
                    .require_growth(StateKind::Schemas, Registry::ENTRY_BYTES)
                    .map(|()| None)?);
            }
        };
        let exists = |image: &Cluster| {
            image.registry().uses_in_subject(new.content.guid(), &new.subject).next().is_some()
        };
        let is_live = |one: klamm_registry::SchemaUse<'_>| !one.deleted;
        if image.registry().uses_in_subject(new.content.guid(), &new.subject).any(is_live) {
            return Ok(None);
        }
        memory.require(StateKind::Schemas, Registry::ENTRY_BYTES + 2 * new.content.bytes())?;
        let (teams, mut guard) = (ledger.capped_teams(&image), None);
        let owns =
            |team: &&Team| team.caps.schemas.is_some() && team.owns_topic(names::split(&new.subject).1);
        for team in teams.as_deref().unwrap_or_default().iter().filter(owns) {
            if guard.is_none() {
                guard = Some(ledger.capped_registration.lock().await);
            }
            // A concurrent registration of the same schema adds no version, and one that was soft-deleted is replaced.
            let image = self.local_shards.image.load();
            require_under_cap(
                &team.name,
                "schema versions",
                team.caps.schemas,
                (!exists(&image)).into(),
                || image.schemas_of_team(team),
            )?;
        }
        Ok(guard)
    }

    fn measured_ledger(&self, image: &Cluster) -> &Ledger {
        let ledger = self.local_shards.ledger();
        ledger.measure_metadata(image);
        ledger
    }
}
