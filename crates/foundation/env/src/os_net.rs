//! The operating system's TCP, with Nagle's algorithm disabled.

use std::{io, net::SocketAddr, time::Duration};

use async_trait::async_trait;
use rustix::net::sockopt::set_socket_linger;
use tokio::net::{TcpListener, TcpSocket, TcpStream};

use crate::{Connection, Listener, Net, platform::NATIVE};

/// The operating system's TCP network.
#[derive(Debug)]
pub struct OsNet;

#[async_trait]
impl Net for OsNet {
    async fn listen(&self, address: &str) -> io::Result<Box<dyn Listener>> {
        Ok(Box::new(OsListener(TcpListener::bind(address).await?)))
    }

    async fn connect(&self, address: &str) -> io::Result<Box<dyn Connection>> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        Ok(Box::new(stream))
    }
}

/// A reserved port: it refuses connections, and the system does not assign it as an ephemeral port. [`OsNet`] can still listen on it.
#[derive(Debug)]
pub struct ReservedPort {
    _socket: TcpSocket,
}

impl ReservedPort {
    /// Binds `address` without listening.
    ///
    /// # Errors
    /// If another socket already listens on the address, or the system can't reserve ports.
    pub fn bind(address: SocketAddr) -> io::Result<Self> {
        if !NATIVE.can_reserve_ports() {
            return Err(io::ErrorKind::Unsupported.into());
        }
        let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        socket.set_reuseaddr(true)?;
        socket.bind(address)?;
        Ok(Self { _socket: socket })
    }
}

struct OsListener(TcpListener);

#[async_trait]
impl Listener for OsListener {
    async fn accept(&self) -> io::Result<Box<dyn Connection>> {
        let (stream, _) = self.0.accept().await?;
        match stream.set_nodelay(true) {
            Err(error) if error.kind() != io::ErrorKind::InvalidInput => Err(error),
            // macOS refuses options on a connection that the peer has reset. That is no error of the listener; the first read reports it.
            _ => Ok(Box::new(stream)),
        }
    }

    fn local_address(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}

impl Connection for TcpStream {
    fn local_address(&self) -> io::Result<SocketAddr> {
        self.local_addr()
    }

    fn peer_address(&self) -> io::Result<SocketAddr> {
        self.peer_addr()
    }

    fn reset_at_end(&self, on: bool) {
        // Setting `SO_LINGER` fails only if the socket is already closed.
        let _ = set_socket_linger(self, on.then_some(Duration::ZERO));
    }
}
