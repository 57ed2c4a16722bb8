//! The calls, and why they fail.

use serde::{Deserialize, Serialize};

use crate::Settings;

/// The API's key, far from Kafka's (the bytes `KI`), and its only version.
pub const API: (i16, i16) = (0x4b49, 0);

/// A call. The methods of [`Mirrors`](crate::Mirrors) describe them.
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
    },
    Verification {
        name: String,
    },
    Promote {
        name: String,
        topics: Vec<String>,
        force: bool,
    },
    Stop {
        name: String,
    },
    /// From the controller to a broker. Its form is the brokers' own.
    Peer(serde_json::Value),
}

impl Request {
    /// Whether DescribeConfigs on the cluster is enough for it.
    pub fn is_read_only(&self) -> bool {
        matches!(self, Self::List | Self::Status { .. } | Self::Verification { .. })
    }
}

/// Why a call was refused.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct Failure {
    /// Its kind.
    pub kind: FailureKind,
    /// What is wrong, and what to do.
    pub message: String,
}

/// The kinds of [`Failure`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FailureKind {
    /// The request is malformed.
    Invalid,
    /// The caller lacks a right.
    Denied,
    /// There is no such mirror, topic or verification.
    NotFound,
    /// The state of the mirror or of the cluster does not allow it.
    Conflict,
    /// The source can't be reached, or refuses the mirror.
    Source,
    /// This cluster can't do it now. The client tries again.
    Unavailable,
}

impl FailureKind {
    /// A failure of this kind.
    pub fn because(self, message: impl ToString) -> Failure {
        Failure { kind: self, message: message.to_string() }
    }
}
