//! Puts bytes back into a connection, for a server that reads them to choose who handles it.

use std::{
    io::{self, IoSlice},
    net::SocketAddr,
    pin::Pin,
    task::{Context, Poll},
};

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::Connection;

/// A connection that replays the bytes that were already read from it, and then continues with the stream.
pub struct ReplayingConnection {
    /// The bytes that are read first.
    pub read: Bytes,
    /// The stream that they came from.
    pub connection: Box<dyn Connection>,
}

impl AsyncRead for ReplayingConnection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.read.is_empty() {
            return Pin::new(&mut self.connection).poll_read(context, buffer);
        }
        let bytes = self.read.len().min(buffer.remaining());
        buffer.put_slice(&self.read.split_to(bytes));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for ReplayingConnection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.connection).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.connection).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.connection.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_shutdown(context)
    }
}

impl Connection for ReplayingConnection {
    fn local_address(&self) -> io::Result<SocketAddr> {
        self.connection.local_address()
    }

    fn peer_address(&self) -> io::Result<SocketAddr> {
        self.connection.peer_address()
    }

    fn reset_at_end(&self, on: bool) {
        self.connection.reset_at_end(on);
    }

    fn peer_name(&self) -> Option<String> {
        self.connection.peer_name()
    }

    fn channel_binding(&self) -> Option<[u8; 32]> {
        self.connection.channel_binding()
    }
}
