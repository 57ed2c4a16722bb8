//! The broker's role in the cluster: its local shards, calls to peers, and topic changes that affect several shards.

pub(crate) mod assignments;
pub(crate) mod calls;
pub(crate) mod controller;
pub(crate) mod departed;
pub(crate) mod effects;
pub(crate) mod factor_change;
pub(crate) mod factors;
pub(crate) mod faults;
pub(crate) mod followers;
pub(crate) mod forks;
pub(crate) mod held_clients;
pub(crate) mod leader_query;
pub(crate) mod local_shards;
pub(crate) mod metadata;
pub(crate) mod mover;
pub(crate) mod nodes;
pub(crate) mod outbox;
pub(crate) mod peer_rpc;
pub(crate) mod placement;
pub(crate) mod read_barrier;
mod rescue;
mod store_waits;
pub(crate) mod topics;
