//! The state that a session keeps about its topics and clients. The module of each feature has the operations on it.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::run::Run;

pub(super) struct Topic {
    pub(super) name: String,
    pub(super) id: Value,
    /// 0 if the topic does not exist.
    pub(super) partition_count: usize,
    /// True once a step has configured its retention.
    pub(super) has_retention: bool,
    /// True if the current step has changed its records or its retention.
    pub(super) is_changed: bool,
}

/// The state that a consumer keeps between its requests.
pub(super) struct Member {
    /// The index of the member, and of the topic that it subscribes to.
    pub(super) index: usize,
    pub(super) is_classic: bool,
    pub(super) id: Value,
    /// The member epoch or the generation.
    pub(super) epoch: Value,
    /// The last assignment, in the form of the member's protocol.
    pub(super) assignment: Value,
    /// The errors of the current step.
    pub(super) errors: BTreeSet<String>,
}

/// The indexes of a topic and of its partition.
pub(super) type Partition = (usize, usize);

#[derive(Default)]
pub(super) struct Producer {
    pub(super) transactional_id: String,
    pub(super) id: i64,
    pub(super) epoch: i64,
    /// The next sequence number for each partition.
    pub(super) sequences: BTreeMap<Partition, i32>,
    /// The topics to which the open transaction has written records.
    pub(super) topics: Vec<usize>,
    /// The partitions for which the open transaction has an offset, each with whether another commit may have superseded it.
    pub(super) offsets: BTreeMap<Partition, bool>,
}

/// The entity and the key of each quota that a step has set.
pub(super) type AlteredQuotas = Vec<(Value, &'static str)>;

/// The consumers that have a session, by the indexes of their topic and of their client.
#[derive(Default)]
pub(super) struct ShareConsumers(pub(super) BTreeMap<(usize, usize), ShareConsumer>);

pub(super) struct ShareConsumer {
    pub(super) connection: Run,
    pub(super) group: String,
    pub(super) member_id: String,
    pub(super) topic_id: Value,
    pub(super) session_epoch: i64,
    /// The offsets of the records that it has acquired and not acknowledged.
    pub(super) held: Vec<i64>,
}
