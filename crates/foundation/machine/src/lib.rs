//! The `Machine` trait: a synchronous state machine without I/O, clock or randomness. `decide` turns a command into a reply and at most one
//! record. Only `replay` changes the state. The codecs of records and snapshots are here too, so that a shard can store them without
//! knowing their meaning.

mod codec;
mod payload;

use std::sync::Arc;

use bytes::Bytes;
use klamm_model::{Epoch, FormatLevel, Slot};

pub use codec::field_bytes_min;
pub use codec::{Codec, Format, TrueIfOne};
pub use klamm_model::record_format_level_use;
pub use payload::{Corrupt, PayloadReader, PayloadWriter, SHARED_BYTES_MIN, WritePosition};

/// The epoch and the time at which a state machine decides a command. The machine has no other access to either.
#[derive(Debug, Clone, Copy)]
pub struct DecideContext {
    /// The owner's epoch.
    pub epoch: Epoch,
    /// The owner's wall clock, in milliseconds.
    pub wall_ms: i64,
}

/// The journal position and time of a record that a state machine replays. They are the same at every replay.
#[derive(Debug, Clone, Copy)]
pub struct ReplayContext {
    /// The slot of the journal entry that contains the record.
    pub slot: Slot,
    /// The epoch of the owner that wrote the record.
    pub epoch: Epoch,
    /// The owner's wall clock when it decided the command, in milliseconds.
    pub time_ms: i64,
}

/// The result of deciding a command: a reply, and optionally a record that changes the state.
#[derive(Debug)]
pub struct Decision<R, P> {
    /// The record to append and replay, if the command changes the state.
    pub record: Option<R>,
    /// The reply, which is released once the record and all earlier records are durable.
    pub reply: P,
    /// True if the reply would be invalid after a takeover by another broker. The shard then proves that it is still the owner, by
    /// appending a journal entry before it releases the reply.
    pub needs_ownership_proof: bool,
}

impl<R, P> Decision<R, P> {
    /// Creates a decision that only replies, and changes nothing.
    pub fn reply(reply: P) -> Self {
        Self { record: None, reply, needs_ownership_proof: false }
    }

    /// Creates a decision that changes nothing, but whose reply must not be based on stale state. The shard releases the reply only after
    /// it has proved that it is still the owner.
    pub fn reply_after_ownership_proof(reply: P) -> Self {
        Self { needs_ownership_proof: true, ..Self::reply(reply) }
    }

    /// Creates a decision that appends `record`, and then replies.
    pub fn record(record: R, reply: P) -> Self {
        Self { record: Some(record), reply, needs_ownership_proof: false }
    }
}

/// The reason why a record cannot be appended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SpaceError {
    /// The disk is full.
    Full,
    /// The record exceeds the maximum size of a journal entry.
    TooLarge,
}

/// A persisted change of state.
pub trait Record: Send + Sync + Sized + 'static {
    /// Encodes the record in the format that [`Record::decode`] reads.
    fn encode(&self, out: &mut PayloadWriter);
    /// Reads one record.
    fn decode(input: &mut PayloadReader) -> Result<Self, Corrupt>;
    /// Returns the byte range of the encoded record that is served to readers, relative to the record's first byte, or `None` if there is
    /// none.
    fn served(&self) -> Option<std::ops::Range<usize>> {
        None
    }
}

/// A special result of [`Machine::space_bytes`] for a command whose record size depends on the state. The shard then measures the encoded
/// record.
pub const SPACE_BYTES_FROM_ENCODING: u64 = u64::MAX;

/// A key and its value in a snapshot.
pub type SnapshotPair = (Bytes, Bytes);

/// A part of a machine's state that is encoded on demand.
pub trait LazyValue: Send + Sync {
    /// Returns the value's bytes in a snapshot at this format level.
    fn encode(&self, level: FormatLevel) -> Bytes;
}

impl LazyValue for Bytes {
    fn encode(&self, _: FormatLevel) -> Bytes {
        self.clone()
    }
}

/// A key and its value in [`Machine::lazy_snapshot`].
pub type LazyPair = (Bytes, Arc<dyn LazyValue>);

/// A state machine. Cloning it is cheap (copy on write): snapshots are taken from clones in the background.
pub trait Machine: Clone + Default + Send + Sync + 'static {
    /// A short name for the machine's contents, such as `partitions`, for log lines.
    const CONTENTS: &'static str;
    /// Whether the machine's space-consuming commands store users' records. Such commands are the first to be refused when a disk fills up.
    const STORES_RECORDS: bool = false;

    /// The input of `Machine::decide`.
    type Command: Send + 'static;
    /// The reply to a command.
    type Reply: Send + 'static;
    /// A persisted change of the machine's state.
    type Record: Record;

    /// Turns a command into a reply and an optional record, based on the current state. It does not change the state.
    fn decide(&self, command: Self::Command, now: DecideContext) -> Decision<Self::Record, Self::Reply>;
    /// Returns an upper bound of the size of the command's record, in bytes. Returns `None` if the command frees space, or completes work
    /// that was already promised. Such a record may use the reserve of a full disk, as long as that lasts.
    fn space_bytes(command: &Self::Command) -> Option<u64>;
    /// Returns true for a step of an administrative operation. Such steps run one after another, so they don't wait for a put budget.
    fn is_urgent(_command: &Self::Command) -> bool {
        false
    }
    /// Turns the reply to a command into an error reply, because its record cannot be appended.
    fn refuse(reply: Self::Reply, reason: SpaceError) -> Self::Reply;
    /// Applies a record to the state. Nothing else changes the state of a running machine.
    fn replay(&mut self, record: &Self::Record, at: ReplayContext);
    /// Returns the complete state as key-value pairs with sorted, unique keys.
    fn snapshot(&self) -> Vec<SnapshotPair>;
    /// Like [`Machine::snapshot`], in the layout of a format level. A checkpoint does not encode a value again that is the same allocation
    /// as in the last one, so a machine changes its values only through [`Arc::make_mut`].
    fn lazy_snapshot(&self, _level: FormatLevel) -> Vec<LazyPair> {
        self.snapshot().into_iter().map(|(key, value)| (key, Arc::new(value) as _)).collect()
    }
    /// Restores one key-value pair of a snapshot.
    fn restore(&mut self, key: Bytes, value: Bytes) -> Result<(), Corrupt>;
}
