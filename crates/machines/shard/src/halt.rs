//! The error that halts a shard. A halted shard serves nothing, and does not retry.

use std::{fmt, sync::Arc};

use klamm_store::Fault;

use crate::recovery::RecoverError;

/// The error that halted a shard.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Halt {
    /// The error from loading the shard, and its class; None after a panic.
    load_error: Option<(Arc<RecoverError>, Fault)>,
}

impl Halt {
    pub(crate) fn panicked() -> Self {
        Self { load_error: None }
    }

    /// Classifies a permanent failure to load the shard.
    pub(crate) fn load_failed(error: RecoverError) -> Self {
        let fault = error.fault();
        Self { load_error: Some((Arc::new(error), fault)) }
    }

    /// Returns the class of the error, or None if the shard's task panicked.
    pub fn fault(&self) -> Option<Fault> {
        self.load_error.as_ref().map(|(_, fault)| *fault)
    }
}

impl fmt::Display for Halt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.load_error {
            Some((error, _)) => fmt::Display::fmt(error, f),
            None => f.write_str("an invariant was broken; see the log"),
        }
    }
}

impl std::error::Error for Halt {}
