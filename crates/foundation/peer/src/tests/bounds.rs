//! Tests of the limits on in-flight calls and bytes, on body sizes, and on stalled peers.

use std::sync::atomic::Ordering::SeqCst;

use super::*;
use crate::handshake::{client_handshake, server_handshake};
use crate::{frame::with_checksum, handshake::PROTOCOL_VERSIONS};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    time::timeout,
};

#[tokio::test]
async fn calls_above_the_limit_wait() {
    let pair = Pair::new(Limits { calls_max: 2, ..Limits::default() }).await;
    let slow = [pair.spawn(GATE, LONG_TIMEOUT), pair.spawn(GATE, LONG_TIMEOUT)];
    wait_until(|| pair.handler.running.load(SeqCst) == 2).await;
    let error = pair.call(ECHO, b"", Duration::from_millis(50)).await;
    assert!(matches!(error, Err(PeerError::NotSent(_))), "{error:?}");
    let third = pair.spawn(ECHO, LONG_TIMEOUT);
    pair.handler.gate.add_permits(2);
    for call in slow.into_iter().chain([third]) {
        call.await.expect("it ends").expect("it is answered");
    }
    assert_eq!(pair.handler.started.load(SeqCst), 3, "what was given up is never sent");
}

#[tokio::test]
async fn large_calls_wait_for_the_byte_limit_without_delaying_small_ones() {
    let pair = Pair::new(Limits { calls_bytes_max: 100_000, ..Limits::default() }).await;
    let bulk = || {
        let (peers, two) = (Arc::clone(&pair.peers), pair.two.clone());
        tokio::spawn(async move { peers.call(&two, GATE, vec![1; 90_000].into(), LONG_TIMEOUT).await })
    };
    let (first, second) = (bulk(), bulk());
    wait_until(|| pair.handler.running.load(SeqCst) == 1).await;
    pair.call(ECHO, b"heartbeat", LONG_TIMEOUT).await.expect("it is answered");
    assert_eq!(pair.handler.running.load(SeqCst), 1);
    pair.handler.gate.add_permits(2);
    for call in [first, second] {
        call.await.expect("it ends").expect("it is answered");
    }
}

#[tokio::test]
async fn abandoned_call_releases_its_permit() {
    let pair = Pair::new(Limits { calls_max: 1, silence_max: 3 * LONG_TIMEOUT, ..Limits::default() }).await;
    let dropped = pair.spawn(HANG, SHORT_TIMEOUT);
    wait_until(|| pair.handler.running.load(SeqCst) == 1).await;
    dropped.abort();
    pair.call(ECHO, b"", LONG_TIMEOUT).await.expect("it is answered after the first one's time");
}

#[tokio::test]
async fn bodies_are_bounded_both_ways() {
    let pair = Pair::new(Limits { body_bytes_max: 1000, ..Limits::default() }).await;
    let call = |kind, body: Vec<u8>| pair.peers.call(&pair.two, kind, body.into(), LONG_TIMEOUT);
    assert_eq!(call(ECHO, vec![0; 996]).await.map(|response| response.len()), Ok(1000));
    let error = call(ECHO, vec![0; 1001]).await;
    assert!(matches!(error, Err(PeerError::NotSent(_))), "{error:?}");
    let refused = PeerError::Refused(Refusal::new("the response has 1001 bytes, above the limit of 1000"));
    assert_eq!(call(BYTES, 1001_u32.to_be_bytes().to_vec()).await, Err(refused));
}

#[tokio::test]
async fn server_disconnects_a_caller_that_never_reads() {
    let silence_max = Duration::from_millis(300);
    let pair = Pair::new(Limits { silence_max, ..Limits::default() }).await;
    let env = Env::os();
    let mut raw = env.net.connect(&pair.two.address).await.expect("it listens");
    client_handshake(&mut *raw, &member(1), 2, &*env.entropy, PROTOCOL_VERSIONS)
        .await
        .expect("it is a broker");
    for call in 0..100_u64 {
        let request = crate::frame::RequestFrame {
            call,
            kind: BYTES,
            within_ms: 60_000,
            body: (4_u32 << 20).to_be_bytes().to_vec().into(),
        };
        raw.write_all(&with_checksum(&[request.head(), request.body].concat())).await.expect("it is taken");
    }
    // The server writes responses until the connection's buffers are full, and then disconnects. The test detects that when a further call
    // can't be written.
    for call in 100..u64::MAX {
        let request = crate::frame::RequestFrame { call, kind: ECHO, within_ms: 60_000, body: Bytes::new() };
        if raw.write_all(&with_checksum(&request.head())).await.is_err() {
            break;
        }
        assert!(call < 200, "it is not cut off");
        sleep(silence_max).await;
    }
    wait_until(|| pair.handler.running.load(SeqCst) == 0).await;
    let mut responses = Vec::new();
    // The disconnect may or may not show as an error.
    let _ = raw.read_to_end(&mut responses).await;
    assert!(responses.len() < 100 << 20, "{} bytes", responses.len());
    pair.call(ECHO, b"", LONG_TIMEOUT).await.expect("others are served");
}

#[tokio::test]
async fn caller_disconnects_from_a_stalled_server() {
    let env = Env::os();
    let listener = env.net.listen("127.0.0.1:0").await.expect("a port is free");
    let two = PeerAddress { id: 2, address: listener.local_address().expect("it has one").to_string() };
    let limits = Limits { silence_max: Duration::from_millis(300), ..Limits::default() };
    let peers = Peers::new(env.clone(), Member { limits, ..member(1) });
    for size in [10, 60 << 20] {
        let accept = async {
            let mut connection = listener.accept().await.expect("it comes");
            server_handshake(&mut *connection, &member(2), &*env.entropy, PROTOCOL_VERSIONS)
                .await
                .expect("it is a broker");
            connection
        };
        let patient = peers.call(&two, ECHO, Bytes::new(), LONG_TIMEOUT);
        let other = peers.call(&two, ECHO, vec![0; size].into(), SHORT_TIMEOUT);
        let (held, patient, other) = tokio::join!(timeout(LONG_TIMEOUT, accept), patient, other);
        assert!(held.is_ok(), "a new connection is made");
        for error in [patient, other] {
            assert!(matches!(error, Err(PeerError::NoResponse(_))), "{error:?}");
        }
        // Wait out the backoff after a connection that delivered no response.
        sleep(Duration::from_millis(100)).await;
    }
}
