//! Kafka's APIs: one file for each handler, and one table that drives both dispatch and ApiVersions.
//!
//! Code map: [`Session::call`] takes a frame, `request` finds its handler, and `handlers/NN_name.rs` responds. Handlers authorize, validate
//! and translate between the protocol and the state machines; the rules are in the state machines. The other modules hold the code that
//! handlers share, grouped by subject.
//!
//! This crate has no sockets, no files and no storage semantics.

mod auth;
mod backup;
mod broker;
mod cluster;
mod config;
mod fetch;
mod groups;
mod handlers;
pub mod history;
pub mod iceberg;
mod limits;
mod maintenance;
pub mod mirror;
mod observability;
mod offsets_topic;
pub mod operations;
mod produce;
pub mod registry;
mod request;
mod share;
pub mod snapshot;
mod transactions;
mod zones;

#[cfg(test)]
mod tests;

pub use auth::authentication::{Identity, LoginError, Proof, SignOnError};
pub use auth::authorizer::{AclAuthorizer, Authorizer, NoAclAuthorizer, Operation, Resource};
pub use auth::delegation_tokens::DelegationTokens;
pub use auth::owner::{Owner, OwnerDenied};
pub use auth::plain_users::PlainUsers;
pub use auth::principal::Principal;
pub use auth::sessions::LogoutError;
pub use backup::tables::{TableStore, TableStoreError};
pub use broker::{Broker, BrokerConfig};
pub use cluster::calls::CALL_KIND_MIN;
pub use cluster::departed::DepartedBrokers;
pub use cluster::faults::{ClusterCondition, ClusterFault, FaultKind};
pub use cluster::followers::MetadataFollowers;
pub use cluster::local_shards::{LocalShards, PartitionShard};
pub use cluster::peer_rpc::PeerClient;
pub use config::dynamic::{CopyRate, CopyRates, OverrideValidator, RejectedOverride, Tunables};
pub use config::entries::{ConfigSource, ConfigType, Setting};
pub use config::log_config::LogConfig;
pub use config::schema_rule::{SchemaRule, SchemaValidation, SubjectStrategy};
pub use fetch::read_replicas::ReplicaStores;
pub use groups::GroupShard;
pub use groups::coordinators::{Coordinators, GroupOrTransaction};
pub use klamm_bearer::Bearer;
pub use maintenance::compaction::Compaction;
pub use maintenance::protection::RecordProtection;
pub use maintenance::retention::Retention;
pub use maintenance::scrub::Scrub;
pub use maintenance::tiering::Tiering;
pub use observability::audit;
pub use observability::loggers::Loggers;
pub use observability::metrics::{GroupMetrics, PartitionMetrics, RequestMetrics, TopicMetrics};
pub use observability::share_counts::ShareMetrics;
pub use observability::share_figures::{ShareGroupMetrics, SharePartitionMetrics};
pub use observability::telemetry::ClientMetric;
pub use observability::traffic::TrafficMetrics;
pub use request::apis::{ServedApi, served};
pub use request::context::ResponseAction;
pub use request::error_response::error_response;
pub use request::in_process::IN_PROCESS_ADDRESS;
pub use request::listener::{Listener, Listeners, LoginConfig, Sasl, TokenValidator};
#[doc(hidden)]
pub use request::response_memory::{Recipient, ResponseReader};
pub use request::session::Session;
pub use zones::map::ZoneMap;
pub use zones::traffic::ZoneTraffic;
