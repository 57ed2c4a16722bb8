//! Background work on logs: retention, compaction, tiering and the scrub.

pub(crate) mod compaction;
pub(crate) mod retention;
pub(crate) mod scrub;
pub(crate) mod tiering;
