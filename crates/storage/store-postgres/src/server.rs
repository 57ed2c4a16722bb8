//! The connection pools for a PostgreSQL server. Invariant: a connection on which a call failed is never reused.

use std::sync::Arc;

use deadpool::managed::{Object, Pool, PoolError};
use klamm_store_remote::{Failure, RoundRobinPool, connect_with_retry, with_deadline};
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
    pub(crate) schema: String,
    pub(crate) display_url: String,
}

impl ServerConnections {
    pub(crate) fn new(address: Address) -> Self {
        let (schema, display_url, connections) =
            (address.schema.clone(), address.display_url.clone(), address.connections);
        let for_appends = connections / 2;
        let pool = Pool::<Connector>::builder(Connector::new(address)).max_size(connections - for_appends);
        // Klamm applies its own deadlines, so the pool has no timeouts and needs no runtime.
        let pool = pool.build().expect("a pool without time limits");
        Self { pool, appends: RoundRobinPool::new(for_appends), schema, display_url }
    }

    /// Makes one attempt to get a connection from the pool.
    pub(crate) async fn connect(&self) -> Result<Object<Connector>, Failure> {
        match with_deadline(0, self.pool.get()).await {
            Some(Ok(client)) => Ok(client),
            Some(Err(PoolError::Backend(failure))) => {
                // The next attempt then finds an open connection, or room for one.
                if self.pool.manager().take_crowded() {
                    self.appends.shrink(self.pool.status().size);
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
    pub(crate) async fn client(&self) -> Result<Object<Connector>, Failure> {
        connect_with_retry(|| self.timeout_error(), || self.connect()).await
    }

    /// Runs a statement on a pooled connection. `bytes` is the size of the transfer, and extends the deadline.
    pub(crate) async fn query(
        &self,
        bytes: u64,
        sql: &str,
        arguments: &Arguments<'_>,
    ) -> Result<Vec<Row>, Failure> {
        let client = self.client().await?;
        let rows = with_deadline(bytes, Box::pin(client.query(sql, arguments))).await;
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
        client: Object<Connector>,
        response: Option<Result<T, Error>>,
    ) -> Result<T, Failure> {
        self.call_result(response).inspect_err(|_| {
            // The statement may still be running on this connection, so remove it from the pool.
            drop(Object::take(client));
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
