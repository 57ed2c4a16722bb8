//! The connection pools for a PostgreSQL server. Invariant: a connection on which a call failed is never reused.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
};

use deadpool::managed::{Object, Pool, PoolError, Status};
use klamm_store_remote::{CALLS_PER_REGROWTH, Failure, RoundRobinPool, connect_with_retry, with_deadline};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio_postgres::{Error, Row};

use crate::{
    address::Address,
    connector::Connector,
    failure::failure,
    session::{Arguments, Session},
};

/// The connections to one server, shared by all shards. Appends have dedicated connections, on which they are pipelined and never queue
/// behind large blobs.
pub(crate) struct ServerConnections {
    pool: Pool<Connector>,
    appends: RoundRobinPool<Arc<Session>>,
    /// One for each connection that the pool may have. While the server has none to spare, callers wait here for an open one.
    turns: Semaphore,
    withheld_turns: AtomicUsize,
    is_crowded: AtomicBool,
    calls: AtomicUsize,
    pub(crate) schema: String,
    pub(crate) display_url: String,
}

/// A connection of the pool, with the caller's turn.
pub(crate) struct Lease<'a> {
    pub(crate) session: Object<Connector>,
    _turn: SemaphorePermit<'a>,
}

impl ServerConnections {
    pub(crate) fn new(address: Address) -> Self {
        let (schema, display_url, connections) =
            (address.schema.clone(), address.display_url.clone(), address.connections);
        let for_appends = connections / 2;
        let pool = Pool::<Connector>::builder(Connector::new(address)).max_size(connections - for_appends);
        // Klamm applies its own deadlines, so the pool has no timeouts and needs no runtime.
        let pool = pool.build().expect("a pool without time limits");
        let (appends, turns) = (RoundRobinPool::new(for_appends), Semaphore::new(connections - for_appends));
        Self {
            pool,
            appends,
            turns,
            withheld_turns: AtomicUsize::new(0),
            is_crowded: AtomicBool::new(false),
            calls: AtomicUsize::new(0),
            schema,
            display_url,
        }
    }

    /// Makes one attempt to get a connection from the pool.
    pub(crate) async fn connect(&self) -> Result<Object<Connector>, Failure> {
        match with_deadline(0, self.pool.get()).await {
            Some(Ok(client)) => Ok(client),
            Some(Err(PoolError::Backend(failure))) => {
                // The next attempt then finds an open connection, or room for one.
                if self.pool.manager().take_crowded() {
                    self.appends.shrink(self.pool.status().size);
                    self.is_crowded.store(true, Relaxed);
                }
                Err(failure)
            }
            Some(Err(error)) => {
                Err(Failure { text: format!("{}: {error:?}", self.display_url), refused: false })
            }
            None => Err(self.timeout_error()),
        }
    }

    /// Gets a connection from the pool, retrying while the server is unreachable.
    pub(crate) async fn client(&self) -> Result<Lease<'_>, Failure> {
        if self.calls.fetch_add(1, Relaxed).is_multiple_of(CALLS_PER_REGROWTH) {
            self.is_crowded.store(false, Relaxed);
            self.turns.add_permits(self.withheld_turns.swap(0, Relaxed));
        }
        connect_with_retry(|| self.timeout_error(), || self.lease()).await
    }

    /// Waits for a turn, and makes one attempt to get a connection.
    pub(crate) async fn lease(&self) -> Result<Lease<'_>, Failure> {
        let turn = self.turns.acquire().await.expect("it is never closed");
        match self.connect().await {
            Ok(session) => Ok(Lease { session, _turn: turn }),
            Err(failure) => {
                self.withhold_if_crowded(turn);
                Err(failure)
            }
        }
    }

    /// Keeps a turn for which the server has no connection. One always stays.
    fn withhold_if_crowded(&self, turn: SemaphorePermit<'_>) {
        let Status { max_size, size, .. } = self.pool.status();
        let one_more = |withheld| (withheld + size.max(1) < max_size).then_some(withheld + 1);
        if self.is_crowded.load(Relaxed) && self.withheld_turns.try_update(Relaxed, Relaxed, one_more).is_ok()
        {
            turn.forget();
        }
    }

    /// Runs a statement on a pooled connection. `bytes` is the size of the transfer, and extends the deadline.
    pub(crate) async fn query(
        &self,
        bytes: u64,
        sql: &str,
        arguments: &Arguments<'_>,
    ) -> Result<Vec<Row>, Failure> {
        let client = self.client().await?;
        let rows = with_deadline(bytes, Box::pin(client.session.query(sql, arguments))).await;
        self.finish_call(client, rows)
    }

    /// Like `query`, but on one of the connections for appends.
    pub(crate) async fn query_on_append_connection(
        &self,
        bytes: u64,
        sql: &str,
        arguments: &Arguments<'_>,
    ) -> Result<Vec<Row>, Failure> {
        let line = loop {
            let connect = || async { Ok(Arc::new(Object::take(self.connect().await?))) };
            let line = self.appends.next(|| self.timeout_error(), connect).await?;
            if !line.connection.is_closed() {
                break line;
            }
            // After a server restart, all connections are closed. Discard them here, so that they don't use up the caller's attempts.
            line.mark_broken();
        };
        let rows = with_deadline(bytes, Box::pin(line.connection.query(sql, arguments))).await;
        self.call_result(rows).inspect_err(|_| line.mark_broken())
    }

    /// Converts the result of a call, which is None after a timeout. The connection goes back to the pool only if the call succeeded.
    pub(crate) fn finish_call<T>(
        &self,
        client: Lease<'_>,
        response: Option<Result<T, Error>>,
    ) -> Result<T, Failure> {
        self.call_result(response).inspect_err(|_| {
            // The statement may still be running on this connection, so remove it from the pool.
            drop(Object::take(client.session));
        })
    }

    fn call_result<T>(&self, response: Option<Result<T, Error>>) -> Result<T, Failure> {
        response.ok_or_else(|| self.timeout_error())?.map_err(|error| failure(&self.display_url, &error))
    }

    fn timeout_error(&self) -> Failure {
        let text = format!(
            "{}: no response in time; check the server's load, its synchronous standbys and the network",
            self.display_url
        );
        Failure { text, refused: false }
    }
}
