//! The classes of storage errors, by which callers decide whether to retry, repair or halt. The released error types can't gain variants,
//! so each of them converts to a [`Fault`].

use crate::{AcquireError, Journal, ReadError, SegmentError, Segments, SnapshotError, Snapshots};

/// The class of a storage error. Not a stable interface.
#[doc(hidden)]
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

#[doc(hidden)]
impl Fault {
    /// Returns true if a retry can succeed without a repair.
    pub fn is_transient(self) -> bool {
        matches!(self, Self::Unavailable | Self::Full)
    }

    /// Classifies a value that can't be decoded.
    pub fn undecodable(is_newer: bool) -> Self {
        if is_newer { Self::TooNew } else { Self::Damaged }
    }

    /// Classifies an error that `journal` returned.
    pub fn of_read(error: &ReadError, journal: &dyn Journal) -> Self {
        match error {
            ReadError::Damaged { slot, .. } => Self::undecodable(journal.is_newer(*slot)),
            ReadError::Io(_) | ReadError::Trimmed { .. } => Self::Unavailable,
        }
    }

    /// Classifies a failed takeover of `journal`.
    pub fn of_takeover(error: &AcquireError, journal: &dyn Journal) -> Self {
        match error {
            AcquireError::Read(error) => Self::of_read(error, journal),
            AcquireError::Append(_) | AcquireError::Overtaken => Self::Unavailable,
        }
    }

    /// Classifies an error that `segments` returned.
    pub fn of_segment(error: &SegmentError, segments: &dyn Segments) -> Self {
        match error {
            SegmentError::Damaged { id, .. } => Self::undecodable(segments.is_newer(*id)),
            SegmentError::Gone(_) => Self::Absent,
            SegmentError::Full(_) => Self::Full,
            SegmentError::Io(_) => Self::Unavailable,
        }
    }

    /// Classifies an error that `snapshots` returned.
    pub fn of_snapshot(error: &SnapshotError, snapshots: &dyn Snapshots) -> Self {
        match error {
            SnapshotError::Damaged { name, .. } => Self::undecodable(snapshots.is_newer(name)),
            SnapshotError::Missing(_) => Self::Absent,
            SnapshotError::Io { .. } => Self::Unavailable,
        }
    }
}
