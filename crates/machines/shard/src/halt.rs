//! The error that halts a shard. A halted shard serves nothing, and does not retry.

use std::{fmt, sync::Arc};

use klamm_store::ShardStore;

use crate::recovery::RecoverError;

/// The class of error that halted a shard, which determines the advice for the operator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HaltCause {
    /// A later release wrote the shard. Its data is intact.
    NewerFormat,
    /// The journal, a snapshot or a segment is damaged or missing.
    Damaged,
    /// The shard's task panicked.
    Panicked,
}

/// The error that halted a shard.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Halt {
    cause: HaltCause,
    /// The error from loading the shard; None after a panic.
    load_error: Option<Arc<RecoverError>>,
}

impl Halt {
    pub(crate) fn panicked() -> Self {
        Self { cause: HaltCause::Panicked, load_error: None }
    }

    /// Classifies a permanent failure to load the shard from `store`.
    pub(crate) fn load_failed(error: RecoverError, store: &ShardStore) -> Self {
        let cause = if error.is_newer(store) { HaltCause::NewerFormat } else { HaltCause::Damaged };
        Self { cause, load_error: Some(Arc::new(error)) }
    }

    /// Returns the class of the error.
    pub fn cause(&self) -> HaltCause {
        self.cause
    }
}

impl fmt::Display for Halt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.load_error {
            Some(error) => fmt::Display::fmt(error, f),
            None => f.write_str("an invariant was broken; see the log"),
        }
    }
}

impl std::error::Error for Halt {}
