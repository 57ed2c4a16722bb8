//! Two open transactions commit an offset for one partition.

use klamm_conformance::{Raw, Server};
use klamm_protocol::ErrorCode;

use super::deletions::{TOPIC, commit_fully, crash, pending, stable_offset};

/// Writes the offsets 1 and 2 in two transactions, restarts the broker, and commits them in the opposite order. Returns the final offset.
fn offset_after_reversed_commits() -> (ErrorCode, i64) {
    let mut server = Server::start(&[]);
    let mut raw = Raw::connect(server.addr());
    raw.create(TOPIC, 1, &[]);
    raw.wait_for_coordinators();
    let (first, second) = (pending(&mut raw, 1), pending(&mut raw, 2));
    let mut raw = crash(&mut server);
    commit_fully(&mut raw, &second);
    commit_fully(&mut raw, &first);
    stable_offset(&mut raw)
}

#[test]
fn the_offset_written_last_wins() {
    assert_eq!(offset_after_reversed_commits(), (ErrorCode::NONE, 2));
}
