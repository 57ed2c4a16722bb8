//! A statement's progress through the topics that it reads, together with its warnings and its assumptions about the data.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicI64, Ordering::Relaxed},
};

use klamm_sql_core::Warnings;

use crate::guess::TypeAssumptions;

/// How far a statement has read its topics.
#[derive(Debug, Default)]
pub struct Progress {
    pub(crate) read: AtomicI64,
    pub(crate) total: AtomicI64,
    pub(crate) warnings: Arc<Warnings>,
    pub(crate) guesses: TypeAssumptions,
    /// Stays set if the commit is stopped from outside.
    pub(crate) is_committing: AtomicBool,
}

impl Progress {
    /// Returns the number of offsets read so far, and the total number to read.
    pub fn offsets(&self) -> (i64, i64) {
        (self.read.load(Relaxed), self.total.load(Relaxed))
    }

    /// Returns true, once, if a statement was stopped during its commit, which may have taken effect all the same.
    pub fn take_interrupted_commit(&self) -> bool {
        self.is_committing.swap(false, Relaxed)
    }

    pub(crate) fn reset(&self) {
        self.is_committing.store(false, Relaxed);
        self.read.store(0, Relaxed);
        self.total.store(0, Relaxed);
        self.warnings.clear();
    }
}
