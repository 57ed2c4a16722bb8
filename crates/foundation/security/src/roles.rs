//! Roles, and the principals that a caller acts as: its user, its groups, and the roles of both.
//!
//! A role is the principal `Role:NAME` in ordinary ACLs. Only its members are stored here. Roles do not nest.

use std::{collections::BTreeSet, sync::Arc};

use imbl::{OrdMap, OrdSet};

use crate::{ANY, PrincipalAndHost};

/// The prefix of a group's principal.
pub const GROUP_PREFIX: &str = "Group:";
/// The prefix of a role's principal.
pub const ROLE_PREFIX: &str = "Role:";
const USER_PREFIX: &str = "User:";

const ROLE_NAME_BYTES_MAX: usize = 249;
const MEMBER_BYTES_MAX: usize = 1000;

/// An invalid role name or member principal.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidName {
    /// The role name is invalid.
    #[error(
        "\"{0:.255}\" is not a valid role; expected 1 to {ROLE_NAME_BYTES_MAX} letters, digits, '.', '_' and '-'"
    )]
    Role(String),
    /// The member's principal is invalid.
    #[error(
        "\"{0:.255}\" is not a valid member; expected one User:NAME or Group:NAME, of up to {MEMBER_BYTES_MAX} bytes"
    )]
    Member(String),
}

/// Returns the principal `Role:NAME` of the role with this name.
///
/// # Errors
/// If the name is invalid.
pub fn role_principal(name: &str) -> Result<String, InvalidName> {
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
    match is_plain && (1..=ROLE_NAME_BYTES_MAX).contains(&name.len()) && !matches!(name, "." | "..") {
        true => Ok(format!("{ROLE_PREFIX}{name}")),
        false => Err(InvalidName::Role(name.to_owned())),
    }
}

/// One member of one role. Both are principals.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Membership {
    /// The role, such as `Role:billing`.
    pub role: String,
    /// The member, such as `User:alice` or `Group:finance`.
    pub member: String,
}

impl Membership {
    /// Validates a role's name and a member's principal.
    ///
    /// # Errors
    /// If one of them is invalid.
    pub fn new(role: &str, member: &str) -> Result<Self, InvalidName> {
        let name = member.strip_prefix(USER_PREFIX).or_else(|| member.strip_prefix(GROUP_PREFIX));
        if name.is_none_or(|name| name.is_empty() || name == ANY) || member.len() > MEMBER_BYTES_MAX {
            return Err(InvalidName::Member(member.to_owned()));
        }
        Ok(Self { role: role_principal(role)?, member: member.to_owned() })
    }
}

type MembershipIndex = OrdMap<Arc<str>, OrdSet<Arc<str>>>;

/// All memberships, indexed in both directions. Cheap to clone.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Roles {
    members_by_role: MembershipIndex,
    roles_by_member: MembershipIndex,
}

impl Roles {
    /// Returns true if no role has a member.
    pub fn is_empty(&self) -> bool {
        self.members_by_role.is_empty()
    }

    /// Adds a membership, if it is new.
    pub fn add(&mut self, membership: &Membership) {
        let (role, member): (Arc<str>, Arc<str>) =
            (membership.role.as_str().into(), membership.member.as_str().into());
        self.members_by_role.entry(Arc::clone(&role)).or_default().insert(Arc::clone(&member));
        self.roles_by_member.entry(member).or_default().insert(role);
    }

    /// Removes a membership, if it exists.
    pub fn remove(&mut self, Membership { role, member }: &Membership) {
        remove_entry(&mut self.members_by_role, role, member);
        remove_entry(&mut self.roles_by_member, member, role);
    }

    /// Returns whether a membership exists.
    pub fn contains(&self, Membership { role, member }: &Membership) -> bool {
        self.members_by_role.get(role.as_str()).is_some_and(|members| members.contains(member.as_str()))
    }

    /// Iterates over the principals that are in any role.
    pub fn all_members(&self) -> impl Iterator<Item = &str> {
        self.roles_by_member.keys().map(|member| &**member)
    }

    /// Iterates over all memberships, sorted by role and member.
    pub fn iter(&self) -> impl Iterator<Item = Membership> {
        self.members_by_role.iter().flat_map(|(role, members)| {
            members.iter().map(|member| Membership { role: role.to_string(), member: member.to_string() })
        })
    }
}

fn remove_entry(index: &mut MembershipIndex, key: &str, value: &str) {
    let Some(values) = index.get_mut(key) else { return };
    values.remove(value);
    if values.is_empty() {
        index.remove(key);
    }
}

/// A caller whose access is checked against ACLs: its user, groups, roles and host.
#[derive(Debug, Clone, Copy)]
pub struct Subject<'a> {
    /// The caller's user principal, such as `User:alice`.
    pub principal: &'a str,
    /// The principals of the caller's groups, sorted.
    pub groups: &'a [String],
    /// The cluster's role memberships, in which the caller's roles are looked up.
    pub roles: Option<&'a Roles>,
    /// The address from which the caller connects.
    pub host: &'a str,
}

impl<'a> From<PrincipalAndHost<'a>> for Subject<'a> {
    fn from(PrincipalAndHost { principal, host }: PrincipalAndHost<'a>) -> Self {
        Self { principal, groups: &[], roles: None, host }
    }
}

impl<'a> Subject<'a> {
    /// Returns the principals of the roles that the user or one of its groups is a member of.
    pub fn role_principals(self) -> BTreeSet<&'a str> {
        let Some(roles) = self.roles else { return BTreeSet::new() };
        let members = self.groups.iter().map(String::as_str).chain([self.principal]);
        members.filter_map(|member| roles.roles_by_member.get(member)).flatten().map(|role| &**role).collect()
    }

    /// Returns whether `principal` is the caller's user, or one of its groups or roles.
    pub fn is(self, principal: &str) -> bool {
        if principal == self.principal {
            true
        } else if principal.starts_with(GROUP_PREFIX) {
            self.is_in_group(principal)
        } else {
            principal.starts_with(ROLE_PREFIX) && self.has_role(principal)
        }
    }

    /// Works like [`Self::is`], but also accepts the ACL wildcards `User:*`, `Group:*` and `Role:*`.
    pub(crate) fn matches(self, principal: &str) -> bool {
        match principal {
            "User:*" => true,
            "Group:*" if !self.groups.is_empty() => true,
            "Role:*" if !self.role_principals().is_empty() => true,
            _ => self.is(principal),
        }
    }

    fn is_in_group(self, group: &str) -> bool {
        self.groups.binary_search_by(|own| own.as_str().cmp(group)).is_ok()
    }

    fn has_role(self, role: &str) -> bool {
        let Some(members) = self.roles.and_then(|roles| roles.members_by_role.get(role)) else {
            return false;
        };
        // Scan the shorter list, the role's members or the caller's groups, and search in the other.
        members.contains(self.principal)
            || match members.len() < self.groups.len() {
                true => members.iter().any(|member| self.is_in_group(member)),
                false => self.groups.iter().any(|group| members.contains(group.as_str())),
            }
    }
}
