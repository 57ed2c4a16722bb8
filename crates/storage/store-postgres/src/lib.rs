//! The PostgreSQL backend, which stores journal entries and blobs as rows of two tables.
//!
//! Contract: PostgreSQL 15 or later. `INSERT … ON CONFLICT DO NOTHING` puts an entry if its key is free, in a transaction of its own. A row
//! can be visible before a synchronous standby has it, so only a commit that wrote proves durability. Any number of brokers may use one
//! schema; only the rules of `docs/adr/0002` arbitrate between them.
//!
//! Code map: `address`, `parameters` and `tls` read the URL; `connector` opens connections; `server` pools them; `session` runs statements,
//! directly or through a pooler; `tables` creates the tables.

mod address;
mod blobs;
mod connector;
mod driver;
mod failure;
mod parameters;
mod server;
mod session;
mod tables;
mod tls;

use std::sync::Arc;

use async_trait::async_trait;
use klamm_model::ShardId;
use klamm_store::{Backend, Blobs, ConnectError, Driver};

use crate::{address::Address, blobs::PostgresBlobs, driver::PostgresDriver, server::ServerConnections};

/// Opens the store at a URL such as `postgres://user:password@host:port/database?schema=klamm&connections=16`, which may have the options
/// of PostgreSQL's own clients. The store connects when it is first used.
pub fn open(url: &str) -> Result<Arc<dyn Backend>, ConnectError> {
    Ok(Arc::new(PostgresBackend(Arc::new(ServerConnections::new(Address::parse(url)?)))))
}

struct PostgresBackend(Arc<ServerConnections>);

#[async_trait]
impl Backend for PostgresBackend {
    async fn check(&self) -> Result<(), ConnectError> {
        Ok(tables::create(&self.0).await?)
    }

    fn driver(&self, shard: ShardId) -> Arc<dyn Driver> {
        Arc::new(PostgresDriver::new(Arc::clone(&self.0), shard))
    }

    fn blobs(&self) -> Arc<dyn Blobs> {
        Arc::new(PostgresBlobs(Arc::clone(&self.0)))
    }
}
