//! The audit log: one line for each successful change by a client, with the principal that made it. Handlers call these functions once the
//! change is durable. The public functions are for changes that the handlers of Kafka's protocol don't see, or can't recognize.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
};

use klamm_cluster::{ConfigOwner, NewTopic, Topic, topic_config::INTERNAL_KEYS};
use klamm_model::BrokerId;
use klamm_partition::TransactionEnd;
use klamm_protocol::{
    ErrorCode,
    alter_client_quotas::{OpData, RequestEntityData, RequestEntryData},
};
use klamm_security::{Acl, DelegationToken};
use tracing::field::{debug, display};

use crate::{
    AuditService, Identity, Principal,
    observability::{access_log::truncate_name, audit_queue::report, loggers},
    request::context::Incoming,
};

/// Audits a change made by a Kafka request. The line has the given fields, followed by the principal, client id, address and API.
macro_rules! audit {
    ($incoming:ident, $change:literal, $($name:ident $(= $value:expr)?),+) => {
        report!(
            $incoming.requests.audit.queue,
            info,
            Change,
            $change,
            $($name $(= $value)?,)+
            principal = display(&$incoming.principal),
            client = truncate_name(&$incoming.client.name),
            address = display(&$incoming.peer),
            api = display(&$incoming.api),
        )
    };
}

/// Audits the creation of a topic. The logged API is Metadata if the topic was auto-created.
pub(crate) fn topic_created(incoming: &Incoming, new: &NewTopic) {
    let configs = config_diff(&BTreeMap::new(), &new.configs);
    audit!(incoming, "topic created", topic = display(&new.name), partitions = new.partitions, configs);
}

/// Audits the creation of a topic as a fork of `source`.
pub(crate) fn topic_forked(incoming: &Incoming, source: &Topic, new: &NewTopic) {
    audit!(incoming, "topic forked", topic = display(&new.name), source = display(&source.name));
}

/// Audits the deletion of a topic and its records.
pub(crate) fn topic_deleted(incoming: &Incoming, topic: &Topic) {
    audit!(incoming, "topic deleted", topic = display(&topic.name), partitions = topic.partitions.len());
}

/// Audits the addition of partitions to a topic. `before` is the topic before the change.
pub(crate) fn partitions_added(incoming: &Incoming, before: &Topic, partitions: i32) {
    let had = before.partitions.len();
    audit!(incoming, "partitions added", topic = display(&before.name), partitions, had);
}

/// Audits the start or the cancellation of a reassignment of some of a topic's partitions.
pub(crate) fn partitions_reassigned(incoming: &Incoming, topic: &Topic, partitions: usize) {
    audit!(incoming, "partitions reassigned", topic = display(&topic.name), partitions);
}

/// Audits a change of a topic's configuration. `before` is the topic before the change.
pub(crate) fn topic_configs_changed(incoming: &Incoming, before: &Topic) {
    let image = incoming.requests.local_shards.image.load();
    let configs = image.topic(before.id).and_then(|topic| config_diff(&before.configs, &topic.configs));
    audit!(incoming, "topic configuration changed", topic = display(&before.name), configs);
}

/// Audits a change of the dynamic configuration of one broker or of all brokers.
pub(crate) fn broker_configs_changed(incoming: &Incoming, owner: &ConfigOwner) {
    let configs = incoming.requests.local_shards.image.load().configs_of(owner);
    audit!(incoming, "broker configuration changed", of = debug(&owner), configs = debug(&configs));
}

/// Audits a change of a group's configuration. `before` is the configuration before the change.
pub(crate) fn group_configs_changed(incoming: &Incoming, group: &str, before: &BTreeMap<String, String>) {
    let after = incoming.requests.local_shards.image.load().configs_of(&ConfigOwner::Group(group.to_owned()));
    let configs = config_diff(before, &after);
    if configs.is_some() {
        audit!(incoming, "group configuration changed", group, configs);
    }
}

/// Audits that a broker starts or stops draining. A draining broker hands its shards over to other brokers.
pub(crate) fn drain_changed(incoming: &Incoming, broker: BrokerId, drains: bool) {
    audit!(incoming, "broker drain changed", broker, drains);
}

/// Audits the removal of a broker's registration from the cluster.
pub(crate) fn broker_unregistered(incoming: &Incoming, broker: BrokerId) {
    audit!(incoming, "broker unregistered", broker);
}

/// Audits a change of log levels. Call this before applying the change, which may silence the audit log.
pub(crate) fn log_levels_changed(incoming: &Incoming, changes: &[loggers::Change]) {
    let levels = changes.iter().map(|(logger, level)| format!("{logger}={}", level.unwrap_or("(default)")));
    let levels = levels.collect::<Vec<_>>().join(",");
    audit!(incoming, "log levels changed", levels);
}

/// Audits a change of a feature's level.
pub(crate) fn feature_changed(incoming: &Incoming, feature: &str, version: i16) {
    audit!(incoming, "feature changed", feature, version);
}

/// Audits the deletion of a partition's records below `log_start`.
pub(crate) fn records_deleted(incoming: &Incoming, topic: &str, partition: i32, log_start: i64) {
    audit!(incoming, "records deleted", topic, partition, log_start);
}

/// Audits a transaction marker that a client wrote to a partition directly, bypassing the transaction coordinator.
pub(crate) fn transaction_marker_written(
    incoming: &Incoming,
    topic: &str,
    partition: i32,
    ending: TransactionEnd,
) {
    let TransactionEnd { producer_id, commit, .. } = ending;
    audit!(incoming, "transaction marker written", topic, partition, producer_id, commit);
}

/// Audits a request that the broker reload its configuration and certificates.
pub fn reload_requested(by: &Identity) {
    report!(
        by.audit,
        info,
        Change,
        "reload requested",
        principal = display(&by.principal),
        address = display(&by.address)
    );
}

/// Audits an offset commit by a non-member of the group, which may be an offset reset. Only the first commit of a series is audited.
/// `results` has the error code of each partition.
pub(crate) fn non_member_commit(incoming: &Incoming, group: &str, results: &[ErrorCode]) {
    let (service, principal, peer) = (&incoming.requests.audit, &incoming.principal, &incoming.peer);
    let partitions = results.iter().filter(|code| code.is_ok()).count();
    // Skip forwarded and in-process requests: REST and gRPC audit their own resets, and a mirror commits offsets as part of its normal
    // work.
    if incoming.is_proxied
        || partitions == 0
        || !incoming.outside_commits.starts_series(group, service.env.clock.monotonic())
    {
        return;
    }
    let (group, client) = (truncate_name(group), truncate_name(&incoming.client.name));
    let event = format!("offsets of group {group} committed by a non-member from {}", peer.ip());
    if service.should_log_audit_event(principal.as_str(), &event) {
        report!(
            service.queue,
            info,
            Change,
            "offsets committed by a non-member",
            group,
            partitions,
            principal = display(principal),
            client,
            address = display(peer),
            api = incoming.api.name()
        );
    }
}

/// Audits a reset of a group's offsets through REST or gRPC. For resets through Kafka's protocol, see `outside_commits`.
pub fn offsets_reset(by: &Identity, group: &str, partitions: usize) {
    report!(
        by.audit,
        info,
        Change,
        "committed offsets reset",
        group,
        partitions,
        principal = display(&by.principal),
        address = display(&by.address)
    );
}

/// Audits a transaction that was aborted by fencing its producer. The Kafka handlers can't tell that from the start of a new producer.
pub fn transaction_aborted(by: &Identity, transactional_id: &str) {
    report!(
        by.audit,
        info,
        Change,
        "transaction aborted",
        transactional_id,
        principal = display(&by.principal),
        address = display(&by.address)
    );
}

/// Audits that a role gained or lost a member, or was deleted.
pub(crate) fn role_changed(
    service: &AuditService,
    principal: &Principal,
    address: SocketAddr,
    change: &str,
    role: &str,
    member: Option<&str>,
) {
    report!(
        service.queue,
        info,
        Change,
        "role changed",
        change,
        role,
        member,
        principal = display(principal),
        address = display(address)
    );
}

/// Audits that a user's logins were ended.
pub(crate) fn user_revoked(service: &AuditService, principal: &Principal, address: SocketAddr, user: &str) {
    report!(
        service.queue,
        info,
        Change,
        "user revoked",
        user,
        principal = display(principal),
        address = display(address)
    );
}

/// Audits that replicas were told to move, to even out the disks.
pub(crate) fn disks_balanced(service: &AuditService, principal: &Principal, address: SocketAddr) {
    report!(
        service.queue,
        info,
        Change,
        "disk balance requested",
        principal = display(principal),
        address = display(address)
    );
}

/// Audits that a request, a stream or a connection was ended because its login expired or was revoked.
pub(crate) fn login_ended(of: &Identity) {
    let (why, user) = ("the login has expired or was revoked", truncate_name(of.principal.name()));
    report!(of.audit, warn, FailedLogin, "login failed", why, user, address = display(&of.address));
}

/// Audits a user's logout from the console.
pub(crate) fn logged_out(service: &AuditService, principal: &Principal, address: SocketAddr) {
    report!(
        service.queue,
        info,
        Logout,
        "logged out",
        principal = display(principal),
        address = display(address)
    );
}

/// Audits that a SQL table or view was created, replaced, dropped, paused or resumed.
pub fn sql_catalog_changed(
    service: &AuditService,
    principal: &Principal,
    address: IpAddr,
    change: &str,
    kind: &str,
    name: &str,
) {
    report!(
        service.queue,
        info,
        Change,
        "SQL catalog changed",
        change,
        kind,
        name,
        principal = display(&principal),
        address = display(&address)
    );
}

/// Audits that a replay of a topic's Iceberg error table was started.
pub fn iceberg_replay_started(
    service: &AuditService,
    principal: &Principal,
    address: SocketAddr,
    topic: &str,
) {
    report!(
        service.queue,
        info,
        Change,
        "Iceberg replay started",
        topic,
        principal = display(&principal),
        address = display(&address)
    );
}

/// Audits that a mirror was started, promoted or stopped.
pub(crate) fn mirror_changed(
    service: &AuditService,
    principal: &Principal,
    address: SocketAddr,
    change: &str,
    mirror: &str,
    detail: &str,
) {
    report!(
        service.queue,
        info,
        Change,
        "mirror changed",
        change,
        mirror,
        detail,
        principal = display(&principal),
        address = display(&address)
    );
}

/// Audits a step of a backup or of a restore.
pub(crate) fn backup_step(
    service: &AuditService,
    principal: &Principal,
    address: SocketAddr,
    step: &str,
    subject: &str,
) {
    report!(
        service.queue,
        info,
        Change,
        "backup or restore",
        step,
        subject,
        principal = display(&principal),
        address = display(&address)
    );
}

/// Audits the registration or deletion of a schema, or a change of a schema registry setting.
pub(crate) fn registry_changed(
    service: &AuditService,
    principal: &Principal,
    client: &str,
    address: SocketAddr,
    change: &str,
    subject: &str,
) {
    report!(
        service.queue,
        info,
        Change,
        "schema registry changed",
        change,
        subject,
        principal = display(&principal),
        client = truncate_name(client),
        address = display(&address)
    );
}

/// Audits the deletion of a group and its offsets.
pub(crate) fn group_deleted(incoming: &Incoming, group: &str) {
    audit!(incoming, "group deleted", group);
}

/// Audits the deletion of some of a group's committed offsets.
pub(crate) fn offsets_deleted(incoming: &Incoming, group: &str, partitions: usize) {
    audit!(incoming, "committed offsets deleted", group, partitions);
}

/// Audits a reset of a share group's start offsets.
pub(crate) fn share_offsets_reset(incoming: &Incoming, group: &str, partitions: usize) {
    audit!(incoming, "share group offsets reset", group, partitions);
}

/// Audits the deletion of a share group's offsets in some topics.
pub(crate) fn share_offsets_deleted(incoming: &Incoming, group: &str, topics: usize) {
    audit!(incoming, "share group offsets deleted", group, topics);
}

/// Audits that a delegation token was created, renewed, or set to expire.
pub(crate) fn delegation_token_changed(incoming: &Incoming, change: &str, token: &DelegationToken) {
    audit!(incoming, "delegation token changed", change, token = &token.id, owner = &token.owner);
}

/// Audits the creation or deletion of an ACL.
pub(crate) fn acl_changed(incoming: &Incoming, change: &str, acl: &Acl) {
    let Acl { name, principal: of, host, .. } = acl;
    let (permission, operation) = (acl.permission.name(), acl.operation.name());
    let (resource, pattern) = (acl.resource.name(), acl.pattern.name());
    audit!(
        incoming,
        "access control list changed",
        change,
        permission,
        of,
        operation,
        resource,
        pattern,
        name,
        host
    );
}

/// Audits the deletion of a user, which happens when its last password is deleted.
pub(crate) fn user_deleted(incoming: &Incoming, user: &str) {
    audit!(incoming, "user deleted", user);
}

/// Audits that a user's password for one SCRAM mechanism was set or deleted.
pub(crate) fn password_changed(incoming: &Incoming, user: &str) {
    audit!(incoming, "password changed", user);
}

/// Audits a change of the client quotas of one entity.
pub(crate) fn quotas_changed(incoming: &Incoming, entry: &RequestEntryData<'_>) {
    let part = |part: &RequestEntityData<'_>| {
        format!("{}={}", part.entity_type, part.entity_name.as_deref().unwrap_or("(default)"))
    };
    let of = entry.entity.iter().map(part).collect::<Vec<_>>().join(",");
    let quota = |op: &OpData<'_>| match op.remove {
        true => format!("{}=(none)", op.key),
        false => format!("{}={}", op.key, op.value),
    };
    let quotas = entry.ops.iter().map(quota).collect::<Vec<_>>().join(",");
    audit!(incoming, "quotas changed", of, quotas);
}

/// Formats the differences between two configurations, as in `retention.ms=1000, cleanup.policy=(default)`. Returns None if they are equal.
fn config_diff(before: &BTreeMap<String, String>, after: &BTreeMap<String, String>) -> Option<String> {
    let is_shown = |name: &String| !INTERNAL_KEYS.contains(&name.as_str());
    let set = after.iter().filter(|(name, value)| before.get(*name) != Some(value) && is_shown(name));
    let unset = before.keys().filter(|name| !after.contains_key(*name) && is_shown(name));
    let set = set.map(|(name, value)| format!("{name}={value}"));
    let all: Vec<String> = set.chain(unset.map(|name| format!("{name}=(default)"))).collect();
    Some(all.join(", ")).filter(|all| !all.is_empty())
}

#[cfg(test)]
#[test]
fn config_diff_lists_set_and_removed_keys() {
    let configs = |pairs: &[(&str, &str)]| -> BTreeMap<String, String> {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    };
    let before = configs(&[("a", "1"), ("b", "2"), ("c", "3")]);
    let after = configs(&[("a", "1"), ("b", "4"), ("d", "5")]);
    assert_eq!(config_diff(&before, &after).as_deref(), Some("b=4, d=5, c=(default)"));
    assert_eq!(config_diff(&after, &after), None);
}
