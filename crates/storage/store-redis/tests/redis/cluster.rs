//! Tests that one node of a Redis cluster can serve a shard, or a folder of blobs, on its own.

use std::process::Command;

use klamm_model::Slot;
use klamm_store::{Listing, suite};

use crate::{server, shared::open_ready};

#[tokio::test]
#[ignore = "needs Redis: ./test main"]
async fn all_commands_stay_within_a_node_of_a_cluster() {
    // By default the cluster bus uses the server's port plus 10,000, which another test may be using.
    let bus = format!("--cluster-port={}", klamm_testing::servers::free_port());
    let Some(server) = server(&["--cluster-enabled=yes", &bus]) else { return };
    let all = ["CLUSTER", "ADDSLOTSRANGE", "0", "16383"];
    let run = Command::new("redis-cli").args(["-e", "-u", &server.url()]).args(all).output();
    assert!(run.unwrap().status.success());
    let store = open_ready(&server.url()).await;
    // The cluster takes a moment to notice that all hash slots are assigned.
    while store.blobs().list("any").await.is_err() {}
    suite::blobs(|| async { store.blobs() }).await;
    let driver = store.driver(suite::SHARD);
    suite::appends_during(&driver, async {}).await;
    driver.delete(&driver.list(Listing::EntriesBelow(Slot(u64::MAX))).await.unwrap()).await.unwrap();
}
