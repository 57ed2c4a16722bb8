//! Authorization. Every handler gets a principal and asks the authorizer. [`ByAcls`] decides by access control lists. Without them,
//! [`AllowClients`] allows every operation that clients use, and denies those that only brokers use.

use std::{collections::BTreeSet, fmt, net::IpAddr, sync::Arc};

use klamm_security::{Asker, CLUSTER, ResourceType, Verdict};

pub use klamm_security::Operation;

use crate::Parts;

/// Who asks.
#[derive(Debug, Clone)]
pub struct Principal {
    name: Arc<str>,
    /// Whether it logged in with a delegation token.
    by_token: bool,
}

impl Principal {
    /// Kafka's principal of connections that did not authenticate.
    pub fn anonymous() -> Self {
        Self::named("User:ANONYMOUS")
    }

    /// A user.
    pub fn user(name: &str) -> Self {
        Self::named(&format!("User:{name}"))
    }

    /// The program that the broker runs in. Nobody can log in as it.
    pub fn program() -> Self {
        Self::named("Program:klamm")
    }

    /// One that was made sure of before, by its whole name.
    pub fn named(name: &str) -> Self {
        Self { name: name.into(), by_token: false }
    }

    /// The same, which logged in with a delegation token or not.
    pub(crate) fn by_token(self, by_token: bool) -> Self {
        Self { by_token, ..self }
    }

    /// Whether it may have to do with delegation tokens (KIP-48): it must be known, and not by such a token.
    pub(crate) fn may_have_tokens(&self) -> bool {
        !self.by_token && *self != Self::anonymous()
    }

    pub(crate) fn is_by_token(&self) -> bool {
        self.by_token
    }

    /// Its name without the kind, such as `alice`.
    pub fn name(&self) -> &str {
        self.name.split_once(':').map_or(&self.name, |(_, name)| name)
    }

    /// Its name, such as `User:alice`.
    pub fn as_str(&self) -> &str {
        &self.name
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
    parts: Parts,
    super_users: BTreeSet<String>,
    allows_unruled: bool,
}

impl ByAcls {
    /// `super_users` may do everything. `allows_unruled` says whether everyone may do everything to what no rule is about
    /// (`allow.everyone.if.no.acl.found`).
    pub fn new(parts: Parts, super_users: BTreeSet<String>, allows_unruled: bool) -> Self {
        Self { parts, super_users, allows_unruled }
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
        let image = self.parts.image.load();
        let host = from.to_canonical().to_string();
        let asker = Asker { principal: principal.as_str(), host: &host };
        let (of, name) = match resource {
            Resource::Cluster => (ResourceType::Cluster, CLUSTER),
            Resource::Topic(name) => (ResourceType::Topic, name),
            Resource::Group(name) => (ResourceType::Group, name),
            Resource::TransactionalId(name) => (ResourceType::TransactionalId, name),
            Resource::Token(name) => (ResourceType::DelegationToken, name),
            Resource::User(name) => (ResourceType::User, name),
            Resource::AnyTopic => {
                return self.allows_unruled || image.acls().allows_any(asker, operation, ResourceType::Topic);
            }
        };
        match image.acls().decide(asker, operation, of, name) {
            Verdict::Allowed => true,
            Verdict::Denied => false,
            Verdict::Unruled => self.allows_unruled,
        }
    }
}
