//! The requests of the mirror API, and their failures.

use serde::{Deserialize, Serialize};

use super::Settings;

/// The API key and its only version.
pub const API: (i16, i16) = klamm_client::PrivateApiKey::Mirror.with_version();

/// A request of the mirror API. The methods of [`MirrorClient`](super::MirrorClient) document the variants.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[expect(missing_docs, reason = "the client's methods have them")]
pub enum Request {
    Start {
        name: String,
        settings: Box<Settings>,
        dry_run: bool,
    },
    List,
    Status {
        name: String,
    },
    Verify {
        name: String,
        topics: Vec<String>,
        #[serde(default)]
        accept: Vec<String>,
    },
    Verification {
        name: String,
    },
    Promote {
        name: String,
        topics: Vec<String>,
        force: bool,
        #[serde(default)]
        accept: Vec<String>,
    },
    Stop {
        name: String,
    },
    /// An internal request from the controller to another broker. The brokers define its format.
    Peer(serde_json::Value),
}

impl Request {
    /// Whether the request only reads, so that DescribeConfigs on the cluster is enough to authorize it.
    pub fn is_read_only(&self) -> bool {
        matches!(self, Self::List | Self::Status { .. } | Self::Verification { .. })
    }
}

/// The error with which a broker rejects a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct Failure {
    /// The category of the failure.
    pub kind: FailureKind,
    /// A human-readable description of the problem and its remedy.
    pub message: String,
}

/// The kinds of [`Failure`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FailureKind {
    /// The request is malformed.
    Invalid,
    /// The caller lacks a required permission.
    Denied,
    /// There is no such mirror, topic or verification.
    NotFound,
    /// The state of the mirror or of the cluster does not allow the request.
    Conflict,
    /// The source cluster is unreachable, or rejects the mirror's requests.
    Source,
    /// This cluster is temporarily unable to serve the request. The client retries.
    Unavailable,
}

impl FailureKind {
    /// Creates a failure of this kind with `message`.
    pub fn because(self, message: impl ToString) -> Failure {
        Failure { kind: self, message: message.to_string() }
    }
}
