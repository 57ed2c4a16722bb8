//! What a database needs of the program that it runs in: a way to the topics, and who may do what.

use std::net::{IpAddr, Ipv4Addr};

use klamm_client::Client;
use klamm_registry_client::RegistryClient;
use serde::{Deserialize, Serialize};

/// Who runs statements. A materialized view goes on with the rights of the caller that created it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Caller {
    /// Such as `User:alice`. None for the program itself, which may do everything. A broker puts each group of the user before the name,
    /// as `Group:NAME` and a NUL.
    pub principal: Option<String>,
    /// Where the caller connects from.
    pub from: IpAddr,
}

impl Caller {
    /// The program that the database runs in.
    pub const PROGRAM: Self = Self { principal: None, from: IpAddr::V4(Ipv4Addr::LOCALHOST) };

    /// The principal without its groups. Empty for the program itself.
    pub fn name(&self) -> &str {
        let mut text = self.principal.as_deref().unwrap_or_default();
        while let Some((_, rest)) = text.strip_prefix("Group:").and_then(|group| group.split_once('\0')) {
            text = rest;
        }
        text
    }
}

/// Kafka's operations on a topic. They hold for the table of that name, too.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// Know that it exists.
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

/// The program that a database runs in.
pub trait Host: Send + Sync + 'static {
    /// A Kafka client with connections of its own, which acts for the caller. None if there is no broker.
    fn client(&self, caller: &Caller) -> Option<Client>;

    /// The schema registry for the caller, if it is not the cluster's own. Callers with different rights there must not share a client.
    fn registry(&self, _caller: &Caller) -> Option<RegistryClient> {
        None
    }

    /// Whether the caller may do this with the table or topic.
    fn allows(&self, caller: &Caller, access: Access, name: &str) -> bool;

    /// Records that the caller changed the catalog, such as `dropped`, `table`, `orders`.
    fn audit(&self, _caller: &Caller, _change: &str, _kind: &str, _name: &str) {}

    /// Whether this process runs the views whose state that broker leads.
    fn runs_views_of(&self, broker: i32) -> bool;
}

/// A program that is only a client of the brokers. They check its rights to topics. Its tables are its own.
pub struct OverClient(pub Option<Client>);

impl Host for OverClient {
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
