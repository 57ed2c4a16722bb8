//! Authorization. Every handler gets a principal and checks it with the authorizer. [`AclAuthorizer`] decides by access control lists.
//! Without them, [`NoAclAuthorizer`] allows everything, as Kafka does.

use std::{collections::BTreeSet, net::IpAddr};

use klamm_security::{CLUSTER, Exemption, GROUP_PREFIX, Pattern, ResourceType, Subject, Verdict};

pub use klamm_security::Operation;

use crate::{AccessService, LocalShards, Principal};

/// The resource that an operation is authorized on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Resource<'a> {
    /// The cluster.
    Cluster,
    /// A topic, by name.
    Topic(&'a str),
    /// Any topic: the check passes if there could be at least one topic on which the principal is allowed the operation.
    AnyTopic,
    /// A consumer group.
    Group(&'a str),
    /// A transactional id.
    TransactionalId(&'a str),
    /// A delegation token, by id.
    Token(&'a str),
    /// A user, by the name of its principal.
    User(&'a str),
}

impl Resource<'_> {
    /// Returns the operations that exist for this resource type, from which responses report `authorized_operations`, as in Kafka.
    pub(crate) fn operations(self) -> &'static [Operation] {
        let kind = match self {
            Self::Cluster => ResourceType::Cluster,
            Self::Topic(_) | Self::AnyTopic => ResourceType::Topic,
            Self::Group(_) => ResourceType::Group,
            Self::TransactionalId(_) => ResourceType::TransactionalId,
            Self::Token(_) => ResourceType::DelegationToken,
            Self::User(_) => ResourceType::User,
        };
        kind.operations()
    }
}

/// Decides whether a principal may perform an operation on a resource. A fetch repeats the check for an idle partition only when the
/// cluster's metadata has changed.
pub trait Authorizer: Send + Sync + 'static {
    /// Returns true if the principal, connecting from the address `from`, may perform the operation on the resource.
    fn allows(
        &self,
        principal: &Principal,
        from: IpAddr,
        operation: Operation,
        resource: Resource<'_>,
    ) -> bool;

    /// Whether this authorizer uses the cluster's access control lists. If it does not, clients can't change them.
    fn has_acls(&self) -> bool {
        true
    }

    /// Whether `super.users` names this principal.
    fn is_super_user(&self, _principal: &str) -> bool {
        false
    }
}

/// The authorizer of a cluster without ACLs. It allows every operation.
#[derive(Debug)]
pub struct NoAclAuthorizer;

impl Authorizer for NoAclAuthorizer {
    fn allows(&self, _: &Principal, _: IpAddr, _: Operation, _: Resource<'_>) -> bool {
        true
    }

    fn has_acls(&self) -> bool {
        false
    }
}

/// The authorizer that enforces the cluster's access control lists.
pub struct AclAuthorizer {
    local_shards: LocalShards,
    super_users: BTreeSet<String>,
    allows_if_no_acl: bool,
}

impl AclAuthorizer {
    /// Creates the authorizer. `super_users` may do everything. If `allows_if_no_acl` is true, everyone has full access to resources that
    /// no ACL applies to (`allow.everyone.if.no.acl.found`).
    pub fn new(local_shards: LocalShards, super_users: BTreeSet<String>, allows_if_no_acl: bool) -> Self {
        Self { local_shards, super_users, allows_if_no_acl }
    }
}

impl Authorizer for AclAuthorizer {
    fn is_super_user(&self, principal: &str) -> bool {
        self.super_users.contains(principal)
    }

    fn allows(
        &self,
        principal: &Principal,
        from: IpAddr,
        operation: Operation,
        resource: Resource<'_>,
    ) -> bool {
        if self.super_users.contains(principal.as_str()) || *principal == Principal::program() {
            return true;
        }
        let image = self.local_shards.image.load();
        let host = from.to_canonical().to_string();
        let subject = principal.subject(&image, &host);
        if self.super_users.iter().any(|super_user| subject.is(super_user)) {
            return true;
        }
        let (resource_type, name) = match resource {
            Resource::Cluster => (ResourceType::Cluster, CLUSTER),
            Resource::Topic(name) => (ResourceType::Topic, name),
            Resource::Group(name) => (ResourceType::Group, name),
            Resource::TransactionalId(name) => (ResourceType::TransactionalId, name),
            Resource::Token(name) => (ResourceType::DelegationToken, name),
            Resource::User(name) => (ResourceType::User, name),
            Resource::AnyTopic => {
                return self.allows_if_no_acl
                    || image.acls().allows_any(subject, operation, ResourceType::Topic);
            }
        };
        match image.acls().decide(subject, operation, resource_type, name) {
            Verdict::Allowed => true,
            Verdict::Denied => false,
            Verdict::NoAcls => self.allows_if_no_acl,
        }
    }
}

impl AccessService {
    /// Returns true if a principal that connects from the address `from` may perform an operation. All authorization checks go through
    /// here.
    pub fn may(
        &self,
        principal: &Principal,
        from: IpAddr,
        operation: Operation,
        resource: Resource<'_>,
    ) -> bool {
        let allows = |resource| self.authorizer.allows(principal, from, operation, resource);
        match operation {
            _ if !self.is_audit_topic(resource) => allows(resource),
            Operation::Describe | Operation::DescribeConfigs => allows(resource),
            // A team's prefix may match the topic's name by accident.
            Operation::Read => {
                allows(resource)
                    && (!self.reads_only_by_prefix(principal, from, resource)
                        || self.authorizer.allows(principal, from, Operation::Describe, Resource::Cluster))
            }
            // A short retention would erase the audit trail, so a permission on a matching topic prefix is not enough.
            Operation::AlterConfigs => allows(resource) && allows(Resource::Cluster),
            _ => false,
        }
    }

    /// Whether some ACLs let the principal read a topic, and all of them are on prefixes.
    fn reads_only_by_prefix(&self, principal: &Principal, from: IpAddr, topic: Resource<'_>) -> bool {
        let Resource::Topic(name) = topic else { return false };
        let (image, host) = (self.local_shards.image.load(), from.to_canonical().to_string());
        let rules = image.acls().applicable_acls(
            principal.subject(&image, &host),
            Operation::Read,
            ResourceType::Topic,
            name,
        );
        !rules.is_empty() && rules.iter().all(|acl| acl.pattern == Pattern::Prefixed)
    }

    /// Returns the reason why no ACL applies to a principal, if there is one.
    pub fn exemption(&self, principal: &str) -> Option<Exemption> {
        if principal.starts_with(GROUP_PREFIX) && !self.config.logins.has_groups {
            return Some(Exemption::NoGroups);
        }
        let image = self.local_shards.image.load();
        let subject = Subject { principal, groups: &[], roles: Some(image.roles()), host: "" };
        subject
            .role_principals()
            .into_iter()
            .chain([principal])
            .any(|name| self.authorizer.is_super_user(name))
            .then_some(Exemption::SuperUser)
    }

    /// Whether the resource is the audit topic. A handler that accepts a cluster permission in place of a topic permission must not do so
    /// for this topic.
    pub(crate) fn is_audit_topic(&self, resource: Resource<'_>) -> bool {
        self.audit.audit_topic().is_some_and(|name| resource == Resource::Topic(name))
    }
}
