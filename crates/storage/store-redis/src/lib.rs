//! The Redis carrier: a shard's journal entries are the fields of one hash, named values are strings.
//!
//! Contract: Redis 7 or later, or Valkey. `HSETNX` puts an entry if its key is free. The server runs one command after the other
//! and answers all of them after one sync. A restarted server also shows what it wrote but did not sync, and replicas lag, so only
//! a write proves durability. Any number of brokers may use one prefix; what they do to each other is settled by the rules of
//! `docs/adr/0002` alone.
//!
//! ```text
//! <prefix>:{<shard>}:entries      hash: "<key-epoch>/<slot>" -> journal entry
//! <prefix>:{<shard>}:heads        hash: "<slot>" -> head marker
//! <prefix>:{<folder>}:<name>      string: a named value; the folder is the first word of its name
//! <prefix>:{<folder>}             sorted set: "<name> <size>" of each value
//! ```
//! What stands in braces decides on the node of a cluster: all commands stay within one.
//!
//! Code map: `address` reads the URL; `server` keeps the connections and makes the calls; `safety` is what each connection asks
//! before its first use.

mod address;
mod blobs;
mod driver;
mod safety;
mod server;

use std::sync::Arc;

use async_trait::async_trait;
use klamm_model::ShardId;
use klamm_store::{Backend, Blobs, ConnectError, Driver};

use crate::{address::Address, blobs::RedisBlobs, driver::RedisDriver, server::Server};

/// The store that a URL names: `redis://user:password@host:port/db?prefix=klamm`, or `rediss://` for TLS. With `relaxed=true` a
/// server is taken, too, that may lose acknowledged records in a crash. With `replicas=N`, a write counts when so many replicas
/// have it. Connects when it is first used.
pub fn open(url: &str) -> Result<Arc<dyn Backend>, ConnectError> {
    Ok(Arc::new(Redis(Arc::new(Server::new(Address::parse(url)?)))))
}

struct Redis(Arc<Server>);

#[async_trait]
impl Backend for Redis {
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
