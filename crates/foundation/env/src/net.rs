//! The traits for TCP. A listener accepts connections, and a connection is a byte stream with a local and a peer address.

use std::{io, net::SocketAddr};

use async_trait::async_trait;
use tokio::io::{AsyncRead, AsyncWrite};

/// A TCP network, either the operating system's or a simulated one.
#[async_trait]
pub trait Net: Send + Sync {
    /// Listens on `address` (`host:port`; port 0 chooses one).
    async fn listen(&self, address: &str) -> io::Result<Box<dyn Listener>>;
    /// Connects to `address` (`host:port`).
    async fn connect(&self, address: &str) -> io::Result<Box<dyn Connection>>;
}

/// A listening socket.
#[async_trait]
pub trait Listener: Send + Sync {
    /// Waits for the next incoming connection. Cancel safe.
    async fn accept(&self) -> io::Result<Box<dyn Connection>>;
    /// Returns the address that the listener is bound to.
    fn local_address(&self) -> io::Result<SocketAddr>;
}

/// An established connection: a byte stream in both directions.
pub trait Connection: AsyncRead + AsyncWrite + Send + Unpin {
    /// Returns the local address, which for an accepted connection is the one that the peer connected to.
    fn local_address(&self) -> io::Result<SocketAddr>;
    /// Returns the peer's address.
    fn peer_address(&self) -> io::Result<SocketAddr>;
    /// Sets whether closing the socket without a shutdown sends the peer a reset instead of the end of the stream. While it is on, this
    /// also applies if the process is killed.
    fn reset_at_end(&self, _on: bool) {}
    /// Returns the subject of the peer's certificate in RFC 2253 format, once the handshake has authenticated the peer. Returns `None` if
    /// there is no certificate.
    fn peer_name(&self) -> Option<String> {
        None
    }
    /// Returns a value that only the two ends of this TLS session share (RFC 9266), once the handshake is complete. Returns `None` without
    /// TLS.
    fn channel_binding(&self) -> Option<[u8; 32]> {
        None
    }
}
