//! The steps of a Fetch request. `handlers/01_fetch.rs` calls them in this order:
//!
//! 1. `request` checks the request. Its partitions go into the `partition_set` of its session (`sessions`, `incremental`) or of its
//!    connection (`connection_cache`). `changed` waits in `long_poll` until there is enough data, and selects the partitions that need a
//!    read. If their batches are all in memory, it reads them and skips steps 2 and 3.
//! 2. `racks` picks the replica to read from. Only a fetch of `__consumer_offsets` goes to `derived` first.
//! 3. `local` locates the partitions, and waits in `long_poll` if `changed` could not. `read` reads them, through `filtered` if the client
//!    has a filter. `schema_decoder` decodes records for a filter on fields.
//! 4. `response` builds the response.

mod available;
pub(crate) mod batches;
pub(crate) mod changed;
pub(crate) mod client_filter;
pub(crate) mod connection_cache;
mod derived;
pub(crate) mod filter_pools;
mod filtered;
pub(crate) mod incremental;
mod local;
mod long_poll;
mod lookup_context;
pub(crate) mod partition_set;
mod proxied;
pub(crate) mod racks;
pub(crate) mod read;
pub(crate) mod read_replicas;
pub(crate) mod replica_calls;
pub(crate) mod replica_selector;
pub(crate) mod replica_service;
pub(crate) mod request;
pub(crate) mod requested;
pub(crate) mod response;
pub(crate) mod result;
mod schema_decoder;
pub(crate) mod service;
pub(crate) mod sessions;
