//! Tests of clients that are not brokers of the cluster, and of connections that reach the wrong broker.

use std::sync::atomic::Ordering::SeqCst;

use super::*;
use crate::handshake::client_handshake;
use crate::{frame::with_checksum, handshake::PROTOCOL_VERSIONS};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

async fn refusal(me: Member, to: &PeerAddress) -> String {
    match Peers::new(Env::os(), me).call(to, ECHO, Bytes::new(), LONG_TIMEOUT).await {
        Err(PeerError::NotSent(reason)) => {
            reason.to_string().strip_prefix(&format!("{to}: ")).expect("it names the peer").to_owned()
        }
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn another_secret_or_broker_is_refused() {
    let pair = Pair::new(Limits::default()).await;
    let other = Member { secret: Secret::new([8; 32]), ..member(1) };
    let reason = "it does not know this cluster's secret; it may belong to another cluster";
    assert_eq!(refusal(other, &pair.two).await, reason);
    let three = PeerAddress { id: 3, ..pair.two.clone() };
    assert_eq!(refusal(member(1), &three).await, "it refused: this is broker 2, not broker 3");
    assert_eq!(pair.handler.started.load(SeqCst), 0);
}

#[tokio::test]
async fn another_cluster_is_refused_also_on_an_open_connection() {
    for is_server_bound_last in [false, true] {
        let (handler, [one, two]) = (Handler::default(), [1, 2].map(member_with_long_timeouts));
        let (_server, to) = serve(two.clone(), "127.0.0.1:0", &handler).await;
        let peers = Peers::new(Env::os(), one.clone());
        let call = || peers.call(&to, ECHO, Bytes::new(), LONG_TIMEOUT);
        let (first, last) = if is_server_bound_last { (&one, &two) } else { (&two, &one) };
        first.cluster.bind([1; 16]);
        call().await.expect("an unbound side talks to any cluster");
        last.cluster.bind([2; 16]);
        call().await.expect_err("the clusters differ");
        assert_eq!(refusal(one, &to).await, "it belongs to another cluster; was an address reused?");
        assert_eq!(handler.started.load(SeqCst), 1);
    }
}

/// Sends raw bytes to the server, and returns everything that it sends back before it closes the connection.
async fn raw_exchange(pair: &Pair, bytes: &[u8]) -> Vec<u8> {
    let mut raw = Env::os().net.connect(&pair.two.address).await.expect("it listens");
    // The server may close the connection before it has read all bytes.
    let _ = raw.write_all(bytes).await;
    let mut response = Vec::new();
    let _ = raw.read_to_end(&mut response).await;
    response
}

#[tokio::test]
async fn garbage_before_the_handshake_does_no_harm() {
    let pair = Pair::new(Limits { connect_max: Duration::from_millis(700), ..Limits::default() }).await;
    let mut hello = [&b"KLPR\0\x08\0\x09\0\0\0\x01\0\0\0\x02"[..], &[5; 32]].concat();
    let message = "it speaks versions 8 to 9, this broker 3 to 4; upgrade the older one";
    assert_eq!(raw_exchange(&pair, &hello).await, [&[0, 68], message.as_bytes()].concat());
    for bytes in [&b""[..], b"GET / HTTP/1.1\r\n\r\n", &hello[..20], &[0xff; 1000]] {
        assert_eq!(raw_exchange(&pair, bytes).await, b"", "{bytes:?}");
    }
    hello[4..8].copy_from_slice(&[0, 1, 0, 9]);
    for proof in [&[][..], &[0; 47], &[0; 48], &[0; 3000]] {
        let response = raw_exchange(&pair, &[&hello[..], proof].concat()).await;
        assert_eq!(
            (response.len(), &response[..3]),
            (1 + 2 + 32 + 16 + 32, &[1, 0, 4][..]),
            "a welcome, and no more"
        );
    }
    assert_eq!(pair.handler.started.load(SeqCst), 0);
    pair.call(ECHO, b"", LONG_TIMEOUT).await.expect("brokers are served");
}

#[tokio::test]
async fn a_server_without_a_common_version_is_recognized() {
    let env = Env::os();
    let listener = env.net.listen("127.0.0.1:0").await.expect("a port is free");
    let two = PeerAddress { id: 2, address: listener.local_address().expect("it has one").to_string() };
    let refuse = async {
        let mut connection = listener.accept().await.expect("it comes");
        crate::handshake::server_handshake(&mut *connection, &member(2), &*env.entropy, 1..=2).await
    };
    let peers = Peers::new(env.clone(), member_with_long_timeouts(1));
    let (called, refused) = tokio::join!(peers.call(&two, ECHO, Bytes::new(), LONG_TIMEOUT), refuse);
    assert!(refused.is_err() && called.is_err_and(|error| error.is_incompatible_release()));
}

#[tokio::test]
async fn garbage_after_the_handshake_ends_the_connection() {
    let pair = Pair::new(Limits::default()).await;
    let env = Env::os();
    for bytes in [&b"\xff\xff\xff\xff"[..], b"\0\0\0\x01x", b"\0\0\0\x0e\0\0\0", b"GET / HTTP/1.1\r\n\r\n"] {
        let mut raw = env.net.connect(&pair.two.address).await.expect("it listens");
        client_handshake(&mut *raw, &member(1), 2, &*env.entropy, PROTOCOL_VERSIONS)
            .await
            .expect("it is a broker");
        raw.write_all(&with_checksum(bytes)).await.expect("it is taken");
        raw.shutdown().await.expect("it is closed");
        let mut response = Vec::new();
        let _ = raw.read_to_end(&mut response).await;
        assert_eq!(response, b"", "{bytes:?}");
    }
    assert_eq!(pair.handler.started.load(SeqCst), 0);
    pair.call(ECHO, b"", LONG_TIMEOUT).await.expect("others are served");
}

#[tokio::test]
async fn limits_unauthenticated_connections() {
    let pair = Pair::new(Limits { connect_max: Duration::from_millis(700), ..Limits::default() }).await;
    pair.call(ECHO, b"", LONG_TIMEOUT).await.expect("it is answered");
    let mut connections = Vec::new();
    for _ in 0..300 {
        connections.push(Env::os().net.connect(&pair.two.address).await.expect("it listens"));
    }
    pair.call(ECHO, b"", LONG_TIMEOUT).await.expect("authenticated peers are still served");
    // The server closes the connections above the limit at once, and the others when their handshake times out.
    for mut connection in connections {
        assert_eq!(connection.read(&mut [0]).await.unwrap_or(0), 0);
    }
    Peers::new(Env::os(), member(3))
        .call(&pair.two, ECHO, Bytes::new(), LONG_TIMEOUT)
        .await
        .expect("new connections are accepted again");
}
