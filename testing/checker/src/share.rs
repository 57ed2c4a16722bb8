//! The events that the producers and the members of share groups (KIP-932) report.

use serde::{Deserialize, Serialize};

use crate::{Part, Value};

/// A record in the response to a share fetch, within an acquired range.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delivery {
    /// Its offset.
    pub offset: i64,
    /// Its delivery count.
    pub count: i16,
    /// The record's value.
    pub value: Value,
}

/// An event of a queue: a partition that one share group consumes from its start. Nobody sets the group's offsets. The history ends
/// when the start offset has passed all that was produced, and the dead-letter topic was read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "share", rename_all = "snake_case")]
pub enum ShareEvent {
    /// The first event of a queue.
    Queue {
        /// The partition.
        part: Part,
        /// `share.delivery.count.limit`. Without a dead-letter topic it must be high: see [`ShareEvent::FetchInfo`].
        deliveries_max: i16,
        /// Whether the group has a dead-letter topic.
        has_dead_letters: bool,
    },
    /// Records that the group must deliver: they are acknowledged, committed if in a transaction, and safe from compaction.
    Produced {
        /// The partition.
        part: Part,
        /// Offsets and values.
        records: Vec<(i64, Value)>,
    },
    /// The values of this writer are those of one transaction, whose commit is never requested. The group reads committed records.
    Aborted {
        /// The writer.
        writer: u32,
    },
    /// A fetch acquired records.
    FetchOk {
        /// The partition.
        part: Part,
        /// How many events had been recorded when the request was sent.
        begun: u64,
        /// The records.
        records: Vec<Delivery>,
    },
    /// A fetch has no response. It may have used up a delivery of any record.
    ///
    /// So may a fetch whose leader missed the coordinator's reply, and no client sees that. Therefore a record that is gone without a
    /// dead letter is excused once its last count and the fetches without a response since then reach half of the delivery limit.
    FetchInfo {
        /// The partition.
        part: Part,
    },
    /// Acknowledgements are sent. They may take effect even if the response has an error, because a leader repeats them.
    AcknowledgeInvoke {
        /// The partition.
        part: Part,
        /// The offsets that are accepted.
        accepted: Vec<i64>,
        /// Those that are rejected.
        rejected: Vec<i64>,
    },
    /// Acknowledgements were confirmed.
    AcknowledgeOk {
        /// The partition.
        part: Part,
        /// The offsets that were accepted or rejected.
        offsets: Vec<i64>,
    },
    /// The group's start offset was read: it is done with all records below it.
    StartOffset {
        /// The partition.
        part: Part,
        /// As the broker said.
        offset: i64,
    },
    /// The dead-letter topic has a letter for a record.
    DeadLetter {
        /// The record's partition.
        part: Part,
        /// The record's offset.
        offset: i64,
        /// The record's value, if the letter has a copy.
        value: Option<Value>,
    },
}
