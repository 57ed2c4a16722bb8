//! Tests of pipelined calls: their order, and how their frames are written.

use std::{
    io::{self, IoSlice},
    net::SocketAddr,
    pin::Pin,
    task::{Context, Poll},
};

use klamm_env::Connection;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::*;
use crate::{Response, frame::RequestFrame, stream::FrameWriter};

/// A handler that records the bodies of submitted calls.
#[derive(Clone, Default)]
struct Recorder(Arc<Mutex<Vec<Bytes>>>);

impl PeerHandler for Recorder {
    async fn handle(&self, _: BrokerId, _: u16, _: Bytes) -> Result<Bytes, Refusal> {
        Err(Refusal::new("it was not submitted"))
    }

    fn submit(&self, _: u16, body: &Bytes) -> Option<Response> {
        self.0.lock().push(body.clone());
        let number = body.slice(..4);
        Some(Box::pin(async move { Ok(number) }))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_are_submitted_in_the_order_of_sending() {
    let (env, recorder) = (Env::os(), Recorder::default());
    let listener = env.net.listen("127.0.0.1:0").await.unwrap();
    let server = PeerServer::start(&env, listener, member_with_long_timeouts(2), recorder.clone()).unwrap();
    let two = PeerAddress { id: 2, address: server.local_address().to_string() };
    let peers = Peers::new(env, member_with_long_timeouts(1));
    let (mut bodies, mut calls) = (Vec::new(), Vec::new());
    for number in 0..300_u32 {
        let filler = Bytes::from(vec![number as u8; [0, 5000, 100_000][number as usize % 3]]);
        let body = vec![Bytes::copy_from_slice(&number.to_be_bytes()), filler, Bytes::from_static(b"end")];
        bodies.push(Bytes::from(body.concat()));
        calls.push(peers.send(&two, ECHO, body, 3 * LONG_TIMEOUT).await.unwrap());
    }
    for (call, body) in calls.iter_mut().zip(&bodies) {
        assert_eq!(call.response().await, Ok(body.slice(..4)));
        assert!(call.is_ordered());
    }
    assert!(*recorder.0.lock() == bodies, "the bodies or their order differ");
}

/// A fake connection that records the memory addresses of the slices in each write.
#[derive(Clone, Default)]
struct RecordingConnection(Arc<Mutex<Vec<Vec<usize>>>>);

impl AsyncRead for RecordingConnection {
    fn poll_read(self: Pin<&mut Self>, _: &mut Context<'_>, _: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Poll::Pending
    }
}

impl AsyncWrite for RecordingConnection {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.0.lock().push(slices.iter().map(|slice| slice.as_ptr().addr()).collect());
        Poll::Ready(Ok(slices.iter().map(|slice| slice.len()).sum()))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

impl Connection for RecordingConnection {
    fn local_address(&self) -> io::Result<SocketAddr> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn peer_address(&self) -> io::Result<SocketAddr> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

#[tokio::test]
async fn frames_share_one_write_and_their_bodies_are_not_copied() {
    let writes = RecordingConnection::default();
    let connection: Box<dyn Connection> = Box::new(writes.clone());
    let mut writer = FrameWriter::new(tokio::io::split(connection).1, LONG_TIMEOUT);
    let request = RequestFrame { call: 1, kind: ECHO, within_ms: 1, body: vec![7; 16 << 10].into() };
    for _ in 0..10 {
        writer.put(&request.head(), std::slice::from_ref(&request.body)).await.unwrap();
    }
    writer.flush().await.unwrap();
    let writes = writes.0.lock();
    assert_eq!(writes.len(), 1);
    assert_eq!(writes[0].iter().filter(|at| **at == request.body.as_ptr().addr()).count(), 10);
}
