//! The audit log: one line for each successful change by a client, with who made it. Handlers call these functions
//! once the change is durable. The public ones are for changes that no handler of Kafka's protocol sees as such.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
};

use klamm_cluster::{ConfigOwner, NewTopic, Topic};
use klamm_model::BrokerId;
use klamm_partition::Ending;
use klamm_protocol::{
    ErrorCode,
    alter_client_quotas::{OpData, RequestEntityData, RequestEntryData},
};
use klamm_security::{Acl, DelegationToken};
use tracing::field::{debug, display};

use crate::{
    Broker, Identity, Principal,
    observability::{access_log::cut, audit_queue::report, loggers},
    request::context::Incoming,
};

/// Reports a change by a request: first the fields of the change, then those of the client.
macro_rules! audit {
    ($incoming:ident, $change:literal, $($name:ident $(= $value:expr)?),+) => {
        report!(
            $incoming.broker.audit,
            info,
            Change,
            $change,
            $($name $(= $value)?,)+
            principal = display(&$incoming.principal),
            client = &*$incoming.client.name,
            address = display(&$incoming.peer),
            api = display(&$incoming.api),
        )
    };
}

/// A topic was created. The API is Metadata if a client asked for a topic that was not there.
pub(crate) fn topic_created(incoming: &Incoming, new: &NewTopic) {
    let configs = changes(&BTreeMap::new(), &new.configs);
    audit!(incoming, "topic created", topic = display(&new.name), partitions = new.partitions, configs);
}

/// A topic was created with the records of another.
pub(crate) fn topic_forked(incoming: &Incoming, source: &Topic, new: &NewTopic) {
    audit!(incoming, "topic forked", topic = display(&new.name), source = display(&source.name));
}

/// A topic and its records were deleted.
pub(crate) fn topic_deleted(incoming: &Incoming, topic: &Topic) {
    audit!(incoming, "topic deleted", topic = display(&topic.name), partitions = topic.partitions.len());
}

/// A topic has more partitions; `before` is the topic before the change.
pub(crate) fn partitions_added(incoming: &Incoming, before: &Topic, partitions: i32) {
    let had = before.partitions.len();
    audit!(incoming, "partitions added", topic = display(&before.name), partitions, had);
}

/// Partitions of a topic go to other brokers, or stay after all.
pub(crate) fn reassigned(incoming: &Incoming, topic: &Topic, partitions: usize) {
    audit!(incoming, "partitions reassigned", topic = display(&topic.name), partitions);
}

/// A topic has another configuration; `before` is the topic before the change.
pub(crate) fn configs_changed(incoming: &Incoming, before: &Topic) {
    let image = incoming.broker.local_shards.image.load();
    let configs = image.topic(before.id).and_then(|topic| changes(&before.configs, &topic.configs));
    audit!(incoming, "topic configuration changed", topic = display(&before.name), configs);
}

/// Brokers have another configuration.
pub(crate) fn brokers_configured(incoming: &Incoming, owner: &ConfigOwner) {
    let configs = incoming.broker.local_shards.image.load().configs_of(owner);
    audit!(incoming, "broker configuration changed", of = debug(&owner), configs = debug(&configs));
}

/// A group has another configuration than `before`.
pub(crate) fn group_configured(incoming: &Incoming, group: &str, before: &BTreeMap<String, String>) {
    let after = incoming.broker.local_shards.image.load().configs_of(&ConfigOwner::Group(group.to_owned()));
    let configs = changes(before, &after);
    audit!(incoming, "group configuration changed", group, configs);
}

/// A broker gives its shards to others, or takes some again.
pub(crate) fn drain_changed(incoming: &Incoming, broker: BrokerId, drains: bool) {
    audit!(incoming, "broker drain changed", broker, drains);
}

/// The cluster forgot a broker.
pub(crate) fn broker_unregistered(incoming: &Incoming, broker: BrokerId) {
    audit!(incoming, "broker unregistered", broker);
}

/// Log levels change. Call it before the change, which may silence this log.
pub(crate) fn log_levels_changed(incoming: &Incoming, changes: &[loggers::Change]) {
    let levels = changes.iter().map(|(logger, level)| format!("{logger}={}", level.unwrap_or("(default)")));
    let levels = levels.collect::<Vec<_>>().join(",");
    audit!(incoming, "log levels changed", levels);
}

/// A feature has another level.
pub(crate) fn feature_changed(incoming: &Incoming, feature: &str, version: i16) {
    audit!(incoming, "feature changed", feature, version);
}

/// A partition has no records below `log_start` any more.
pub(crate) fn records_deleted(incoming: &Incoming, topic: &str, partition: i32, log_start: i64) {
    audit!(incoming, "records deleted", topic, partition, log_start);
}

/// A transaction was ended in a partition without its coordinator.
pub(crate) fn marker_written(incoming: &Incoming, topic: &str, partition: i32, ending: Ending) {
    let Ending { producer_id, commit, .. } = ending;
    audit!(incoming, "transaction marker written", topic, partition, producer_id, commit);
}

/// The broker is to read its configuration and its certificates again.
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

/// Audits a commit by a non-member, which may be an offset reset, if it starts a series. `results` has a code for each partition.
pub(crate) fn outside_commit(incoming: &Incoming, group: &str, results: &[ErrorCode]) {
    let Incoming { broker, principal, peer, .. } = incoming;
    let partitions = results.iter().filter(|code| code.is_ok()).count();
    // REST and gRPC audit their own resets, and the commits of a mirror are its ordinary work.
    if incoming.is_passed_on
        || partitions == 0
        || !incoming.outside_commits.starts_series(group, broker.env.clock.monotonic())
    {
        return;
    }
    let (group, client) = (cut(group), cut(&incoming.client.name));
    let event = format!("offsets of group {group} committed by a non-member from {}", peer.ip());
    if broker.is_new_event(principal.as_str(), &event) {
        report!(
            broker.audit,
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

/// A group's offsets were set by REST or gRPC. `outside_commits` has the rule for Kafka's protocol.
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

/// A transaction was aborted by fencing its producer. In Kafka's protocol, that looks like the start of a new producer.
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

/// A role has gained or lost a member, or was deleted.
pub(crate) fn role_changed(
    broker: &Broker,
    principal: &Principal,
    address: SocketAddr,
    change: &str,
    role: &str,
    member: Option<&str>,
) {
    report!(
        broker.audit,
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

/// A user has ended a console session.
pub(crate) fn logged_out(broker: &Broker, principal: &Principal, address: SocketAddr) {
    report!(
        broker.audit,
        info,
        Logout,
        "logged out",
        principal = display(principal),
        address = display(address)
    );
}

/// A table or a view of SQL was created, replaced, dropped, paused or resumed.
pub fn catalog_changed(
    broker: &Broker,
    principal: &Principal,
    address: IpAddr,
    change: &str,
    kind: &str,
    name: &str,
) {
    report!(
        broker.audit,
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

/// A mirror was started, promoted or stopped.
pub(crate) fn mirror_changed(
    broker: &Broker,
    principal: &Principal,
    address: SocketAddr,
    change: &str,
    mirror: &str,
    detail: &str,
) {
    report!(
        broker.audit,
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

/// A step of a backup or of a restore was taken.
pub(crate) fn backup_step(
    broker: &Broker,
    principal: &Principal,
    address: SocketAddr,
    step: &str,
    subject: &str,
) {
    report!(
        broker.audit,
        info,
        Change,
        "backup or restore",
        step,
        subject,
        principal = display(&principal),
        address = display(&address)
    );
}

/// A schema was registered or deleted, or a setting of the schema registry changed.
pub(crate) fn registry_changed(
    broker: &Broker,
    principal: &Principal,
    client: &str,
    address: SocketAddr,
    change: &str,
    subject: &str,
) {
    report!(
        broker.audit,
        info,
        Change,
        "schema registry changed",
        change,
        subject,
        principal = display(&principal),
        client,
        address = display(&address)
    );
}

/// A group and its offsets were deleted.
pub(crate) fn group_deleted(incoming: &Incoming, group: &str) {
    audit!(incoming, "group deleted", group);
}

/// Offsets of a group were deleted.
pub(crate) fn offsets_deleted(incoming: &Incoming, group: &str, partitions: usize) {
    audit!(incoming, "committed offsets deleted", group, partitions);
}

/// The start offsets of a share group were set.
pub(crate) fn share_offsets_reset(incoming: &Incoming, group: &str, partitions: usize) {
    audit!(incoming, "share group offsets reset", group, partitions);
}

/// A share group's offsets in some topics were deleted.
pub(crate) fn share_offsets_deleted(incoming: &Incoming, group: &str, topics: usize) {
    audit!(incoming, "share group offsets deleted", group, topics);
}

/// A delegation token was made, renewed, or is about to end.
pub(crate) fn token_changed(incoming: &Incoming, change: &str, token: &DelegationToken) {
    audit!(incoming, "delegation token changed", change, token = &token.id, owner = &token.owner);
}

/// A rule was added or removed.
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

/// A user has no password any more.
pub(crate) fn user_deleted(incoming: &Incoming, user: &str) {
    audit!(incoming, "user deleted", user);
}

/// A user's password for some mechanism was set or deleted.
pub(crate) fn password_changed(incoming: &Incoming, user: &str) {
    audit!(incoming, "password changed", user);
}

/// Clients may do more or less.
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

/// What differs, as in `retention.ms=1000, cleanup.policy=(default)`; None if nothing does.
fn changes(before: &BTreeMap<String, String>, after: &BTreeMap<String, String>) -> Option<String> {
    let set = after.iter().filter(|(name, value)| before.get(*name) != Some(value));
    let unset = before.keys().filter(|name| !after.contains_key(*name));
    let set = set.map(|(name, value)| format!("{name}={value}"));
    let all: Vec<String> = set.chain(unset.map(|name| format!("{name}=(default)"))).collect();
    Some(all.join(", ")).filter(|all| !all.is_empty())
}

#[cfg(test)]
#[test]
fn changes_are_told() {
    let configs = |pairs: &[(&str, &str)]| -> BTreeMap<String, String> {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    };
    let before = configs(&[("a", "1"), ("b", "2"), ("c", "3")]);
    let after = configs(&[("a", "1"), ("b", "4"), ("d", "5")]);
    assert_eq!(changes(&before, &after).as_deref(), Some("b=4, d=5, c=(default)"));
    assert_eq!(changes(&after, &after), None);
}
