//! The progress of verifying replicas before a disk is retired.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    time::Duration,
};

use crate::command::ValueName;

/// The progress of one or more brokers in verifying their replicas.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Verification {
    /// The number of bytes verified so far.
    pub bytes: u64,
    /// The number of replicas that remain to be verified.
    pub pending_replicas: u32,
    /// The shards with a value of which no responding broker has an intact copy.
    pub damaged_shards: BTreeSet<u32>,
}

/// This broker's position in one verification.
pub(crate) struct VerificationJob {
    /// The groups that remain to be verified. The last one is in progress, in descending order of name from `end`.
    pub(crate) groups: Vec<u32>,
    pub(crate) end: Bound<ValueName>,
    pub(crate) progress: Verification,
    /// The time of the last call, by the monotonic clock.
    pub(crate) last_called: Duration,
}

/// The verifications of this broker, by the disk that is to be retired.
pub(crate) type VerificationJobsByDisk = tokio::sync::Mutex<BTreeMap<u64, VerificationJob>>;
