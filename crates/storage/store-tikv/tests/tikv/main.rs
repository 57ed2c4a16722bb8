//! The TiKV carrier over what stands in for a cluster (`examples/fake_tikv`). It was not tried against a real one.

#[path = "../../../store-remote/tests/shared/faults.rs"]
mod faults;
mod leftovers;
mod refusals;
#[path = "../../../store-remote/tests/shared/mod.rs"]
mod shared;

use klamm_store_tikv::open;
use klamm_testing::{not_run, servers::Server};

const KEEPS: bool = true;

/// A server, or None if there can't be one: then the test is told as not run.
fn server(_: &[&str]) -> Option<Server> {
    Server::fake_tikv().inspect_err(|why| not_run(why)).ok()
}
