//! Tests of lost servers and connections, and of the errors that callers get.

use std::sync::atomic::Ordering::SeqCst;

use super::*;
use crate::handshake::server_handshake;
use crate::{frame::with_checksum, handshake::PROTOCOL_VERSIONS};
use tokio::io::AsyncWriteExt as _;

#[tokio::test]
async fn calls_resume_after_a_server_restart() {
    let mut pair = Pair::new(Limits::default()).await;
    let sent = pair.spawn(GATE, LONG_TIMEOUT);
    wait_until(|| pair.handler.running.load(SeqCst) == 1).await;
    pair.server.stop().await;
    let lost = sent.await.expect("it ends");
    assert!(matches!(lost, Err(PeerError::NoResponse(_))), "{lost:?}");
    wait_until(|| pair.handler.running.load(SeqCst) == 0).await;
    for _ in 0..20 {
        let error = pair.peers.call(&pair.two, ECHO, Bytes::new(), LONG_TIMEOUT).await;
        assert!(matches!(error, Err(PeerError::NotSent(_))), "{error:?}");
    }
    (pair.server, _) = serve(member(2), &pair.two.address, &pair.handler).await;
    let mut failures = 0;
    while let Err(error) = pair.peers.call(&pair.two, ECHO, Bytes::new(), LONG_TIMEOUT).await {
        assert!(matches!(error, PeerError::NotSent(_)), "{error:?}");
        failures += 1;
        assert!(failures < 1000, "it never comes back: {error}");
        sleep(Duration::from_millis(5)).await;
    }
    assert_eq!(pair.handler.started.load(SeqCst), 2, "each call was handled once, or never sent");
}

#[tokio::test]
async fn handler_panic_closes_the_connection() {
    let pair = Pair::new(Limits::default()).await;
    let error = pair.call(PANIC, b"", LONG_TIMEOUT).await;
    assert!(matches!(error, Err(PeerError::NoResponse(_))), "{error:?}");
    wait_until(|| pair.handler.running.load(SeqCst) == 0).await;
    sleep(Duration::from_millis(60)).await;
    pair.call(ECHO, b"", LONG_TIMEOUT).await.expect("the next connection works");
}

#[tokio::test]
async fn invalid_response_closes_the_connection() {
    let env = Env::os();
    let listener = env.net.listen("127.0.0.1:0").await.expect("a port is free");
    let two = PeerAddress { id: 2, address: listener.local_address().expect("it has one").to_string() };
    let peers = Peers::new(env.clone(), member(1));
    for (invalid_bytes, expected) in [
        (&b"\xff\xff\xff\xffHTTP/1.1"[..], "it sent a frame of 4294967295 bytes, which is above the limit"),
        (b"\0\0\0\x01x", "it sent a frame with an incomplete header"),
        (b"\0\0\0\x09\0\0\0\0\0\0\0\x01\x09", "it sent a response with the unknown outcome 9"),
        (b"\0\0\0\x09\0\0\0\0\0\0\0\x63\x00", "it responded to call 99, which is not pending"),
        (b"\0\0\0\x09\0\0\0\0", "it closed the connection"),
    ] {
        let respond = async {
            let mut connection = listener.accept().await.expect("it comes");
            server_handshake(&mut *connection, &member(2), &*env.entropy, PROTOCOL_VERSIONS)
                .await
                .expect("it is a broker");
            // Wait for the request to arrive.
            let mut call = [0; 22];
            tokio::io::AsyncReadExt::read_exact(&mut connection, &mut call).await.expect("it comes");
            connection.write_all(&with_checksum(invalid_bytes)).await.expect("it is taken");
            connection.shutdown().await.expect("it is closed");
        };
        let (error, ()) = tokio::join!(peers.call(&two, ECHO, Bytes::new(), LONG_TIMEOUT), respond);
        assert_eq!(error.unwrap_err().to_string(), format!("no response from {two}: {expected}"));
        // Wait longer than the longest reconnect backoff.
        sleep(Duration::from_millis(1000)).await;
    }
}
