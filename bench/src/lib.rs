//! Code that the benchmarks and the programs share. `README.md` explains how to run them.
//!
//! - `batch` builds batches, and `request` builds frames around them.
//! - `node` is a broker in memory without sockets.
//! - `client` is one connection, and `raw` is a load over several connections.
//! - `controller` is the controller of a large, simulated cluster.
//! - `floor` is the server that only moves bytes.
//! - `cpu` reads the resources that a process has used.
//! - `outcome` is the format in which a load reports its result.
//! - `distance` puts an object store far away.
//! - `follow` is a steady load with readers that follow it.
#![allow(clippy::disallowed_methods, reason = "a tool beside the broker: it measures time and opens sockets")]

pub mod batch;
pub mod client;
pub mod controller;
pub mod cpu;
pub mod distance;
pub mod floor;
pub mod follow;
pub mod node;
pub mod outcome;
pub mod raw;
pub mod request;
