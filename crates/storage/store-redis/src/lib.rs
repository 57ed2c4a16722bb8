//! The Redis backend: a shard's journal entries are the fields of one hash, and blobs are strings.
//!
//! Contract: Redis 7 or later, or Valkey. `HSETNX` puts an entry if its key is free. The server runs commands one at a time, and responds
//! to a whole round of them after one sync. A restarted server also shows what it wrote but did not sync, and replicas lag, so only a write
//! proves durability. Any number of brokers may use one prefix; only the rules of `docs/adr/0002` arbitrate between them.
//!
//! ```text
//! <prefix>:{<shard>}:entries      hash: "<key-epoch>/<slot>" -> journal entry
//! <prefix>:{<shard>}:heads        hash: "<slot>" -> head marker
//! <prefix>:{<folder>}:<name>      string: a blob; the folder is the first path component of its name
//! <prefix>:{<folder>}             sorted set: "<name> <size>" of each blob
//! ```
//! The braces are hash tags, which select the node of a Redis cluster. Each command stays within one node.
//!
//! Code map: `address` reads the URL; `master` finds the server that takes writes; `server` manages the connections and makes the calls; `safety` has the checks that each connection
//! runs before its first use; `memory` handles a full server.

mod address;
mod blobs;
mod driver;
mod master;
mod memory;
mod safety;
mod server;

use std::sync::Arc;

use async_trait::async_trait;
use klamm_model::ShardId;
use klamm_store::{Backend, Blobs, ConnectError, Driver};

use crate::{address::ConnectionSettings, blobs::RedisBlobs, driver::RedisDriver, server::Server};

/// Opens the store at a URL such as `redis://user:password@host:port/db?prefix=klamm`, or `rediss://` for TLS. With `relaxed=true`, a
/// server that may lose acknowledged records in a crash is accepted too. A write succeeds only when the replicas have it.
/// The store connects when it is first used.
pub fn open(url: &str) -> Result<Arc<dyn Backend>, ConnectError> {
    Ok(Arc::new(RedisBackend(Arc::new(Server::new(ConnectionSettings::parse(url)?)))))
}

struct RedisBackend(Arc<Server>);

#[async_trait]
impl Backend for RedisBackend {
    async fn check(&self) -> Result<(), ConnectError> {
        Ok(self.0.check().await?)
    }

    fn driver(&self, shard: ShardId) -> Arc<dyn Driver> {
        Arc::new(RedisDriver::new(Arc::clone(&self.0), shard))
    }

    fn blobs(&self) -> Arc<dyn Blobs> {
        Arc::new(RedisBlobs(Arc::clone(&self.0)))
    }
}
