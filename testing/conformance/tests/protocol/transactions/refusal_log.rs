//! The broker logs the reason for a refused EndTxn before it responds.

use super::*;

/// The first version of EndTxn that gives the producer a new epoch.
const RAISES_EPOCH: i16 = 5;

fn refusals(server: &Server) -> Vec<String> {
    server.whole_log().lines().filter(|line| line.contains("EndTxn refused")).map(str::to_owned).collect()
}

#[track_caller]
fn assert_last_refusal(server: &Server, fields: &str) {
    let line = refusals(server).pop().unwrap_or_default();
    assert!(line.contains(fields), "the last refusal lacks {fields}\n{}", server.log());
}

#[test]
fn refused_end_txn_is_logged_with_its_reason() {
    let server = Server::start(&[]);
    let mut raw = Raw::connect(server.addr());
    raw.create("orders", 1, &[]);
    let me = begin(&mut raw, "orders");
    let Transaction { id, producer_id, .. } = &me;

    assert_eq!(me.end(&mut raw, RAISES_EPOCH, true), ErrorCode::INVALID_TXN_STATE);
    let fields = format!(
        "EndTxn refused transactional_id={id} producer_id={producer_id} producer_epoch=0 result=commit \
         error=INVALID_TXN_STATE why=\"no transaction is open\" state=Empty \
         current_producer_id={producer_id} current_producer_epoch=0 version=5 client="
    );
    assert_last_refusal(&server, &fields);

    assert_eq!(me.add(&mut raw), ErrorCode::NONE);
    assert_eq!(me.end(&mut raw, RAISES_EPOCH, true), ErrorCode::NONE);
    assert_eq!(me.end(&mut raw, RAISES_EPOCH, false), ErrorCode::INVALID_TXN_STATE);
    assert_last_refusal(
        &server,
        "result=abort error=INVALID_TXN_STATE why=\"the transaction was already committed\"",
    );

    assert_eq!(me.end(&mut raw, 4, true), ErrorCode::PRODUCER_FENCED);
    assert_last_refusal(&server, "error=PRODUCER_FENCED why=\"the transactional id has another epoch\"");
    assert_last_refusal(&server, "current_producer_epoch=1 version=4");

    let unnamed = Transaction { id: String::new(), ..me };
    assert_eq!(unnamed.end(&mut raw, RAISES_EPOCH, true), ErrorCode::INVALID_REQUEST);
    assert_last_refusal(&server, "error=INVALID_REQUEST why=\"the transactional id is empty\"");
    assert_eq!(refusals(&server).len(), 4, "the accepted commit is not logged");
}

#[test]
fn transactional_id_is_escaped_in_the_log() {
    let server = Server::start(&[]);
    let mut raw = Raw::connect(server.addr());
    let me = begin(&mut raw, "orders");
    let unknown = Transaction { id: "a\" state=Ongoing\nb".to_owned(), ..me };
    assert_eq!(unknown.end(&mut raw, RAISES_EPOCH, true), ErrorCode::INVALID_PRODUCER_ID_MAPPING);
    assert_last_refusal(&server, r#"transactional_id="a\" state=Ongoing\nb" producer_id="#);
    assert_last_refusal(&server, "why=\"the transactional id is unknown or has expired\" version=5");
}
