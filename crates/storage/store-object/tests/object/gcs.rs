//! Runs the shared backend tests for Google Cloud Storage, with moto as the emulator.

#[path = "../../../store-remote/tests/shared/mod.rs"]
mod shared;

use klamm_testing::servers::Server;

use super::{large_values_go_in_parts, open, started};

const SURVIVES_KILL: bool = false;

fn server(_: &[&str]) -> Option<Server> {
    started(Server::gcs)
}

#[tokio::test]
#[ignore = "needs an object store: ./test main"]
async fn large_values() {
    let Some(server) = server(&[]) else { return };
    large_values_go_in_parts(&*open(&server.url()).unwrap()).await;
}
