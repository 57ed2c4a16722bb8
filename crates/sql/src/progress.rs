//! The progress of a statement through the topics that it reads.

use std::sync::atomic::{AtomicBool, AtomicI64, Ordering::Relaxed};

/// How far a statement has read its topics.
#[derive(Debug, Default)]
pub struct Progress {
    pub(crate) read: AtomicI64,
    pub(crate) total: AtomicI64,
    /// Whether bytes that are not UTF-8 were read as text, with U+FFFD in their place.
    pub(crate) has_replaced_bytes: AtomicBool,
}

impl Progress {
    /// The offsets that were read, and those that are to be read in all.
    pub fn offsets(&self) -> (i64, i64) {
        (self.read.load(Relaxed), self.total.load(Relaxed))
    }

    pub(crate) fn reset(&self) {
        self.read.store(0, Relaxed);
        self.total.store(0, Relaxed);
        self.has_replaced_bytes.store(false, Relaxed);
    }
}
