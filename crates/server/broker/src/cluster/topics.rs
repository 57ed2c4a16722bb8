//! Creating and deleting topics, for the handlers and for auto-creation.

use std::sync::Arc;

use klamm_cluster::{
    Command, CreateError, NewTopic, Reply,
    topic_config::{self, Configs},
};
use klamm_model::{BrokerId, StorageClass, TopicId, TopicName};
use klamm_protocol::ErrorCode;

use crate::{ControllerService, MetadataService, config::topic_configs, offsets_topic, request::errors};

/// The reason why a topic was not created or deleted: Kafka's error code and a message for the user.
pub(crate) type TopicError = (ErrorCode, String);

/// The maximum number of partitions of one topic. The response must fit in a frame, and the record in a journal entry.
pub(crate) const PARTITIONS_MAX: i32 = 100_000;

pub(crate) const MAY_BE_CREATED: &str = "the topic may have been created";

fn create_error(name: &TopicName, error: &CreateError) -> TopicError {
    match error {
        CreateError::Exists => (ErrorCode::TOPIC_ALREADY_EXISTS, format!("Topic '{name}' already exists.")),
        CreateError::Collides(other) => (
            ErrorCode::INVALID_TOPIC_EXCEPTION,
            format!("Topic '{name}' collides with existing topic: {other}"),
        ),
        CreateError::SourceChanged => {
            (ErrorCode::REQUEST_TIMED_OUT, "the topic to fork changed meanwhile; try again".to_owned())
        }
        CreateError::NoStore(class) => {
            let class = class.name();
            let reason = format!("storage class {class} is not available: store.log names no such store");
            (ErrorCode::INVALID_CONFIG, reason)
        }
    }
}

/// Returns the error for a manual assignment that gives a partition `actual` replicas, while the others have `expected`.
pub(crate) fn inconsistent_replica_list(actual: usize, expected: usize) -> TopicError {
    let reason = format!(
        "The manual partition assignment includes a partition with {actual} replica(s), but this is not consistent with previous \
         partitions, which have {expected} replica(s)."
    );
    (ErrorCode::INVALID_REPLICA_ASSIGNMENT, reason)
}

/// Converts shard 0's reply to a topic creation into a result.
pub(crate) fn create_reply_to_result(name: &TopicName, reply: Reply) -> Result<(), TopicError> {
    match reply {
        Reply::Created(Ok(())) => Ok(()),
        Reply::Created(Err(error)) => Err(create_error(name, &error)),
        _ => Err((ErrorCode::KAFKA_STORAGE_ERROR, "the disk is full".to_owned())),
    }
}

impl ControllerService {
    /// Validates a new topic's name, partition count and configurations, and assigns its id. Does not check for conflicts with existing
    /// topics. `class` is the default storage class.
    pub(crate) fn plan_topic(
        &self,
        name: &str,
        partitions: i32,
        configs: Configs,
        class: StorageClass,
    ) -> Result<NewTopic, TopicError> {
        let name = TopicName::parse(name).map_err(|error| {
            (ErrorCode::INVALID_TOPIC_EXCEPTION, errors::invalid_name_message(name, &error))
        })?;
        let partitions =
            if partitions == -1 { self.configs.tunables().partitions_default } else { partitions };
        if partitions < 1 {
            let reason = "Number of partitions was set to an invalid non-positive value.".to_owned();
            return Err((ErrorCode::INVALID_PARTITIONS, reason));
        }
        if partitions > PARTITIONS_MAX {
            let reason = format!("a topic can have at most {PARTITIONS_MAX} partitions");
            return Err((ErrorCode::INVALID_PARTITIONS, reason));
        }
        let configs =
            topic_config::check(&configs).map_err(|error| (ErrorCode::INVALID_CONFIG, error.to_string()))?;
        let class = topic_configs::storage_class(&configs, class);
        let id = TopicId(self.env.entropy.bytes16());
        Ok(NewTopic { name, id, partitions, class, configs })
    }

    /// Checks that enough brokers are registered for this replication factor. -1 means the default factor.
    pub(crate) fn check_replication_factor(&self, factor: i16) -> Result<(), TopicError> {
        let refuse = |reason: String| Err((ErrorCode::INVALID_REPLICATION_FACTOR, reason));
        let registered = self.metadata.registered_brokers();
        match if factor == -1 { self.configs.tunables().replication_factor_default } else { factor } {
            factor if factor >= 1 && factor as usize <= registered.len() => Ok(()),
            factor if factor < 1 => {
                refuse("Replication factor must be larger than 0, or -1 to use the default value.".to_owned())
            }
            factor => refuse(format!(
                "Unable to replicate the partition {factor} time(s): The target replication factor of {factor} \
                 cannot be reached because only {} broker(s) are registered.",
                registered.len()
            )),
        }
    }

    /// Checks the manual replica lists of new partitions, each with its partition's index: each must be valid and name a live broker, and
    /// all must have the same length.
    pub(crate) fn check_assignments<'a>(
        &self,
        lists: impl Iterator<Item = (i32, &'a [i32])>,
    ) -> Result<(), TopicError> {
        let (image, mut first_length) = (self.local_shards.image.load(), None);
        let is_live =
            |id: &BrokerId| *id == self.config.id || image.broker(*id).is_some_and(|broker| broker.is_live());
        for (index, list) in lists {
            self.check_assignment(list)?;
            let expected = *first_length.get_or_insert(list.len());
            if list.len() != expected {
                return Err(inconsistent_replica_list(list.len(), expected));
            }
            if !list.iter().any(is_live) {
                let reason = format!(
                    "All brokers specified in the manual partition assignment for partition {index} are fenced or in controlled shutdown."
                );
                return Err((ErrorCode::INVALID_REPLICA_ASSIGNMENT, reason));
            }
        }
        Ok(())
    }

    /// Checks a partition's manual replica list: it must be non-empty, and name distinct, registered brokers. Nothing more is required,
    /// because the stores replicate, and any live broker can lead.
    pub(crate) fn check_assignment(&self, brokers: &[i32]) -> Result<(), TopicError> {
        let refuse = |reason: String| {
            let reason = format!("The manual partition assignment includes {reason}");
            Err((ErrorCode::INVALID_REPLICA_ASSIGNMENT, reason))
        };
        let registered = self.metadata.registered_brokers();
        if let Some(unknown) = brokers.iter().find(|broker| !registered.contains(broker)) {
            return refuse(format!("broker {unknown}, but no such broker is registered."));
        }
        match brokers.len() {
            0 => refuse("an empty replica list.".to_owned()),
            _ => match brokers.iter().enumerate().find(|(index, id)| brokers[..*index].contains(id)) {
                None => Ok(()),
                Some((_, duplicate)) => refuse(format!("the broker {duplicate} more than once.")),
            },
        }
    }

    /// Rejects the names of Kafka's internal topics and of the audit topic. A restore of a whole cluster skips this check, because its
    /// archive may have a stored topic with such a name.
    pub(crate) fn check_name_not_reserved(&self, name: &TopicName) -> Result<(), TopicError> {
        if !offsets_topic::is_reserved(name.as_str()) && self.audit.queue.topic() != Some(name) {
            return Ok(());
        }
        Err(match offsets_topic::topic_named(&self.local_shards.image.load(), name.as_str()) {
            Some(_) => create_error(name, &CreateError::Exists),
            None => (ErrorCode::INVALID_REQUEST, format!("Creation of internal topic {name} is prohibited.")),
        })
    }

    /// Checks that the name is currently free. Another client may still take it before this one creates the topic.
    pub(crate) fn check_name_available(&self, name: &TopicName) -> Result<(), TopicError> {
        self.local_shards.image.load().check_name(name).map_err(|error| create_error(name, &error))
    }

    /// Creates a topic. When this returns, its partitions accept batches.
    pub(crate) async fn create_topic(self: &Arc<Self>, new: NewTopic) -> Result<(), TopicError> {
        let (name, id) = (new.name.clone(), new.id);
        self.add_missing_pool_shards(new.pool()).await.map_err(|_| errors::timed_out(MAY_BE_CREATED))?;
        let reply = self.change_topic(id, Command::CreateTopic(new)).await;
        create_reply_to_result(&name, reply.map_err(|error| error.or_timed_out(MAY_BE_CREATED))?)
    }

    /// Deletes a topic and its data.
    pub(crate) async fn delete_topic(self: &Arc<Self>, id: TopicId) -> Result<(), TopicError> {
        offsets_topic::require_stored_topic(id, "deleted")?;
        let failed = |_| errors::timed_out("the topic may have been deleted");
        match self.change_topic(id, Command::DeleteTopic(id)).await.map_err(failed)? {
            Reply::Deleted(true) => Ok(()),
            Reply::Full => Err((ErrorCode::KAFKA_STORAGE_ERROR, "the disk is full".to_owned())),
            // Another client deleted the topic first. Kafka returns this error even if the request identified the topic by name.
            _ => Err((ErrorCode::UNKNOWN_TOPIC_ID, errors::UNKNOWN_TOPIC_ID_MESSAGE.to_owned())),
        }
    }
}

impl MetadataService {
    /// Returns the ids of all registered brokers. As in Kafka, fenced ones count, so that topics can be created during a rolling restart.
    pub(crate) fn registered_brokers(&self) -> Vec<BrokerId> {
        let ids: Vec<_> =
            self.local_shards.image.load().brokers().map(|broker| broker.registration.id).collect();
        if ids.is_empty() { vec![self.config.id] } else { ids }
    }
}
