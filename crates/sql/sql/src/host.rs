//! The interface between a database and the program that embeds it, which provides Kafka clients and authorization.

use std::net::{IpAddr, Ipv4Addr};

use klamm_client::Client;
use klamm_model::FormatLevel;
use klamm_registry_client::RegistryClient;
use serde::{Deserialize, Serialize};

/// The identity under which statements run. A materialized view keeps running with the permissions of the caller that created it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Caller {
    /// The principal, such as `User:alice`. `None` for the host program itself, which has all permissions. A broker prefixes the principal
    /// with each of the user's groups, as `Group:NAME` followed by a NUL.
    pub principal: Option<String>,
    /// The IP address from which the caller connects.
    pub from: IpAddr,
}

impl Caller {
    /// The host program itself, which has all permissions.
    pub const PROGRAM: Self = Self { principal: None, from: IpAddr::V4(Ipv4Addr::LOCALHOST) };

    /// Returns the principal without its group prefixes, or an empty string for the host program.
    pub fn name(&self) -> &str {
        let mut text = self.principal.as_deref().unwrap_or_default();
        while let Some((_, rest)) = text.strip_prefix("Group:").and_then(|group| group.split_once('\0')) {
            text = rest;
        }
        text
    }
}

/// Kafka's ACL operations on a topic. They also apply to the table with the same name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// Seeing that the topic or table exists.
    Describe,
    /// `SELECT`.
    Read,
    /// `INSERT`; with `Read`, also `UPDATE` and `DELETE`.
    Write,
    /// `CREATE`.
    Create,
    /// `PAUSE`, `RESUME`, and declaring the columns of a topic.
    Alter,
    /// `DROP`.
    Delete,
}

/// The program that embeds a database, such as a broker or the SQL shell.
pub trait Host: Send + Sync + 'static {
    /// Returns a Kafka client that acts for the caller and has its own connections, or `None` if there is no broker.
    fn client(&self, caller: &Caller) -> Option<Client>;

    /// Returns the caller's client for an external schema registry, or `None` to use the cluster's own registry. Callers with different
    /// permissions in that registry must not share a client.
    fn registry(&self, _caller: &Caller) -> Option<RegistryClient> {
        None
    }

    /// Returns true if the caller has this permission on the table or topic.
    fn allows(&self, caller: &Caller, access: Access, name: &str) -> bool;

    /// Like [`Self::allows`], for an operation that the caller attempts. A host with an audit log records a denial there.
    fn authorize(&self, caller: &Caller, access: Access, name: &str) -> bool {
        self.allows(caller, access, name)
    }

    /// Returns what a materialized view stores about a caller who becomes its owner now, if the host can revoke users.
    fn new_owner(&self, _caller: &Caller) -> Option<String> {
        None
    }

    /// Returns true if a view's owner was revoked after it became the owner. `stored` is the result of [`Self::new_owner`] at that time.
    fn is_revoked(&self, _owner: &Caller, _stored: Option<&str>) -> bool {
        false
    }

    /// Records a change of the catalog in the audit log. Example arguments: `dropped`, `table`, `orders`.
    fn audit(&self, _caller: &Caller, _change: &str, _kind: &str, _name: &str) {}

    /// Returns true if this process runs the materialized views whose state topic is led by `broker`.
    fn runs_views_of(&self, broker: i32) -> bool;

    /// Returns the format level of the cluster whose brokers share the database.
    fn format_level(&self) -> FormatLevel {
        FormatLevel::NEWEST
    }
}

/// A `Host` for a program that is only a client of the brokers. The brokers authorize its access to topics, and its access to its own
/// tables is not restricted.
pub struct ClientHost(pub Option<Client>);

impl Host for ClientHost {
    fn client(&self, _: &Caller) -> Option<Client> {
        self.0.as_ref().map(Client::apart)
    }

    fn allows(&self, _: &Caller, _: Access, _: &str) -> bool {
        true
    }

    fn runs_views_of(&self, _: i32) -> bool {
        true
    }
}
