//! Quotas slow a share group down, but never hold back an acknowledgement until its lock has expired.

use klamm_conformance::{Raw, Server, batch};

use super::{ACCEPT, Worker, klamm};

/// Starts a broker whose topic has two batches of one record with `value_bytes` each.
fn start(quota: &str, lock_ms: i32, value_bytes: usize) -> Server {
    let server = Server::start(&["-c", "group.share.min.record.lock.duration.ms=1000"]);
    let mut raw = Raw::connect(server.addr());
    raw.create("jobs", 1, &[]);
    raw.wait_for_coordinators();
    for _ in 0..2 {
        raw.append("jobs", 0, batch(&["v".repeat(value_bytes)]));
    }
    let configs = format!("share.auto.offset.reset=earliest share.record.lock.duration.ms={lock_ms}");
    klamm(&server, &format!("group config set workers {configs}"));
    klamm(&server, &format!("quota set --client worker {quota}"));
    server
}

#[test]
fn fetch_quota_withholds_records_instead_of_acknowledgements() {
    // One batch overdraws the quota by a minute.
    let server = start("--fetch 100", 15_000, 10_000);
    let (mut first, mut second) = (Worker::join(&server), Worker::join(&server));
    assert_eq!(first.fetch(10_000), (1, 0), "a response with records has no throttle time");
    for worker in [&mut second, &mut first] {
        let (records, throttle_ms) = worker.fetch(0);
        assert!(records == 0 && (1..=1_000).contains(&throttle_ms), "{records} records, {throttle_ms} ms");
    }
    first.acknowledge(0..1, ACCEPT);
}

#[test]
fn waiting_fetch_gets_records_when_the_debt_is_paid() {
    // One batch overdraws the quota by a second.
    let server = start("--fetch 1000", 15_000, 11_000);
    let mut worker = Worker::join(&server);
    assert_eq!([worker.fetch(15_000), worker.fetch(15_000)], [(1, 0); 2]);
}

#[test]
fn request_quota_throttles_for_a_tenth_of_the_lock_at_most() {
    let server = start("--requests 0.000001", 5_000, 1);
    let mut worker = Worker::join(&server);
    let (records, throttle_ms) = worker.fetch(10_000);
    assert!(records == 2 && (1..=500).contains(&throttle_ms), "{records} records, {throttle_ms} ms");
    worker.acknowledge(0..2, ACCEPT);
}
