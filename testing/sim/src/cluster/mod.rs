//! Whole brokers over one simulated object store, which form a cluster. They crash, stop and come back, and lose sight of each
//! other, of their clients and of the store. Clients find the leaders and coordinators from metadata, as client libraries do.
//!
//! - `world` is one run, and `clients` starts its clients; `faults` is what befalls the brokers and the network.
//! - `admin`, `writer`, `reader` and `committer` are clients, and so are the members of `crate::member`. `topic_churn` makes and deletes
//!   a topic again and again; `reassigner` has partitions move between brokers, `onlooker` looks at offsets,
//!   and `forker` compares forks with their source. `transactor` writes in transactions, and `auditor` checks what became of them.
//!   `keeper` has a compacted topic. `operator` gives brokers other disks, and `upgrader` other releases.
//! - Only the runs of `sim factors` have `factors`, which changes replication factors, and `single`, whose partitions may be lost with a disk.
//! - Only the runs of `sim machines` have `filler`, which fills all disks, or a `defect` of one machine.
//! - Only the runs of `sim rollbacks` have `rollbacks`, which takes the last moments from a disk.
//! - `partial` is a world of its own, which checks liveness during one lasting fault.
//! - `incidents` is another one, in which an operator gives commands during faults, and recovers from the loss of several disks.
//! - Only the runs of `sim zones` have `zones`, their configuration and final checks, and `pipeliner`, a producer without idempotence.

mod admin;
mod auditor;
mod clients;
mod committer;
mod defect;
#[cfg(test)]
mod distance;
mod factors;
#[cfg(test)]
mod failover;
mod faults;
mod filler;
mod forker;
pub mod incidents;
mod keeper;
mod onlooker;
mod operator;
pub mod partial;
mod pipeliner;
mod reader;
mod reassigner;
mod rollbacks;
#[cfg(test)]
mod round_trips;
mod single;
#[cfg(test)]
mod store_loss;
mod topic_churn;
mod transactor;
mod upgrader;
mod world;
mod writer;
mod zones;

pub use world::{
    Kept, run, run_directories, run_factors, run_group, run_journal, run_machines, run_registry,
    run_rollbacks, run_share_groups, run_upgrades, run_zones,
};
