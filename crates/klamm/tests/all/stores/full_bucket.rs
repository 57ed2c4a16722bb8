//! An S3 server that is full refuses puts, and still serves gets, listings and deletions.

use std::path::Path;

use klamm_testing::{
    http_mock::{HttpMock, Reply},
    wait_until,
};

use super::accidents::{entries, start_s3};
use crate::common::stores::{consume_numbers_from, start_over_with};

const CAPACITY_BYTES: u64 = 40 << 20;

fn bytes_in(path: &Path) -> u64 {
    match path.metadata() {
        Ok(file) if file.is_file() => file.len(),
        Ok(_) => path.read_dir().into_iter().flatten().flatten().map(|entry| bytes_in(&entry.path())).sum(),
        Err(_) => 0,
    }
}

#[test]
#[ignore = "needs an object store: ./test main"]
fn a_full_bucket_is_read_and_freed() {
    let Some(server) = start_s3() else { return };
    let (bucket, port) = (server.bucket_folder(), server.port());
    let gateway = HttpMock::new(move |request| {
        match request.method == "PUT" && bytes_in(&bucket) + request.body.len() as u64 > CAPACITY_BYTES {
            true => Reply::error(507, "XMinioStorageFull"),
            false => Reply::Forward(port),
        }
    });
    let stores = [(); 3].map(|()| server.url_at(gateway.port()));
    let start = || start_over_with(&stores, &["--set", "klamm.journal.file.bytes=4MiB"]).unwrap();
    let broker = start();
    broker.run("seq 1 100 | klamm produce numbers -q && klamm topic create large");
    wait_until("the bucket is full", || {
        broker.succeeds("head -c 1500000 /dev/urandom | base64 -w 100000 | timeout 5 klamm produce large -q");
        broker.get("/metrics").contains("klamm_health_problems{kind=\"disk_full\"} 1")
    });
    assert!(!entries(&server.bucket_folder().join("reserve")).is_empty());
    assert!(!broker.succeeds("echo 101 | timeout 1 klamm produce large -q"), "records are refused");
    assert_eq!(
        broker
            .run("klamm consume numbers --group readers --from-beginning -c 10 2> /dev/null")
            .lines()
            .count(),
        10
    );

    drop(broker);
    let broker = start();
    assert!(consume_numbers_from(&broker, "numbers").into_iter().eq(1..=100));
    broker.run("klamm topic delete large");
    wait_until("the space is free", || bytes_in(&server.bucket_folder()) < CAPACITY_BYTES / 2);
    broker.run("echo 101 | klamm produce numbers -q");
}
