//! Authorization. Every handler gets a principal and asks the authorizer. [`ByAcls`] decides by access control lists. Without them,
//! [`AllowClients`] allows every operation that clients use, and denies those that only brokers use.

use std::{collections::BTreeSet, net::IpAddr};

use klamm_security::{CLUSTER, ResourceType, Verdict};

pub use klamm_security::Operation;

use crate::{Broker, LocalShards, Principal};

/// What an operation is asked of.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Resource<'a> {
    /// The cluster.
    Cluster,
    /// A topic, by name.
    Topic(&'a str),
    /// Some topic: whether there may be one of which the principal is allowed to.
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
    /// The operations that there are for it, as Kafka tells clients of them.
    pub(crate) fn operations(self) -> &'static [Operation] {
        use Operation::{
            Alter, AlterConfigs, ClusterAction, Create, Delete, Describe, DescribeConfigs, IdempotentWrite,
            Read, Write,
        };
        match self {
            Self::Cluster => {
                &[Create, Alter, Describe, ClusterAction, DescribeConfigs, AlterConfigs, IdempotentWrite]
            }
            Self::Topic(_) | Self::AnyTopic => {
                &[Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs]
            }
            Self::Group(_) => &[Read, Delete, Describe, DescribeConfigs, AlterConfigs],
            Self::TransactionalId(_) => &[Describe, Write],
            Self::Token(_) => &[Describe],
            Self::User(_) => &[Operation::CreateTokens, Operation::DescribeTokens],
        }
    }
}

/// Decides.
pub trait Authorizer: Send + Sync + 'static {
    /// Whether the principal may, which connects from this address.
    fn allows(
        &self,
        principal: &Principal,
        from: IpAddr,
        operation: Operation,
        resource: Resource<'_>,
    ) -> bool;

    /// Whether it goes by the cluster's access control lists. Without them, clients can't change them.
    fn has_acls(&self) -> bool {
        true
    }
}

/// Allows all that clients do.
#[derive(Debug)]
pub struct AllowClients;

impl Authorizer for AllowClients {
    fn allows(&self, _: &Principal, _: IpAddr, operation: Operation, _: Resource<'_>) -> bool {
        operation != Operation::ClusterAction
    }

    fn has_acls(&self) -> bool {
        false
    }
}

/// Goes by the cluster's access control lists.
pub struct ByAcls {
    local_shards: LocalShards,
    super_users: BTreeSet<String>,
    allows_unruled: bool,
}

impl ByAcls {
    /// `super_users` may do everything. `allows_unruled` says whether everyone may do everything to what no rule is about
    /// (`allow.everyone.if.no.acl.found`).
    pub fn new(local_shards: LocalShards, super_users: BTreeSet<String>, allows_unruled: bool) -> Self {
        Self { local_shards, super_users, allows_unruled }
    }
}

impl Authorizer for ByAcls {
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
        let (of, name) = match resource {
            Resource::Cluster => (ResourceType::Cluster, CLUSTER),
            Resource::Topic(name) => (ResourceType::Topic, name),
            Resource::Group(name) => (ResourceType::Group, name),
            Resource::TransactionalId(name) => (ResourceType::TransactionalId, name),
            Resource::Token(name) => (ResourceType::DelegationToken, name),
            Resource::User(name) => (ResourceType::User, name),
            Resource::AnyTopic => {
                return self.allows_unruled
                    || image.acls().allows_any(subject, operation, ResourceType::Topic);
            }
        };
        match image.acls().decide(subject, operation, of, name) {
            Verdict::Allowed => true,
            Verdict::Denied => false,
            Verdict::NoAcls => self.allows_unruled,
        }
    }
}

impl Broker {
    /// Whether a principal that connects from this address may do something. Every authorization goes through here.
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
            Operation::Read | Operation::Describe | Operation::DescribeConfigs => allows(resource),
            // A short retention erases the trail, so a right on a matching prefix is not enough.
            Operation::AlterConfigs => allows(resource) && allows(Resource::Cluster),
            _ => false,
        }
    }

    /// A handler that lets a right on the cluster stand in for one on a topic must exempt this topic.
    pub(crate) fn is_audit_topic(&self, resource: Resource<'_>) -> bool {
        self.audit_topic().is_some_and(|name| resource == Resource::Topic(name))
    }
}
