//! Authentication, authorization and quotas. The crate uses no I/O, clock or randomness.
//!
//! - [`Acls`] evaluates access control lists, with the rules of Kafka's `StandardAuthorizer`.
//! - [`Roles`] stores the members of roles, and [`Subject`] combines a user with its groups and roles.
//! - [`session`] signs console sessions, and tracks the ones that were logged out.
//! - [`Credential`] is the stored form of a password. [`scram`] and [`plain`] are the SASL mechanisms that check it.
//! - [`Quotas`] stores the rate limits of users, clients and addresses.
//! - [`PrincipalMapper`] maps the subject of a client's certificate to a principal name (KIP-371).
//! - [`KerberosRules`] maps a Kerberos principal to a short name.

mod acl;
mod codes;
mod credential;
mod defects;
mod delegation;
mod hosts;
mod names;
mod notation;
pub mod plain;
mod quota;
mod roles;
pub mod scram;
pub mod session;
#[cfg(test)]
mod tests;

pub use acl::{Acl, AclFilter, Acls, PrincipalAndHost, Verdict};
pub use codes::{Operation, Pattern, Permission, ResourceType};
pub use credential::{Credential, Mechanism};
pub use defects::{AclDefect, Exemption, UselessDenial};
pub use delegation::DelegationToken;
pub use names::{InvalidMappingRule, KerberosRules, PrincipalMapper, UnmappedPrincipal};
pub use notation::resource;
pub use quota::{EffectiveQuota, Named, Quota, QuotaOwner, Quotas, Rate};
pub use roles::{GROUP_PREFIX, InvalidName, Membership, ROLE_PREFIX, Roles, Subject, role_principal};

/// The name of the only resource of the type [`ResourceType::Cluster`].
pub const CLUSTER: &str = "kafka-cluster";
/// The wildcard that matches all principals, hosts or resource names.
pub const ANY: &str = "*";
