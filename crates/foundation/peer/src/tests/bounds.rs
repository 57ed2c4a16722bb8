//! What is bounded: calls and bytes under way, bodies, and what a peer may leave undone.

use std::sync::atomic::Ordering::SeqCst;

use super::*;
use crate::handshake::{admit, introduce};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    time::timeout,
};

#[tokio::test]
async fn calls_above_the_limit_wait() {
    let pair = Pair::new(Limits { calls_max: 2, ..Limits::default() }).await;
    let slow = [pair.spawn(GATE, LONG), pair.spawn(GATE, LONG)];
    until(|| pair.handler.running.load(SeqCst) == 2).await;
    let error = pair.call(ECHO, b"", Duration::from_millis(50)).await;
    assert!(matches!(error, Err(PeerError::NotSent(_))), "{error:?}");
    let third = pair.spawn(ECHO, LONG);
    pair.handler.gate.add_permits(2);
    for call in slow.into_iter().chain([third]) {
        call.await.expect("it ends").expect("it is answered");
    }
    assert_eq!(pair.handler.begun.load(SeqCst), 3, "what was given up is never sent");
}

#[tokio::test]
async fn bulk_waits_for_its_bytes_and_delays_no_small_call() {
    let pair = Pair::new(Limits { calls_bytes_max: 100_000, ..Limits::default() }).await;
    let bulk = || {
        let (peers, two) = (Arc::clone(&pair.peers), pair.two.clone());
        tokio::spawn(async move { peers.call(&two, GATE, vec![1; 90_000].into(), LONG).await })
    };
    let (first, second) = (bulk(), bulk());
    until(|| pair.handler.running.load(SeqCst) == 1).await;
    pair.call(ECHO, b"heartbeat", LONG).await.expect("it is answered");
    assert_eq!(pair.handler.running.load(SeqCst), 1);
    pair.handler.gate.add_permits(2);
    for call in [first, second] {
        call.await.expect("it ends").expect("it is answered");
    }
}

#[tokio::test]
async fn a_call_that_nobody_waits_for_gives_its_place_back() {
    let pair = Pair::new(Limits { calls_max: 1, silence_max: 3 * LONG, ..Limits::default() }).await;
    let dropped = pair.spawn(HANG, SHORT);
    until(|| pair.handler.running.load(SeqCst) == 1).await;
    dropped.abort();
    pair.call(ECHO, b"", LONG).await.expect("it is answered after the first one's time");
}

#[tokio::test]
async fn bodies_are_bounded_both_ways() {
    let pair = Pair::new(Limits { body_bytes_max: 1000, ..Limits::default() }).await;
    let call = |kind, body: Vec<u8>| pair.peers.call(&pair.two, kind, body.into(), LONG);
    assert_eq!(call(ECHO, vec![0; 996]).await.map(|answer| answer.len()), Ok(1000));
    let error = call(ECHO, vec![0; 1001]).await;
    assert!(matches!(error, Err(PeerError::NotSent(_))), "{error:?}");
    let refused = PeerError::Refused(Refusal::new("the response has 1001 bytes, above the limit of 1000"));
    assert_eq!(call(BYTES, 1001_u32.to_be_bytes().to_vec()).await, Err(refused));
}

#[tokio::test]
async fn a_caller_that_never_reads_is_cut_off() {
    let silence_max = Duration::from_millis(300);
    let pair = Pair::new(Limits { silence_max, ..Limits::default() }).await;
    let env = Env::os();
    let mut raw = env.net.connect(&pair.two.address).await.expect("it listens");
    introduce(&mut *raw, &member(1), 2, &*env.entropy, 1..=1).await.expect("it is a broker");
    for call in 0..100_u64 {
        let request = crate::frame::Request {
            call,
            kind: BYTES,
            within_ms: 60_000,
            body: (4_u32 << 20).to_be_bytes().to_vec().into(),
        };
        raw.write_all(&[request.head(), request.body.clone()].concat()).await.expect("it is taken");
    }
    // What fits into the buffers of the connection comes, but not all.
    // It is cut off when a further call can't be written.
    for call in 100..u64::MAX {
        let request = crate::frame::Request { call, kind: ECHO, within_ms: 60_000, body: Bytes::new() };
        if raw.write_all(&request.head()).await.is_err() {
            break;
        }
        assert!(call < 200, "it is not cut off");
        sleep(silence_max).await;
    }
    until(|| pair.handler.running.load(SeqCst) == 0).await;
    let mut answers = Vec::new();
    // Cut off: with an error or without.
    let _ = raw.read_to_end(&mut answers).await;
    assert!(answers.len() < 100 << 20, "{} bytes", answers.len());
    pair.call(ECHO, b"", LONG).await.expect("others are served");
}

#[tokio::test]
async fn a_server_that_never_reads_or_answers_is_given_up() {
    let env = Env::os();
    let listener = env.net.listen("127.0.0.1:0").await.expect("a port is free");
    let two = PeerAddress { id: 2, address: listener.local_address().expect("it has one").to_string() };
    let limits = Limits { silence_max: Duration::from_millis(300), ..Limits::default() };
    let peers = Peers::new(env.clone(), Member { limits, ..member(1) });
    for size in [10, 60 << 20] {
        let accept = async {
            let mut connection = listener.accept().await.expect("it comes");
            admit(&mut *connection, &member(2), &*env.entropy, 1..=1).await.expect("it is a broker");
            connection
        };
        let patient = peers.call(&two, ECHO, Bytes::new(), LONG);
        let other = peers.call(&two, ECHO, vec![0; size].into(), SHORT);
        let (held, patient, other) = tokio::join!(timeout(LONG, accept), patient, other);
        assert!(held.is_ok(), "a new connection is made");
        for error in [patient, other] {
            assert!(matches!(error, Err(PeerError::Unanswered(_))), "{error:?}");
        }
        // The pause after a connection without an answer.
        sleep(Duration::from_millis(100)).await;
    }
}
