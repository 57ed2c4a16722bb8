//! Cluster membership of a broker. One broker is the controller: it owns shard 0, receives the other brokers' heartbeats, and assigns
//! shards to brokers. The other brokers follow shard 0 and send heartbeats.
//!
//! Safety does not depend on this crate. Each shard's journal decides which broker may write to it (ADR 0002). This crate only decides
//! which broker should try, and how soon.
//!
//! Code map: [`join`] finds the controller or becomes it. `host` starts and stops shards according to the metadata. `controller` and
//! `follower` are the two roles, and `member` switches between them. `common` is the state that both use. `calls` defines the calls between
//! brokers, and `timing` decides when the controller wakes. `removal` removes shards whose only disk is leaving or lost.
//! `failover` detects that another broker's process has ended, and `crashes` holds that evidence. `storage` records the stores in
//! the metadata. `standing` decides whether a half-working broker withdraws, and `monitor` feeds it.

mod calls;
mod clocks;
mod common;
mod controller;
mod crashes;
mod election;
mod error;
mod failover;
mod fenced;
mod follower;
mod heartbeats;
mod host;
mod joining;
mod journal_store;
mod member;
mod migration;
mod monitor;
mod probes;
mod removal;
mod settings;
mod standing;
mod storage;
mod timing;

pub use error::LoadError;
pub use failover::Failover;
pub use host::HostError;
pub use joining::{JoinError, JoinFailure, Joined, join};
pub use klamm_evidence::{JournalEnds, Marks, OpenError, VerifyError, journal_evidence, with_mark};
pub use member::{Member, StartError};
pub use migration::OldBrokerRuns;
pub use probes::{TlsMismatch, TlsProbe, find_running_broker};
pub use settings::{Disks, JournalPolicy, MarkScope, Settings, StoreComparison, Stores};
pub use storage::check_metadata_end;
