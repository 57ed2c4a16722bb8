//! A connection to a port that takes both TLS and plain text. The client's first byte decides, and nothing is sent before it.

use std::{
    io::{self, IoSlice},
    net::SocketAddr,
    pin::Pin,
    task::{Context, Poll, ready},
};

use klamm_env::{Connection, ReplayingConnection};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The content type of the record with which a TLS client begins.
const HANDSHAKE_RECORD: u8 = 0x16;

type Handshake = Box<dyn FnOnce(Box<dyn Connection>) -> Box<dyn Connection> + Send>;

pub(crate) struct OptionalTls {
    /// It is `None` only while it is being wrapped.
    connection: Option<Box<dyn Connection>>,
    /// Wraps the connection in TLS. It is `None` once the first byte has arrived.
    handshake: Option<Handshake>,
}

impl OptionalTls {
    pub(crate) fn new(connection: Box<dyn Connection>, handshake: Handshake) -> Self {
        Self { connection: Some(connection), handshake: Some(handshake) }
    }

    fn get(&self) -> &dyn Connection {
        self.connection.as_deref().expect("it is put back")
    }

    fn pinned(&mut self) -> Pin<&mut Box<dyn Connection>> {
        Pin::new(self.connection.as_mut().expect("it is put back"))
    }

    fn poll_detect(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut first = [0];
        let mut read = ReadBuf::new(&mut first);
        ready!(self.pinned().poll_read(cx, &mut read))?;
        let handshake = self.handshake.take().filter(|_| read.filled() == [HANDSHAKE_RECORD]);
        self.connection = self.connection.take().map(|connection| {
            let rewound = Box::new(ReplayingConnection { read: read.filled().to_vec().into(), connection });
            match handshake {
                Some(handshake) => handshake(rewound),
                None => rewound as _,
            }
        });
        Poll::Ready(Ok(()))
    }
}

impl AsyncRead for OptionalTls {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.handshake.is_some() {
            ready!(self.poll_detect(cx))?;
        }
        self.pinned().poll_read(cx, buf)
    }
}

/// A server that speaks first, as one for HTTP/2 does, waits for the client's first byte.
impl AsyncWrite for OptionalTls {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(buf)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if self.handshake.is_some() {
            ready!(self.poll_detect(cx))?;
        }
        self.pinned().poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.pinned().poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.pinned().poll_shutdown(cx)
    }
}

impl Connection for OptionalTls {
    fn local_address(&self) -> io::Result<SocketAddr> {
        self.get().local_address()
    }

    fn peer_address(&self) -> io::Result<SocketAddr> {
        self.get().peer_address()
    }

    fn reset_at_end(&self, on: bool) {
        self.get().reset_at_end(on);
    }

    fn peer_name(&self) -> Option<String> {
        self.get().peer_name()
    }

    fn channel_binding(&self) -> Option<[u8; 32]> {
        self.get().channel_binding()
    }
}
