//! Changes the configurations of topics, brokers and groups, for AlterConfigs and IncrementalAlterConfigs. The handlers validate a
//! request's format. The cluster's state machine applies the change and validates the result.

use std::{
    collections::{BTreeSet, HashSet},
    sync::Arc,
};

use klamm_cluster::{
    BrokerStatus, Command, ConfigChange, ConfigError, ConfigOwner, ConfigsChange, Reply, Topic,
    topic_config::{Configs, EXPORT_OWNER, ICEBERG_MODE},
};
use klamm_model::{BrokerId, TopicName};
use klamm_protocol::{ErrorCode, Str, Uuid};

use crate::{
    AdminService,
    auth::authorizer::{Operation, Resource},
    cluster::mover,
    concurrent::Concurrent,
    config::entries::{BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP, Refusal, TOPIC},
    config::{dead_letter_owner, export_owner, topic_configs::reject_internal_keys},
    iceberg::RequestedTables,
    observability::{audit, loggers, telemetry},
    request::{context::Routed, errors, occurrences::Occurrences},
};

/// The change that a request specifies for one resource.
pub(crate) enum Change {
    /// Change a topic's configurations.
    Topic(Arc<Topic>, ConfigsChange),
    /// Change the configurations of brokers, of a group, or of a client metrics subscription.
    Owner(ConfigOwner, ConfigsChange),
    /// Change this broker's log levels.
    Loggers(Vec<loggers::Change>),
    /// Start (true) or stop (false) draining a broker, which hands its partitions and groups to other brokers.
    Drain(BrokerId, bool),
}

/// The resource whose configuration a request changes.
pub(crate) enum ConfigResource {
    Topic(Arc<Topic>),
    Owner(ConfigOwner),
    Group,
    Loggers,
}

/// A pseudo-configuration of a broker. It is not stored as a configuration: setting it changes the broker's status.
pub(crate) const DRAIN_CONFIG_KEY: &str = "klamm.broker.drain";

/// Converts each resource of a request into a change. A resource that the request names twice is rejected.
pub(crate) fn changes<R>(
    resources: &[R],
    name: impl Fn(&R) -> (i8, String),
    change: impl Fn(&R) -> Result<Change, Refusal>,
) -> Vec<Result<Change, Refusal>> {
    let occurrences = Occurrences::of(resources.iter().map(&name));
    let to_change = |resource| match occurrences.is_repeated(&name(resource)) {
        true => Err((ErrorCode::INVALID_REQUEST, "Each resource must appear at most once.".to_owned())),
        false => change(resource),
    };
    resources.iter().map(to_change).collect()
}

/// Applies the changes in order. Returns the error code and message of each.
pub(crate) async fn apply_all(
    incoming: &Routed<'_, AdminService>,
    changes: Vec<Result<Change, Refusal>>,
    validate_only: bool,
) -> Vec<(ErrorCode, Option<Str<'static>>)> {
    let (service, mut results) = (incoming.service, Concurrent::new());
    let (mut tables, mut changes_topics) = (RequestedTables::default(), false);
    for change in changes {
        if let Ok(Change::Topic(topic, change)) = &change {
            changes_topics = !validate_only;
            let after = service.local_shards.image.load().topic_configs_after(topic.id, change);
            if after
                .is_ok_and(|(after, _)| tables.may_conflict(&service.metadata, topic.name.as_str(), &after))
            {
                results.wait_for_earlier().await;
            }
        }
        results.add(Box::pin(apply(incoming, change, validate_only))).await;
    }
    let results = results.finish().await;
    if let Some(cluster) =
        service.local_shards.cluster().ok().filter(|_| changes_topics && results.iter().any(Result::is_ok))
    {
        // A storage class may have changed. If placing the partitions fails here, the mover does it later.
        let _ = mover::choose_move_targets(&cluster, &service.local_shards.image).await;
        service.controller.wake_controller_tasks();
        service.metadata.followers.await_propagation(cluster.durable()).await;
    }
    let to_response = |result: Result<(), Refusal>| {
        result.err().map_or((ErrorCode::NONE, None), |(code, reason)| (code, Some(reason.into())))
    };
    results.into_iter().map(to_response).collect()
}

async fn apply(
    incoming: &Routed<'_, AdminService>,
    change: Result<Change, Refusal>,
    validate_only: bool,
) -> Result<(), Refusal> {
    match change? {
        Change::Topic(topic, change) => alter_topic(incoming, &topic, change, validate_only).await,
        Change::Drain(..) | Change::Loggers(_) | Change::Owner(..) if validate_only => Ok(()),
        Change::Owner(owner, change) => alter_owner_configs(incoming, owner, change).await,
        Change::Loggers(changes) => {
            audit::log_levels_changed(incoming, &changes);
            incoming.service.configs.loggers.change(changes);
            Ok(())
        }
        Change::Drain(broker, drains) => set_broker_draining(incoming, broker, drains).await,
    }
}

/// Rejects duplicate keys and missing values. Each item is a key, and a flag that is true if the key needs a value but has none.
pub(crate) fn check_keys<'a>(keys: impl Iterator<Item = (&'a str, bool)> + Clone) -> Result<(), Refusal> {
    let refuse = |reason: String| Err((ErrorCode::INVALID_REQUEST, reason));
    let mut seen = HashSet::new();
    if !keys.clone().all(|(name, _)| seen.insert(name)) {
        return refuse("Error due to duplicate config keys".to_owned());
    }
    let valueless: Vec<String> =
        keys.filter(|(_, valueless)| *valueless).map(|(name, _)| name.escape_debug().to_string()).collect();
    if valueless.is_empty() {
        return Ok(());
    }
    refuse(format!("Null value not supported for : {}", valueless.join(", ")))
}

/// Resolves a request's resource type and name, and checks that the principal may alter the resource's configuration.
pub(crate) fn target(
    incoming: &Routed<'_, AdminService>,
    kind: i8,
    name: &str,
) -> Result<ConfigResource, Refusal> {
    let error_for = |code: ErrorCode| Err((code, code.text().to_owned()));
    let service = &incoming.service;
    match kind {
        TOPIC if !incoming.authorize(Operation::AlterConfigs, Resource::Topic(name)) => {
            error_for(ErrorCode::TOPIC_AUTHORIZATION_FAILED)
        }
        TOPIC if name.is_empty() => {
            Err((ErrorCode::INVALID_REQUEST, "Default topic resources are not allowed.".to_owned()))
        }
        TOPIC => {
            TopicName::parse(name).map_err(|error| {
                (ErrorCode::INVALID_TOPIC_EXCEPTION, errors::invalid_name_message(name, &error))
            })?;
            let unknown = |code| (code, format!("The topic '{name}' does not exist."));
            service.metadata.topic(name, Uuid::ZERO).map(ConfigResource::Topic).map_err(unknown)
        }
        BROKER | BROKER_LOGGER if !incoming.authorize(Operation::AlterConfigs, Resource::Cluster) => {
            error_for(ErrorCode::CLUSTER_AUTHORIZATION_FAILED)
        }
        BROKER if name.is_empty() => Ok(ConfigResource::Owner(ConfigOwner::Brokers)),
        BROKER => {
            let registered =
                name.parse().ok().filter(|id| service.local_shards.image.load().broker(*id).is_some());
            match registered {
                Some(id) => Ok(ConfigResource::Owner(ConfigOwner::Broker(id))),
                None => service
                    .require_own_broker_id("Node", name, "")
                    .map(|()| ConfigResource::Owner(ConfigOwner::Broker(service.config.id))),
            }
        }
        CLIENT_METRICS if !incoming.authorize(Operation::AlterConfigs, Resource::Cluster) => {
            error_for(ErrorCode::CLUSTER_AUTHORIZATION_FAILED)
        }
        CLIENT_METRICS if name.is_empty() => {
            Err((ErrorCode::INVALID_REQUEST, "Subscription name can't be empty".to_owned()))
        }
        CLIENT_METRICS => Ok(ConfigResource::Owner(ConfigOwner::ClientMetrics(name.to_owned()))),
        GROUP if !incoming.authorize(Operation::AlterConfigs, Resource::Group(name)) => {
            error_for(ErrorCode::GROUP_AUTHORIZATION_FAILED)
        }
        GROUP => Ok(ConfigResource::Group),
        BROKER_LOGGER => service.require_own_broker_id("Node", name, "").map(|()| ConfigResource::Loggers),
        other => Err((ErrorCode::INVALID_REQUEST, format!("Unknown resource type {other}"))),
    }
}

/// Validates the value of a key for brokers, or for a client metrics subscription.
pub(crate) fn check_value(
    incoming: &Routed<'_, AdminService>,
    owner: &ConfigOwner,
    name: &str,
    value: &str,
) -> Result<(), Refusal> {
    if let ConfigOwner::ClientMetrics(_) = owner {
        return telemetry::check(name, value);
    }
    (incoming.service.config.check_change)(name, value).map_err(|reason| (ErrorCode::INVALID_REQUEST, reason))
}

/// Builds the change of a client metrics subscription or of brokers. It refuses a change after which an override of brokers would newly
/// conflict with another key. The static configuration of other brokers is not known here, so this broker's is used in its place.
pub(crate) fn validated_owner_change(
    incoming: &Routed<'_, AdminService>,
    owner: ConfigOwner,
    change: ConfigsChange,
) -> Result<Change, Refusal> {
    let service = &incoming.service;
    let image = service.local_shards.image.load();
    let after = image
        .configs_after(&owner, &change)
        .map_err(|error| (ErrorCode::INVALID_CONFIG, error.to_string()))?;
    // An override that is rejected already, for example since a restart with other settings, must not block unrelated changes.
    let check = |before: (&Configs, &Configs), after: (&Configs, &Configs)| -> Result<(), Refusal> {
        let known = service.configs.rejected_overrides(before.0, before.1);
        let mut rejected = service.configs.rejected_overrides(after.0, after.1);
        rejected.retain(|new| !known.iter().any(|old| old.name == new.name && old.value == new.value));
        rejected.into_iter().next().map_or(Ok(()), |new| Err((ErrorCode::INVALID_REQUEST, new.reason)))
    };
    let cluster_wide = image.configs_of(&ConfigOwner::Brokers);
    match &owner {
        ConfigOwner::Broker(_) => check((&cluster_wide, &image.configs_of(&owner)), (&cluster_wide, &after))?,
        ConfigOwner::Brokers => {
            let per_broker =
                image.brokers().map(|broker| image.configs_of(&ConfigOwner::Broker(broker.registration.id)));
            // The empty set stands for every broker without overrides of its own, including those that join later.
            let distinct: BTreeSet<Arc<Configs>> = per_broker.chain([Arc::default()]).collect();
            distinct.iter().try_for_each(|own| check((&cluster_wide, own), (&after, own)))?;
        }
        ConfigOwner::Group(_) | ConfigOwner::ClientMetrics(_) | ConfigOwner::Features => {}
    }
    Ok(Change::Owner(owner, change))
}

/// Builds the change of a group's configuration, after validating the configuration that would result.
pub(crate) fn validated_group_change(
    incoming: &Routed<'_, AdminService>,
    group: &str,
    change: ConfigsChange,
) -> Result<Change, Refusal> {
    let change = incoming.service.configs.check_group_config_change(group, change)?;
    let owner = ConfigOwner::Group(group.to_owned());
    let image = incoming.service.local_shards.image.load();
    let after = image
        .configs_after(&owner, &change)
        .map_err(|error| (ErrorCode::INVALID_CONFIG, error.to_string()))?;
    let change = dead_letter_owner::authorize_and_record_owner(
        incoming,
        group,
        change,
        &image.configs_of(&owner),
        &after,
    )?;
    Ok(Change::Owner(owner, change))
}

/// Parses a request to start or stop draining a broker. Returns None if the resource is not a broker, or if this broker is standalone.
pub(crate) fn parse_drain(
    incoming: &Routed<'_, AdminService>,
    kind: i8,
    name: &str,
    value: Option<&str>,
) -> Option<Result<Change, Refusal>> {
    if kind != BROKER || incoming.service.local_shards.peers().is_none() {
        return None;
    }
    if !incoming.authorize(Operation::AlterConfigs, Resource::Cluster) {
        let code = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
        return Some(Err((code, code.text().to_owned())));
    }
    let (id, drains) = (name.parse(), value.unwrap_or("false").parse());
    Some(match (id, drains) {
        (Ok(id), Ok(drains)) => Ok(Change::Drain(id, drains)),
        _ => Err((ErrorCode::INVALID_CONFIG, format!("{DRAIN_CONFIG_KEY} of a broker is true or false"))),
    })
}

async fn set_broker_draining(
    incoming: &Routed<'_, AdminService>,
    id: BrokerId,
    drains: bool,
) -> Result<(), Refusal> {
    let local_shards = &incoming.service.local_shards;
    let image = local_shards.image.load();
    let Some(broker) = image.broker(id).filter(|broker| broker.is_live()) else {
        return Err((ErrorCode::BROKER_NOT_AVAILABLE, format!("broker {id} is not live")));
    };
    let status = if drains { BrokerStatus::Leaving } else { BrokerStatus::Live };
    let incarnation = broker.registration.incarnation;
    let failed = |error| (errors::shard_error_code(&error), "try again".to_owned());
    let cluster = local_shards.cluster().map_err(failed)?;
    let Reply::Done =
        cluster.submit_one(Command::SetBrokerStatus { id, incarnation, status }).await.map_err(failed)?
    else {
        return Err((ErrorCode::KAFKA_STORAGE_ERROR, "the disk is full".to_owned()));
    };
    audit::drain_changed(incoming, id, drains);
    Ok(())
}

async fn alter_owner_configs(
    incoming: &Routed<'_, AdminService>,
    owner: ConfigOwner,
    change: ConfigsChange,
) -> Result<(), Refusal> {
    let service = &incoming.service;
    let failed = |error| (errors::shard_error_code(&error), "it may have been changed; try again".to_owned());
    let cluster = service.local_shards.cluster().map_err(failed)?;
    let before = service.local_shards.image.load().configs_of(&owner);
    if let (ConfigOwner::Group(_), Ok(after)) =
        (&owner, service.local_shards.image.load().configs_after(&owner, &change))
    {
        service
            .limits
            .admit_group_configs(&owner, &after)
            .map_err(|error| service.limits.refuse_state(&error))?;
    }
    match cluster.submit_one(Command::Configure { owner: owner.clone(), change }).await.map_err(failed)? {
        Reply::Configured(Ok(())) => {
            match &owner {
                ConfigOwner::Group(group) => audit::group_configs_changed(incoming, group, &before),
                _ => audit::broker_configs_changed(incoming, &owner),
            }
            service.metadata.followers.await_propagation(cluster.durable()).await;
            Ok(())
        }
        Reply::Configured(Err(ConfigError::Invalid(error))) => {
            Err((ErrorCode::INVALID_CONFIG, error.to_string()))
        }
        _ => Err((ErrorCode::KAFKA_STORAGE_ERROR, "the disk is full".to_owned())),
    }
}

/// Checks what a change of a topic's configuration starts or costs. Returns the change with the owner of a new export.
fn admit_topic_change(
    incoming: &Routed<'_, AdminService>,
    topic: &Topic,
    mut change: ConfigsChange,
) -> Result<ConfigsChange, Refusal> {
    let names: Vec<&String> = match &change {
        ConfigsChange::Replace(configs) => configs.keys().collect(),
        ConfigsChange::Incremental(changes) => changes.iter().map(|(name, _)| name).collect(),
    };
    reject_internal_keys(names.iter().copied())?;
    let (service, names_mode) = (&incoming.service, names.iter().any(|name| *name == ICEBERG_MODE));
    // The state machine reports an invalid change.
    let Ok((after, class)) = service.local_shards.image.load().topic_configs_after(topic.id, &change) else {
        return Ok(change);
    };
    if !crate::iceberg::is_exported(&topic.configs) {
        service.metadata.require_export_support(&after)?;
    }
    service.metadata.require_free_table_name(topic.name.as_str(), &after)?;
    service
        .limits
        .admit_topic_configs(topic, &after, class)
        .map_err(|error| service.limits.refuse_state(&error))?;
    if let Some(owner) =
        export_owner::after_change(incoming, topic.name.as_str(), &topic.configs, &after, names_mode)?
    {
        match &mut change {
            ConfigsChange::Replace(configs) => drop(configs.insert(EXPORT_OWNER.to_owned(), owner)),
            ConfigsChange::Incremental(changes) => {
                changes.push((EXPORT_OWNER.to_owned(), ConfigChange::Set(owner)))
            }
        }
    }
    Ok(change)
}

async fn alter_topic(
    incoming: &Routed<'_, AdminService>,
    topic: &Topic,
    change: ConfigsChange,
    validate_only: bool,
) -> Result<(), Refusal> {
    crate::offsets_topic::require_stored_topic(topic.id, "configured")?;
    let service = &incoming.service;
    if let Err(refusal) = service.metadata.require_not_mirrored(topic)
        && let Ok((after, _)) = service.local_shards.image.load().topic_configs_after(topic.id, &change)
    {
        // Reject changes to Kafka's keys on a mirrored topic, because the mirror would undo them.
        let is_kafka_key = |(name, _): &(&String, &String)| !name.starts_with("klamm.");
        if !after.iter().filter(is_kafka_key).eq(topic.configs.iter().filter(is_kafka_key)) {
            return Err(refusal);
        }
    }
    let change = admit_topic_change(incoming, topic, change)?;
    let result = if validate_only {
        service.local_shards.image.load().topic_configs_after(topic.id, &change).map(drop)
    } else {
        let failed =
            |error| (errors::shard_error_code(&error), "it may have been changed; try again".to_owned());
        let cluster = service.local_shards.cluster().map_err(failed)?;
        match cluster.submit_one(Command::AlterConfigs { topic: topic.id, change }).await.map_err(failed)? {
            Reply::Configured(result) => result.inspect(|()| audit::topic_configs_changed(incoming, topic)),
            _ => return Err((ErrorCode::KAFKA_STORAGE_ERROR, "the disk is full".to_owned())),
        }
    };
    result.map_err(|error| match error {
        ConfigError::Invalid(error) => (ErrorCode::INVALID_CONFIG, error.to_string()),
        ConfigError::UnknownTopic => {
            (ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, format!("The topic '{}' does not exist.", topic.name))
        }
    })
}
