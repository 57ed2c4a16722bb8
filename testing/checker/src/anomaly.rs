//! The anomalies that the checker can find.

use std::collections::BTreeMap;

use crate::{Part, Txn, Value};

/// A broken promise.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages say what the fields are")]
pub enum Anomaly {
    #[error("{part:?}: offset {offset} had {first:?} and later {second:?}")]
    OffsetReused { part: Part, offset: i64, first: Value, second: Value },
    #[error("{part:?}: {value:?} was acknowledged at offset {acked} and is at {other}, too")]
    InconsistentOffset { part: Part, value: Value, acked: i64, other: i64 },
    #[error("{part:?}: {value:?} was read at offset {first} and at {second}")]
    Duplicate { part: Part, value: Value, first: i64, second: i64 },
    #[error("{part:?}: {value:?} at offset {offset} was never sent there")]
    Phantom { part: Part, offset: i64, value: Value },
    #[error("{part:?}: {value:?} was refused and is at offset {offset}")]
    RefusedAndThere { part: Part, offset: i64, value: Value },
    #[error("{part:?}: {value:?} was acknowledged at offset {offset} and is lost")]
    Lost { part: Part, offset: i64, value: Value },
    #[error("{part:?}: {value:?} was read at offset {offset} and is gone")]
    Vanished { part: Part, offset: i64, value: Value },
    #[error("{part:?}: {first:?} and {second:?} were sent in this order and have offsets {at} and {then}")]
    NonMonotonicSend { part: Part, first: Value, second: Value, at: i64, then: i64 },
    #[error("{part:?}: {second:?} follows {first:?} in the log, at offset {offset}")]
    OutOfOrder { part: Part, offset: i64, first: Value, second: Value },
    #[error("{part:?}: one poll gave offset {second} after {first}")]
    NonMonotonicPollInternal { part: Part, first: i64, second: i64 },
    #[error("{part:?}: consumer {consumer} was at offset {position}, its next poll gave {got}")]
    NonMonotonicPollExternal { part: Part, consumer: u32, position: i64, got: i64 },
    #[error("{part:?}: offset {expected} was requested or next, but {got} came")]
    PollSkip { part: Part, expected: i64, got: i64 },
    #[error("{part:?}: offsets below {acked_end} were acknowledged, the high watermark is {high_watermark}")]
    Invisible { part: Part, acked_end: i64, high_watermark: i64 },
    #[error("{part:?}: the high watermark went back from {from} to {to}")]
    WatermarkBack { part: Part, from: i64, to: i64 },
    #[error("{part:?}: offset {offset} was answered, the high watermark is {high_watermark}")]
    BeyondWatermark { part: Part, offset: i64, high_watermark: i64 },
    #[error("{part:?}: the log start went back from {from} to {to}")]
    LogStartBack { part: Part, from: i64, to: i64 },
    #[error("{part:?}: the log start is {log_start}, nobody requested more than {allowed}")]
    LogStartTooFar { part: Part, log_start: i64, allowed: i64 },
    #[error("{part:?}: offset {offset} was answered, the log starts at {log_start}")]
    BelowLogStart { part: Part, offset: i64, log_start: i64 },
    #[error("{part:?}: the last read ended at {read}, its end is {end}")]
    Unseen { part: Part, read: i64, end: i64 },
    #[error("{part:?}: offset {offset} was given out again, those below {used} were used before the restart")]
    OffsetsBack { part: Part, offset: i64, used: i64 },
    #[error("producer id {0} was given out twice")]
    ProducerIdReused(i64),
    #[error("{group}: a commit in generation {generation} was accepted, generation {newer} was there before")]
    StaleCommit { group: String, generation: i32, newer: i32 },
    #[error("{group} {part:?}: the committed offset is {got:?}, not one of {possible:?}")]
    CommitLost { group: String, part: Part, got: Option<i64>, possible: Vec<Option<i64>> },
    #[error("{group}: in generation {generation}, {first} and {second} own {part:?}")]
    TwoOwners { group: String, generation: i32, part: Part, first: String, second: String },
    #[error("{group}: in generation {generation}, {owner} came with {part:?} and {other} has it, too")]
    NotRevoked { group: String, generation: i32, part: Part, owner: String, other: String },
    #[error("{group} {part:?}: in generation {generation}, {to} was committed after {from}")]
    CommitBack { group: String, part: Part, generation: i32, from: i64, to: i64 },
    #[error("{group}: {second} got {part:?} in epoch {epoch}, while the member {first} owned it")]
    AssignedBeforeRevoked { group: String, part: Part, epoch: i32, first: String, second: String },
    #[error("{group}: the epoch of {member} went from {from} to {to}")]
    MemberEpochBack { group: String, member: String, from: i32, to: i32 },
    #[error("{group}: in the end, {part:?} is owned by {owners:?}, not by one subscriber")]
    Misassigned { group: String, part: Part, owners: Vec<String> },
    #[error("{part:?}: offset {offset} had delivery {count} after its acceptance or rejection was confirmed")]
    DeliveredAgain { part: Part, offset: i64, count: i16 },
    #[error("{part:?}: the share group is done with offset {offset}, and never delivered it")]
    NeverDelivered { part: Part, offset: i64 },
    #[error("{part:?}: offset {offset} is gone after delivery {count}, and nobody accepted or rejected it")]
    NeverFinished { part: Part, offset: i64, count: i16 },
    #[error("{part:?}: offset {offset} was rejected, and has no dead letter")]
    NoDeadLetter { part: Part, offset: i64 },
    #[error("{part:?}: offset {offset} was delivered twice with the count {count}")]
    SameDeliveryCount { part: Part, offset: i64, count: i16 },
    #[error("{part:?}: the delivery count of offset {offset} went back from {from} to {to}")]
    DeliveryCountBack { part: Part, offset: i64, from: i16, to: i16 },
    #[error("{part:?}: offset {offset} was delivered with the count {count}, and the limit is {limit}")]
    DeliveryCountOutOfRange { part: Part, offset: i64, count: i16, limit: i16 },
    #[error("{part:?}: {value:?} at offset {offset} was delivered, and its transaction was aborted")]
    AbortedDelivered { part: Part, offset: i64, value: Value },
    #[error(
        "{part:?}: a reader of committed records got offset {offset} of {txn:?}, and nobody requested its commit"
    )]
    AbortedRead { part: Part, offset: i64, txn: Txn },
    #[error(
        "{part:?}: a reader of committed records got offset {offset}, the last stable offset is {stable}"
    )]
    BeyondStable { part: Part, offset: i64, stable: i64 },
    #[error("{part:?}: the last stable offset went back from {from} to {to}")]
    StableBack { part: Part, from: i64, to: i64 },
    #[error("{part:?}: at offset {offset}, readers of committed records got {first:?} and later {second:?}")]
    CommittedChanged { part: Part, offset: i64, first: Option<Txn>, second: Option<Txn> },
    #[error("transaction {txn:?} has the records {sent:?}, and readers of committed records got {read:?}")]
    Torn { txn: Txn, sent: BTreeMap<Part, u32>, read: BTreeMap<Part, u32> },
    #[error(
        "{group}: the committed offset is {got:?}, and {expected:?} belongs to the last transaction that took effect"
    )]
    OffsetApart { group: String, got: Option<i64>, expected: Option<i64> },
    #[error("{0}")]
    Refused(String),
}

impl Anomaly {
    /// The kind's name, for counts and tests.
    pub fn kind(&self) -> String {
        let text = format!("{self:?}");
        text.split([' ', '(']).next().unwrap_or_default().to_owned()
    }
}
