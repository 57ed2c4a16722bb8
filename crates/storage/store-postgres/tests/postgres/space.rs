//! Tests that deleted entries release their disk space.

use std::{process::Command, time::Duration};

use bytes::Bytes;
use klamm_model::{Epoch, Slot};
use klamm_store::{Key, Name, Written, suite};
use klamm_testing::servers::Server;
use tokio::time::sleep;

use crate::{server, shared::open_ready};

const ENTRIES: u64 = 100;
const ENTRY_BYTES: u64 = 512 << 10;

fn bytes_used(server: &Server) -> u64 {
    let size = "SELECT pg_total_relation_size('klamm.journal')";
    let output = Command::new("psql").arg(server.url()).args(["-Atqc", size]).output().unwrap();
    String::from_utf8(output.stdout).unwrap().trim().parse().unwrap()
}

#[tokio::test]
#[ignore = "needs PostgreSQL: ./test main"]
async fn trimming_releases_disk_space() {
    // The default settings, except that autovacuum checks every second instead of every minute.
    let Some(server) = server(&["autovacuum_naptime=1"]) else { return };
    let driver = open_ready(&server.url()).await.driver(suite::SHARD);
    let names: Vec<Name> =
        (0..ENTRIES).map(|slot| Name::Entry(Key { epoch: Epoch(1), slot: Slot(slot) })).collect();
    let value = Bytes::from(vec![7; ENTRY_BYTES as usize]);
    for name in &names {
        driver.put(*name, vec![value.clone()], Written::ignore()).await.unwrap();
    }
    let full = bytes_used(&server);
    assert!(full >= ENTRIES * ENTRY_BYTES, "nothing is compressed again: {full} bytes");
    driver.delete(&names).await.unwrap();
    for _ in 0..600 {
        if bytes_used(&server) < full / 10 {
            return;
        }
        sleep(Duration::from_millis(100)).await;
    }
    panic!("{} of {full} bytes are still used", bytes_used(&server));
}
