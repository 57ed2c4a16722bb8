//! Who is not a broker of the cluster, or not the one that was meant.

use std::sync::atomic::Ordering::SeqCst;

use super::*;
use crate::handshake::introduce;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

async fn refusal(me: Member, to: &PeerAddress) -> String {
    match Peers::new(Env::os(), me).call(to, ECHO, Bytes::new(), LONG).await {
        Err(PeerError::NotSent(why)) => {
            why.to_string().strip_prefix(&format!("{to}: ")).expect("it names the peer").to_owned()
        }
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn another_secret_or_broker_is_refused() {
    let pair = Pair::new(Limits::default()).await;
    let other = Member { secret: Secret::new([8; 32]), ..member(1) };
    let why = "it does not know this cluster's secret; it may belong to another cluster";
    assert_eq!(refusal(other, &pair.two).await, why);
    let three = PeerAddress { id: 3, ..pair.two.clone() };
    assert_eq!(refusal(member(1), &three).await, "it refused: this is broker 2, not broker 3");
    assert_eq!(pair.handler.begun.load(SeqCst), 0);
}

/// What the server sends to these bytes before it closes the connection.
async fn answer(pair: &Pair, bytes: &[u8]) -> Vec<u8> {
    let mut raw = Env::os().net.connect(&pair.two.address).await.expect("it listens");
    // The server may close the connection before it has read all.
    let _ = raw.write_all(bytes).await;
    let mut answer = Vec::new();
    let _ = raw.read_to_end(&mut answer).await;
    answer
}

#[tokio::test]
async fn garbage_before_the_handshake_does_no_harm() {
    let pair = Pair::new(Limits { connect_max: Duration::from_millis(700), ..Limits::default() }).await;
    let mut hello = [&b"KLPR\0\x08\0\x09\0\0\0\x01\0\0\0\x02"[..], &[5; 32]].concat();
    let sentence = "it speaks versions 8 to 9, this broker 1 to 2; upgrade the older one";
    assert_eq!(answer(&pair, &hello).await, [&[0, 68], sentence.as_bytes()].concat());
    for bytes in [&b""[..], b"GET / HTTP/1.1\r\n\r\n", &hello[..20], &[0xff; 1000]] {
        assert_eq!(answer(&pair, bytes).await, b"", "{bytes:?}");
    }
    hello[4..8].copy_from_slice(&[0, 1, 0, 9]);
    for proof in [&[][..], &[0; 31], &[0; 32], &[0; 3000]] {
        let answer = answer(&pair, &[&hello[..], proof].concat()).await;
        assert_eq!((answer.len(), &answer[..3]), (1 + 2 + 32 + 32, &[1, 0, 2][..]), "a welcome, and no more");
    }
    assert_eq!(pair.handler.begun.load(SeqCst), 0);
    pair.call(ECHO, b"", LONG).await.expect("brokers are served");
}

#[tokio::test]
async fn garbage_after_the_handshake_ends_the_connection() {
    let pair = Pair::new(Limits::default()).await;
    let env = Env::os();
    for bytes in [&b"\xff\xff\xff\xff"[..], b"\0\0\0\x01x", b"\0\0\0\x0e\0\0\0", b"GET / HTTP/1.1\r\n\r\n"] {
        let mut raw = env.net.connect(&pair.two.address).await.expect("it listens");
        introduce(&mut *raw, &member(1), 2, &*env.entropy, 1..=1).await.expect("it is a broker");
        raw.write_all(bytes).await.expect("it is taken");
        raw.shutdown().await.expect("it is closed");
        let mut answer = Vec::new();
        let _ = raw.read_to_end(&mut answer).await;
        assert_eq!(answer, b"", "{bytes:?}");
    }
    assert_eq!(pair.handler.begun.load(SeqCst), 0);
    pair.call(ECHO, b"", LONG).await.expect("others are served");
}

#[tokio::test]
async fn many_strangers_are_closed_at_once() {
    let pair = Pair::new(Limits { connect_max: Duration::from_millis(700), ..Limits::default() }).await;
    pair.call(ECHO, b"", LONG).await.expect("it is answered");
    let mut strangers = Vec::new();
    for _ in 0..300 {
        strangers.push(Env::os().net.connect(&pair.two.address).await.expect("it listens"));
    }
    pair.call(ECHO, b"", LONG).await.expect("who is known is served");
    // Those above the limit at once, the others in time.
    for mut stranger in strangers {
        assert_eq!(stranger.read(&mut [0]).await.unwrap_or(0), 0);
    }
    Peers::new(Env::os(), member(3))
        .call(&pair.two, ECHO, Bytes::new(), LONG)
        .await
        .expect("there is room again");
}
