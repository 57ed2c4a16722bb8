//! The progress of an import, which another task can display.

use std::{fmt, sync::Arc};

use parking_lot::Mutex;

use crate::api::Api;

/// The stages of an import, in their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    ListingVersions,
    ReadingSubjects,
    ReadingConfigs,
    Comparing,
    Copying,
}

#[derive(Debug, Clone, Copy)]
struct Position {
    stage: Stage,
    done: usize,
    total: usize,
}

/// A live view of an import's progress. It displays as a phrase such as `reading subjects: 64 of 300`.
#[derive(Debug, Clone)]
pub struct ImportProgress {
    position: Arc<Mutex<Position>>,
    source: Api,
}

impl ImportProgress {
    pub(super) fn new(source: &Api) -> Self {
        let position = Position { stage: Stage::ListingVersions, done: 0, total: 0 };
        Self { position: Arc::new(Mutex::new(position)), source: source.clone() }
    }

    pub(super) fn begin(&self, stage: Stage, total: usize) {
        *self.position.lock() = Position { stage, done: 0, total };
    }

    pub(super) fn advance(&self, count: usize) {
        self.position.lock().done += count;
    }

    /// Returns whether the import has found changes for the target, and has begun to apply them.
    pub fn is_copying(&self) -> bool {
        let Position { stage, total, .. } = *self.position.lock();
        stage == Stage::Copying && total > 0
    }
}

impl fmt::Display for ImportProgress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Position { stage, done, total } = *self.position.lock();
        match stage {
            Stage::ListingVersions => write!(f, "listing versions: {done} so far")?,
            Stage::ReadingSubjects => write!(f, "reading subjects: {done} of {total}")?,
            Stage::ReadingConfigs => write!(f, "reading configurations: {done} of {total}")?,
            Stage::Comparing => return f.write_str("comparing the registries"),
            Stage::Copying => return write!(f, "copying: {done} of {total} changes"),
        }
        if self.source.0.is_throttled() {
            f.write_str(", slowed by the source's rate limit")?;
        }
        Ok(())
    }
}
