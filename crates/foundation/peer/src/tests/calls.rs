//! Calls on a connection that works.

use std::sync::atomic::Ordering::SeqCst;

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_calls_at_once_have_their_own_answers() {
    let pair = Pair::new(Limits::default()).await;
    let calls = (0..3000_u32).map(|number| {
        let (peers, two) = (Arc::clone(&pair.peers), pair.two.clone());
        tokio::spawn(async move {
            // Some are larger than what is gathered, and than a frame that is copied.
            let mut body = vec![0; if number % 100 == 0 { 100_000 } else { 4 }];
            body[..4].copy_from_slice(&number.to_be_bytes());
            let answer = peers.call(&two, ECHO, body.clone().into(), LONG).await;
            assert_eq!(answer, Ok([&1_i32.to_be_bytes()[..], &body].concat().into()));
        })
    });
    for call in calls.collect::<Vec<_>>() {
        call.await.expect("it has its answer");
    }
    assert_eq!(pair.handler.begun.load(SeqCst), 3000);
}

#[tokio::test]
async fn a_slow_call_delays_no_other() {
    let pair = Pair::new(Limits::default()).await;
    let slow = pair.spawn(GATE, LONG);
    until(|| pair.handler.running.load(SeqCst) == 1).await;
    assert_eq!(pair.call(ECHO, b"", LONG).await, Ok(1_i32.to_be_bytes().to_vec().into()));
    assert!(!slow.is_finished());
    pair.handler.gate.add_permits(1);
    assert_eq!(slow.await.expect("it ends"), Ok(Bytes::from_static(b"late")));
}

#[tokio::test]
async fn a_refusal_has_its_reason() {
    let pair = Pair::new(Limits::default()).await;
    assert_eq!(
        pair.call(REFUSE, b"not the owner", LONG).await,
        Err(PeerError::Refused(Refusal::new("not the owner")))
    );
}

#[tokio::test]
async fn a_call_ends_in_time_at_both_ends() {
    let pair = Pair::new(Limits { silence_max: 3 * LONG, ..Limits::default() }).await;
    let error = pair.call(HANG, b"", SHORT).await;
    assert!(matches!(error, Err(PeerError::Unanswered(_))), "{error:?}");
    until(|| pair.handler.running.load(SeqCst) == 0).await;
    assert_eq!(pair.handler.begun.load(SeqCst), 1);
}

#[tokio::test]
async fn an_idle_connection_closes_and_opens_again() {
    // Only the caller has a short limit. The server's could expire under a call while the machine stalls.
    let (_server, address) = serve(tolerant(2), "127.0.0.1:0", &Handler::default()).await;
    let limits = Limits { idle_max: Duration::from_millis(20), ..tolerant(1).limits };
    let peers = Peers::new(Env::os(), Member { limits, ..member(1) });
    for _ in 0..5 {
        peers.call(&address, ECHO, Bytes::new(), LONG).await.expect("it is answered");
        sleep(Duration::from_millis(30)).await;
    }
}

#[tokio::test]
async fn a_new_address_gets_a_new_connection() {
    let pair = Pair::new(Limits::default()).await;
    let slow = pair.spawn(GATE, LONG);
    until(|| pair.handler.running.load(SeqCst) == 1).await;
    let other = Handler::default();
    let (_server, moved) = serve(member(2), "127.0.0.1:0", &other).await;
    pair.peers.call(&moved, ECHO, Bytes::new(), LONG).await.expect("it is answered there");
    assert_eq!(other.begun.load(SeqCst), 1);
    pair.handler.gate.add_permits(1);
    slow.await.expect("it ends").expect("what was under way is answered, too");
}
