//! Brokers whose shards live in a simulated object store, and who compete for these shards.
//!
//! Code map:
//!
//! - `store` is the simulated store. It lies below the client library that the object carrier uses, so the
//!   real code of the carrier runs.
//! - `fault_profile` decides what happens to the calls of the store.
//! - `broker` is a process with the real shard runtime, partition machine, journal, segments and snapshots.
//! - `witness` knows the truth and compares.
//! - `clients` write and read.
//! - `world` is one run with crashes, pauses and takeovers.
//!
//! Not covered: Kafka's protocol in front of the shards, the metadata shard and groups.

mod broker;
mod clients;
mod fault_profile;
mod store;
mod witness;
mod world;

pub(crate) use store::{BUNDLE_DELETES, BUNDLE_PUTS, Lie, Objects, Way};
pub use world::run;
pub(crate) use world::{combine_in_some_runs, pace};

/// The prefix of counts that report work, not faults.
pub const DONE: &str = "shards: ";
