//! Access control lists. The rules are those of Kafka's `StandardAuthorizer`: without a rule that allows it nothing is allowed, and a
//! rule that denies it is stronger than all that allow it.

use std::{collections::BTreeSet, net::IpAddr, ops::Bound, sync::Arc};

use imbl::OrdMap;

use crate::{ANY, Operation, Pattern, Permission, ResourceType, Subject};

/// A rule.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Acl {
    /// What it is about.
    pub resource: ResourceType,
    /// How the name is meant.
    pub pattern: Pattern,
    /// The resource's name, or its beginning.
    pub name: String,
    /// Whom it is about, such as `User:alice`, or `User:*` for everyone.
    pub principal: String,
    /// The address from which the principal connects, or `*`.
    pub host: String,
    /// What is done.
    pub operation: Operation,
    /// Whether it is allowed.
    pub permission: Permission,
}

/// Chooses rules. What is None matches all.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AclFilter {
    /// The resource's type.
    pub resource: Option<ResourceType>,
    /// The resource's name.
    pub name: Option<String>,
    /// How the name is meant.
    pub pattern: Option<Pattern>,
    /// Whether rules count that concern a resource of this name (Kafka's pattern type `MATCH`).
    pub concerns: bool,
    /// The principal.
    pub principal: Option<String>,
    /// The host.
    pub host: Option<String>,
    /// The operation.
    pub operation: Option<Operation>,
    /// The permission.
    pub permission: Option<Permission>,
}

impl AclFilter {
    /// Whether it chooses a rule.
    pub fn matches(&self, acl: &Acl) -> bool {
        fn is<T: PartialEq>(wanted: &Option<T>, got: &T) -> bool {
            wanted.as_ref().is_none_or(|wanted| wanted == got)
        }
        let names = match &self.name {
            Some(name) if self.concerns => acl.concerns(name),
            wanted => is(wanted, &acl.name),
        };
        names
            && is(&self.resource, &acl.resource)
            && is(&self.pattern, &acl.pattern)
            && is(&self.principal, &acl.principal)
            && is(&self.host, &acl.host)
            && is(&self.operation, &acl.operation)
            && is(&self.permission, &acl.permission)
    }
}

impl Acl {
    fn concerns(&self, name: &str) -> bool {
        match self.pattern {
            Pattern::Literal => self.name == name || self.name == ANY,
            Pattern::Prefixed => name.starts_with(&self.name),
        }
    }

    fn is_about(&self, subject: Subject<'_>) -> bool {
        subject.matches(&self.principal)
            && (self.host == ANY || self.host == subject.host || is_same_address(&self.host, subject.host))
    }

    /// Only an ACL that allows extends to the operations that its own implies.
    fn covers(&self, operation: Operation) -> bool {
        match self.permission {
            Permission::Deny => self.operation == operation || self.operation == Operation::All,
            Permission::Allow => self.operation.implies(operation),
        }
    }
}

/// An IPv6 address can be written in several ways.
fn is_same_address(one: &str, other: &str) -> bool {
    let address = |text: &str| text.parse::<IpAddr>().ok().map(|address| address.to_canonical());
    one.contains(':') && address(one).is_some_and(|one| address(other) == Some(one))
}

/// Who asks.
#[derive(Debug, Clone, Copy)]
pub struct Asker<'a> {
    /// The principal, such as `User:alice`.
    pub principal: &'a str,
    /// The address from which it connects.
    pub host: &'a str,
}

/// What the rules say.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// It is allowed.
    Allowed,
    /// It is denied, or no rule allows it.
    Denied,
    /// No rule concerns the resource.
    Unruled,
}

/// The rules for a name.
type Rules = Arc<BTreeSet<Acl>>;

/// All rules. Cheap to clone.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Acls {
    rules: OrdMap<(ResourceType, Pattern), OrdMap<Arc<str>, Rules>>,
}

impl Acls {
    /// Adds a rule, if it is not there.
    pub fn add(&mut self, acl: Acl) {
        let names = self.rules.entry((acl.resource, acl.pattern)).or_default();
        let rules = names.entry(acl.name.as_str().into()).or_default();
        Arc::make_mut(rules).insert(acl);
    }

    /// Removes a rule, if it is there.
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

    /// Whether a rule is there.
    pub fn contains(&self, acl: &Acl) -> bool {
        let rules =
            self.rules.get(&(acl.resource, acl.pattern)).and_then(|names| names.get(acl.name.as_str()));
        rules.is_some_and(|rules| rules.contains(acl))
    }

    /// All rules, in order.
    pub fn iter(&self) -> impl Iterator<Item = &Acl> {
        self.rules.values().flat_map(|names| names.values()).flat_map(|rules| rules.iter())
    }

    /// Those that concern a resource.
    fn of(&self, resource: ResourceType, name: &str) -> Vec<&Rules> {
        let literal = self.rules.get(&(resource, Pattern::Literal));
        let mut found: Vec<_> =
            literal.into_iter().flat_map(|names| [names.get(name), names.get(ANY)]).flatten().collect();
        let Some(names) = self.rules.get(&(resource, Pattern::Prefixed)) else { return found };
        // The greatest name up to this one is its beginning, or shows how much of it the next beginning can have at most.
        let mut rest = name;
        loop {
            let up_to = (Bound::Unbounded, Bound::Included(rest));
            let Some((begins, rules)) = names.range::<_, str>(up_to).next_back() else { return found };
            let shared = if rest.starts_with(&**begins) {
                found.push(rules);
                match begins.len() {
                    0 => return found,
                    length => length - 1,
                }
            } else {
                rest.bytes().zip(begins.bytes()).take_while(|(a, b)| a == b).count()
            };
            rest = &rest[..rest.floor_char_boundary(shared)];
        }
    }

    /// Whether a caller may do something to a resource. A denial for its user, or for any of its groups and roles, wins.
    pub fn decide<'a>(
        &self,
        subject: impl Into<Subject<'a>>,
        operation: Operation,
        resource: ResourceType,
        name: &str,
    ) -> Verdict {
        let (subject, rules) = (subject.into(), self.of(resource, name));
        if rules.is_empty() {
            return Verdict::Unruled;
        }
        let mut verdict = Verdict::Denied;
        let rules = rules.into_iter().flat_map(|rules| rules.iter());
        for acl in rules.filter(|acl| acl.covers(operation) && acl.is_about(subject)) {
            match acl.permission {
                Permission::Deny => return Verdict::Denied,
                Permission::Allow => verdict = Verdict::Allowed,
            }
        }
        verdict
    }

    /// The ACLs that [`Self::decide`] goes by. Those that deny come first, so the first one decides.
    pub fn applicable(
        &self,
        subject: Subject<'_>,
        operation: Operation,
        resource: ResourceType,
        name: &str,
    ) -> Vec<&Acl> {
        let rules = self.of(resource, name).into_iter().flat_map(|rules| rules.iter());
        let mut rules: Vec<_> = rules.filter(|acl| acl.covers(operation) && acl.is_about(subject)).collect();
        rules.sort_by_key(|acl| (acl.permission == Permission::Allow, *acl));
        rules
    }

    /// Whether there may be a resource of this type to which a caller may do something (KIP-679).
    pub fn allows_any<'a>(
        &self,
        subject: impl Into<Subject<'a>>,
        operation: Operation,
        resource: ResourceType,
    ) -> bool {
        let subject = subject.into();
        let is_meant = |acl: &&Acl| {
            acl.resource == resource
                && (acl.operation == operation || acl.operation == Operation::All)
                && acl.is_about(subject)
        };
        let (allow, deny): (Vec<&Acl>, Vec<&Acl>) =
            self.iter().filter(is_meant).partition(|acl| acl.permission == Permission::Allow);
        // Whether all names that the rule is about are denied.
        let covers = |denied: &Acl, allowed: &Acl| match denied.pattern {
            Pattern::Literal => {
                denied.name == ANY || allowed.pattern == Pattern::Literal && denied.name == allowed.name
            }
            Pattern::Prefixed => allowed.name.starts_with(&denied.name) && allowed.name != ANY,
        };
        allow.iter().any(|allowed| !deny.iter().any(|denied| covers(denied, allowed)))
    }
}
