//! SQL over PostgreSQL's wire protocol, for psql, JDBC, pandas and similar clients. The message types come from `pgwire`.
//!
//! Contract: users log in with the same passwords and tokens as on the Kafka listeners, and the same ACLs apply. Rows are streamed as they
//! are produced. A connection uses a bounded amount of memory, and is closed when its login expires. A statement stops when the client
//! disconnects or cancels it.
//!
//! Code map: `wire` reads and writes messages, `framing` validates them, and `login` authenticates a client. `conversation` handles the
//! client's messages. `local` recognizes the statements that concern only the connection, and `cursor` sends rows. `types` maps types;
//! `encode`, `decode` and `numeric` convert values. `copy` and `upload` implement `COPY`. `catalog` provides PostgreSQL's system tables,
//! and `reflection` replaces asyncpg's query for types. `settings` lists the fixed settings of a connection, and
//! `access_mode` tracks whether it may write.

mod access_mode;
mod catalog;
mod conversation;
mod copy;
mod cursor;
mod decode;
mod encode;
mod framing;
mod local;
mod login;
mod numeric;
mod reflection;
mod settings;
mod types;
mod upload;
mod wire;

use std::{
    collections::BTreeMap,
    io,
    net::SocketAddr,
    sync::{Arc, Weak},
    time::Duration,
};

use klamm_broker::Broker;
use klamm_env::{Connection, Env, Listener};
use klamm_net::serve_connections;
use klamm_sql::{Caller, Database};
use klamm_tls::Acceptor;
use parking_lot::Mutex;
use tokio::{sync::Notify, task::JoinHandle, time::timeout};

use self::{catalog::PostgresDialect, conversation::QueryHandler, wire::user_error};

/// The maximum number of concurrent connections. Further clients wait to be accepted.
const CONNECTIONS_MAX: usize = 500;
/// A client that takes longer than this to log in is disconnected.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);

/// A running server for PostgreSQL's wire protocol. Dropping it stops the server.
pub struct Postgres {
    task: JoinHandle<()>,
    address: SocketAddr,
}

struct Server {
    broker: Arc<Broker>,
    database: Arc<Database>,
    tls: Option<Arc<Acceptor>>,
    env: Env,
    dialect: Arc<PostgresDialect>,
    /// The cancellation signal of each connection, keyed by the process id and secret that a CancelRequest must present.
    cancel_signals: Mutex<BTreeMap<(i32, i32), Weak<Notify>>>,
}

impl Postgres {
    /// Starts serving `database` on `listener`. If `tls` is set, clients must use TLS.
    ///
    /// # Errors
    /// Fails if the listener has no local address.
    pub fn start(
        listener: Box<dyn Listener>,
        broker: Arc<Broker>,
        database: Arc<Database>,
        tls: Option<Arc<Acceptor>>,
        env: Env,
    ) -> io::Result<Self> {
        let address = listener.local_address()?;
        let server = Arc::new(Server {
            broker,
            database,
            tls,
            env,
            dialect: Arc::default(),
            cancel_signals: Mutex::default(),
        });
        let serve = move |connection, peer| Arc::clone(&server).serve_connection(connection, peer);
        let on_accept_error =
            |error| tracing::warn!(%error, "cannot accept PostgreSQL connections; trying again");
        Ok(Self {
            task: tokio::spawn(serve_connections(listener, CONNECTIONS_MAX, serve, on_accept_error)),
            address,
        })
    }

    /// Returns the address that the server listens on.
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Server {
    async fn serve_connection(self: Arc<Self>, connection: Box<dyn Connection>, peer: SocketAddr) {
        let cancel = Arc::default();
        let served = async {
            let admitted = timeout(LOGIN_TIMEOUT, self.handshake_and_authenticate(connection, peer, &cancel))
                .await
                .map_err(io::Error::from)?;
            let Some((mut wire, identity, mode)) = admitted? else { return Ok(()) };
            let caller = Caller { principal: Some(identity.principal.to_text()), from: peer.ip() };
            let session = self.database.session(caller, Some(self.dialect.clone()));
            let expired = tokio::select! { biased;
                expired = identity.expired() => expired,
                ended = QueryHandler::new(session, mode).run(&mut wire, &cancel) => return ended,
            };
            wire.output.send_error("FATAL", user_error("28000", expired.to_string())).await
        };
        if let Err(error) = served.await {
            tracing::debug!(%error, %peer, "a PostgreSQL connection closed with an error");
        }
    }
}
