//! The progress of verifying replicas before a disk is retired.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    time::Duration,
};

use crate::command::ValueName;

/// How far brokers have verified their replicas.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Verification {
    /// The bytes that were read.
    pub bytes: u64,
    /// How many replicas are left.
    pub pending_replicas: u32,
    /// The shards with values that no responding broker has intact.
    pub damaged_shards: BTreeSet<u32>,
}

/// This broker's position in one verification.
pub(crate) struct Job {
    /// The groups that are left. The last one is being verified, from `end` down.
    pub(crate) groups: Vec<u32>,
    pub(crate) end: Bound<ValueName>,
    pub(crate) progress: Verification,
    /// The time of the last call, by the monotonic clock.
    pub(crate) called: Duration,
}

/// The verifications of this broker, by the disk that is to be retired.
pub(crate) type Verifications = tokio::sync::Mutex<BTreeMap<u64, Job>>;
