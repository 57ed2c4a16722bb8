//! Tests of calls on a healthy connection.

use std::sync::atomic::Ordering::SeqCst;

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_calls_get_their_own_responses() {
    let pair = Pair::new(Limits::default()).await;
    let calls = (0..3000_u32).map(|number| {
        let (peers, two) = (Arc::clone(&pair.peers), pair.two.clone());
        tokio::spawn(async move {
            // Some bodies are large enough that neither the writer nor the reader copies them.
            let mut body = vec![0; if number % 100 == 0 { 100_000 } else { 4 }];
            body[..4].copy_from_slice(&number.to_be_bytes());
            let response = peers.call(&two, ECHO, body.clone().into(), LONG_TIMEOUT).await;
            assert_eq!(response, Ok([&1_i32.to_be_bytes()[..], &body].concat().into()));
        })
    });
    for call in calls.collect::<Vec<_>>() {
        call.await.expect("it has its answer");
    }
    assert_eq!(pair.handler.started.load(SeqCst), 3000);
}

#[tokio::test]
async fn a_slow_call_delays_no_other() {
    let pair = Pair::new(Limits::default()).await;
    let slow = pair.spawn(GATE, LONG_TIMEOUT);
    wait_until(|| pair.handler.running.load(SeqCst) == 1).await;
    assert_eq!(pair.call(ECHO, b"", LONG_TIMEOUT).await, Ok(1_i32.to_be_bytes().to_vec().into()));
    assert!(!slow.is_finished());
    pair.handler.gate.add_permits(1);
    assert_eq!(slow.await.expect("it ends"), Ok(Bytes::from_static(b"late")));
}

#[tokio::test]
async fn refusal_carries_its_reason() {
    let pair = Pair::new(Limits::default()).await;
    assert_eq!(
        pair.call(REFUSE, b"not the owner", LONG_TIMEOUT).await,
        Err(PeerError::Refused(Refusal::new("not the owner")))
    );
}

#[tokio::test]
async fn call_times_out_on_client_and_server() {
    let pair = Pair::new(Limits { silence_max: 3 * LONG_TIMEOUT, ..Limits::default() }).await;
    let error = pair.call(HANG, b"", SHORT_TIMEOUT).await;
    assert!(matches!(error, Err(PeerError::NoResponse(_))), "{error:?}");
    wait_until(|| pair.handler.running.load(SeqCst) == 0).await;
    assert_eq!(pair.handler.started.load(SeqCst), 1);
}

#[tokio::test]
async fn an_idle_connection_closes_and_opens_again() {
    // Only the caller has a short limit. The server's could expire under a call while the machine stalls.
    let (_server, address) = serve(member_with_long_timeouts(2), "127.0.0.1:0", &Handler::default()).await;
    let limits = Limits { idle_max: Duration::from_millis(20), ..member_with_long_timeouts(1).limits };
    let peers = Peers::new(Env::os(), Member { limits, ..member(1) });
    for _ in 0..5 {
        peers.call(&address, ECHO, Bytes::new(), LONG_TIMEOUT).await.expect("it is answered");
        sleep(Duration::from_millis(30)).await;
    }
}

#[tokio::test]
async fn a_new_address_gets_a_new_connection() {
    let pair = Pair::new(Limits::default()).await;
    let slow = pair.spawn(GATE, LONG_TIMEOUT);
    wait_until(|| pair.handler.running.load(SeqCst) == 1).await;
    let other = Handler::default();
    let (_server, moved) = serve(member(2), "127.0.0.1:0", &other).await;
    pair.peers.call(&moved, ECHO, Bytes::new(), LONG_TIMEOUT).await.expect("it is answered there");
    assert_eq!(other.started.load(SeqCst), 1);
    pair.handler.gate.add_permits(1);
    slow.await.expect("it ends").expect("what was under way is answered, too");
}
