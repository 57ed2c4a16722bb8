//! Writes a cluster's state as resources.

use std::collections::{BTreeMap, BTreeSet};

use klamm_client::ErrorCode;
use klamm_registry_client::Error as RegistryError;
use klamm_resources::{access::Quotas, topic::REPLICATION_FACTOR_KEY};
use klamm_security::{ANY, Quota, ROLE_PREFIX};
use serde::{Serialize, de::IgnoredAny};

use crate::{
    ApplyError, Cluster,
    format::{
        self, AclSpec, Authentication, Manifest, Metadata, QuotaSpec, ReferenceSpec, RoleSpec, SchemaSpec,
        TeamSpec, TopicSpec, UserSpec,
    },
    ledger::TOPIC_SUFFIX,
    quotas,
    rules::{USER_PREFIX, principal_of, quota_owner, quotas_of, spec_of, team_grants},
    schemas::own_level,
    topics::observe,
};

/// The longest name of a resource that is derived from another name. Kubernetes allows 253 characters.
const NAME_BYTES_MAX: usize = 240;

/// A cluster's resources.
#[derive(Debug, Default)]
pub struct Export {
    /// The YAML documents.
    pub yaml: String,
    /// Remarks about what is missing from them.
    pub notes: Vec<String>,
}

struct Exporter<'a> {
    cluster: &'a Cluster,
    prefix: &'a str,
    /// The value of `spec.cluster`.
    cluster_name: Option<String>,
    used_names: BTreeSet<(&'static str, String)>,
    export: Export,
}

/// Exports the resources whose names begin with `prefix`. `cluster_name` is for the operator.
///
/// # Errors
/// If the cluster can't be read. A part that the caller has no right to read gets a note instead.
pub async fn export(
    cluster: &Cluster,
    prefix: &str,
    cluster_name: Option<String>,
) -> Result<Export, ApplyError> {
    let mut exporter =
        Exporter { cluster, prefix, cluster_name, used_names: BTreeSet::new(), export: Export::default() };
    Box::pin(exporter.add_topics()).await?;
    match Box::pin(exporter.add_access()).await {
        Err(ApplyError::Client(error)) if error.code() == Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) => {
            exporter.export.notes.push(
                "left out ACLs, roles and quotas: they need Describe and DescribeConfigs on the cluster"
                    .to_owned(),
            );
        }
        added => added?,
    }
    match Box::pin(exporter.add_subjects()).await {
        Err(error @ RegistryError::NoRegistry) => {
            exporter.export.notes.push(format!("left out schemas: {error}"))
        }
        added => added?,
    }
    Ok(exporter.export)
}

impl Exporter<'_> {
    /// Adds a document whose name Kubernetes accepts. If that is not `name`, the spec gets `name`.
    fn add<S: Serialize>(
        &mut self,
        kind: &'static str,
        name: &str,
        spec: impl FnOnce(Option<String>, Option<String>) -> S,
    ) {
        let legal = name.to_ascii_lowercase().replace(|c: char| !c.is_ascii_alphanumeric() && c != '.', "-");
        let labels = legal[..legal.len().min(NAME_BYTES_MAX)].split('.').map(|label| label.trim_matches('-'));
        let base = Vec::from_iter(labels.filter(|label| !label.is_empty())).join(".");
        let base = if base.is_empty() { "unnamed".to_owned() } else { base };
        let mut candidates =
            std::iter::once(base.clone()).chain((2..).map(|number| format!("{base}-{number}")));
        let legal = candidates
            .find(|one| self.used_names.insert((kind, one.clone())))
            .expect("there is no last candidate");
        let spec = spec(self.cluster_name.clone(), (legal != name).then(|| name.to_owned()));
        let (api_version, kind) = (format::API_VERSION.to_owned(), kind.to_owned());
        let manifest =
            Manifest { api_version, kind, metadata: Metadata { name: legal }, spec, _status: IgnoredAny };
        self.export.yaml += "---\n";
        self.export.yaml += &serde_saphyr::to_string(&manifest).expect("a resource is plain data");
    }

    async fn add_topics(&mut self) -> Result<(), ApplyError> {
        let client = &self.cluster.client;
        let metadata = client.refresh(None, false).await?;
        let is_exported = |name: &&String| {
            name.starts_with(self.prefix) && !name.starts_with("__") && !name.ends_with(TOPIC_SUFFIX)
        };
        let (names, mut observed) =
            (Vec::from_iter(metadata.topics.keys().filter(is_exported).cloned()), BTreeMap::new());
        let visit = |name: &str, configs: Result<Vec<_>, klamm_client::Error>| {
            match configs {
                Err(error) if error.code() == Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED) => {
                    self.export.notes.push(format!("left out topic {name}: it needs DescribeConfigs"));
                }
                configs => _ = observed.insert(name.to_owned(), observe(&metadata.topics[name], &configs?)),
            }
            Ok(())
        };
        client.visit_topic_configs(&names, visit).await?;
        for (name, mut topic) in observed {
            let factor = topic.config.remove(REPLICATION_FACTOR_KEY).and_then(|factor| factor.parse().ok());
            let replicas = if topic.storage_class.is_empty() { Some(topic.replicas) } else { factor };
            let (partitions, config) = (Some(topic.partitions), topic.config);
            self.add(format::TOPIC, &name, |cluster, topic_name| TopicSpec {
                cluster,
                topic_name,
                partitions,
                replicas,
                config,
                ..TopicSpec::default()
            });
        }
        Ok(())
    }

    async fn add_access(&mut self) -> Result<(), ApplyError> {
        let (rules, rates) = (self.cluster.access_rules().await?, self.cluster.quotas().await?);
        let users = BTreeSet::from_iter(self.cluster.client.users().await?.into_iter().map(|user| user.name));
        let named = rules
            .acls
            .keys()
            .chain(rules.members.keys())
            .cloned()
            .chain(rates.keys().filter_map(principal_of));
        for principal in BTreeSet::from_iter(named) {
            let name = principal.split_once(':').map_or(principal.as_str(), |(_, name)| name);
            let is_team_of_prefix = rules.caps.contains_key(&principal) && format!("{name}.") == self.prefix;
            if !name.starts_with(self.prefix) && !is_team_of_prefix {
                continue;
            }
            let mut acls = spec_of(rules.acls.get(&principal).into_iter().flatten());
            let quotas: Option<Quotas> =
                quota_owner(&principal).and_then(|owner| rates.get(&owner)).map(quotas_of);
            let members = Vec::from_iter(rules.members.get(&principal).into_iter().flatten().cloned());
            if let Some(caps) = rules.caps.get(&principal).cloned() {
                let mut prefixes = BTreeSet::from_iter(acls.iter().filter_map(|acl| acl.name.clone()));
                prefixes.retain(|prefix| team_grants(prefix).iter().all(|grant| acls.contains(grant)));
                acls.retain(|acl| {
                    !acl.name
                        .as_ref()
                        .is_some_and(|name| prefixes.contains(name) && team_grants(name).contains(acl))
                });
                let prefixes = Some(Vec::from_iter(prefixes));
                self.add(format::TEAM, name, |cluster, team_name| TeamSpec {
                    cluster,
                    team_name,
                    prefixes,
                    members,
                    acls,
                    quotas,
                    caps,
                });
            } else if principal.starts_with(ROLE_PREFIX) {
                self.add(format::ROLE, name, |cluster, role_name| RoleSpec {
                    cluster,
                    role_name,
                    members,
                    acls,
                    quotas,
                });
            } else if principal.starts_with(USER_PREFIX) && name != ANY {
                let authentication =
                    if users.contains(name) { Authentication::Password } else { Authentication::External };
                self.add(format::USER, name, |cluster, user_name| UserSpec {
                    cluster,
                    user_name,
                    authentication,
                    password: None,
                    acls,
                    quotas,
                });
            } else {
                self.add(format::ACL, &principal.replace(ANY, "all"), |cluster, _| AclSpec {
                    cluster,
                    principal: principal.clone(),
                    acls,
                });
            }
        }
        for (owner, rates) in rates.iter().filter(|(owner, _)| principal_of(owner).is_none()) {
            let names = quotas::names(owner);
            if self.prefix.is_empty() || names.iter().flatten().any(|name| name.starts_with(self.prefix)) {
                let ([user, client_id, address], quotas) = (names, quotas_of(rates));
                let connection_creation_rate = rates.get(&Quota::Connections).map(|rate| *rate as u32);
                let name = quotas::label(&quotas::names(owner)).replace(ANY, "default");
                self.add(format::QUOTA, &name, |cluster, _| QuotaSpec {
                    cluster,
                    user,
                    client_id,
                    address,
                    quotas,
                    connection_creation_rate,
                });
            }
        }
        Ok(())
    }

    async fn add_subjects(&mut self) -> Result<(), RegistryError> {
        let (registry, mut latest) = (&self.cluster.registry, BTreeMap::new());
        for subject in registry
            .api()
            .subjects(false)
            .await?
            .into_iter()
            .filter(|subject| subject.starts_with(self.prefix))
        {
            latest.extend(
                registry.api().version(&subject, None, false).await?.map(|version| (subject, version)),
            );
        }
        for (subject, version) in &latest {
            let (definition, compatibility) =
                (version.definition.clone(), own_level(registry, subject, false).await?);
            // Another cluster gives the referenced schema another number.
            let reference = |one: klamm_registry_client::Reference| {
                let is_latest = latest.get(&one.subject).is_some_and(|latest| latest.version == one.version);
                ReferenceSpec {
                    version: (!is_latest).then_some(one.version),
                    existing: !is_latest,
                    name: one.name,
                    subject: one.subject,
                }
            };
            let references = Vec::from_iter(definition.references.iter().cloned().map(reference));
            if references.iter().any(|one| one.existing) {
                self.export.notes.push(format!("subject {subject} refers to versions that the export lacks; `klamm schema import` copies those"));
            }
            self.add(format::SCHEMA, subject, |cluster, subject| SchemaSpec {
                cluster,
                subject,
                r#type: Some(definition.type_name().to_owned()),
                compatibility,
                references,
                metadata: definition.metadata,
                rule_set: definition.rule_set,
                schema: Some(definition.schema),
                ..SchemaSpec::default()
            });
        }
        Ok(())
    }
}
