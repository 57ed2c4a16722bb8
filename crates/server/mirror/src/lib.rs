//! Copies another cluster into this one, at the same offsets (`docs/adr/0045`). The source may be Apache Kafka or Klamm.
//!
//! Contract: all durable state is in the cluster's metadata and in the partitions, so any broker may be killed at any time. A copied record
//! is never replaced.
//!
//! Code map: `service` handles API calls and runs the tasks. Each broker runs `copy` for the partitions that it leads. The controller also
//! runs `control`, which copies the source's metadata periodically with `sync`, polls the brokers, verifies the copy and promotes topics.
//! `copy::cursor`, `compare`, `findings`, `patterns` and `sync::configs` do no I/O.

#![allow(clippy::needless_update, reason = "the protocol's messages gain fields with new versions")]

mod compare;
mod control;
mod copy;
mod error;
mod fetch;
mod findings;
#[cfg(test)]
mod fixtures;
mod patterns;
mod peer;
mod service;
mod source;
mod stored;
mod sync;
mod task;

pub use klamm_api::mirror::{Sasl, Tls, TokenEndpoint};
pub use service::Mirroring;
pub use source::TokenProvider;
