//! Background jobs on partition logs: retention, compaction, tiering and scrubbing. `protection` says when clients may not delete records.

pub(crate) mod compaction;
pub(crate) mod protection;
pub(crate) mod retention;
pub(crate) mod scrub;
pub(crate) mod service;
pub(crate) mod tiering;
