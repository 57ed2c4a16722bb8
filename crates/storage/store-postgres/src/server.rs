//! The connections. Invariant: a connection on which a call failed is not used again.

use std::sync::Arc;

use deadpool::managed::{Object, Pool, PoolError};
use klamm_store_remote::{Failure, Lines, connected, within};
use tokio_postgres::{Error, Row};

use crate::{
    address::Address,
    connector::Connector,
    failure::failure,
    session::{Arguments, Session},
};

/// A few connections to one server, which all shards share. Appends have their own: they follow each other without waiting for
/// answers, and never wait behind large values.
pub(crate) struct Server {
    pool: Pool<Connector>,
    appends: Lines<Arc<Session>>,
    pub(crate) schema: String,
    place: String,
}

impl Server {
    pub(crate) fn new(address: Address) -> Self {
        let (schema, place, connections) =
            (address.schema.clone(), address.place.clone(), address.connections);
        let for_appends = connections / 2;
        let pool = Pool::<Connector>::builder(Connector::new(address)).max_size(connections - for_appends);
        // Deadlines are ours, so the pool needs no runtime for its own.
        let pool = pool.build().expect("a pool without time limits");
        Self { pool, appends: Lines::new(for_appends), schema, place }
    }

    /// A connection, or why there is none now.
    pub(crate) async fn connect(&self) -> Result<Object<Connector>, Failure> {
        match within(0, self.pool.get()).await {
            Some(Ok(client)) => Ok(client),
            Some(Err(PoolError::Backend(failure))) => Err(failure),
            Some(Err(error)) => Err(Failure { text: format!("{}: {error:?}", self.place), refused: false }),
            None => Err(self.late()),
        }
    }

    /// A connection, when there is one.
    pub(crate) async fn client(&self) -> Result<Object<Connector>, Failure> {
        connected(|| self.late(), || self.connect()).await
    }

    /// Runs a statement that moves so many bytes.
    pub(crate) async fn query(
        &self,
        bytes: u64,
        sql: &str,
        arguments: &Arguments<'_>,
    ) -> Result<Vec<Row>, Failure> {
        let client = self.client().await?;
        let rows = within(bytes, Box::pin(client.query(sql, arguments))).await;
        self.done(client, rows)
    }

    /// The same on a connection for appends.
    pub(crate) async fn append(
        &self,
        bytes: u64,
        sql: &str,
        arguments: &Arguments<'_>,
    ) -> Result<Vec<Row>, Failure> {
        let line = loop {
            let connect = || async { Ok(Arc::new(Object::take(self.connect().await?))) };
            let line = self.appends.next(|| self.late(), connect).await?;
            if !line.connection.is_closed() {
                break line;
            }
            // After a restart all are closed. Finding that out must not use up the caller's tries.
            line.give_up();
        };
        let rows = within(bytes, Box::pin(line.connection.query(sql, arguments))).await;
        self.told(rows).inspect_err(|_| line.give_up())
    }

    /// Takes a connection back after a call, and tells what came of the call.
    pub(crate) fn done<T>(
        &self,
        client: Object<Connector>,
        answer: Option<Result<T, Error>>,
    ) -> Result<T, Failure> {
        self.told(answer).inspect_err(|_| {
            // What was asked may still be under way on it.
            drop(Object::take(client));
        })
    }

    fn told<T>(&self, answer: Option<Result<T, Error>>) -> Result<T, Failure> {
        answer.ok_or_else(|| self.late())?.map_err(|error| failure(&self.place, &error))
    }

    fn late(&self) -> Failure {
        let text = format!(
            "{}: no response in time; check the server's load, its synchronous standbys and the network",
            self.place
        );
        Failure { text, refused: false }
    }
}
