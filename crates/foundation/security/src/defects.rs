//! Finds ACLs that apply to no request, although their author surely meant them to.

use serde::{Deserialize, Serialize};

use crate::{ANY, Acl, GROUP_PREFIX, Operation, Pattern, Permission, ROLE_PREFIX, ResourceType, hosts};

const TOPIC_NAME_BYTES_MAX: usize = 249;

/// The reason why an ACL has no effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AclDefect {
    /// The host is a malformed range. Brokers refuse such an ACL, and accept the other defects, as Kafka does.
    #[error("a range has the form 10.0.0.0/8 or fd00::/8")]
    Range,
    /// The host is not an address.
    #[error("the host must be one IP address, one range such as 10.0.0.0/8, or *; names are not resolved")]
    Host,
    /// No login has a principal of this type.
    #[error("a principal begins with User:, Group: or Role:, with these capitals")]
    PrincipalType,
    /// The principal's name is a list or a pattern.
    #[error("a principal is compared as it is written, so it can't be a list or a pattern")]
    PrincipalName,
    /// The resource's name is a list or a pattern, or no topic can have it.
    #[error(
        "a resource is one name or one prefix, and a topic's has only letters, digits, '.', '_' and '-', at most 249"
    )]
    ResourceName,
    /// No request needs this operation on this type of resource.
    #[error("this type of resource has no such operation")]
    Operation,
}

/// The reason why no ACL applies to a principal. Only the brokers know it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Exemption {
    /// `super.users` names the principal, or one of its roles.
    #[error("the principal is a super user, to whom no ACL applies")]
    SuperUser,
    /// The principal is a group, and no login has groups.
    #[error(
        "no login has groups, because sasl.oauthbearer.groups.claim.name is not set; a role is Role:NAME"
    )]
    NoGroups,
}

/// A deny rule that Klamm's own tools refuse, because its author would rely on it.
#[derive(Debug, thiserror::Error)]
pub enum UselessDenial {
    /// The rule itself is at fault.
    #[error("the rule would deny nothing, so no rule was added: {0}")]
    Defect(AclDefect),
    /// No rule applies to its principal.
    #[error("the rule would deny nothing, so no rule was added: {0}")]
    Exempt(Exemption),
}

impl Acl {
    /// Checks that this ACL, if it is a deny rule, can match a request.
    ///
    /// # Errors
    /// If it has a [defect](Self::defect), or its principal has an `exemption`.
    pub fn check_denial(&self, exemption: Option<Exemption>) -> Result<(), UselessDenial> {
        let error = self.defect().map(UselessDenial::Defect).or(exemption.map(UselessDenial::Exempt));
        error.filter(|_| self.permission == Permission::Deny).map_or(Ok(()), Err)
    }

    /// Returns the reason why this ACL has no effect, unless somebody has a very unusual name.
    pub fn defect(&self) -> Option<AclDefect> {
        if self.host != ANY && hosts::parse(&self.host).is_none() {
            return Some(if self.host.contains('/') { AclDefect::Range } else { AclDefect::Host });
        }
        // No client connects from the unspecified address, which people write for "any".
        if hosts::parse(&self.host).is_some_and(|range| range.broadcast().is_unspecified()) {
            return Some(AclDefect::Host);
        }
        let mut types = ["User:", GROUP_PREFIX, ROLE_PREFIX].into_iter();
        let is_wildcard = self.pattern == Pattern::Literal && self.name == ANY;
        let is_topic_name = self.name.len() <= TOPIC_NAME_BYTES_MAX
            && self.name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
        let is_name =
            if self.resource == ResourceType::Topic { is_topic_name } else { is_one_name(&self.name) };
        match types.find_map(|prefix| self.principal.strip_prefix(prefix)) {
            None => Some(AclDefect::PrincipalType),
            Some(name) if name != ANY && !is_one_name(name) => Some(AclDefect::PrincipalName),
            _ if !is_wildcard && !is_name => Some(AclDefect::ResourceName),
            _ if self.resource.operations().iter().any(|operation| self.covers_operation(*operation)) => None,
            // DeleteTopics also accepts this right.
            _ if (self.resource, self.operation) == (ResourceType::Cluster, Operation::Delete) => None,
            _ => Some(AclDefect::Operation),
        }
    }
}

/// The subject of a certificate has commas, and may have an asterisk.
fn is_one_name(name: &str) -> bool {
    name.trim() == name && (name.contains('=') || !name.contains([',', ';', '*']))
}

impl ResourceType {
    /// Returns the operations that exist for this type.
    pub fn operations(self) -> &'static [Operation] {
        use Operation::{
            Alter, AlterConfigs, ClusterAction, Create, Delete, Describe, DescribeConfigs, IdempotentWrite,
            Read, Write,
        };
        match self {
            Self::Cluster => {
                &[Create, Alter, Describe, ClusterAction, DescribeConfigs, AlterConfigs, IdempotentWrite]
            }
            Self::Topic => &[Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs],
            Self::Group => &[Read, Delete, Describe, DescribeConfigs, AlterConfigs],
            Self::TransactionalId => &[Describe, Write],
            Self::DelegationToken => &[Describe],
            Self::User => &[Operation::CreateTokens, Operation::DescribeTokens],
        }
    }
}
