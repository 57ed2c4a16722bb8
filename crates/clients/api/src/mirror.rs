//! The brokers' private API for mirrors (`docs/adr/0045`): its messages, and [`MirrorClient`], which the command line and REST call.
//!
//! | frame | contents |
//! |---|---|
//! | request | Kafka's request header of version 1; one byte, which is 1 if the call only reads; a [`Request`] as JSON |
//! | response | the correlation id; a result as JSON, whose error is a [`Failure`] |
//!
//! The controller serves these requests. Read-only calls need DescribeConfigs on the cluster, and all others need Alter. No response
//! contains a secret.

mod client;
mod reports;
mod request;
mod settings;

pub use client::{CLIENT_ID, Error, MirrorClient};
pub use reports::{
    Difference, Discrepancy, Gap, MirrorState, MirrorStatus, Plan, PlannedTopic, Promotion, TopicState,
    TopicStatus, Verification,
};
pub use request::{API, Failure, FailureKind, Request};
pub use settings::{
    AWS_MSK_IAM, DEFAULT_NAME, InvalidName, Part, Registry, Sasl, Secret, Settings, Source, Tls,
    TokenEndpoint, check_name,
};
