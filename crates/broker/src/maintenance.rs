//! Background work on logs: retention, compaction and tiering.

pub(crate) mod compaction;
pub(crate) mod retention;
pub(crate) mod tiering;
