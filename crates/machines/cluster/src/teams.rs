//! Teams and their caps (`docs/adr/0088`). A team is a role that has all rights on a prefix, and it owns the names with that prefix.

use std::{collections::BTreeMap, ops::Bound, sync::Arc};

use klamm_model::StorageClass;
use klamm_registry::names;
use klamm_security::{ROLE_PREFIX, ResourceType};

use crate::{Cluster, Topic};

/// The limits on what a team owns. None means no limit.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Caps {
    /// The partitions of all its topics.
    pub partitions: Option<u64>,
    /// The retained bytes of all its topics, without replicas.
    pub stored_bytes: Option<u64>,
    /// Its groups of all types.
    pub groups: Option<u64>,
    /// The versions of all its subjects, including soft-deleted ones.
    pub schemas: Option<u64>,
    /// The idempotent producers that its partitions remember. A producer counts once for each partition.
    pub producers: Option<u64>,
    /// The longest `retention.ms` of a topic that is not only compacted.
    pub retention_ms: Option<u64>,
    /// The storage classes that its topics may have. Empty allows all.
    pub classes: Vec<StorageClass>,
}

/// A team. In each list of prefixes, none starts with another.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Team {
    /// The name of its role, without `Role:`.
    pub name: String,
    /// The prefixes of its topics and subjects.
    pub topic_prefixes: Vec<String>,
    /// The prefixes of its groups.
    pub group_prefixes: Vec<String>,
    /// Its caps.
    pub caps: Caps,
}

impl Team {
    /// Returns whether a topic, or a subject without its context, belongs to the team.
    pub fn owns_topic(&self, name: &str) -> bool {
        self.topic_prefixes.iter().any(|prefix| name.starts_with(prefix))
    }

    /// Returns whether a group belongs to the team.
    pub fn owns_group(&self, id: &str) -> bool {
        self.group_prefixes.iter().any(|prefix| id.starts_with(prefix))
    }
}

impl Cluster {
    /// Returns the caps of the roles that have any, by the roles' names.
    pub fn caps(&self) -> &imbl::OrdMap<String, Caps> {
        &self.caps
    }

    /// Returns all teams, sorted by name. This reads all ACLs.
    pub fn teams(&self) -> Vec<Team> {
        let mut teams = BTreeMap::<&str, Team>::new();
        for acl in self.acls.iter().filter(|acl| acl.is_team_grant()) {
            let name = &acl.principal[ROLE_PREFIX.len()..];
            match acl.resource {
                ResourceType::Topic => teams.entry(name).or_default().topic_prefixes.push(acl.name.clone()),
                ResourceType::Group => teams.entry(name).or_default().group_prefixes.push(acl.name.clone()),
                _ => {}
            }
        }
        let complete = |(name, mut team): (&str, Team)| {
            for prefixes in [&mut team.topic_prefixes, &mut team.group_prefixes] {
                prefixes.sort();
                prefixes.dedup_by(|longer, shorter| longer.starts_with(&*shorter));
            }
            Team { name: name.to_owned(), caps: self.caps.get(name).cloned().unwrap_or_default(), ..team }
        };
        teams.into_iter().map(complete).collect()
    }

    /// Returns the topics whose names start with `prefix`.
    pub fn topics_with_prefix<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a Arc<Topic>> {
        let from = self.names.range::<_, str>((Bound::Included(prefix), Bound::Unbounded));
        from.take_while(move |(name, _)| name.as_str().starts_with(prefix)).map(|(_, id)| &self.topics[id])
    }

    /// Returns the number of partitions that a team owns.
    pub fn partitions_of_team(&self, team: &Team) -> u64 {
        let topics = team.topic_prefixes.iter().flat_map(|prefix| self.topics_with_prefix(prefix));
        topics.map(|topic| topic.partitions.len() as u64).sum()
    }

    /// Returns the number of schema versions that a team owns, in all contexts.
    pub fn schemas_of_team(&self, team: &Team) -> u64 {
        let mut count = 0;
        for context in self.registry.contexts() {
            for prefix in team.topic_prefixes.iter().map(|prefix| format!("{context}{prefix}")) {
                let own = self.registry.subjects(&prefix).filter(|(name, _)| names::split(name).0 == context);
                count += own.map(|(subject, _)| self.registry.versions(subject).count() as u64).sum::<u64>();
            }
        }
        count
    }
}
