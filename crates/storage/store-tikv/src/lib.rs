//! The TiKV carrier, which stores journal entries and blobs through TiKV's raw key-value API.
//!
//! Contract: `compare_and_swap` writes an entry only if its key is absent. TiKV responds once a majority of the region's replicas has the
//! entry in its log, and the leader serves reads, so an entry that was read back is durable. All other changes to such keys also use the
//! atomic mode, as TiKV requires. Any number of brokers may use one prefix; the rules of `docs/adr/0002` alone resolve their conflicts.
//!
//! Transactions are not used. They would need two round trips for an append, and garbage collection of old key versions. Nothing here needs
//! their advantage, which is an atomic update of several keys.
//!
//! Code map: `address` parses the URL; `server` makes the calls; `keys` defines the key layout; `parts` splits values that are too large
//! for one key; `driver` implements the journal, and `blobs` the blob store.

mod address;
mod blobs;
mod driver;
mod keys;
mod parts;
mod server;

use std::sync::Arc;

use async_trait::async_trait;
use klamm_env::OsClock;
use klamm_model::ShardId;
use klamm_store::{Backend, Blobs, ConnectError, Driver};

use crate::{address::ConnectionSettings, blobs::TikvBlobs, driver::TikvDriver, server::ClusterClient};

/// Creates the backend for a URL such as `tikv://pd1:2379,pd2:2379/prefix`, which lists the PD addresses. For TLS, append
/// `?ca=FILE&cert=FILE&key=FILE`. The backend connects on its first use.
pub fn open(url: &str) -> Result<Arc<dyn Backend>, ConnectError> {
    let server = Arc::new(ClusterClient::new(ConnectionSettings::parse(url)?));
    Ok(Arc::new(TikvBackend(TikvBlobs { server, clock: Arc::new(OsClock::new()) })))
}

struct TikvBackend(TikvBlobs);

#[async_trait]
impl Backend for TikvBackend {
    async fn check(&self) -> Result<(), ConnectError> {
        self.0.server.check().await?;
        Ok(self.0.delete_abandoned().await?)
    }

    fn driver(&self, shard: ShardId) -> Arc<dyn Driver> {
        Arc::new(TikvDriver::new(Arc::clone(&self.0.server), shard))
    }

    fn blobs(&self) -> Arc<dyn Blobs> {
        Arc::new(self.0.clone())
    }
}
