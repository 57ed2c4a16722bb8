//! Access control lists, evaluated as by Kafka's `StandardAuthorizer`: an operation needs an ACL that allows it, and an ACL that denies it
//! overrides all that allow it.

use std::{collections::BTreeSet, ops::Bound, sync::Arc};

use imbl::OrdMap;

use crate::{ANY, Operation, Pattern, Permission, ResourceType, Subject, hosts};

/// One access control rule: it allows or denies a principal an operation on the matching resources.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Acl {
    /// The type of resource that the ACL applies to.
    pub resource: ResourceType,
    /// Whether `name` is a literal name or a prefix.
    pub pattern: Pattern,
    /// The resource's name, or a prefix of it.
    pub name: String,
    /// The principal that the ACL applies to, such as `User:alice`, or `User:*` for everyone.
    pub principal: String,
    /// The address from which the principal connects, a range such as `10.0.0.0/8`, or `*`.
    pub host: String,
    /// The operation that the ACL allows or denies.
    pub operation: Operation,
    /// Whether the ACL allows or denies the operation.
    pub permission: Permission,
}

/// A filter that selects ACLs. A field that is `None` matches every ACL.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AclFilter {
    /// The resource type that an ACL must have.
    pub resource: Option<ResourceType>,
    /// The resource name that an ACL must have, or must apply to if `concerns` is set.
    pub name: Option<String>,
    /// The pattern type that an ACL must have.
    pub pattern: Option<Pattern>,
    /// If true, the filter selects all ACLs that apply to a resource called `name`, including wildcards and prefixes (Kafka's pattern type
    /// `MATCH`).
    pub concerns: bool,
    /// The principal that an ACL must have.
    pub principal: Option<String>,
    /// The host that an ACL must have.
    pub host: Option<String>,
    /// The operation that an ACL must have.
    pub operation: Option<Operation>,
    /// The permission type that an ACL must have.
    pub permission: Option<Permission>,
}

impl AclFilter {
    /// Returns whether the filter selects this ACL.
    pub fn matches(&self, acl: &Acl) -> bool {
        fn is<T: PartialEq>(wanted: &Option<T>, got: &T) -> bool {
            wanted.as_ref().is_none_or(|wanted| wanted == got)
        }
        let name_matches = match &self.name {
            Some(name) if self.concerns => acl.matches_name(name),
            wanted => is(wanted, &acl.name),
        };
        name_matches
            && is(&self.resource, &acl.resource)
            && is(&self.pattern, &acl.pattern)
            && is(&self.principal, &acl.principal)
            && is(&self.host, &acl.host)
            && is(&self.operation, &acl.operation)
            && is(&self.permission, &acl.permission)
    }
}

impl Acl {
    /// Returns whether the ACL makes a role the team that owns a prefix.
    pub fn is_team_grant(&self) -> bool {
        self.principal.starts_with(crate::ROLE_PREFIX)
            && matches!(
                self.resource,
                ResourceType::Topic | ResourceType::Group | ResourceType::TransactionalId
            )
            && (self.pattern, self.operation, self.permission)
                == (Pattern::Prefixed, Operation::All, Permission::Allow)
    }

    /// Returns whether the ACL makes another role than `role` the owner of a prefix that overlaps this one.
    pub fn overlaps_team(&self, role: &str, prefix: &str) -> bool {
        // Topic names that differ only in '.' and '_' collide.
        let (own, other) = (prefix.replace('.', "_"), self.name.replace('.', "_"));
        self.is_team_grant() && self.principal != role && (other.starts_with(&own) || own.starts_with(&other))
    }

    fn matches_name(&self, name: &str) -> bool {
        match self.pattern {
            Pattern::Literal => self.name == name || self.name == ANY,
            Pattern::Prefixed => name.starts_with(&self.name),
        }
    }

    fn matches_subject(&self, subject: Subject<'_>) -> bool {
        subject.matches(&self.principal) && hosts::matches(&self.host, subject.host)
    }

    /// Returns whether the ACL applies to the operation. Only an `Allow` ACL extends to implied operations, as `Read` implies `Describe`.
    pub(crate) fn covers_operation(&self, operation: Operation) -> bool {
        match self.permission {
            Permission::Deny => self.operation == operation || self.operation == Operation::All,
            Permission::Allow => self.operation.implies(operation),
        }
    }
}

/// The principal and host of a caller that has no groups or roles.
#[derive(Debug, Clone, Copy)]
pub struct PrincipalAndHost<'a> {
    /// The principal, such as `User:alice`.
    pub principal: &'a str,
    /// The address from which the caller connects.
    pub host: &'a str,
}

/// The result of evaluating the ACLs for one operation on one resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// An ACL allows the operation, and none denies it.
    Allowed,
    /// The resource has ACLs, and either one denies the operation or none allows it.
    Denied,
    /// No ACL applies to the resource.
    NoAcls,
}

/// The ACLs for one resource name or prefix.
type AclSet = Arc<BTreeSet<Acl>>;

/// All ACLs of a cluster, indexed by resource. Cheap to clone.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Acls {
    rules: OrdMap<(ResourceType, Pattern), OrdMap<Arc<str>, AclSet>>,
}

impl Acls {
    /// Adds an ACL, unless it already exists.
    pub fn add(&mut self, acl: Acl) {
        let names = self.rules.entry((acl.resource, acl.pattern)).or_default();
        let rules = names.entry(acl.name.as_str().into()).or_default();
        Arc::make_mut(rules).insert(acl);
    }

    /// Removes an ACL, if it exists.
    pub fn remove(&mut self, acl: &Acl) {
        let kind = (acl.resource, acl.pattern);
        let Some(names) = self.rules.get_mut(&kind) else { return };
        let Some(rules) = names.get_mut(acl.name.as_str()) else { return };
        Arc::make_mut(rules).remove(acl);
        if rules.is_empty() {
            names.remove(acl.name.as_str());
        }
        if names.is_empty() {
            self.rules.remove(&kind);
        }
    }

    /// Returns whether this exact ACL exists.
    pub fn contains(&self, acl: &Acl) -> bool {
        let rules =
            self.rules.get(&(acl.resource, acl.pattern)).and_then(|names| names.get(acl.name.as_str()));
        rules.is_some_and(|rules| rules.contains(acl))
    }

    /// Iterates over all ACLs, in sorted order.
    pub fn iter(&self) -> impl Iterator<Item = &Acl> {
        self.rules.values().flat_map(|names| names.values()).flat_map(|rules| rules.iter())
    }

    /// Returns the sets of ACLs that apply to a resource: by its name, by the wildcard, or by a prefix.
    fn for_resource(&self, resource: ResourceType, name: &str) -> Vec<&AclSet> {
        let literal = self.rules.get(&(resource, Pattern::Literal));
        let mut found: Vec<_> =
            literal.into_iter().flat_map(|names| [names.get(name), names.get(ANY)]).flatten().collect();
        let Some(names) = self.rules.get(&(resource, Pattern::Prefixed)) else { return found };
        // Find the greatest stored prefix that sorts at or before `rest`. Either it is a prefix of `rest`, or their common part bounds the
        // length of the next candidate.
        let mut rest = name;
        loop {
            let up_to = (Bound::Unbounded, Bound::Included(rest));
            let Some((prefix, rules)) = names.range::<_, str>(up_to).next_back() else { return found };
            let shared = if rest.starts_with(&**prefix) {
                found.push(rules);
                match prefix.len() {
                    0 => return found,
                    length => length - 1,
                }
            } else {
                rest.bytes().zip(prefix.bytes()).take_while(|(a, b)| a == b).count()
            };
            rest = &rest[..rest.floor_char_boundary(shared)];
        }
    }

    /// Decides whether a caller may perform an operation on a resource. A denial for its user, or for any of its groups and roles, takes
    /// precedence.
    pub fn decide<'a>(
        &self,
        subject: impl Into<Subject<'a>>,
        operation: Operation,
        resource: ResourceType,
        name: &str,
    ) -> Verdict {
        let (subject, rules) = (subject.into(), self.for_resource(resource, name));
        if rules.is_empty() {
            return Verdict::NoAcls;
        }
        let mut verdict = Verdict::Denied;
        let rules = rules.into_iter().flat_map(|rules| rules.iter());
        for acl in rules.filter(|acl| acl.covers_operation(operation) && acl.matches_subject(subject)) {
            match acl.permission {
                Permission::Deny => return Verdict::Denied,
                Permission::Allow => verdict = Verdict::Allowed,
            }
        }
        verdict
    }

    /// Returns the ACLs on which [`Self::decide`] bases its verdict. `Deny` ACLs come first, so the first ACL is the decisive one.
    pub fn applicable_acls(
        &self,
        subject: Subject<'_>,
        operation: Operation,
        resource: ResourceType,
        name: &str,
    ) -> Vec<&Acl> {
        let rules = self.for_resource(resource, name).into_iter().flat_map(|rules| rules.iter());
        let mut rules: Vec<_> =
            rules.filter(|acl| acl.covers_operation(operation) && acl.matches_subject(subject)).collect();
        rules.sort_by_key(|acl| (acl.permission == Permission::Allow, *acl));
        rules
    }

    /// Returns whether a caller may perform the operation on at least one possible resource of this type (KIP-679).
    pub fn allows_any<'a>(
        &self,
        subject: impl Into<Subject<'a>>,
        operation: Operation,
        resource: ResourceType,
    ) -> bool {
        let subject = subject.into();
        let is_relevant = |acl: &&Acl| {
            acl.resource == resource
                && (acl.operation == operation || acl.operation == Operation::All)
                && acl.matches_subject(subject)
        };
        let (allow, deny): (Vec<&Acl>, Vec<&Acl>) =
            self.iter().filter(is_relevant).partition(|acl| acl.permission == Permission::Allow);
        // True if `denied` matches every resource name that `allowed` matches.
        let covers = |denied: &Acl, allowed: &Acl| match denied.pattern {
            Pattern::Literal => {
                denied.name == ANY || allowed.pattern == Pattern::Literal && denied.name == allowed.name
            }
            Pattern::Prefixed => allowed.name.starts_with(&denied.name) && allowed.name != ANY,
        };
        allow.iter().any(|allowed| !deny.iter().any(|denied| covers(denied, allowed)))
    }
}
