//! Metrics, the audit log, the request log, log levels and client telemetry.

pub(crate) mod access_log;
pub mod audit;
pub(crate) mod audit_queue;
pub(crate) mod audit_service;
mod audit_topic;
pub(crate) mod loggers;
pub(crate) mod metrics;
pub(crate) mod ocsf;
pub(crate) mod outside_commits;
pub(crate) mod repeats;
pub(crate) mod request_log;
pub(crate) mod service;
pub(crate) mod share_counts;
pub(crate) mod share_figures;
pub(crate) mod telemetry;
pub(crate) mod traffic;
