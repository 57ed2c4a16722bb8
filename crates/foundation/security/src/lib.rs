//! Who someone is, and what they may do. It has no I/O, no clock and no randomness.
//!
//! - [`Acls`] decides by access control lists, with the rules of Kafka's `StandardAuthorizer`.
//! - [`Roles`] knows the members of roles, and [`Subject`] joins a user with its groups and roles.
//! - [`session`] signs console sessions, and remembers the ended ones.
//! - [`Credential`] is what is kept of a password. [`scram`] and [`plain`] are the SASL mechanisms that check it.
//! - [`Quotas`] knows how much users and clients may do.
//! - [`Names`] makes a principal's name of the name in a client's certificate (KIP-371).

mod acl;
mod codes;
mod credential;
mod delegation;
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
pub use delegation::DelegationToken;
pub use names::{BadRule, Names};
pub use notation::resource;
pub use quota::{Found, Named, Quota, QuotaOwner, Quotas, Rate};
pub use roles::{GROUP_PREFIX, InvalidName, Membership, ROLE_PREFIX, Roles, Subject, role_principal};

/// The name of the only resource of the type [`ResourceType::Cluster`].
pub const CLUSTER: &str = "kafka-cluster";
/// Stands for all principals, hosts or names.
pub const ANY: &str = "*";
