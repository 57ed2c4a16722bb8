//! A broker as a member of its cluster. One broker is the controller: it owns shard 0, hears of the others, and gives shards to
//! brokers. The others follow shard 0 and send heartbeats.
//!
//! Safety does not depend on this crate. Who may write to a shard is decided in the shard's journal (ADR 0002). This crate decides
//! who should try, and how soon.
//!
//! Code map: [`join`] finds the controller or becomes it. `host` starts and stops shards as the cluster's state says. `controller`
//! and `follower` are the two roles, and `member` changes between them. `common` is the state that both use. `calls` has what
//! the brokers say to each other, and `timing` says when the controller wakes. `removal` ends shards whose only disk goes.

mod calls;
mod clocks;
mod common;
mod controller;
mod error;
mod fenced;
mod follower;
mod host;
mod joining;
mod member;
mod removal;
mod settings;
mod timing;

pub use error::{LoadCause, LoadError};
pub use host::HostError;
pub use joining::{JoinError, JoinFailure, Joined, join};
pub use member::{Member, StartError};
pub use settings::{OpenError, Settings, Stores};
