//! Servers and connections that go away, and what the callers are told.

use std::sync::atomic::Ordering::SeqCst;

use super::*;
use crate::handshake::admit;
use tokio::io::AsyncWriteExt as _;

#[tokio::test]
async fn a_server_stops_and_starts_again() {
    let mut pair = Pair::new(Limits::default()).await;
    let sent = pair.spawn(GATE, LONG);
    until(|| pair.handler.running.load(SeqCst) == 1).await;
    pair.server.stop().await;
    let lost = sent.await.expect("it ends");
    assert!(matches!(lost, Err(PeerError::Unanswered(_))), "{lost:?}");
    until(|| pair.handler.running.load(SeqCst) == 0).await;
    for _ in 0..20 {
        let error = pair.peers.call(&pair.two, ECHO, Bytes::new(), LONG).await;
        assert!(matches!(error, Err(PeerError::NotSent(_))), "{error:?}");
    }
    (pair.server, _) = serve(member(2), &pair.two.address, &pair.handler).await;
    let mut failures = 0;
    while let Err(error) = pair.peers.call(&pair.two, ECHO, Bytes::new(), LONG).await {
        assert!(matches!(error, PeerError::NotSent(_)), "{error:?}");
        failures += 1;
        assert!(failures < 1000, "it never comes back: {error}");
        sleep(Duration::from_millis(5)).await;
    }
    assert_eq!(pair.handler.begun.load(SeqCst), 2, "each call was handled once, or never sent");
}

#[tokio::test]
async fn a_handler_that_panics_ends_its_connection() {
    let pair = Pair::new(Limits::default()).await;
    let error = pair.call(PANIC, b"", LONG).await;
    assert!(matches!(error, Err(PeerError::Unanswered(_))), "{error:?}");
    until(|| pair.handler.running.load(SeqCst) == 0).await;
    sleep(Duration::from_millis(60)).await;
    pair.call(ECHO, b"", LONG).await.expect("the next connection works");
}

#[tokio::test]
async fn nonsense_from_a_server_ends_the_connection() {
    let env = Env::os();
    let listener = env.net.listen("127.0.0.1:0").await.expect("a port is free");
    let two = PeerAddress { id: 2, address: listener.local_address().expect("it has one").to_string() };
    let peers = Peers::new(env.clone(), member(1));
    for (nonsense, why) in [
        (&b"\xff\xff\xff\xffHTTP/1.1"[..], "it sent a frame of 4294967295 bytes, which is above the limit"),
        (b"\0\0\0\x01x", "it sent a frame with an incomplete header"),
        (b"\0\0\0\x09\0\0\0\0\0\0\0\x01\x09", "it sent a response with the unknown outcome 9"),
        (b"\0\0\0\x09\0\0\0\0\0\0\0\x63\x00", "it responded to call 99, which is not pending"),
        (b"\0\0\0\x09\0\0\0\0", "it closed the connection"),
    ] {
        let answer = async {
            let mut connection = listener.accept().await.expect("it comes");
            admit(&mut *connection, &member(2), &*env.entropy, 1..=1).await.expect("it is a broker");
            // The call has come.
            let mut call = [0; 18];
            tokio::io::AsyncReadExt::read_exact(&mut connection, &mut call).await.expect("it comes");
            connection.write_all(nonsense).await.expect("it is taken");
            connection.shutdown().await.expect("it is closed");
        };
        let (error, ()) = tokio::join!(peers.call(&two, ECHO, Bytes::new(), LONG), answer);
        assert_eq!(error.unwrap_err().to_string(), format!("no response from {two}: {why}"));
        // Longer than the longest pause.
        sleep(Duration::from_millis(1000)).await;
    }
}
