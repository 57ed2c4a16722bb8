//! The format of the replicas' logs, files and calls. Each layout is declared beside its type, and those of Raft's own types in `wire`.

use klamm_machine::Format;

/// The format of everything that this crate stores or sends.
pub(crate) enum RaftFormat {}

impl Format for RaftFormat {}
