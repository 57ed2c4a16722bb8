//! Brings a cluster's topics, ACLs, roles, quotas, teams and schemas to the state that YAML files describe, and exports such files
//! (`docs/adr/0099`). It is a client of any Kafka broker. The command line and REST use it.
//!
//! Contract: a [`Plan`] is validated as a whole before its first change. Only a resource that the same set has created is ever pruned.

mod access;
mod caps;
mod change;
mod cluster;
mod draft;
mod error;
mod export;
mod format;
mod ledger;
mod lockout;
mod plan;
mod quotas;
mod resources;
mod rules;
mod schemas;
mod topics;
mod trust;
mod yaml;

pub use change::{Action, Change, Risk, RiskKind};
pub use cluster::Cluster;
pub use error::{ApplyError, Problem};
pub use export::{Export, export};
pub use plan::{Options, Plan};
pub use resources::{Resources, SchemaFile};
