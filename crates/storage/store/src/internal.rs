//! The traits that Klamm's own stores and wrappers implement. They are not a stable interface.
//!
//! Invariant: no method of these traits has a default, so a wrapper that omits one does not compile.
//!
//! The released traits [`Driver`](crate::Driver), [`Segments`](crate::Segments) and [`Snapshots`](crate::Snapshots) are closed, and
//! [`Adapter`] serves them. A method here has the contract of the released method of the same name, unless it has documentation of its own.

mod adapter;
mod chunks;
mod journal;
mod lifetimes;
mod read_only;
mod segments;

pub use adapter::Adapter;
pub use chunks::{ChunkStore, ChunkStoreError};
pub use journal::{JournalAppend, JournalRead, JournalStore, JournalTrim};
pub use lifetimes::{Lifetime, Lifetimes, PartGroups};
pub use read_only::{JournalSource, ReadOnlyDriver};
pub use segments::{
    MayRepair, MergeKind, SegmentCatalog, SegmentHints, SegmentMaintain, SegmentMerge, SegmentRead,
    SegmentSeal, SegmentSpace, SegmentStore, SegmentStoreError,
};

pub use crate::driver::{entry_range, small};

/// The totals of a broker's requests that hold their clients back (`docs/adr/0096`).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct HeldCounts {
    pub started: u64,
    pub ended: u64,
}

impl HeldCounts {
    pub fn is_any_held(self) -> bool {
        self.started > self.ended
    }
}
