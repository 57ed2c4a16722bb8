//! Tests of the PostgreSQL backend against real servers.

mod certificates;
#[path = "../../../store-remote/tests/shared/confirmation.rs"]
mod confirmation;
#[path = "../../../store-remote/tests/shared/faults.rs"]
mod faults;
mod managed;
#[path = "../../../store-remote/tests/shared/measure.rs"]
mod measure;
mod pooler;
mod refusals;
#[path = "../../../store-remote/tests/shared/mod.rs"]
mod shared;
mod space;
mod speed;
mod standby;

use klamm_store_postgres::open;
use klamm_testing::{not_run, servers::Server};

const SURVIVES_KILL: bool = true;

/// Starts a server. If that is not possible, reports the test as not run and returns None.
fn server(settings: &[&str]) -> Option<Server> {
    Server::postgres(settings).inspect_err(|reason| not_run(reason)).ok()
}
