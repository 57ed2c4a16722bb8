//! The controller's part in a restore. It checks the cluster, marks it as restoring, and creates the topics. Finally it restores users,
//! ACLs and quotas in the same submission that clears the mark.

use std::collections::BTreeSet;

use klamm_api::backup::{self as api, Failure};
use klamm_cluster::{
    Cluster, Command, ConfigChange, ConfigOwner, ConfigsChange, NewTopic, OFFSETS_PER_RESERVATION, Reply,
    SecurityChange,
    topic_config::{Configs, EXPORT_OWNER, INTERNAL_KEYS, RETENTION_PAUSE, STORAGE_CLASS},
};
use klamm_model::{PartitionId, ProducerId, StorageClass, TopicId};
use klamm_protocol::ErrorCode;
use klamm_shard::Ack;

use super::{
    Caller,
    catalog::{cluster_id, retention_configs},
    registry, store_full_failure, tables, topic_id,
};
use crate::{
    BackupService, Operation, Resource, config::group_keys::DEAD_LETTER_OWNER_KEY, observability::telemetry,
};

/// The maximum number of security changes in one record.
const SECURITY_CHANGES_PER_RECORD_MAX: usize = 1000;
/// The maximum next producer id of a backup. It keeps ids within the range that every client's number type represents exactly.
const PRODUCER_ID_MAX: ProducerId = 1 << 52;
/// The maximum length of a backup id, in bytes.
const BACKUP_ID_BYTES_MAX: usize = 64;

pub(super) async fn begin(
    caller: &Caller,
    request: api::BeginRestore,
) -> Result<api::RestoreWarnings, Failure> {
    let service = &caller.service;
    service
        .local_shards
        .cluster()
        .map_err(Failure::retriable)?
        .prove_ownership()
        .await
        .map_err(Failure::retriable)?;
    check_permissions(caller, &request)?;
    check_backup_contents(service, &request)?;
    let image = service.local_shards.image.load();
    let is_resumed = image.restoring_backup() == Some(request.backup.as_str());
    if is_resumed {
        check_retention_unchanged(service, &image, &request.catalog)?;
    } else {
        check_cluster_empty(service, &image, &request.catalog)?;
        if request.has_registry && registry::is_registry_used(&image) {
            return Err(cluster_not_empty_failure("used its schema registry"));
        }
    }
    if !request.sql_entries.is_empty() {
        let store = tables::store(service)?;
        if !is_resumed && !store.list(tables::CATALOG_FOLDER).await.map_err(Failure::fatal)?.is_empty() {
            return Err(cluster_not_empty_failure("SQL tables or views in its sql.store"));
        }
    }
    let (configure, notes) = dynamic_config_commands(service, &image, &request.catalog);
    if request.validate_only {
        return Ok(api::RestoreWarnings::default());
    }

    submit(service, vec![Command::set_restoring(Some(&request.backup))]).await?;
    if !is_resumed && any_non_audit_topic(service, &service.local_shards.image.load()).is_some() {
        submit(service, vec![Command::set_restoring(None)]).await?;
        return Err(cluster_not_empty_failure("a topic that a client has just created"));
    }
    if !is_resumed && request.has_registry && registry::is_registry_used(&service.local_shards.image.load()) {
        submit(service, vec![Command::set_restoring(None)]).await?;
        return Err(cluster_not_empty_failure("a schema that a client has just registered"));
    }
    caller.audit("restore begun", &request.backup);
    submit(service, configure).await?;
    advance_next_producer_id(service, request.catalog.next_producer_id).await?;
    Ok(api::RestoreWarnings { notes })
}

/// Checks up front all permissions that the later calls need, so that the restore is not denied halfway.
fn check_permissions(caller: &Caller, request: &api::BeginRestore) -> Result<(), Failure> {
    for operation in [Operation::Alter, Operation::AlterConfigs, Operation::Create] {
        caller.require(operation, Resource::Cluster)?;
    }
    for topic in request
        .catalog
        .topics
        .iter()
        .filter(|topic| caller.service.audit.audit_topic() != Some(topic.name.as_str()))
    {
        caller.require(Operation::Write, Resource::Topic(&topic.name))?;
    }
    for entry in &request.sql_entries {
        caller.require(Operation::Write, Resource::Topic(tables::table_name_in_path(entry)?))?;
    }
    for configured in &request.catalog.group_configs {
        caller.require(Operation::Read, Resource::Group(&configured.group))?;
    }
    request.groups.iter().try_for_each(|group| caller.require(Operation::Read, Resource::Group(group)))
}

fn check_backup_contents(service: &BackupService, request: &api::BeginRestore) -> Result<(), Failure> {
    let is_plain = request.backup.bytes().all(|byte| byte.is_ascii_graphic());
    if !is_plain || !(1..=BACKUP_ID_BYTES_MAX).contains(&request.backup.len()) {
        return Err(Failure::fatal("the backup's id is malformed"));
    }
    if request.catalog.next_producer_id > PRODUCER_ID_MAX {
        return Err(Failure::fatal("the backup's producer ids are out of range"));
    }
    check_part_size(service, request.part_bytes_max)?;
    let has_acls = decode_security_changes(&request.catalog.security)?
        .iter()
        .any(|change| matches!(change, SecurityChange::AddAcl(_)));
    if has_acls && !service.access.authorizer.has_acls() && !service.config.logins.is_open_on_purpose {
        return Err(Failure::fatal(
            "the backup has ACLs, and this cluster would serve its records to everybody; start the brokers with a listener that \
             authenticates clients, or with authorization=none if that is meant",
        ));
    }
    for topic in &request.catalog.topics {
        plan_restored_topic(service, topic)?;
    }
    if let Some(topic) =
        request.catalog.topics.iter().find(|topic| service.audit.audit_topic() == Some(topic.name.as_str()))
    {
        return Err(Failure::fatal(format!(
            "the backup has the topic {}, which is this cluster's audit topic; restore into a new cluster without \
             audit.topic, and set that key afterwards",
            topic.name
        )));
    }
    decode_security_changes(&request.catalog.security).map(drop)
}

pub(super) fn check_part_size(service: &BackupService, part_bytes_max: u64) -> Result<(), Failure> {
    let needed = part_bytes_max.saturating_add(1 << 20).max(2 * api::PAYLOAD_BYTES_MAX as u64);
    if (service.config.request_bytes_max as u64) < needed {
        return Err(Failure::fatal(format!("a restore needs socket.request.max.bytes of {needed} or more")));
    }
    Ok(())
}

fn check_cluster_empty(
    service: &BackupService,
    image: &Cluster,
    catalog: &api::Catalog,
) -> Result<(), Failure> {
    if let Some(other) = image.restoring_backup() {
        return Err(Failure::fatal(format!(
            "the restore of backup {other} into this cluster is unfinished; finish it with --backup {other}, or \
             restore into a new cluster"
        )));
    }
    // Rejected even if the restored topics have since been deleted: segments may still hold batches under the same topic ids.
    if let Some(earlier) = image.restored_backup() {
        return Err(cluster_not_empty_failure(&format!("been restored from backup {earlier} completely")));
    }
    if cluster_id(image) == catalog.cluster_id {
        return Err(Failure::fatal("the backup is of this very cluster; restore into a new one"));
    }
    any_non_audit_topic(service, image)
        .map_or(Ok(()), |topic| Err(cluster_not_empty_failure(&format!("the topic {topic}"))))
}

/// Returns the name of any topic except the audit topic, which a new cluster creates by itself.
fn any_non_audit_topic<'a>(service: &BackupService, image: &'a Cluster) -> Option<&'a str> {
    image.topics().map(|topic| topic.name.as_str()).find(|name| service.audit.audit_topic() != Some(*name))
}

/// Rejects a resumed restore whose retention differs from the earlier run's. The topics that run created keep their retention, which may
/// already have deleted records.
fn check_retention_unchanged(
    service: &BackupService,
    image: &Cluster,
    catalog: &api::Catalog,
) -> Result<(), Failure> {
    for topic in &catalog.topics {
        let Some(existing) = image.topic(topic_id(&topic.id)?) else { continue };
        let effective = retention_configs(&service.configs.tunables().log.with(&existing.configs));
        if let Some((key, value)) =
            topic.retention.iter().find(|(key, value)| effective.get(*key) != Some(value))
        {
            return Err(Failure::fatal(format!(
                "an earlier run created topic {} without {key}={value}; repeat that run's choice of --no-retention, or \
                 restore into a new cluster",
                topic.name
            )));
        }
    }
    Ok(())
}

fn cluster_not_empty_failure(what: &str) -> Failure {
    Failure::fatal(format!("the cluster is not empty: it has {what}; restore into a new cluster"))
}

/// Returns the commands that restore the dynamic configurations that are valid in this cluster, and a note for each skipped one.
fn dynamic_config_commands(
    service: &BackupService,
    image: &Cluster,
    catalog: &api::Catalog,
) -> (Vec<Command>, Vec<String>) {
    let brokers = image.brokers().count().max(1);
    let rejected = service.configs.rejected_overrides(&catalog.broker_configs, &Configs::new());
    let check = |owner: &ConfigOwner, name: &str, value: &str| -> Result<(), String> {
        if *owner != ConfigOwner::Brokers {
            return telemetry::check(name, value).map_err(|(_, reason)| reason);
        }
        if name == "default.replication.factor" && value.parse::<usize>().is_ok_and(|factor| factor > brokers)
        {
            return Err("this cluster has too few brokers".to_owned());
        }
        (service.config.check_change)(name, value)?;
        rejected
            .iter()
            .find(|other| other.name == name)
            .map_or(Ok(()), |conflict| Err(conflict.reason.clone()))
    };
    let mut owners: Vec<(ConfigOwner, &Configs)> = vec![(ConfigOwner::Brokers, &catalog.broker_configs)];
    for subscription in &catalog.subscriptions {
        owners.push((ConfigOwner::ClientMetrics(subscription.name.clone()), &subscription.configs));
    }
    let (mut commands, mut notes) = (Vec::new(), Vec::new());
    for (owner, configs) in owners {
        let mut changes = Vec::new();
        for (name, value) in configs {
            match check(&owner, name, value) {
                Ok(()) => changes.push((name.clone(), ConfigChange::Set(value.clone()))),
                Err(reason) => notes.push(format!("{name}={value} is not restored: {reason}")),
            }
        }
        commands.push(Command::Configure { owner, change: ConfigsChange::Incremental(changes) });
    }
    // A group's values depend on each other, so either all of them are restored or none.
    for api::GroupConfigs { group, configs } in &catalog.group_configs {
        // The check would reject the dead-letter owner key, which clients may not set. So it is removed here, and added back afterwards.
        let mut configs = configs.clone();
        let dead_letter_owner = configs.remove_entry(DEAD_LETTER_OWNER_KEY);
        match service.configs.check_group_config_change(group, ConfigsChange::Replace(configs)) {
            Ok(mut change) => {
                if let (ConfigsChange::Replace(configs), Some((key, owner))) =
                    (&mut change, dead_letter_owner)
                {
                    configs.insert(key, owner);
                }
                commands.push(Command::Configure { owner: ConfigOwner::Group(group.clone()), change })
            }
            Err((_, reason)) => {
                notes.push(format!("the configuration of group {group:?} is not restored: {reason}"))
            }
        }
    }
    (commands, notes)
}

/// Advances the cluster's next producer id to at least `next`.
async fn advance_next_producer_id(service: &BackupService, next: ProducerId) -> Result<(), Failure> {
    // A new cluster's first producer id is known only after a reservation.
    submit(service, vec![Command::ReserveProducerIds { count: 1 }]).await?;
    let count = next.saturating_sub(service.local_shards.image.load().next_producer_id());
    if count > 0 {
        submit(service, vec![Command::ReserveProducerIds { count }]).await?;
    }
    Ok(())
}

pub(super) async fn create_topic(
    caller: &Caller,
    request: api::CreateTopic,
) -> Result<api::RestoreWarnings, Failure> {
    caller.require_restoring(&request.backup)?;
    caller.require(Operation::Create, Resource::Cluster)?;
    let service = &caller.service;
    let (new, notes) = plan_restored_topic(service, &request.topic)?;
    let (id, name) = (new.id, new.name.clone());
    if service.local_shards.image.load().topic(id).is_some_and(|existing| existing.name != name) {
        return Err(Failure::fatal(format!("another topic has the id of {name}")));
    }
    match service.controller.create_topic(new).await {
        Ok(()) => caller.audit("topic restored", name.as_str()),
        Err((ErrorCode::TOPIC_ALREADY_EXISTS, _))
            if service.local_shards.image.load().topic(id).is_some() => {}
        Err((ErrorCode::REQUEST_TIMED_OUT, reason)) => return Err(Failure::retriable(reason)),
        Err((_, reason)) => return Err(Failure::fatal(reason)),
    }
    reserve_offsets(service, id, &request.ends).await?;
    Ok(api::RestoreWarnings { notes })
}

/// Reserves offsets so that the partitions can reach these end offsets. Only in-memory partitions have a limit on their offsets.
pub(super) async fn reserve_offsets(
    service: &BackupService,
    id: TopicId,
    ends: &[i64],
) -> Result<(), Failure> {
    let (image, mut reserve) = (service.local_shards.image.load(), Vec::new());
    for (index, end) in (0..).zip(ends) {
        let (partition, end) =
            (PartitionId { topic: id, index }, end.saturating_add(OFFSETS_PER_RESERVATION));
        if image.partition(partition).is_some_and(|location| location.reserved_end < end) {
            reserve.push(Command::ReserveOffsets { partition, end });
        }
    }
    if !reserve.is_empty() {
        submit(service, reserve).await?;
    }
    Ok(())
}

/// Adapts a backed-up topic to this cluster. Returns the topic to create, and a note for each difference.
pub(super) fn plan_restored_topic(
    service: &BackupService,
    topic: &api::Topic,
) -> Result<(NewTopic, Vec<String>), Failure> {
    let (name, default) = (&topic.name, service.config.storage_class);
    let (image, mut configs, mut notes) =
        (service.local_shards.image.load(), topic.configs.clone(), Vec::new());
    configs.retain(|key, _| {
        [EXPORT_OWNER, RETENTION_PAUSE].contains(&key.as_str()) || !INTERNAL_KEYS.contains(&key.as_str())
    });
    let has_class =
        |class: &str| StorageClass::parse(class).and_then(|class| image.first_unhomed_shard(class)).is_some();
    if let Some(class) = topic.configs.get(STORAGE_CLASS).filter(|class| !has_class(class)) {
        notes.push(format!("topic {name} has storage class {}: this cluster lacks {class}", default.name()));
        configs.remove(STORAGE_CLASS);
    }
    // Pin the source cluster's retention, so that different defaults here don't delete records that it retained.
    let effective = retention_configs(&service.configs.tunables().log.with(&configs));
    for (key, value) in &topic.retention {
        if effective.get(key) != Some(value) {
            notes.push(format!("topic {name} now sets {key}={value}: this cluster has another default"));
            configs.insert(key.clone(), value.clone());
        }
    }
    let new = service.controller.plan_topic(name, topic.partitions, configs, default);
    let new =
        new.map_err(|(_, reason)| Failure::fatal(format!("topic {name} can't be restored: {reason}")))?;
    Ok((NewTopic { id: topic_id(&topic.id)?, ..new }, notes))
}

pub(super) async fn finish(
    caller: &Caller,
    request: api::FinishRestore,
) -> Result<api::RestoreWarnings, Failure> {
    let service = &caller.service;
    let image = service.local_shards.image.load();
    if image.restoring_backup().is_none() && image.restored_backup() == Some(request.backup.as_str()) {
        return Ok(api::RestoreWarnings::default());
    }
    caller.require_restoring(&request.backup)?;
    caller.require(Operation::AlterConfigs, Resource::Cluster)?;
    let users: BTreeSet<String> = image.credentials().map(|(user, ..)| user.to_string()).collect();
    let (mut changes, mut existing_users, mut has_acls) = (Vec::new(), BTreeSet::new(), false);
    for change in decode_security_changes(&request.security)? {
        has_acls |= matches!(change, SecurityChange::AddAcl(_));
        match change {
            SecurityChange::SetCredential { user, .. } if users.contains(&user) => {
                existing_users.insert(user);
            }
            change => changes.push(change),
        }
    }
    // Submit everything at once, because the restored ACLs may deny the caller a second call.
    let mut commands: Vec<_> = changes
        .chunks(SECURITY_CHANGES_PER_RECORD_MAX)
        .map(|chunk| Command::AlterSecurity(chunk.to_vec()))
        .collect();
    commands.push(Command::set_restored(&request.backup));
    submit(service, commands).await?;
    caller.audit("restore finished, with users, ACLs and quotas", &request.backup);

    let mut notes: Vec<_> = existing_users
        .iter()
        .map(|user| format!("user {user} keeps the password that it has in this cluster"))
        .collect();
    if has_acls && !service.access.authorizer.has_acls() {
        notes.push("the restored ACLs have no effect: this cluster does not authorize clients".to_owned());
    }
    if !caller.may(Operation::Alter, Resource::Cluster) {
        notes.push(format!(
            "under the restored ACLs, {} may not alter the cluster any more; super.users overrides them",
            caller.principal
        ));
    }
    Ok(api::RestoreWarnings { notes })
}

fn decode_security_changes(encoded: &[Vec<u8>]) -> Result<Vec<SecurityChange>, Failure> {
    let mut changes = Vec::with_capacity(encoded.len());
    for bytes in encoded {
        match SecurityChange::from_bytes(bytes) {
            Ok(
                change @ (SecurityChange::AddAcl(_)
                | SecurityChange::AddMember(_)
                | SecurityChange::Revoke { .. }
                | SecurityChange::SetCaps { .. }
                | SecurityChange::SetCredential { .. }
                | SecurityChange::SetQuota { .. }),
            ) => changes.push(change),
            _ => return Err(Failure::fatal("the backup has a user, ACL or quota of a newer Klamm; upgrade")),
        }
    }
    Ok(changes)
}

/// Submits commands to shard 0, and waits until the other brokers have the changes.
pub(super) async fn submit(service: &BackupService, commands: Vec<Command>) -> Result<(), Failure> {
    let cluster = service.local_shards.cluster().map_err(Failure::retriable)?;
    for reply in cluster.submit(commands, Ack::Durable).await.map_err(Failure::retriable)? {
        match reply {
            Reply::Done | Reply::ProducerIds(_) | Reply::Configured(Ok(())) => {}
            Reply::Full => return Err(store_full_failure()),
            other => return Err(Failure::fatal(format!("the controller refused a change: {other:?}"))),
        }
    }
    service.metadata.followers.await_propagation(cluster.durable()).await;
    Ok(())
}
