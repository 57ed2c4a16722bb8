//! The controller's changes of mirrors, and of the topics that they keep read-only. Errors are texts for a person.

use klamm_cluster::{
    Command, ConfigChange, ConfigError, ConfigsChange, MirrorChange, MirrorPhase, MirroredTopic,
    OFFSETS_RESERVED, Reply, topic_config::Configs,
};
use klamm_model::{Offset, PartitionId, TopicId};
use klamm_shard::Ack;

use super::Host;
use crate::config::topic_configs;

/// Commands that shard 0 is asked at once.
const SUBMITTED_MAX: usize = 500;

impl Host {
    /// Whether this broker is the controller.
    pub fn is_controller(&self) -> bool {
        self.0.duties().is_ok() && !self.0.parts.is_cut_off()
    }

    /// Whether this cluster enforces ACLs.
    pub fn has_acls(&self) -> bool {
        self.0.authorizer.has_acls()
    }

    /// The configuration of a topic that sets none.
    pub fn default_configs(&self) -> Configs {
        let (none, tunables) = (Configs::new(), self.0.tunables());
        let rows = topic_configs::rows(&none, self.0.config.storage_class, &tunables);
        rows.filter_map(|row| Some((row.name.to_owned(), row.value?))).collect()
    }

    /// Changes a mirror, and waits until the other brokers know.
    #[klamm_env::boxed]
    pub async fn change(&self, mirror: &str, changes: Vec<MirrorChange>) -> Result<(), String> {
        self.submit(changes.into_iter().map(|change| Command::Mirror(mirror.to_owned(), change)).collect())
            .await
    }

    /// Checks that a topic could be created.
    pub fn check_topic(&self, name: &str, partitions: i32, configs: Configs) -> Result<(), String> {
        let new = self.0.plan_topic(name, partitions, configs, self.0.config.storage_class);
        let free = new.and_then(|new| self.0.check_unreserved(&new.name).and(self.0.check_name(&new.name)));
        free.map_err(|(_, why)| why)
    }

    /// Creates a read-only topic.
    #[klamm_env::boxed]
    pub async fn create_topic(
        &self,
        mirror: &str,
        (name, source_id): (&str, [u8; 16]),
        partitions: i32,
        configs: Configs,
    ) -> Result<(), String> {
        let new = self.0.plan_topic(name, partitions, configs, self.0.config.storage_class);
        let new = new.map_err(|(_, why)| why)?;
        let topic = MirroredTopic { id: new.id, source_id, phase: MirrorPhase::Mirroring };
        self.change(mirror, vec![MirrorChange::Topic(name.to_owned(), topic)]).await?;
        self.0.create_topic(new).await.map_err(|(_, why)| why)
    }

    /// Gives a topic so many partitions in all.
    #[klamm_env::boxed]
    pub async fn grow_topic(&self, topic: TopicId, total: i32) -> Result<(), String> {
        match self.0.change(topic, Command::AddPartitions { topic, total, assigned: None }).await {
            Ok(Reply::Grown(_)) => Ok(()),
            Ok(other) => refusal(other),
            Err(error) => Err(error.to_string()),
        }
    }

    /// Changes a topic's configuration.
    #[klamm_env::boxed]
    pub async fn configure_topic(
        &self,
        topic: TopicId,
        changes: Vec<(String, ConfigChange)>,
    ) -> Result<(), String> {
        self.submit(vec![Command::AlterConfigs { topic, change: ConfigsChange::Each(changes) }]).await
    }

    /// Lets partitions in memory reach these ends. The others have no limit.
    #[klamm_env::boxed]
    pub async fn reserve_offsets(&self, ends: Vec<(PartitionId, Offset)>) -> Result<(), String> {
        let image = self.image();
        let short = ends
            .into_iter()
            .filter(|(id, end)| image.partition(*id).is_some_and(|at| at.reserved_end < *end));
        let reserve = |(partition, end): (PartitionId, Offset)| Command::ReserveOffsets {
            partition,
            end: end.saturating_add(OFFSETS_RESERVED),
        };
        self.submit(short.map(reserve).collect()).await
    }

    /// Trims the metadata's journal, which still has the settings that were replaced or removed.
    pub async fn erase_old_settings(&self, mirror: &str) {
        let is_erased = match self.0.parts.cluster() {
            Ok(cluster) => cluster.checkpoint().await,
            Err(_) => false,
        };
        if !is_erased {
            tracing::warn!(
                mirror,
                "the source's credentials stay in the metadata's journal until its next checkpoint"
            );
        }
    }

    async fn submit(&self, mut commands: Vec<Command>) -> Result<(), String> {
        if commands.is_empty() {
            return Ok(());
        }
        let cluster = self.0.parts.cluster().map_err(|_| "the controller has changed".to_owned())?;
        while !commands.is_empty() {
            let some = commands.drain(..commands.len().min(SUBMITTED_MAX)).collect();
            let replies = cluster.submit(some, Ack::Durable).await.map_err(|error| error.to_string())?;
            replies.into_iter().try_for_each(refusal)?;
        }
        self.0.followers.have(cluster.durable()).await;
        Ok(())
    }
}

fn refusal(reply: Reply) -> Result<(), String> {
    match reply {
        Reply::Done | Reply::Mirrored(true) | Reply::Configured(Ok(())) => Ok(()),
        Reply::Configured(Err(ConfigError::Invalid(why))) => Err(why),
        Reply::LevelTooLow(error) => Err(error.to_string()),
        Reply::Full => Err("the store of the cluster's metadata is full; make room".to_owned()),
        _ => Err("the mirror or its topic changed meanwhile".to_owned()),
    }
}
