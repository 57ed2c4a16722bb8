//! Reading partitions for a fetch: long polling, fetch sessions and filters.

pub(crate) mod filtered;
pub(crate) mod read;
pub(crate) mod sessions;
