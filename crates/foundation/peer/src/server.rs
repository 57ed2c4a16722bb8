//! Accepts and authenticates connections from other brokers.

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use klamm_env::{Backoff, Connection, Env, Listener, LogLimit, ReplayingConnection};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    task::{JoinHandle, JoinSet},
    time::{sleep, timeout},
};
use tracing::{debug, error, info, warn};

use crate::{
    Member,
    error::HandshakeError,
    handler::{PeerHandler, ServerState},
    handshake::{Caller, PROTOCOL_VERSIONS, addressed_broker, authenticate, read_hello},
    serving,
    shared_port::SharedPort,
};

/// The maximum number of connections that have not authenticated yet. Any further connection is closed at once.
const UNAUTHENTICATED_CONNECTIONS_MAX: usize = 256;
/// The delay after `accept` fails.
const ACCEPT_BACKOFF: Backoff = Backoff::fixed(Duration::from_millis(100));

/// The server for calls from other brokers. Dropping it closes its listener and all connections.
pub struct PeerServer {
    accept_task: JoinHandle<()>,
    local: SocketAddr,
}

impl PeerServer {
    /// Starts serving calls to broker `me` on `listener`, in tasks of the current runtime.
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

    /// As [`Self::start`], but connections that are addressed to an id other than that of `me` are passed to the returned port.
    ///
    /// # Errors
    /// If the listener has no address.
    pub fn start_with_shared_port<H: PeerHandler>(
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
        let shared = ServerState {
            me,
            clock,
            handler,
            entropy,
            refusal_log_limit: LogLimit::for_client_events(),
            port,
        };
        Ok(Self { accept_task: tokio::spawn(accept(listener, Arc::new(shared))), local })
    }

    /// Returns the address that the server listens on.
    pub fn local_address(&self) -> SocketAddr {
        self.local
    }

    /// Closes the listener, then all connections. In-flight calls get no response.
    pub async fn stop(mut self) {
        self.accept_task.abort();
        // The join error only reports the abort.
        let _ = (&mut self.accept_task).await;
    }
}

impl Drop for PeerServer {
    fn drop(&mut self) {
        self.accept_task.abort();
    }
}

async fn accept<H: PeerHandler>(listener: Box<dyn Listener>, shared: Arc<ServerState<H>>) {
    let unauthenticated = Arc::new(Semaphore::new(UNAUTHENTICATED_CONNECTIONS_MAX));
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
        match (accepted, Arc::clone(&unauthenticated).try_acquire_owned()) {
            (Ok(connection), Ok(handshake_permit)) => {
                connections.spawn(serve(connection, handshake_permit, Arc::clone(&shared)));
            }
            (Ok(_), Err(_)) => shared.log_refused_connection("too many unauthenticated connections"),
            (Err(error), _) => {
                shared.log_refused_connection(&error.to_string());
                sleep(ACCEPT_BACKOFF.initial()).await;
            }
        }
    }
}

impl<H> ServerState<H> {
    fn log_refused_connection(&self, reason: &str) {
        if self.refusal_log_limit.allows(self.clock.monotonic()) {
            warn!(why = %reason, "refused a connection to the port for brokers");
        }
    }
}

async fn serve<H: PeerHandler>(
    connection: Box<dyn Connection>,
    handshake_permit: OwnedSemaphorePermit,
    shared: Arc<ServerState<H>>,
) {
    let peer = connection.peer_address();
    let address = peer.as_ref().map_or_else(ToString::to_string, ToString::to_string);
    let connect_max = shared.me.limits.connect_max;
    let admitted = timeout(connect_max, accept_handshake(connection, &shared)).await;
    let AuthenticatedConnection { connection, caller } =
        match admitted.unwrap_or(Err(HandshakeError::Timeout(connect_max))) {
            Ok(Some(admitted)) => admitted,
            Ok(None) | Err(HandshakeError::Probe) => return,
            Err(reason) => {
                if let (Ok(peer), false) = (peer, matches!(reason, HandshakeError::NotReady)) {
                    shared.handler.audit_refusal(peer, &reason.to_string());
                }
                return shared.log_refused_connection(&format!("{address}: {reason}"));
            }
        };
    drop(handshake_permit);
    let from = caller.id;
    debug!(from, %address, "a broker connected");
    let reason = Box::pin(serving::serve(connection, caller, &address, shared)).await;
    info!(from, %address, why = %reason, "a broker's connection ended");
}

struct AuthenticatedConnection {
    connection: Box<dyn Connection>,
    caller: Caller,
}

/// Runs the server's side of the handshake. Returns `None` if the connection was passed to the port's second server.
async fn accept_handshake<H: PeerHandler>(
    mut connection: Box<dyn Connection>,
    shared: &ServerState<H>,
) -> Result<Option<AuthenticatedConnection>, HandshakeError> {
    let hello = read_hello(&mut *connection).await?;
    if let Some(port) = &shared.port
        && addressed_broker(&hello).is_some_and(|to| to != shared.me.id)
    {
        let rewound: Box<dyn Connection> =
            Box::new(ReplayingConnection { read: Bytes::copy_from_slice(&hello), connection });
        return if port.forward(rewound) { Ok(None) } else { Err(HandshakeError::NotReady) };
    }
    let caller =
        authenticate(&mut *connection, hello, &shared.me, &*shared.entropy, PROTOCOL_VERSIONS).await?;
    Ok(Some(AuthenticatedConnection { connection, caller }))
}
