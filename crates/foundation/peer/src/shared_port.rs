//! Two servers on one port. A hello contains the id of the broker that it is addressed to, so a server with `crate::UNASSIGNED_ID` can
//! forward the connections for a real id to that broker's own server. Each server authenticates its callers with its own secret.

use std::{io, net::SocketAddr, sync::Arc};

use async_trait::async_trait;
use klamm_env::{Connection, Listener, Net};
use tokio::sync::{
    Mutex,
    mpsc::{self, error::TrySendError},
};

/// The maximum number of connections that wait for the second server. Any further connection is closed.
const BACKLOG_MAX: usize = 64;

type Backlog = mpsc::Sender<Box<dyn Connection>>;

/// A port that a second server can listen on. Until one does, connections for it are closed at once.
#[derive(Clone)]
pub struct SharedPort {
    backlog: Arc<parking_lot::Mutex<Option<Backlog>>>,
    local: SocketAddr,
}

impl SharedPort {
    pub(crate) fn new(local: SocketAddr) -> Self {
        Self { backlog: Arc::default(), local }
    }

    /// Wraps `net`, so that listening on `address` returns a listener for this shared port instead of binding a socket.
    pub fn wrap_net(self, address: String, net: Arc<dyn Net>) -> Arc<dyn Net> {
        Arc::new(SharedPortNet { port: self, address, net })
    }

    /// Forwards a connection to the second server, or closes it if that is not possible. Returns false if the backlog is full.
    pub(crate) fn forward(&self, connection: Box<dyn Connection>) -> bool {
        let backlog = self.backlog.lock().clone();
        backlog.is_none_or(|backlog| !matches!(backlog.try_send(connection), Err(TrySendError::Full(_))))
    }
}

/// The second server's listener, which receives the forwarded connections.
struct SharedListener {
    backlog: Mutex<mpsc::Receiver<Box<dyn Connection>>>,
    local: SocketAddr,
}

#[async_trait]
impl Listener for SharedListener {
    async fn accept(&self) -> io::Result<Box<dyn Connection>> {
        let mut backlog = self.backlog.lock().await;
        match backlog.recv().await {
            Some(connection) => Ok(connection),
            // The first server has stopped, and the second one is about to stop.
            None => std::future::pending().await,
        }
    }

    fn local_address(&self) -> io::Result<SocketAddr> {
        Ok(self.local)
    }
}

struct SharedPortNet {
    port: SharedPort,
    address: String,
    net: Arc<dyn Net>,
}

#[async_trait]
impl Net for SharedPortNet {
    async fn listen(&self, address: &str) -> io::Result<Box<dyn Listener>> {
        if address != self.address {
            return self.net.listen(address).await;
        }
        let (sender, backlog) = mpsc::channel(BACKLOG_MAX);
        *self.port.backlog.lock() = Some(sender);
        let listener: Box<dyn Listener> =
            Box::new(SharedListener { backlog: Mutex::new(backlog), local: self.port.local });
        Ok(listener)
    }

    async fn connect(&self, address: &str) -> io::Result<Box<dyn Connection>> {
        self.net.connect(address).await
    }
}
