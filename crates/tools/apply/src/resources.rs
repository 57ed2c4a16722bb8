//! The resources of a set of files, and the checks that need no cluster. No I/O.

use std::collections::{BTreeMap, btree_map::Entry};

use klamm_model::{StorageClass, TopicName};
use klamm_registry_client::Definition;
use klamm_resources::{
    access::{Acl, PatternType, Quotas, ResourceType},
    principal::PrincipalSettings,
    topic::REPLICATION_FACTOR_KEY,
};
use klamm_security::{ANY, Membership, Named, Quota, QuotaOwner, ROLE_PREFIX, role_principal};
use serde::de::DeserializeOwned;

use crate::{
    ApplyError, Problem,
    error::{Document, PROBLEMS_MAX, require_none},
    format::{
        self, AclSpec, Authentication, CapsSpec, Header, Manifest, QuotaSpec, RoleSpec, SchemaSpec, TeamSpec,
        TopicSpec, UserSpec,
    },
    rules::{Rates, USER_PREFIX, principal_of, quota_owner, rates_of, team_grants},
    yaml,
};

/// Resources by the name of what they describe, each with its document.
pub(crate) type Described<K, T> = BTreeMap<K, (T, Document)>;

/// A KlammUser, KlammRole, KlammTeam or KlammAcl.
pub(crate) struct PrincipalResource {
    pub(crate) settings: PrincipalSettings,
    /// The caps of a KlammTeam.
    pub(crate) caps: Option<CapsSpec>,
    pub(crate) needs_password: bool,
    /// Whether the resource is a KlammUser.
    pub(crate) is_user: bool,
}

/// A schema whose text is in a file of its own.
#[derive(Debug)]
pub struct SchemaFile {
    /// The subject.
    pub subject: String,
    /// The path, relative to the file of the resource.
    pub path: String,
    /// The schema's type, if the resource names it.
    pub schema_type: Option<String>,
    /// The place of the path, without a message.
    pub at: Problem,
}

/// The checked resources of a set of files.
#[derive(Default)]
pub struct Resources {
    pub(crate) topics: Described<String, TopicSpec>,
    pub(crate) principals: Described<String, PrincipalResource>,
    pub(crate) quotas: Described<QuotaOwner, Rates>,
    pub(crate) subjects: Described<String, SchemaSpec>,
    pub(crate) notes: Vec<String>,
    /// The first `spec.cluster`.
    cluster: Option<String>,
}

fn insert<K: Ord, T>(
    all: &mut Described<K, T>,
    key: K,
    resource: T,
    document: &Document,
) -> Result<(), Problem> {
    match all.entry(key) {
        Entry::Vacant(entry) => _ = entry.insert((resource, document.clone())),
        Entry::Occupied(entry) => {
            let Problem { file, line, .. } = entry.get().1.problem("", "");
            return Err(document.problem(
                "",
                format!("the resource in {file}, line {line} describes the same thing; keep one"),
            ));
        }
    }
    Ok(())
}

fn manifest<S: DeserializeOwned>(document: &Document) -> Result<(String, S), Problem> {
    yaml::parse::<Manifest<S>>(document).map(|manifest| (manifest.metadata.name, manifest.spec))
}

/// Fails with `message` in the line of `word`, unless `holds`.
fn require(holds: bool, document: &Document, word: &str, message: &str) -> Result<(), Problem> {
    if holds { Ok(()) } else { Err(document.problem(word, message)) }
}

impl Resources {
    /// Parses files, each given as its name and its text.
    ///
    /// # Errors
    /// If they have mistakes.
    pub fn parse(files: &[(String, String)]) -> Result<Self, ApplyError> {
        let mut resources = Self::default();
        let documents = files.iter().flat_map(|(name, text)| yaml::documents(name, text));
        require_none(
            documents.filter_map(|document| resources.add(&document).err()).take(PROBLEMS_MAX).collect(),
        )?;
        let mut metric_names = BTreeMap::new();
        let collisions = resources.topics.iter().filter_map(|(name, (_, document))| {
            let other = metric_names.insert(name.replace('.', "_"), name)?;
            Some(document.problem(
                name,
                format!("topic {name} collides with {other}: they differ only in '.' and '_'"),
            ))
        });
        require_none(collisions.collect())?;
        Ok(resources)
    }

    /// Returns the number of resources.
    pub fn count(&self) -> usize {
        self.topics.len() + self.principals.len() + self.quotas.len() + self.subjects.len()
    }

    /// Returns the schemas that the caller has to read, and pass to [`Self::set_schema`].
    pub fn schema_files(&self) -> Vec<SchemaFile> {
        let file = |(subject, (spec, document)): (&String, &(SchemaSpec, Document))| {
            let (path, schema_type) = (spec.file.clone()?, spec.r#type.clone());
            Some(SchemaFile { subject: subject.clone(), at: document.problem(&path, ""), path, schema_type })
        };
        self.subjects.iter().filter_map(file).collect()
    }

    /// Sets the text and the type of a subject's schema.
    pub fn set_schema(&mut self, subject: &str, definition: Definition) {
        if let Some((spec, _)) = self.subjects.get_mut(subject) {
            (spec.schema, spec.r#type) = (Some(definition.schema), definition.schema_type);
        }
    }

    fn add(&mut self, document: &Document) -> Result<(), Problem> {
        let Header { api_version, kind } = yaml::parse(document)?;
        require(
            !kind.ends_with("List"),
            document,
            "kind",
            "a list is not read; make each of its items a document, after ---",
        )?;
        if kind == "KlammCluster" || !(kind.to_lowercase() + &api_version).contains("klamm") {
            self.notes.push(document.problem("kind", format!("skipped a {kind}")).to_string());
            return Ok(());
        }
        require(
            api_version == format::API_VERSION,
            document,
            "apiVersion",
            &format!("expected apiVersion: {}", format::API_VERSION),
        )?;
        let cluster = match kind.as_str() {
            format::TOPIC => self.add_topic(manifest(document)?, document)?,
            format::USER => self.add_user(manifest(document)?, document)?,
            format::ROLE => {
                let (name, RoleSpec { cluster, role_name, members, acls, quotas }) = manifest(document)?;
                self.add_role(
                    &role_name.unwrap_or(name),
                    (&members, &acls, quotas.as_ref()),
                    None,
                    document,
                )?;
                cluster
            }
            format::TEAM => self.add_team(manifest(document)?, document)?,
            format::ACL => self.add_acl(manifest(document)?.1, document)?,
            format::QUOTA => self.add_quota(manifest(document)?.1, document)?,
            format::SCHEMA => self.add_schema(manifest(document)?, document)?,
            _ => {
                let kinds =
                    "KlammTopic, KlammUser, KlammRole, KlammTeam, KlammAcl, KlammQuota or KlammSchema";
                return Err(document.problem("kind", format!("{kind} is not a kind; expected {kinds}")));
            }
        };
        match (&self.cluster, cluster) {
            (Some(first), Some(cluster)) if *first != cluster => Err(document.problem(
                "cluster:",
                format!("the files name two clusters, {first} and {cluster}; apply each apart"),
            )),
            (_, cluster) => {
                self.cluster = self.cluster.take().or(cluster);
                Ok(())
            }
        }
    }

    fn add_topic(
        &mut self,
        (name, spec): (String, TopicSpec),
        document: &Document,
    ) -> Result<Option<String>, Problem> {
        let (name, cluster) = (spec.topic_name.clone().unwrap_or(name), spec.cluster.clone());
        TopicName::parse(&name).map_err(|error| document.problem(&name, error))?;
        require(!name.starts_with("__"), document, &name, "names that begin with __ belong to the cluster")?;
        let is_within = |number: Option<i32>, max| number.is_none_or(|number| (1..=max).contains(&number));
        require(
            is_within(spec.partitions, 1_000_000),
            document,
            "partitions",
            "partitions is a number from 1 to 1000000",
        )?;
        require(is_within(spec.replicas, 9), document, "replicas", "replicas is a number from 1 to 9")?;
        let key = REPLICATION_FACTOR_KEY;
        require(!spec.config.contains_key(key), document, key, &format!("set replicas in place of {key}"))?;
        insert(&mut self.topics, name, spec, document).map(|()| cluster)
    }

    fn add_user(
        &mut self,
        (name, spec): (String, UserSpec),
        document: &Document,
    ) -> Result<Option<String>, Problem> {
        let name = spec.user_name.unwrap_or(name);
        let is_name = !["", ANY].contains(&name.as_str())
            && ![USER_PREFIX, ROLE_PREFIX].iter().any(|prefix| name.starts_with(prefix));
        require(
            is_name,
            document,
            &name,
            "a KlammUser has one user's name, without a prefix; a KlammAcl has the rules of User:*",
        )?;
        if spec.password.is_some() {
            self.notes.push(
                document.problem("password", "skipped password, which only the operator reads").to_string(),
            );
        }
        let needs_password = spec.authentication == Authentication::Password;
        let principal = format!("{USER_PREFIX}{name}");
        let settings = settings(&principal, (&[], &spec.acls, spec.quotas.as_ref()), document)?;
        insert(
            &mut self.principals,
            principal,
            PrincipalResource { settings, caps: None, needs_password, is_user: true },
            document,
        )
        .map(|()| spec.cluster)
    }

    fn add_role(
        &mut self,
        name: &str,
        parts: Parts<'_>,
        caps: Option<CapsSpec>,
        document: &Document,
    ) -> Result<(), Problem> {
        let principal = role_principal(name).map_err(|error| document.problem(name, error))?;
        for member in parts.0 {
            Membership::new(name, member).map_err(|error| document.problem(member, error))?;
        }
        let settings = settings(&principal, parts, document)?;
        insert(
            &mut self.principals,
            principal,
            PrincipalResource { settings, caps, needs_password: false, is_user: false },
            document,
        )
    }

    fn add_team(
        &mut self,
        (name, spec): (String, TeamSpec),
        document: &Document,
    ) -> Result<Option<String>, Problem> {
        let TeamSpec { cluster, team_name, prefixes, members, mut acls, quotas, mut caps } = spec;
        let name = team_name.unwrap_or(name);
        for prefix in prefixes.unwrap_or_else(|| vec![format!("{name}.")]) {
            let is_prefix = !prefix.is_empty()
                && prefix.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
            require(is_prefix, document, "prefixes", "a prefix has letters, digits, '.', '_' and '-'")?;
            acls.extend(team_grants(&prefix));
        }
        let mut classes = Vec::new();
        for class in &caps.classes {
            let expected =
                || format!("{class} is not a storage class; expected {}", StorageClass::NAMES.join(", "));
            let class = StorageClass::parse(class)
                .ok_or_else(|| document.problem(class, expected()))?
                .name()
                .to_owned();
            classes.extend((!classes.contains(&class)).then_some(class));
        }
        caps.classes = classes;
        self.add_role(&name, (&members, &acls, quotas.as_ref()), Some(caps), document).map(|()| cluster)
    }

    fn add_acl(&mut self, spec: AclSpec, document: &Document) -> Result<Option<String>, Problem> {
        let AclSpec { cluster, principal, acls } = spec;
        let is_other = !principal.is_empty() && quota_owner(&principal).is_none();
        require(
            is_other,
            document,
            "principal",
            "principal is User:* or Group:NAME; a KlammUser or a KlammRole has its own rules",
        )?;
        let settings = settings(&principal, (&[], &acls, None), document)?;
        let resource = PrincipalResource { settings, caps: None, needs_password: false, is_user: false };
        insert(&mut self.principals, principal, resource, document).map(|()| cluster)
    }

    fn add_quota(&mut self, spec: QuotaSpec, document: &Document) -> Result<Option<String>, Problem> {
        let named = |name: Option<String>| {
            name.map(|name| if name == ANY { Named::Default } else { Named::Exactly(name) })
        };
        let owner = QuotaOwner {
            user: named(spec.user),
            client: named(spec.client_id),
            address: named(spec.address),
        };
        require(
            owner != QuotaOwner::default(),
            document,
            "spec",
            "a KlammQuota needs a user, a clientId or an address",
        )?;
        require(
            principal_of(&owner).is_none(),
            document,
            "user",
            "the quotas of one user or role belong in its KlammUser or KlammRole",
        )?;
        let mut rates = rates_of((&spec.quotas).into());
        rates.extend(spec.connection_creation_rate.map(|rate| (Quota::Connections, rate.into())));
        let message = "an address has only connectionCreationRate, and a user or a clientId only quotas";
        require(rates.keys().all(|quota| owner.can_have(*quota)), document, "spec", message)?;
        insert(&mut self.quotas, owner, rates, document).map(|()| spec.cluster)
    }

    fn add_schema(
        &mut self,
        (name, mut spec): (String, SchemaSpec),
        document: &Document,
    ) -> Result<Option<String>, Problem> {
        require(
            spec.file.is_some() != spec.schema.is_some(),
            document,
            "spec",
            "a KlammSchema has either schema or file",
        )?;
        spec.r#type = spec.r#type.map(|name| name.to_uppercase());
        spec.compatibility = spec.compatibility.map(|level| level.to_uppercase());
        let is_level = spec.compatibility.as_deref().is_none_or(|level| {
            level == "NONE"
                || matches!(
                    level.strip_suffix("_TRANSITIVE").unwrap_or(level),
                    "BACKWARD" | "FORWARD" | "FULL"
                )
        });
        require(
            is_level,
            document,
            "compatibility",
            "compatibility is NONE, or BACKWARD, FORWARD or FULL, also with _TRANSITIVE",
        )?;
        let (subject, cluster) = (spec.subject.clone().unwrap_or(name), spec.cluster.clone());
        require(!subject.is_empty(), document, "name", "the subject is empty")?;
        insert(&mut self.subjects, subject, spec, document).map(|()| cluster)
    }
}

/// The members, ACLs and quotas of a spec.
type Parts<'a> = (&'a [String], &'a [Acl], Option<&'a Quotas>);

fn settings(
    principal: &str,
    (members, acls, quotas): Parts<'_>,
    document: &Document,
) -> Result<PrincipalSettings, Problem> {
    for acl in acls {
        let is_named = match acl.resource {
            ResourceType::Cluster => acl.name.is_none() && acl.pattern_type == PatternType::Literal,
            _ => acl.name.as_ref().is_some_and(|name| !name.is_empty()),
        };
        let (kind, name) = (format!("{:?}", acl.resource), acl.name.as_deref().unwrap_or("operations"));
        require(
            is_named,
            document,
            &kind,
            "a rule needs a name, except for the resource Cluster, which takes neither name nor patternType",
        )?;
        require(!acl.operations.is_empty(), document, name, "a rule needs operations")?;
    }
    Ok(PrincipalSettings::from_spec(principal, acls, quotas, members))
}

#[cfg(test)]
mod tests;
