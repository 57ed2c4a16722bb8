//! The simulator runs the whole broker in one process, on virtual time and under faults. A checker judges
//! what the clients see. A seed decides everything: calling [`run`] twice gives the same log.
//!
//! Code map:
//!
//! - `run` is one run with one or two brokers, which do not know each other. `outcome` is the result of any run.
//! - `host` starts a broker through the library facade, on `env` (clock, randomness, and the network of
//!   turmoil) and `disk`. In some runs it also has an object store (`stores`), and topics move between the two.
//! - `guide` finds the brokers of a cluster for clients.
//! - `producer`, `plain`, `ephemeral`, `reader` and `member` are the clients. They use `client`, which has
//!   the real codec.
//! - `consumer_group` is a group of KIP-848. Only the runs of `sim consumer-groups` have it.
//! - `streams_group` is a group of KIP-1071, for `sim streams-groups`. `group_protocol` selects one of these two, and
//!   `group_base` commits the offsets of both.
//! - `share_group` is a queue with a share group of KIP-932. Only the runs of `sim share-groups` have it.
//! - `registry` is clients of the schema registry. Only the runs of `sim registry` have them.
//! - `chaos` is the faults. `promises` is what must happen within a time. `klamm-checker` judges during the
//!   run.
//! - `days` simulates days of retention in accelerated time.
//! - `accidents` restarts a broker on a store that lies or has lost objects, and starts stray brokers. It uses `library_client`.
//! - `rot` flips bits on the disk.
//! - `objects` runs shards in a simulated object store, and several owners compete for them.
//! - `cluster` runs several whole brokers over one object store. `releases` gives them mixed format levels.

pub mod accidents;
mod batch;
mod chaos;
mod client;
pub mod cluster;
mod consumer_group;
mod days;
pub mod disk;
mod env;
mod ephemeral;
mod group_base;
mod group_protocol;
mod guide;
mod host;
mod library_client;
mod log;
mod member;
mod model;
pub mod objects;
mod outcome;
mod panics;
mod plain;
mod producer;
mod promises;
mod reader;
mod registry;
mod releases;
mod rng;
mod run;
mod share_group;
mod stores;
mod streams_group;
mod uplink;

pub use days::{days, rot};
pub use group_protocol::GroupProtocol;
pub use log::{Log, Time};
pub use outcome::{Counts, LAST_RESTART, Outcome};
pub use promises::NOT_CONVERGED;
pub use rng::Rng;
pub use run::{run, run_group, run_registry, run_share_groups};
