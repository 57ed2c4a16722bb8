//! Kafka's APIs: one file for each handler, one table for dispatch and ApiVersions.
//!
//! Code map: [`Session::call`] takes a frame, [`api`] finds its handler, `handlers/NN_name.rs` answers. Handlers
//! authorize, validate and translate between the protocol and the machines; the rules live in the machines. `topics`
//! creates and deletes topics. `outbox` delivers the cluster's effects to other shards. `forks` creates topics from others. `mover` moves partitions
//! between shards. `admission` checks batches.
//! `transactions` asks the coordinators of transactional ids, and tells partitions and groups how transactions end.
//! `fetch_sessions` keeps fetch sessions. `selection` reads what a client wants by the condition in its `client_id`. `retention` moves log start offsets, and `compacting`
//! leaves the last record of each key. `log_config` reads the topic
//! configurations that have an effect, `alter` changes configurations, and `configs`, `topic_rows` and `broker_rows`
//! report them. `tunables` is what changes of the broker's own while it runs, `loggers` how much it logs.
//!
//! This crate has no sockets, no files and no storage semantics.

mod acls;
mod admission;
mod alter;
mod api;
pub mod audit;
mod authentication;
mod authorizer;
mod broker;
mod broker_rows;
mod client_id;
mod compacting;
mod configs;
mod coordinators;
mod delegation;
mod departed;
mod effects;
mod errors;
mod fetch;
mod fetch_sessions;
mod figures;
mod followers;
mod forks;
mod freshness;
mod groups;
mod handlers;
mod incoming;
mod inflate_budget;
mod inside;
mod listener;
mod log_config;
mod loggers;
mod login;
mod mover;
mod nodes;
mod occurrences;
mod others;
mod outbox;
mod parts;
mod producer_ids;
mod quotas;
mod repeats;
mod request_log;
mod retention;
mod selection;
mod session;
mod telemetry;
mod tiering;
mod topic_rows;
mod topics;
mod traffic;
mod transactions;
mod tunables;

#[cfg(test)]
mod tests;

pub use api::{Served, served};
pub use authentication::{Identity, LoginError, Proof};
pub use authorizer::{AllowClients, Authorizer, ByAcls, Operation, Principal, Resource};
pub use broker::{Broker, BrokerConfig};
pub use compacting::Compaction;
pub use configs::{ConfigType, SetBy, Setting};
pub use coordinators::{Coordinators, Either};
pub use figures::{GroupFigures, PartitionFigures, RequestFigures, TopicFigures};
pub use followers::Followers;
pub use groups::GroupShard;
pub use incoming::Answer;
pub use inside::INSIDE;
pub use listener::{Listener, Listeners, Logins, Sasl, Tokens};
pub use log_config::LogConfig;
pub use loggers::Loggers;
pub use others::{KINDS_FROM, Others};
pub use parts::{PartitionShard, Parts};
pub use retention::Retention;
pub use session::Session;
pub use telemetry::ClientFigure;
pub use tiering::Tiering;
pub use traffic::TrafficFigures;
pub use tunables::Tunables;
