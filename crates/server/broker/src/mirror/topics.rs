//! Operations that run on the controller: changes to mirrors, and to the read-only topics that they copy into.

use klamm_cluster::{
    Command, ConfigChange, ConfigError, ConfigsChange, MirrorChange, MirrorPhase, MirroredTopic, NewTopic,
    OFFSETS_PER_RESERVATION, Reply,
    topic_config::{Configs, EXPORT_OWNER, InvalidConfigs},
};
use klamm_model::{Offset, PartitionId, TopicId};
use klamm_shard::{Ack, ShardError};

use super::Host;
use crate::{
    cluster::{outbox::TopicChangeError, topics::TopicError},
    config::topic_configs,
};

/// The maximum number of commands in one submission to shard 0.
const COMMANDS_PER_SUBMIT_MAX: usize = 500;

/// An error from changing a mirror or one of its topics.
#[derive(Debug, thiserror::Error)]
pub enum ChangeError {
    /// The topic can't be created. Holds the message that a Kafka client would get.
    #[error("{0}")]
    TopicRefused(String),
    /// The topic's new configuration is invalid.
    #[error("{0}")]
    InvalidConfigs(InvalidConfigs),
    /// This broker is no longer the controller.
    #[error("the controller has changed")]
    NotController,
    /// The store of the cluster's metadata is full.
    #[error("the store of the cluster's metadata is full; make room")]
    MetadataFull,
    /// A concurrent change to the mirror or its topic was applied first.
    #[error("the mirror or its topic changed meanwhile")]
    Conflict,
    /// Shard 0 did not accept the change.
    #[error(transparent)]
    Shard(#[from] ShardError),
}

impl Host {
    /// Whether this broker is the controller.
    pub fn is_controller(&self) -> bool {
        self.0.controller.controller_tasks().is_ok() && !self.0.local_shards.is_cut_off()
    }

    /// Whether this cluster enforces ACLs.
    pub fn has_acls(&self) -> bool {
        self.0.access.authorizer.has_acls()
    }

    /// Whether any Kafka listener authenticates its clients.
    pub fn authenticates_clients(&self) -> bool {
        self.0.config.logins.http_requires_login
    }

    /// Returns the effective configuration of a topic without overrides.
    pub fn default_configs(&self) -> Configs {
        let (none, tunables) = (Configs::new(), self.0.configs.tunables());
        let rows = topic_configs::rows(&none, self.0.config.storage_class, &tunables);
        rows.filter_map(|row| Some((row.name.to_owned(), row.value?))).collect()
    }

    /// Applies changes to a mirror, and waits until the other brokers have received them.
    #[klamm_env::boxed]
    pub async fn change(&self, mirror: &str, changes: Vec<MirrorChange>) -> Result<(), ChangeError> {
        self.submit(changes.into_iter().map(|change| Command::Mirror(mirror.to_owned(), change)).collect())
            .await
    }

    /// Plans a topic like a client's, except that its configuration may name the owner of its export.
    fn plan_topic(&self, name: &str, partitions: i32, mut configs: Configs) -> Result<NewTopic, TopicError> {
        let owner = configs.remove_entry(EXPORT_OWNER);
        let mut new = self.0.controller.plan_topic(name, partitions, configs, self.0.config.storage_class)?;
        new.configs.extend(owner);
        Ok(new)
    }

    /// Checks that a topic could be created.
    pub fn check_topic_creatable(
        &self,
        name: &str,
        partitions: i32,
        configs: Configs,
    ) -> Result<(), ChangeError> {
        let new = self.plan_topic(name, partitions, configs);
        let free = new.and_then(|new| {
            self.0
                .controller
                .check_name_not_reserved(&new.name)
                .and(self.0.controller.check_name_available(&new.name))
        });
        free.map_err(|(_, message)| ChangeError::TopicRefused(message))
    }

    /// Creates a mirrored topic, which is read-only for clients.
    #[klamm_env::boxed]
    pub async fn create_topic(
        &self,
        mirror: &str,
        (name, source_id): (&str, [u8; 16]),
        partitions: i32,
        configs: Configs,
    ) -> Result<(), ChangeError> {
        let new = self.plan_topic(name, partitions, configs);
        let new = new.map_err(|(_, message)| ChangeError::TopicRefused(message))?;
        let topic = MirroredTopic { id: new.id, source_id, phase: MirrorPhase::Mirroring };
        self.change(mirror, vec![MirrorChange::Topic(name.to_owned(), topic)]).await?;
        self.0.controller.create_topic(new).await.map_err(|(_, message)| ChangeError::TopicRefused(message))
    }

    /// Adds partitions to a topic until it has `total`.
    #[klamm_env::boxed]
    pub async fn grow_topic(&self, topic: TopicId, total: i32) -> Result<(), ChangeError> {
        match self
            .0
            .controller
            .change_topic(topic, Command::AddPartitions { topic, total, assigned: None })
            .await
        {
            Ok(Reply::PartitionsAdded(_)) => Ok(()),
            Ok(other) => reply_to_result(other),
            Err(TopicChangeError::Refused((_, message))) => Err(ChangeError::TopicRefused(message)),
            Err(TopicChangeError::Shard(error)) => Err(error.into()),
        }
    }

    /// Returns the limit that would refuse a new topic, or the cap on retention that an existing one exceeds with this configuration.
    pub fn exceeded_limit(&self, name: &str, partitions: i32, configs: &Configs) -> Option<String> {
        let checked = match self.image().topic_named(name) {
            Some(topic) => self.0.limits.check_retention_cap(&topic.name, configs),
            None => {
                self.0.limits.admit_topic(&self.plan_topic(name, partitions, configs.clone()).ok()?).map(drop)
            }
        };
        checked.err().map(|error| error.to_string())
    }

    /// Changes a topic's configuration.
    #[klamm_env::boxed]
    pub async fn configure_topic(
        &self,
        topic: TopicId,
        changes: Vec<(String, ConfigChange)>,
    ) -> Result<(), ChangeError> {
        self.submit(vec![Command::AlterConfigs { topic, change: ConfigsChange::Incremental(changes) }]).await
    }

    /// Reserves enough offsets for in-memory partitions to reach the given end offsets. Other partitions need no reservation.
    #[klamm_env::boxed]
    pub async fn reserve_offsets(&self, ends: Vec<(PartitionId, Offset)>) -> Result<(), ChangeError> {
        let image = self.image();
        let insufficient = ends.into_iter().filter(|(id, end)| {
            image.partition(*id).is_some_and(|partition_state| partition_state.reserved_end < *end)
        });
        let reserve = |(partition, end): (PartitionId, Offset)| Command::ReserveOffsets {
            partition,
            end: end.saturating_add(OFFSETS_PER_RESERVATION),
        };
        self.submit(insufficient.map(reserve).collect()).await
    }

    /// Checkpoints shard 0, to trim from its journal the mirror settings that were replaced or removed. They may contain credentials.
    pub async fn erase_old_settings(&self, mirror: &str) {
        let is_erased = match self.0.local_shards.cluster() {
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

    async fn submit(&self, mut commands: Vec<Command>) -> Result<(), ChangeError> {
        if commands.is_empty() {
            return Ok(());
        }
        let cluster = self.0.local_shards.cluster().map_err(|_| ChangeError::NotController)?;
        while !commands.is_empty() {
            let chunk = commands.drain(..commands.len().min(COMMANDS_PER_SUBMIT_MAX)).collect();
            let replies = cluster.submit(chunk, Ack::Durable).await?;
            replies.into_iter().try_for_each(reply_to_result)?;
        }
        self.0.metadata.followers.await_propagation(cluster.durable()).await;
        Ok(())
    }
}

fn reply_to_result(reply: Reply) -> Result<(), ChangeError> {
    match reply {
        Reply::Done | Reply::Mirrored(true) | Reply::Configured(Ok(())) => Ok(()),
        Reply::Configured(Err(ConfigError::Invalid(error))) => Err(ChangeError::InvalidConfigs(error)),
        Reply::Full => Err(ChangeError::MetadataFull),
        _ => Err(ChangeError::Conflict),
    }
}
