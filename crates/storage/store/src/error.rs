//! The error of all stores, and its classes, by which callers decide whether to retry, repair or halt.

use std::fmt::Display;

use klamm_model::Slot;

use crate::{SegmentId, index::IndexError};

/// A stored value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Item {
    /// A journal's entry or head marker.
    Slot(Slot),
    /// A segment, or its index.
    Segment(SegmentId),
    /// The snapshot chunk with this name.
    Chunk(String),
}

/// The reason why an operation on a store failed. Writes whose outcome matters for fencing have [`AppendError`](crate::AppendError) and
/// [`PutError`](crate::PutError).
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StorageError {
    /// The store gave no usable response. Nothing is known about the value, and a retry may succeed.
    #[error("{0}")]
    Unavailable(String),
    /// The store is out of space. The operation had no effect.
    #[error("there is no space: {0}")]
    Full(String),
    /// The value was deleted, replaced by a newer one, or lost.
    #[error("{}", .0.describe("is gone", "there is no such chunk"))]
    Absent(Item),
    /// The slot is below the journal's head.
    #[error("slot {asked} was trimmed; the journal begins at {head}")]
    Trimmed {
        /// The requested slot.
        asked: Slot,
        /// The journal's first slot.
        head: Slot,
    },
    /// The value is corrupt or contradicts other data, as the text describes.
    #[error("{}", .0.describe_with("is damaged", .1))]
    Damaged(Item, String),
    /// A later release wrote the part that the text names. It is intact, so nothing may repair or delete it.
    #[error("{}", .0.describe_with("can't be read", .1))]
    TooNew(Item, String),
}

impl Item {
    fn describe(&self, state: &str, of_chunk: &str) -> String {
        match self {
            Self::Slot(slot) => format!("the journal {state} at slot {slot}"),
            Self::Segment(id) => format!("segment {id} {state}"),
            Self::Chunk(name) => format!("snapshot chunk {name}: {of_chunk}"),
        }
    }

    fn describe_with(&self, state: &str, what: &str) -> String {
        match self {
            Self::Chunk(_) => self.describe(state, what),
            _ => format!("{}: {what}", self.describe(state, what)),
        }
    }
}

impl StorageError {
    /// Wraps an error, prefixed with the operation that failed.
    pub fn failed(operation: &str, error: impl Display) -> Self {
        Self::Unavailable(format!("{operation}: {error}"))
    }

    /// Wraps the error of the layer below.
    pub fn no_response(error: impl Display) -> Self {
        Self::failed("the store did not respond", error)
    }

    /// The same for an operation on a snapshot chunk. The name is empty if it concerned all chunks.
    pub fn of_chunk(name: impl Display, error: impl Display) -> Self {
        Self::failed(&format!("snapshot chunk {name}"), Self::no_response(error))
    }

    /// Wraps the error of a trim. The journal is intact, and a later trim finishes the work.
    pub fn not_trimmed(error: impl Display) -> Self {
        Self::failed("the journal was not trimmed", error)
    }

    /// Returns the error for an index that can't be decoded. `part` names the index, or the part of it.
    pub fn of_index(id: SegmentId, part: &str, error: &IndexError) -> Self {
        let what = format!("{part}: {error}");
        match error {
            IndexError::TooNew => Self::TooNew(Item::Segment(id), what),
            IndexError::Damaged(_) => Self::Damaged(Item::Segment(id), what),
        }
    }

    /// Classifies the error.
    pub fn fault(&self) -> Fault {
        match self {
            Self::Unavailable(_) | Self::Trimmed { .. } => Fault::Unavailable,
            Self::Full(_) => Fault::Full,
            Self::Absent(_) => Fault::Absent,
            Self::Damaged(..) => Fault::Damaged,
            Self::TooNew(..) => Fault::TooNew,
        }
    }
}

/// The class of a storage error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// The store itself reports that a value does not exist, although other data refers to it.
    Absent,
    /// The store gave no usable response, or another writer interfered. Nothing is known about the value.
    Unavailable,
    /// The value is corrupt, or contradicts other data.
    Damaged,
    /// The store has no space.
    Full,
    /// A later release wrote the value. It is intact, so nothing may repair or delete it.
    TooNew,
}

impl Fault {
    /// Returns true if a retry can succeed without a repair.
    pub fn is_transient(self) -> bool {
        matches!(self, Self::Unavailable | Self::Full)
    }

    /// Classifies a value that can't be decoded.
    pub fn undecodable(is_newer: bool) -> Self {
        if is_newer { Self::TooNew } else { Self::Damaged }
    }
}
