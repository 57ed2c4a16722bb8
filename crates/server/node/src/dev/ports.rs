//! The network of one broker of `klamm dev`. Its ports outlive the broker, so that it restarts on the same ones. They can be closed and
//! reopened, and their connections can be dropped.

use std::{
    io::{self, IoSlice},
    net::SocketAddr,
    pin::Pin,
    sync::{Arc, Weak},
    task::{Context, Poll},
};

use async_trait::async_trait;
use futures_util::{FutureExt as _, task::AtomicWaker};
use klamm_env::{Connection, Listener, Net, ReservedPort};
use parking_lot::Mutex;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    sync::{RwLock, watch},
};

/// The ports that a broker has listened on.
pub(super) struct Ports {
    net: Arc<dyn Net>,
    slots: Mutex<Vec<PortAssignment>>,
}

struct PortAssignment {
    /// The address that the broker requested, possibly with port 0.
    requested: String,
    /// Whether the running broker is using this port.
    is_claimed: bool,
    port: Arc<Port>,
}

impl Ports {
    pub(super) fn new(net: Arc<dyn Net>) -> Self {
        Self { net, slots: Mutex::default() }
    }

    /// Makes the ports available to the next broker instance, which requests them in the same order as the previous one.
    pub(super) fn release(&self) {
        self.slots.lock().iter_mut().for_each(|slot| slot.is_claimed = false);
    }

    fn all(&self) -> Vec<Arc<Port>> {
        self.slots.lock().iter().map(|slot| Arc::clone(&slot.port)).collect()
    }

    /// Drops the connections to the addresses for which `is_chosen` is true, and returns their number.
    pub(super) fn drop_connections(&self, is_chosen: impl Fn(SocketAddr) -> bool) -> usize {
        self.all().iter().filter(|port| is_chosen(port.address)).map(|port| port.drop_connections()).sum()
    }

    /// Drops all connections, and refuses new ones.
    pub(super) async fn close(&self) {
        for port in self.all() {
            port.close().await;
        }
    }

    pub(super) async fn open(&self) -> io::Result<()> {
        for port in self.all() {
            port.open(&*self.net).await?;
        }
        Ok(())
    }

    fn claim(&self, requested: &str) -> Option<Arc<Port>> {
        let mut slots = self.slots.lock();
        let slot = slots.iter_mut().find(|slot| !slot.is_claimed && slot.requested == requested)?;
        slot.is_claimed = true;
        Some(Arc::clone(&slot.port))
    }
}

#[async_trait]
impl Net for Ports {
    async fn listen(&self, address: &str) -> io::Result<Box<dyn Listener>> {
        if let Some(port) = self.claim(address) {
            port.open(&*self.net).await?;
            return Ok(Box::new(PortListener(port)));
        }
        let listener = self.net.listen(address).await?;
        let port = Arc::new(Port {
            address: listener.local_address()?,
            is_open: watch::Sender::new(true),
            socket: RwLock::new(Socket { listener: Some(listener), reserved: None }),
            links: Mutex::default(),
        });
        self.slots.lock().push(PortAssignment {
            requested: address.to_owned(),
            is_claimed: true,
            port: Arc::clone(&port),
        });
        Ok(Box::new(PortListener(port)))
    }

    async fn connect(&self, address: &str) -> io::Result<Box<dyn Connection>> {
        self.net.connect(address).await
    }
}

struct Port {
    address: SocketAddr,
    /// True only while there is a listener. When it turns false, `accept` releases its lock on the socket.
    is_open: watch::Sender<bool>,
    socket: RwLock<Socket>,
    links: Mutex<Vec<Weak<SharedConnection>>>,
}

struct Socket {
    listener: Option<Box<dyn Listener>>,
    /// Stops other tests from binding the port while it is closed.
    reserved: Option<ReservedPort>,
}

impl Port {
    async fn close(&self) {
        if self.is_open.send_replace(false) {
            let mut socket = self.socket.write().await;
            socket.listener = None;
            // Ignore a failed reservation: `open` may still succeed, and reports an error if not.
            socket.reserved = ReservedPort::bind(self.address).ok();
        }
        self.drop_connections();
    }

    async fn open(&self, net: &dyn Net) -> io::Result<()> {
        if *self.is_open.borrow() {
            return Ok(());
        }
        let (mut socket, address) = (self.socket.write().await, self.address.to_string());
        let listener = match net.listen(&address).await {
            Ok(listener) => listener,
            // Only Linux lets a listener share the address with the reservation.
            Err(_) => {
                socket.reserved = None;
                net.listen(&address).await?
            }
        };
        *socket = Socket { listener: Some(listener), reserved: None };
        self.is_open.send_replace(true);
        Ok(())
    }

    fn drop_connections(&self) -> usize {
        let links = std::mem::take(&mut *self.links.lock());
        links.iter().filter_map(Weak::upgrade).map(|link| link.sever()).count()
    }

    fn register(&self, connection: Box<dyn Connection>) -> Box<dyn Connection> {
        let connection = Mutex::new(Some(connection));
        let link =
            Arc::new(SharedConnection { connection, reader: AtomicWaker::new(), writer: AtomicWaker::new() });
        let mut links = self.links.lock();
        // Remove closed connections only when the list would grow, so that the amortized cost per connection is constant.
        if links.len() == links.capacity() {
            links.retain(|link| link.strong_count() > 0);
            let live = links.len();
            links.reserve(live);
        }
        links.push(Arc::downgrade(&link));
        Box::new(SeverableConnection(link))
    }
}

struct PortListener(Arc<Port>);

#[async_trait]
impl Listener for PortListener {
    async fn accept(&self) -> io::Result<Box<dyn Connection>> {
        let mut is_open = self.0.is_open.subscribe();
        loop {
            is_open.wait_for(|is_open| *is_open).map(drop).await;
            let socket = self.0.socket.read().await;
            let Some(listener) = &socket.listener else { continue };
            tokio::select! { biased;
                () = is_open.wait_for(|is_open| !*is_open).map(drop) => {}
                connection = listener.accept() => return Ok(self.0.register(connection?)),
            }
        }
    }

    fn local_address(&self) -> io::Result<SocketAddr> {
        Ok(self.0.address)
    }
}

/// A connection that the control API can sever. After that, all I/O on it fails with a reset.
struct SharedConnection {
    connection: Mutex<Option<Box<dyn Connection>>>,
    reader: AtomicWaker,
    writer: AtomicWaker,
}

impl SharedConnection {
    fn sever(&self) {
        drop(self.connection.lock().take());
        self.reader.wake();
        self.writer.wake();
    }

    fn with<T>(&self, call: impl FnOnce(&dyn Connection) -> io::Result<T>) -> io::Result<T> {
        self.connection.lock().as_deref().map_or(Err(io::ErrorKind::ConnectionReset.into()), call)
    }

    fn poll<T>(
        &self,
        waker: &AtomicWaker,
        context: &mut Context<'_>,
        poll: impl FnOnce(Pin<&mut Box<dyn Connection>>, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        waker.register(context.waker());
        match &mut *self.connection.lock() {
            Some(connection) => poll(Pin::new(connection), context),
            None => Poll::Ready(Err(io::ErrorKind::ConnectionReset.into())),
        }
    }
}

struct SeverableConnection(Arc<SharedConnection>);

impl AsyncRead for SeverableConnection {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.0.poll(&self.0.reader, cx, |connection, cx| connection.poll_read(cx, buf))
    }
}

impl AsyncWrite for SeverableConnection {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.0.poll(&self.0.writer, cx, |connection, cx| connection.poll_write(cx, buf))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.0.poll(&self.0.writer, cx, |connection, cx| connection.poll_write_vectored(cx, bufs))
    }

    fn is_write_vectored(&self) -> bool {
        self.0.with(|connection| Ok(connection.is_write_vectored())).unwrap_or(false)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.poll(&self.0.writer, cx, |connection, cx| connection.poll_flush(cx))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.poll(&self.0.writer, cx, |connection, cx| connection.poll_shutdown(cx))
    }
}

impl Connection for SeverableConnection {
    fn local_address(&self) -> io::Result<SocketAddr> {
        self.0.with(|connection| connection.local_address())
    }

    fn peer_address(&self) -> io::Result<SocketAddr> {
        self.0.with(|connection| connection.peer_address())
    }

    fn reset_at_end(&self, on: bool) {
        if let Some(connection) = &*self.0.connection.lock() {
            connection.reset_at_end(on);
        }
    }
}
