//! Tests the TiKV carrier against a fake cluster (`examples/fake_tikv`). It has not been tested against a real cluster.

#[path = "../../../store-remote/tests/shared/faults.rs"]
mod faults;
mod leftovers;
mod refusals;
#[path = "../../../store-remote/tests/shared/mod.rs"]
mod shared;

use klamm_store_tikv::open;
use klamm_testing::{not_run, servers::Server};

const SURVIVES_KILL: bool = true;

/// Starts a fake cluster. If that is impossible, reports the test as not run and returns `None`.
fn server(_: &[&str]) -> Option<Server> {
    Server::fake_tikv().inspect_err(|reason| not_run(reason)).ok()
}
