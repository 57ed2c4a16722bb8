//! Tests of the Redis backend against real servers.

mod cluster;
#[path = "../../../store-remote/tests/shared/confirmation.rs"]
mod confirmation;
mod durability;
mod failover;
#[path = "../../../store-remote/tests/shared/faults.rs"]
mod faults;
#[path = "../../../store-remote/tests/shared/measure.rs"]
mod measure;
mod refusals;
#[path = "../../../store-remote/tests/shared/mod.rs"]
mod shared;
mod speed;

use klamm_store_redis::open;
use klamm_testing::{not_run, servers::Server};

const SURVIVES_KILL: bool = true;

/// Starts a server. If that is not possible, reports the test as not run and returns None.
fn server(settings: &[&str]) -> Option<Server> {
    Server::redis(settings).inspect_err(|reason| not_run(reason)).ok()
}
