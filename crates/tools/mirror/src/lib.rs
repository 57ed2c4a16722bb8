//! Copies another cluster into this one, at the same offsets (`docs/adr/0045`). The source may be Apache Kafka or a Klamm.
//!
//! Contract: all that lasts is in the cluster's metadata and in the partitions, so any broker may be killed at any time. Nothing that was
//! copied is ever replaced.
//!
//! Code map: `service` responds to calls, and runs the tasks. Each broker runs `copy` for the partitions that it leads. The controller
//! also runs `control`: it repeats `sync` for all that is no record, polls the brokers, verifies and promotes. `copy::cursor`, `compare`,
//! `patterns` and `sync::configs` are pure.

#![allow(clippy::needless_update, reason = "the protocol's messages gain fields with new versions")]

mod compare;
mod control;
mod copy;
mod error;
mod fetch;
#[cfg(test)]
mod fixtures;
mod patterns;
mod peer;
mod service;
mod source;
mod stored;
mod sync;
mod task;

pub use service::Mirroring;
