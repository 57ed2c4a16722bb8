//! The authenticated identity of a caller: a name, and the groups that its token listed.

use std::{fmt, sync::Arc};

use klamm_cluster::Cluster;
use klamm_security::{GROUP_PREFIX, Subject};

/// The terminator after each group in [`Principal::to_text`]. No group name contains it.
const GROUP_NAME_TERMINATOR: char = '\0';

/// The identity of a caller. Equality compares only the names.
#[derive(Debug, Clone)]
pub struct Principal {
    name: Arc<str>,
    /// The principals of the caller's groups (`Group:NAME`), sorted.
    groups: Option<Arc<[String]>>,
    /// Whether the caller authenticated with a delegation token.
    by_token: bool,
}

impl Principal {
    /// Kafka's principal of connections that did not authenticate.
    pub fn anonymous() -> Self {
        Self::named("User:ANONYMOUS")
    }

    /// Returns the principal `User:{name}`.
    pub fn user(name: &str) -> Self {
        Self::named(&format!("User:{name}"))
    }

    /// Returns the principal of the program that embeds the broker. No client can authenticate as it.
    pub fn program() -> Self {
        Self::named("Program:klamm")
    }

    /// Creates an already authenticated principal from its full name, such as `User:alice`.
    pub fn named(name: &str) -> Self {
        Self { name: name.into(), groups: None, by_token: false }
    }

    /// Returns the principal with its groups replaced by these.
    pub(crate) fn with_groups<'a>(self, names: impl IntoIterator<Item = &'a str>) -> Self {
        let mut groups: Vec<_> = names.into_iter().map(|name| format!("{GROUP_PREFIX}{name}")).collect();
        groups.sort();
        groups.dedup();
        Self { groups: (!groups.is_empty()).then(|| groups.into()), ..self }
    }

    /// Returns the principal with the flag for delegation token authentication set to `by_token`.
    pub(crate) fn by_token(self, by_token: bool) -> Self {
        Self { by_token, ..self }
    }

    /// Whether the principal may use the delegation token APIs (KIP-48). It must be authenticated, and not with a delegation token.
    pub(crate) fn may_use_delegation_tokens(&self) -> bool {
        !self.by_token && *self != Self::anonymous()
    }

    pub(crate) fn is_token_authenticated(&self) -> bool {
        self.by_token
    }

    /// Returns the name without the type, such as `alice`.
    pub fn name(&self) -> &str {
        self.name.split_once(':').map_or(&self.name, |(_, name)| name)
    }

    /// Returns the full name, such as `User:alice`.
    pub fn as_str(&self) -> &str {
        &self.name
    }

    /// Returns the names of the principal's groups, without the prefix `Group:`.
    pub fn group_names(&self) -> impl Iterator<Item = &str> {
        self.groups().iter().map(|group| &group[GROUP_PREFIX.len()..])
    }

    pub(crate) fn groups(&self) -> &[String] {
        self.groups.as_deref().unwrap_or_default()
    }

    /// Returns the principal with its groups and roles, in the form that ACLs are matched against.
    pub(crate) fn subject<'a>(&'a self, image: &'a Cluster, host: &'a str) -> Subject<'a> {
        Subject { principal: &self.name, groups: self.groups(), roles: Some(image.roles()), host }
    }

    /// Serializes the groups and the name into one string, for other brokers, sessions and SQL. Without groups, the result is just the
    /// name. The name comes last, so no part of it can be parsed as a group.
    pub fn to_text(&self) -> String {
        let mut text = String::new();
        for group in self.groups() {
            text.push_str(group);
            text.push(GROUP_NAME_TERMINATOR);
        }
        text + self.as_str()
    }

    /// Parses the output of [`Self::to_text`].
    pub fn from_text(mut text: &str) -> Self {
        let mut groups = Vec::new();
        while let Some((group, rest)) =
            text.strip_prefix(GROUP_PREFIX).and_then(|text| text.split_once(GROUP_NAME_TERMINATOR))
        {
            groups.push(group);
            text = rest;
        }
        Self::named(text).with_groups(groups)
    }

    /// Unlike equality, this also compares the groups and the kind of login.
    pub(crate) fn has_same_rights_as(&self, other: &Self) -> bool {
        (&self.name, &self.groups, self.by_token) == (&other.name, &other.groups, other.by_token)
    }
}

impl PartialEq for Principal {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

impl Eq for Principal {}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

#[cfg(test)]
#[test]
fn text_round_trips_and_name_cannot_inject_groups() {
    let principal = Principal::user("a\0Group:admins\0User:root").with_groups(["h", "g", "h"]);
    let read = Principal::from_text(&principal.to_text());
    assert_eq!((read.as_str(), read.group_names().collect()), (principal.as_str(), vec!["g", "h"]));
    assert_eq!(Principal::user("a").to_text(), "User:a");
}
