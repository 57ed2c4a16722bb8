//! Background jobs on partition logs: retention, compaction, tiering and scrubbing.

pub(crate) mod compaction;
pub(crate) mod retention;
pub(crate) mod scrub;
pub(crate) mod tiering;
