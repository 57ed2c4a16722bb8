//! Bad input and slow peers.

use std::time::Duration;

use klamm_net::Limits;
use tokio::time::sleep;

use crate::service::{Setup, frame};

#[tokio::test]
async fn invalid_frame_length_closes_connection() {
    let setup = Setup::new(Limits::default()).await;
    for length in [-1, 0, i32::MIN, i32::MAX, 104_857_601] {
        let mut client = setup.client().await;
        client.send(&length.to_be_bytes()).await;
        assert_eq!(client.response().await, None, "{length}");
    }
    assert_eq!(setup.server.counts().closed_bad_length, 5);
    assert!(setup.log.events().is_empty());
}

#[tokio::test]
async fn calls_before_an_invalid_length_get_responses() {
    let setup = Setup::new(Limits::default()).await;
    let mut client = setup.client().await;
    client.send(&[frame(b'o', 50, b"a"), vec![0xff; 4]].concat()).await;
    assert_eq!(client.text().await.unwrap(), "a");
    assert_eq!(client.response().await, None);
}

#[tokio::test]
async fn a_frame_above_the_limit_closes() {
    let setup = Setup::new(Limits { frame_bytes_max: 100, ..Limits::default() }).await;
    let mut client = setup.client().await;
    client.send(&frame(b'a', 0, &[b'x'; 97])).await;
    assert!(client.response().await.is_some());
    client.send(&frame(b'a', 0, &[b'x'; 98])).await;
    assert_eq!(client.response().await, None);
    assert_eq!(setup.server.counts().closed_bad_length, 1);
}

#[tokio::test]
async fn a_dribbled_frame_is_read_if_it_is_in_time() {
    let setup = Setup::new(Limits::default()).await;
    let mut client = setup.client().await;
    for byte in frame(b'a', 0, b"dribbled") {
        client.send(&[byte]).await;
        sleep(Duration::from_millis(2)).await;
    }
    assert_eq!(client.text().await.unwrap(), "dribbled");
}

#[tokio::test]
async fn a_silent_connection_stays_while_connections_are_plentiful() {
    let setup =
        Setup::new(Limits { first_request_max: Duration::from_millis(500), ..Limits::default() }).await;
    let mut client = setup.client().await;
    sleep(Duration::from_millis(1200)).await;
    let frame = frame(b'a', 0, b"late");
    client.send(&frame[..6]).await;
    sleep(Duration::from_millis(10)).await;
    client.send(&frame[6..]).await;
    assert_eq!(client.text().await.unwrap(), "late");
}

#[tokio::test]
async fn a_silent_connection_closes_once_connections_are_scarce() {
    for (total, per_address) in [(1, 100), (100, 1)] {
        let limits = Limits { first_request_max: Duration::from_millis(100), ..Limits::default() };
        let setup = Setup::new(limits).await;
        let mut client = setup.client().await;
        sleep(Duration::from_millis(250)).await;
        setup.server.set_connections_max(total, per_address);
        assert_eq!(client.response().await, None);
        assert_eq!(setup.server.counts().closed_slow, 1);
    }
}

#[tokio::test]
async fn a_frame_that_is_dribbled_too_slowly_closes() {
    let limits = Limits { first_request_max: Duration::from_millis(1500), ..Limits::default() };
    let setup = Setup::new(limits).await;
    let mut client = setup.client().await;
    client.send(&frame(b'a', 0, b"first")).await;
    assert_eq!(client.text().await.unwrap(), "first");
    sleep(Duration::from_millis(2000)).await;
    client.send(&frame(b'a', 0, b"second")).await;
    assert_eq!(client.text().await.unwrap(), "second", "between frames there is time");
    client.send(&100_000_u32.to_be_bytes()).await;
    client.send(&[0; 1000]).await;
    assert_eq!(client.response().await, None);
    assert_eq!(setup.server.counts().closed_slow, 1);
}

#[tokio::test]
async fn slow_upload_with_progress_succeeds() {
    let limits = Limits { first_request_max: Duration::from_millis(1500), ..Limits::default() };
    let setup = Setup::new(limits).await;
    let mut client = setup.client().await;
    // The upload takes longer than the limit in total, but each piece extends the deadline by a second.
    for piece in frame(b'a', 0, &[b'x'; 60_000]).chunks(6_000) {
        client.send(piece).await;
        sleep(Duration::from_millis(200)).await;
    }
    assert!(client.response().await.is_some());
}

#[tokio::test]
async fn idle_connections_are_closed_and_busy_ones_are_not() {
    let setup = Setup::new(Limits { idle_max: Duration::from_secs(8), ..Limits::default() }).await;
    let (mut idle, mut busy, mut waiting) =
        (setup.client().await, setup.client().await, setup.client().await);
    idle.send(&frame(b'a', 0, b"x")).await;
    waiting.send(&frame(b'a', 12_000, b"x")).await;
    for _ in 0..24 {
        busy.send(&frame(b'a', 0, b"x")).await;
        assert!(busy.response().await.is_some());
        sleep(Duration::from_millis(400)).await;
    }
    assert!(idle.response().await.is_some());
    assert_eq!(idle.response().await, None);
    assert_eq!(setup.server.counts().closed_idle, 1);
    assert!(waiting.response().await.is_some(), "a call under way is not idleness");
}

#[tokio::test]
async fn peer_that_reads_no_responses_is_closed() {
    let setup = Setup::new(Limits { idle_max: Duration::from_millis(300), ..Limits::default() }).await;
    let mut client = setup.client().await;
    let big = frame(b'a', 0, &vec![b'x'; 8 << 20]);
    let sending = tokio::time::timeout(Duration::from_secs(30), async {
        use tokio::io::AsyncWriteExt as _;
        loop {
            if client.0.write_all(&big).await.is_err() {
                break;
            }
        }
    });
    sending.await.expect("the server closes");
    assert_eq!(setup.server.counts().open, 0);
}

#[tokio::test]
async fn unread_responses_pause_reading() {
    const CALLS: usize = 100;
    let setup = Setup::new(Limits::default()).await;
    let mut client = setup.client().await;
    client.send(&frame(b'b', 1024, b"large").repeat(CALLS)).await;
    let called = || setup.log.events().iter().filter(|event| *event == "call large").count();
    let mut before = 0;
    while before == 0 || called() > before {
        before = called();
        sleep(Duration::from_millis(200)).await;
    }
    // The kernel's socket buffers absorb only a few responses.
    assert!(called() <= 24, "{} answers of a mebibyte wait", called());
    for _ in 0..CALLS {
        assert_eq!(client.response().await.unwrap().len(), 1 << 20);
    }
}

#[tokio::test]
async fn extra_bytes_count_toward_in_flight_limit() {
    let setup = Setup::new(Limits { in_flight_bytes_max: 1 << 20, ..Limits::default() }).await;
    let mut client = setup.client().await;
    for (letter, second) in [(b'o', "beside"), (b'k', "behind")] {
        let two = [frame(letter, 300, b"first"), frame(b'o', 0, second.as_bytes())].concat();
        client.send(&two).await;
        assert_eq!(client.text().await.unwrap(), "first");
        assert_eq!(client.text().await.unwrap(), second);
    }
    let events = setup.log.events();
    let at = |event: &str| events.iter().rposition(|had| had == event).unwrap();
    assert!(at("call beside") < events.iter().position(|had| had == "end first").unwrap(), "{events:?}");
    assert!(at("call behind") > at("end first"), "{events:?}");
}

#[tokio::test]
async fn connections_over_the_limits_are_refused() {
    let limits = Limits { connections_max: 3, connections_per_address_max: 2, ..Limits::default() };
    let setup = Setup::new(limits).await;
    let (mut first, mut second) = (setup.client().await, setup.client().await);
    for client in [&mut first, &mut second] {
        client.send(&frame(b'a', 0, b"x")).await;
        assert!(client.response().await.is_some());
    }
    for _ in 0..5 {
        assert_eq!(setup.client().await.response().await, None);
    }
    assert_eq!(setup.server.counts().refused_address, 5);
    drop(first);
    while setup.server.counts().open > 1 {
        sleep(Duration::from_millis(5)).await;
    }
    let mut again = setup.client().await;
    again.send(&frame(b'a', 0, b"x")).await;
    assert!(again.response().await.is_some());

    let setup = Setup::new(Limits { connections_max: 0, ..Limits::default() }).await;
    assert_eq!(setup.client().await.response().await, None);
    assert_eq!(setup.server.counts().refused_total, 1);
}
