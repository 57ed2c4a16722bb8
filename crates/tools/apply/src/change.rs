//! A planned change, as users see it.

use serde::Serialize;

/// The effect of a change on a resource's existence.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    /// It does not exist yet.
    Create,
    /// It exists, and differs.
    Update,
    /// It is pruned.
    Delete,
}

/// A kind of harm that a change can do, and that the user has to allow.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum RiskKind {
    /// Records or schemas are deleted.
    DataLoss,
    /// Keys move to other partitions.
    KeyRemap,
    /// The caller can no longer change ACLs.
    Lockout,
}

/// A harm that a change can do.
#[derive(Debug, Clone, Serialize)]
pub struct Risk {
    /// Its kind.
    pub kind: RiskKind,
    /// How it comes about.
    pub reason: String,
}

/// The change of one resource.
#[derive(Debug, Clone, Serialize)]
pub struct Change {
    /// Whether the resource is created, updated or deleted.
    pub action: Action,
    /// The resource, such as `topic orders`.
    pub resource: String,
    /// The parts of the change.
    pub details: Vec<String>,
    /// The harm that it can do.
    pub risks: Vec<Risk>,
    /// Whether the change was made completely.
    pub applied: bool,
}

impl Change {
    pub(crate) fn new(action: Action, resource: String, details: Vec<String>) -> Self {
        Self { action, resource, details, risks: Vec::new(), applied: false }
    }

    pub(crate) fn add_risk(&mut self, kind: RiskKind, reason: impl Into<String>) {
        self.risks.push(Risk { kind, reason: reason.into() });
    }
}
