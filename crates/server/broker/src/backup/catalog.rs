//! Exports the metadata of shard 0.

use std::collections::BTreeSet;

use klamm_api::backup::{self as api, Failure};
use klamm_cluster::{Cluster, ConfigOwner, Revocations, SecurityChange, topic_config::Configs};
use klamm_protocol::Uuid;

use super::Caller;
use crate::{BackupService, LogConfig, Operation, Resource};

pub(super) fn probe(service: &BackupService) -> Result<api::Status, Failure> {
    let image = service.local_shards.image.load();
    let live = image.brokers().filter(|registered| registered.is_live());
    let mut brokers: Vec<_> = live.map(|registered| registered.registration.id).collect();
    if brokers.is_empty() {
        brokers.push(service.config.id);
    }
    Ok(api::Status {
        brokers,
        group_shards: image.group_shards().map(|shard| shard.0).collect(),
        groups: service.metadata.group_count() as u64,
        restoring: image.restoring_backup().unwrap_or_default().to_owned(),
        has_table_store: service.table_store()?.is_some(),
        knows_share_groups: true,
        knows_registry: true,
        knows_closed_topics: true,
        cluster_id: cluster_id(&image),
    })
}

pub(super) async fn export(caller: &Caller, request: api::ExportCatalog) -> Result<api::Catalog, Failure> {
    let service = &caller.service;
    service
        .local_shards
        .cluster()
        .map_err(Failure::retriable)?
        .prove_ownership()
        .await
        .map_err(Failure::retriable)?;
    let (image, tunables) = (service.local_shards.image.load(), service.configs.tunables());
    if let Some(backup) = image.restoring_backup() {
        return Err(Failure::fatal(format!(
            "the restore of backup {backup} into this cluster is unfinished"
        )));
    }
    if !request.knows_registry {
        return Err(Failure::fatal("this klamm is too old for a whole backup; use the brokers' release"));
    }
    let mut catalog = api::Catalog {
        cluster_id: cluster_id(&image),
        next_producer_id: image.next_producer_id(),
        ..api::Catalog::default()
    };
    for topic in image.topics() {
        caller.require(Operation::Read, Resource::Topic(topic.name.as_str()))?;
        if image.restoring_topic(topic.id).is_some() {
            catalog.omitted.push(format!("topic {}, whose restore is unfinished", topic.name));
            continue;
        }
        catalog.topics.push(api::Topic {
            name: topic.name.as_str().to_owned(),
            id: topic.id.0.to_vec(),
            partitions: topic.partitions.len() as i32,
            configs: topic.configs.clone(),
            retention: retention_configs(&tunables.log.with(&topic.configs)),
        });
    }
    for (owner, configs) in image.config_owners() {
        let configs = Configs::clone(configs);
        match owner {
            ConfigOwner::Brokers => catalog.broker_configs = configs,
            ConfigOwner::ClientMetrics(name) => {
                catalog.subscriptions.push(api::Subscription { name: name.clone(), configs });
            }
            ConfigOwner::Group(group) => {
                caller.require(Operation::Describe, Resource::Group(group))?;
                catalog.group_configs.push(api::GroupConfigs { group: group.clone(), configs });
            }
            ConfigOwner::Broker(id) => {
                let keys: Vec<_> = configs.into_keys().collect();
                catalog
                    .omitted
                    .push(format!("the dynamic configuration of broker {id} ({})", keys.join(", ")));
            }
            ConfigOwner::Features => {}
        }
    }
    if image.tokens().next().is_some() {
        catalog.omitted.push("delegation tokens".to_owned());
    }
    if request.with_security {
        catalog.security = export_security_changes(&image).iter().map(SecurityChange::to_bytes).collect();
        caller.audit("metadata and credentials exported", &catalog.cluster_id);
    }
    Ok(catalog)
}

/// Returns the cluster id in the format that Metadata responses use.
pub(super) fn cluster_id(image: &Cluster) -> String {
    Uuid(image.id().unwrap_or_default()).to_string()
}

/// Returns the topic configurations that decide which records are deleted.
pub(super) fn retention_configs(log: &LogConfig) -> Configs {
    let policies = [log.cleanup_compact.then_some("compact"), log.cleanup_delete.then_some("delete")];
    let policies: Vec<_> = policies.into_iter().flatten().collect();
    let bytes = log.retention_bytes.map_or_else(|| "-1".to_owned(), |bytes| bytes.to_string());
    Configs::from([
        ("cleanup.policy".to_owned(), policies.join(",")),
        ("retention.bytes".to_owned(), bytes),
        ("retention.ms".to_owned(), log.retention_ms.unwrap_or(-1).to_string()),
    ])
}

/// Returns the changes that recreate this cluster's users, ACLs, roles, caps and quotas in another cluster.
fn export_security_changes(image: &Cluster) -> Vec<SecurityChange> {
    let mut changes: Vec<_> = image.acls().iter().cloned().map(SecurityChange::AddAcl).collect();
    changes.extend(image.roles().iter().map(SecurityChange::AddMember));
    for (user, mechanism, credential) in image.credentials() {
        let (user, credential) = (user.to_string(), credential.as_ref().clone());
        changes.push(SecurityChange::SetCredential { user, mechanism, credential });
    }
    // The ACLs of a deleted user must not go to a provider's user of that name.
    let users =
        BTreeSet::from_iter(image.acls().iter().filter_map(|acl| acl.principal.strip_prefix("User:")));
    for principal in users.into_iter().map(Revocations::password_principal) {
        let last = image.revocations().of(&principal);
        changes.extend(last.map(|last| SecurityChange::Revoke { principal, at_ms: last.at_ms }));
    }
    let caps = image.caps().iter();
    changes
        .extend(caps.map(|(team, caps)| SecurityChange::SetCaps { team: team.clone(), caps: caps.clone() }));
    for (owner, quotas) in image.quotas().iter() {
        for (quota, rate) in quotas {
            changes.push(SecurityChange::SetQuota { owner: owner.clone(), quota: *quota, rate: Some(*rate) });
        }
    }
    changes
}
