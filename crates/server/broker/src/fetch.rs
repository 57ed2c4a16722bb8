//! Reading partitions for a fetch: long polling, fetch sessions, filters, and fetching from followers.

pub(crate) mod derived;
pub(crate) mod filtered;
pub(crate) mod racks;
pub(crate) mod read;
pub(crate) mod read_replicas;
pub(crate) mod replica_calls;
pub(crate) mod replica_selector;
pub(crate) mod sessions;
