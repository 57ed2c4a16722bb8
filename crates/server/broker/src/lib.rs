//! Kafka's APIs: one file for each handler, and one table that drives both dispatch and ApiVersions.
//!
//! Code map: [`Session::call`] takes a frame, `request` finds its handler, and `handlers/NN_name.rs` responds. Handlers authorize, validate
//! and translate between the protocol and the state machines; the rules are in the state machines. The other modules hold the services
//! that handlers use, and `broker` composes them.
//!
//! This crate has no sockets, no files and no storage semantics.

mod admin;
mod auth;
mod backup;
mod broker;
mod cluster;
mod concurrent;
mod config;
mod fetch;
mod groups;
mod handlers;
mod health;
pub mod history;
pub mod iceberg;
mod limits;
mod maintenance;
pub mod mirror;
mod observability;
mod offsets_topic;
pub mod operations;
mod process;
mod produce;
pub mod registry;
mod request;
mod share;
pub mod snapshot;
mod transactions;
mod zones;

#[cfg(test)]
mod tests;

pub use admin::AdminService;
pub use auth::authentication::{Identity, LoginError, Proof, SignOnError};
pub use auth::authorizer::{AclAuthorizer, Authorizer, NoAclAuthorizer, Operation, Resource};
pub use auth::delegation_tokens::DelegationTokens;
pub use auth::owner::{Owner, OwnerDenied};
pub use auth::plain_users::PlainUsers;
pub use auth::principal::Principal;
pub use auth::reserved_names::ReservedName;
pub use auth::service::AccessService;
pub use auth::sessions::LogoutError;
pub use backup::service::BackupService;
pub use backup::tables::{TableStore, TableStoreError};
pub use broker::{Broker, BrokerConfig};
pub use cluster::calls::CALL_KIND_MIN;
pub use cluster::controller::ControllerService;
pub use cluster::departed::DepartedBrokers;
pub use cluster::faults::{ClusterCondition, ClusterFault, FaultKind};
pub use cluster::followers::MetadataFollowers;
pub use cluster::held_clients::HeldClients;
pub use cluster::local_shards::{LocalShards, PartitionShard};
pub use cluster::metadata::MetadataService;
pub use cluster::peer_rpc::PeerClient;
pub use config::dynamic::{CopyRate, CopyRates, OverrideValidator, RejectedOverride, Tunables};
pub use config::entries::{ConfigSource, ConfigType, Setting};
pub use config::log_config::LogConfig;
pub use config::schema_rule::{SchemaRule, SchemaValidation, SubjectStrategy};
pub use config::service::ConfigService;
pub use fetch::read_replicas::ReplicaStores;
pub use fetch::replica_service::ReadReplicaService;
pub use fetch::service::FetchService;
pub use groups::GroupShard;
pub use groups::service::CoordinatorService;
pub use klamm_bearer::Bearer;
pub use klamm_coordinators::{Coordinators, GroupOrTransaction};
pub use limits::service::LimitService;
pub use maintenance::compaction::Compaction;
pub use maintenance::protection::RecordProtection;
pub use maintenance::retention::Retention;
pub use maintenance::scrub::Scrub;
pub use maintenance::service::MaintenanceService;
pub use maintenance::tiering::Tiering;
pub use observability::audit;
pub use observability::audit_service::AuditService;
pub use observability::loggers::Loggers;
pub use observability::metrics::{GroupMetrics, PartitionMetrics, RequestMetrics, TopicMetrics};
pub use observability::service::MonitoringService;
pub use observability::share_counts::ShareMetrics;
pub use observability::share_figures::{ShareGroupMetrics, SharePartitionMetrics};
pub use observability::telemetry::ClientMetric;
pub use observability::traffic::TrafficMetrics;
pub use process::{BareProcess, Process, Starting};
pub use produce::service::ProduceService;
pub use registry::service::RegistryService;
pub use request::apis::{ServedApi, served};
pub use request::context::ResponseAction;
pub use request::error_response::error_response;
pub use request::in_process::IN_PROCESS_ADDRESS;
pub use request::listener::{Listener, Listeners, LoginConfig, Sasl, TokenValidator};
pub use request::response_memory::{Recipient, ResponseReader};
pub use request::service::RequestService;
pub use request::session::Session;
pub use share::service::ShareService;
pub use zones::map::ZoneMap;
pub use zones::service::ZoneService;
pub use zones::traffic::ZoneTraffic;
