//! Accepts connections of other brokers.

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use klamm_env::{Backoff, Connection, Env, Listener, LogLimit};
use klamm_model::BrokerId;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    task::{JoinHandle, JoinSet},
    time::{sleep, timeout},
};
use tracing::{debug, error, info, warn};

use crate::{
    Member,
    error::HandshakeError,
    handler::{PeerHandler, Shared},
    handshake::{VERSIONS, addressee, authenticate, read_hello},
    serving,
    shared_port::{Rewound, SharedPort},
};

/// Connections that have not proved yet that they know the secret; one above is closed at once.
const STRANGERS_MAX: usize = 256;
/// The delay after `accept` fails.
const ACCEPT_BACKOFF: Backoff = Backoff::fixed(Duration::from_millis(100));

/// Answers calls of other brokers. Dropping it closes its listener and all connections.
pub struct PeerServer {
    accepting: JoinHandle<()>,
    local: SocketAddr,
}

impl PeerServer {
    /// Answers calls to broker `me` on `listener`, in tasks of the current runtime.
    ///
    /// # Errors
    /// If the listener has no address.
    pub fn start<H: PeerHandler>(
        env: &Env,
        listener: Box<dyn Listener>,
        me: Member,
        handler: H,
    ) -> io::Result<Self> {
        Self::start_with(env, listener, me, handler, None)
    }

    /// As [`Self::start`], but connections that mean another id than that of `me` go to the returned port.
    ///
    /// # Errors
    /// If the listener has no address.
    pub fn start_shared<H: PeerHandler>(
        env: &Env,
        listener: Box<dyn Listener>,
        me: Member,
        handler: H,
    ) -> io::Result<(Self, SharedPort)> {
        let port = SharedPort::new(listener.local_address()?);
        Ok((Self::start_with(env, listener, me, handler, Some(port.clone()))?, port))
    }

    fn start_with<H: PeerHandler>(
        env: &Env,
        listener: Box<dyn Listener>,
        me: Member,
        handler: H,
        port: Option<SharedPort>,
    ) -> io::Result<Self> {
        let local = listener.local_address()?;
        let (clock, entropy) = (Arc::clone(&env.clock), Arc::clone(&env.entropy));
        let shared = Shared { me, clock, handler, entropy, refused_lines: LogLimit::for_client_events(), port };
        Ok(Self { accepting: tokio::spawn(accept(listener, Arc::new(shared))), local })
    }

    /// Where it listens.
    pub fn local_address(&self) -> SocketAddr {
        self.local
    }

    /// Closes the listener, then all connections. Calls under way are not answered.
    pub async fn stop(mut self) {
        self.accepting.abort();
        // An error says that it was aborted.
        let _ = (&mut self.accepting).await;
    }
}

impl Drop for PeerServer {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

async fn accept<H: PeerHandler>(listener: Box<dyn Listener>, shared: Arc<Shared<H>>) {
    let strangers = Arc::new(Semaphore::new(STRANGERS_MAX));
    let mut connections = JoinSet::new();
    loop {
        let accepted = tokio::select! { biased;
            Some(ended) = connections.join_next() => {
                if let Err(panic) = ended {
                    error!(%panic, "a connection of a broker panicked");
                }
                continue;
            }
            accepted = listener.accept() => accepted,
        };
        match (accepted, Arc::clone(&strangers).try_acquire_owned()) {
            (Ok(connection), Ok(stranger)) => {
                connections.spawn(serve(connection, stranger, Arc::clone(&shared)));
            }
            (Ok(_), Err(_)) => shared.log_refused("too many unauthenticated connections"),
            (Err(error), _) => {
                shared.log_refused(&error.to_string());
                sleep(ACCEPT_BACKOFF.initial()).await;
            }
        }
    }
}

impl<H> Shared<H> {
    fn log_refused(&self, why: &str) {
        if self.refused_lines.allows(self.clock.monotonic()) {
            warn!(%why, "refused a connection to the port for brokers");
        }
    }
}

async fn serve<H: PeerHandler>(
    connection: Box<dyn Connection>,
    stranger: OwnedSemaphorePermit,
    shared: Arc<Shared<H>>,
) {
    let address = connection.peer_address().map_or_else(|error| error.to_string(), |peer| peer.to_string());
    let connect_max = shared.me.limits.connect_max;
    let admitted = timeout(connect_max, admit(connection, &shared)).await;
    let Admitted { connection, from, version } =
        match admitted.unwrap_or(Err(HandshakeError::Timeout(connect_max))) {
            Ok(Some(admitted)) => admitted,
            Ok(None) | Err(HandshakeError::Probe) => return,
            Err(why) => return shared.log_refused(&format!("{address}: {why}")),
        };
    drop(stranger);
    debug!(from, %address, "a broker connected");
    let why = Box::pin(serving::serve(connection, version, from, &address, shared)).await;
    info!(from, %address, %why, "a broker's connection ended");
}

struct Admitted {
    connection: Box<dyn Connection>,
    from: BrokerId,
    version: u16,
}

/// The handshake. None if the connection was for the other server of the port.
async fn admit<H: PeerHandler>(
    mut connection: Box<dyn Connection>,
    shared: &Shared<H>,
) -> Result<Option<Admitted>, HandshakeError> {
    let hello = read_hello(&mut *connection).await?;
    if let Some(port) = &shared.port
        && addressee(&hello).is_some_and(|to| to != shared.me.id)
    {
        let rewound: Box<dyn Connection> =
            Box::new(Rewound { read: Bytes::copy_from_slice(&hello), connection });
        return if port.pass_on(rewound) { Ok(None) } else { Err(HandshakeError::NotReady) };
    }
    let (from, version) =
        authenticate(&mut *connection, hello, &shared.me, &*shared.entropy, VERSIONS).await?;
    Ok(Some(Admitted { connection, from, version }))
}
