//! The brokers' private API for roles, access checks and connections (`docs/adr/0055`): its messages, and [`AccessClient`], which the command line and REST call.
//!
//! | frame | contents |
//! |---|---|
//! | request | Kafka's request header of version 1, and a [`Request`] as JSON |
//! | response | the correlation id, and a result as JSON, whose error is a [`Failure`] |
//!
//! Any broker responds to reads, which need Describe on the cluster. The controller makes changes, which need Alter.

mod client;
mod connections;

pub use client::{AccessClient, Error};
pub use connections::{
    CONNECTION_ROWS_MAX, CONNECTION_TOPICS_MAX, Connection, ConnectionQuery, ConnectionSort, Connections,
    Rates,
};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The API key and its only version.
pub const API: (i16, i16) = klamm_client::PrivateApiKey::Access.with_version();
/// The client id that callers must use: ApiVersions advertises this API only to such clients.
pub const CLIENT_ID: &str = klamm_client::PrivateApiKey::Access.client_name();

/// A request of the access API. Role names have no `Role:` prefix, and members are principals.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Request {
    /// Returns every [`Role`], sorted by name.
    ListRoles,
    /// Adds members to a role, and returns the number that were not members already.
    AddMembers(Members),
    /// Removes members from a role, and returns the number that were actually removed.
    RemoveMembers(Members),
    /// Deletes the members, the ACLs and the quotas of a role.
    DeleteRole(String),
    /// Runs an access check, and returns a [`Decision`].
    Check(Check),
    /// Ends the logins of the user with this principal, and returns what was [`Revoked`].
    Revoke(String),
    /// Returns every [`Team`], sorted by name. A caller without Describe on the cluster gets only its own.
    ListTeams,
    /// Replaces the caps of the team with this name.
    SetCaps(String, Caps),
    /// Returns the [`Connections`] of the broker that is called. A caller without Describe on the cluster gets only its own and those of
    /// its teams.
    ListConnections(ConnectionQuery),
    /// Returns the caller's own [`Identity`]. It needs no right.
    Identify,
    /// Returns the reason why no ACL applies to this principal, if there is one.
    Exemption(String),
}

impl Request {
    /// Whether the request modifies the cluster's state.
    pub fn is_change(&self) -> bool {
        !matches!(
            self,
            Self::ListRoles
                | Self::Check(_)
                | Self::ListTeams
                | Self::ListConnections(_)
                | Self::Identify
                | Self::Exemption(_)
        )
    }
}

/// The members to add to a role or to remove from it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Members {
    /// The role's name.
    pub role: String,
    /// The principals of the members.
    pub members: Vec<String>,
}

/// A caller, as the authorizer sees it.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Identity {
    /// The caller's principal, and those of its groups.
    pub principals: Vec<String>,
    /// The caller's IP address.
    pub host: String,
    /// Those of its principals and roles that `super.users` names.
    pub super_users: Vec<String>,
}

/// What the revocation of a user has removed.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Revoked {
    /// Whether the cluster stored a password of the user.
    pub had_password: bool,
    /// The number of delegation tokens.
    pub tokens: usize,
    /// The number of memberships in roles.
    pub memberships: usize,
}

/// A role. It exists while it has members or ACLs.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct Role {
    /// The role's name. ACLs refer to the role as `Role:NAME`.
    pub name: String,
    /// The members, such as `User:alice` and `Group:finance`.
    pub members: Vec<String>,
    /// The number of ACLs that refer to the role.
    pub acl_count: usize,
}

/// A role that has all rights on a prefix.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Team {
    /// The name of the team's role.
    pub name: String,
    /// The prefixes of the team's topics.
    pub prefixes: Vec<String>,
    /// The team's caps.
    pub caps: Caps,
    /// The amounts that the team owns now.
    pub usage: Usage,
}

/// The limits on what a team owns. A missing or null field means no limit.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
#[schema(as = TeamCaps)]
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
    pub classes: Vec<String>,
}

/// The amounts that a team owns.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[schema(as = TeamUsage)]
pub struct Usage {
    /// The partitions of all its topics.
    pub partitions: u64,
    /// The retained bytes of all its topics; null if a broker does not report its part.
    pub stored_bytes: Option<u64>,
    /// Its groups; null if a broker does not report its part.
    pub groups: Option<u64>,
    /// The versions of all its subjects.
    pub schemas: u64,
    /// The producers that its partitions remember; null if a broker does not report its part.
    pub producers: Option<u64>,
}

/// An access check: a principal, an operation and a resource.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = AclCheck)]
pub struct Check {
    /// The principal that performs the operation.
    #[schema(example = "User:alice")]
    pub principal: String,
    /// The groups in the principal's token, without the `Group:` prefix.
    #[serde(default)]
    pub groups: Vec<String>,
    /// One operation, such as `read`; not `all`.
    #[schema(example = "read")]
    pub operation: String,
    /// One resource: `topic:NAME`, `group:NAME`, `transactionalid:NAME`, `delegationtoken:ID`, `user:PRINCIPAL` or `cluster`. It need not exist.
    #[schema(example = "topic:orders")]
    pub resource: String,
    /// The IP address from which the principal connects. Defaults to the caller's address.
    #[schema(example = "10.0.0.7")]
    pub host: Option<String>,
}

/// The reason for the result of a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = AclCheckReason)]
pub enum Reason {
    /// The cluster has no authorizer: clients may perform all operations except those reserved for brokers.
    NoAuthorizer,
    /// The rules do not allow the operation, but the principal, or one of its groups or roles, is in `super.users`.
    SuperUser,
    /// A rule denies the operation.
    DenyRule,
    /// A rule allows the operation, or one that implies it.
    AllowRule,
    /// No rule allows the operation. No rule can allow a change of the audit topic.
    NoRule,
    /// No rule matches the resource, and `allow.everyone.if.no.acl.found` is set.
    AllowEveryone,
    /// The rules changed during the check.
    Unknown,
}

/// The authorizer's decision, with the reason and the ACLs behind it. `R` is the representation of an ACL.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Decision<R = Rule> {
    /// Whether the principal may perform the operation.
    pub allowed: bool,
    /// The reason for the result.
    pub reason: Reason,
    /// The client address for which the check was evaluated.
    pub host: String,
    /// The roles of the principal and of its groups.
    pub roles: Vec<String>,
    /// The ACLs that apply, at most 1000. The first one decides.
    pub rules: Vec<R>,
}

/// An ACL, as `klamm acl list` shows it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Rule {
    /// The user, group or role.
    pub principal: String,
    /// `allow` or `deny`.
    pub permission: String,
    /// The operation, such as `read`.
    pub operation: String,
    /// The resource, such as `topic:sales-*`.
    pub resource: String,
    /// The client address that the ACL applies to, or `*` for any.
    pub host: String,
}

/// The reason why a broker rejected a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum Failure {
    /// The request is invalid, or the cluster's format level is too low.
    #[error("{0}")]
    Invalid(String),
    /// The cluster has no authorizer configured.
    #[error(
        "the cluster has no authorizer; first add your user to super.users (User:ANONYMOUS if you don't log in), \
         then restart the brokers with authorization=acls"
    )]
    NoAuthorizer,
    /// The caller lacks a required permission.
    #[error("{0}")]
    Denied(String),
    /// The role does not exist.
    #[error("{0}")]
    NotFound(String),
    /// The call may succeed if it is retried.
    #[error("{0}")]
    Unavailable(String),
}
