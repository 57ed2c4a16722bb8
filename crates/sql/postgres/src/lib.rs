//! SQL by PostgreSQL's wire protocol, for psql, JDBC, pandas and the like. `pgwire` has the messages.
//!
//! Contract: users log in with the passwords and tokens of the Kafka listeners, and the same access control lists hold. Rows are sent as they
//! come. A connection holds a bounded amount of memory, and its statement ends when the client goes or cancels it. It ends with its login.
//!
//! Code map: `wire` reads and writes messages, `framing` checks them, and `login` lets a client in. `conversation` answers its messages. `local` has the statements that
//! concern only the connection, and `cursor` sends rows. `types` maps types; `encode`, `decode` and `numeric` convert values. `copy` and `upload`
//! are `COPY`. `catalog` has PostgreSQL's system tables, and `reflection` the queries by which drivers inspect them.
//! `settings` has the fixed settings of a connection.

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
use klamm_net::serve_each;
use klamm_sql::{Caller, Database};
use klamm_tls::Acceptor;
use parking_lot::Mutex;
use tokio::{sync::Notify, task::JoinHandle, time::timeout};

use self::{catalog::Catalog, conversation::Conversation, wire::refusal};

/// Connections beyond this number wait.
const CONNECTIONS_MAX: usize = 500;
/// A client that takes longer to log in is closed.
const LOGIN_MAX: Duration = Duration::from_secs(10);

/// The server. Dropping this ends it.
pub struct Postgres {
    task: JoinHandle<()>,
    address: SocketAddr,
}

struct Server {
    broker: Arc<Broker>,
    database: Arc<Database>,
    tls: Option<Arc<Acceptor>>,
    env: Env,
    catalog: Arc<Catalog>,
    /// Cancels the statement of the connection with this id and secret.
    cancels: Mutex<BTreeMap<(i32, i32), Weak<Notify>>>,
}

impl Postgres {
    /// Serves a database. With `tls`, clients must use it.
    ///
    /// # Errors
    /// If the listener has no address.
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
            catalog: Arc::default(),
            cancels: Mutex::default(),
        });
        let answer = move |connection, peer| Arc::clone(&server).answer(connection, peer);
        let failed = |error| tracing::warn!(%error, "cannot accept PostgreSQL connections; trying again");
        Ok(Self { task: tokio::spawn(serve_each(listener, CONNECTIONS_MAX, answer, failed)), address })
    }

    /// Where it listens.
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
    async fn answer(self: Arc<Self>, connection: Box<dyn Connection>, peer: SocketAddr) {
        let cancel = Arc::default();
        let served = async {
            let admitted =
                timeout(LOGIN_MAX, self.admit(connection, peer, &cancel)).await.map_err(io::Error::from)?;
            let Some((mut wire, identity)) = admitted? else { return Ok(()) };
            let caller = Caller { principal: Some(identity.principal.to_text()), from: peer.ip() };
            let session = self.database.session(caller, Some(self.catalog.clone()));
            let expired = tokio::select! { biased;
                expired = identity.expired() => expired,
                ended = Conversation::new(session).run(&mut wire, &cancel) => return ended,
            };
            wire.output.fail("FATAL", refusal("28000", expired.to_string())).await
        };
        if let Err(error) = served.await {
            tracing::debug!(%error, %peer, "a PostgreSQL connection broke off");
        }
    }
}
