//! Tests of connection close and server shutdown.

use std::{
    io::ErrorKind,
    time::{Duration, Instant},
};

use klamm_net::Limits;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    time::sleep,
};

use crate::service::{Setup, frame};

#[tokio::test]
async fn a_closed_peer_is_noticed_while_a_call_is_parked() {
    let setup = Setup::new(Limits::default()).await;
    let mut client = setup.client().await;
    client.send(&frame(b'f', 0, b"parked")).await;
    setup.log.wait("start parked").await;
    drop(client);
    setup.log.wait("drop parked").await;
    setup.server.shutdown(Duration::from_secs(30)).await;
    assert_eq!(setup.server.counts().open, 0);
}

#[tokio::test]
async fn read_ahead_behind_a_parked_call_is_bounded() {
    let setup = Setup::new(Limits::default()).await;
    let mut client = setup.client().await;
    client.send(&frame(b'f', 0, b"parked")).await;
    setup.log.wait("start parked").await;
    let flood = tokio::time::timeout(Duration::from_millis(300), async {
        loop {
            client.send(&frame(b'o', 0, &[0; 1000])).await;
        }
    });
    assert!(flood.await.is_err());
    assert!(setup.server.counts().bytes_in <= 8192 + 13, "{:?}", setup.server.counts());
}

#[tokio::test]
async fn no_calls_start_after_connection_reset() {
    const CALLS: usize = 1000;
    let setup = Setup::new(Limits::default()).await;
    let mut client = setup.client().await;
    client.send(&frame(b'b', 1024, b"large").repeat(CALLS)).await;
    setup.log.wait("call large").await;
    sleep(Duration::from_millis(200)).await;
    // The client has unread responses, so the server sees a reset.
    drop(client);
    while setup.server.counts().open > 0 {
        sleep(Duration::from_millis(5)).await;
    }
    let called = setup.log.events().iter().filter(|event| *event == "call large").count();
    assert!(called <= 24, "{called} of {CALLS} calls");
}

#[tokio::test]
async fn requests_sent_before_close_are_handled() {
    let setup = Setup::new(Limits::default()).await;
    let mut client = setup.client().await;
    let frames = [frame(b'o', 50, b"a"), frame(b'a', 50, b"b"), frame(b'n', 0, b"c")];
    client.send(&frames.concat()).await;
    client.0.shutdown().await.unwrap();
    assert_eq!(client.text().await.unwrap(), "a");
    assert_eq!(client.text().await.unwrap(), "b");
    assert_eq!(client.response().await, None);
    assert!(setup.log.has("start c"));

    let mut client = setup.client().await;
    client.send(&[frame(b'a', 50, b"d"), frame(b'n', 0, b"e")].concat()).await;
    drop(client);
    setup.log.wait("start e").await;
}

#[tokio::test]
async fn service_can_close_the_connection() {
    let setup = Setup::new(Limits::default()).await;
    let mut client = setup.client().await;
    let frames = [frame(b'o', 30, b"a"), frame(b'c', 0, b"b"), frame(b'o', 0, b"c")];
    client.send(&frames.concat()).await;
    assert_eq!(client.text().await.unwrap(), "a");
    assert_eq!(client.response().await, None);
    assert!(!setup.log.has("call c"));
    assert_eq!(setup.server.counts().closed_by_service, 1);
}

#[tokio::test]
async fn a_panic_closes_only_its_connection() {
    let setup = Setup::new(Limits::default()).await;
    let mut other = setup.client().await;
    for letter in *b"pP" {
        let mut client = setup.client().await;
        client.send(&[frame(b'o', 30, b"a"), frame(letter, 0, b"b")].concat()).await;
        assert_eq!(client.text().await.unwrap(), "a");
        assert_eq!(client.response().await, None);
    }
    other.send(&frame(b'o', 0, b"x")).await;
    assert!(other.response().await.is_some());
    assert_eq!(setup.server.counts().panics, 2);
}

#[tokio::test]
async fn shutdown_completes_in_flight_calls() {
    let setup = Setup::new(Limits::default()).await;
    let (mut client, mut idle) = (setup.client().await, setup.client().await);
    idle.send(&frame(b'a', 0, b"x")).await;
    assert!(idle.response().await.is_some());
    client.send(&[frame(b'g', 0, b"a"), frame(b'a', 0, b"b"), frame(b'o', 0, b"c")].concat()).await;
    setup.log.wait("call b").await;
    let receiving = async {
        // The idle connection closes at once, which shows that the shutdown has started.
        assert_eq!(idle.response().await, None);
        setup.log.add("go");
        assert_eq!(client.text().await.unwrap(), "a");
        assert_eq!(client.text().await.unwrap(), "b");
        assert_eq!(client.response().await, None);
    };
    tokio::join!(setup.server.shutdown(Duration::from_secs(30)), receiving);
    assert!(!setup.log.has("call c"));
    assert!(setup.env.net.connect(&setup.address().to_string()).await.is_err());
}

#[tokio::test]
#[expect(clippy::disallowed_methods, reason = "the test measures real time")]
async fn shutdown_waits_no_longer_than_its_grace() {
    let setup = Setup::new(Limits::default()).await;
    let mut client = setup.client().await;
    client.send(&frame(b'f', 0, b"parked")).await;
    setup.log.wait("start parked").await;
    let start = Instant::now();
    setup.server.shutdown(Duration::from_millis(100)).await;
    assert!(start.elapsed() < Duration::from_secs(20));
    assert!(setup.log.has("drop parked"));
    setup.server.shutdown(Duration::from_millis(100)).await;
}

#[tokio::test]
async fn dropping_the_server_closes_connections_and_listener() {
    let setup = Setup::new(Limits::default()).await;
    let mut client = setup.client().await;
    client.send(&frame(b'f', 0, b"parked")).await;
    setup.log.wait("start parked").await;
    let address = setup.address().to_string();
    drop(setup.server);
    assert_eq!(client.response().await, None);
    setup.log.wait("drop parked").await;
    while setup.env.net.connect(&address).await.is_ok() {
        sleep(Duration::from_millis(5)).await;
    }
}

/// Clients retry after a reset. If the stream instead ends cleanly before any response, some assume that they failed to authenticate.
#[tokio::test]
async fn shutdown_resets_connections_without_a_response() {
    let setup = Setup::new(Limits::default()).await;
    let (mut new, mut known) = (setup.client().await, setup.client().await);
    known.send(&frame(b'o', 0, b"a")).await;
    assert_eq!(known.text().await.unwrap(), "a");
    new.send(&[0]).await;
    while setup.server.counts().bytes_in < 9 {
        sleep(Duration::from_millis(1)).await;
    }
    setup.server.shutdown(Duration::from_secs(30)).await;
    assert_eq!(known.0.read(&mut [0]).await.unwrap(), 0);
    assert_eq!(new.0.read(&mut [0]).await.unwrap_err().kind(), ErrorKind::ConnectionReset);
}
