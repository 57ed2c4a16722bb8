//! The TiKV carrier: journal entries and named values as keys of TiKV's raw interface.
//!
//! Contract: `compare_and_swap` puts an entry if its key is free. TiKV answers when most copies of the region have the entry in
//! their logs, and its leader serves reads, so an entry that was read back is durable. All other changes of such keys are made in
//! the atomic mode, too, as TiKV demands. Any number of brokers may use one prefix; what they do to each other is settled by the
//! rules of `docs/adr/0002` alone.
//!
//! Why not transactions: they would need two round trips for an append, and somebody who deletes old versions of keys. What they
//! could do better, several keys at once, nothing here needs.
//!
//! Code map: `address` reads the URL; `server` makes the calls; `keys` names the keys; `parts` keeps what is too large for one;
//! `driver` is the journal, `blobs` the named values.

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

use crate::{address::Address, blobs::TikvBlobs, driver::TikvDriver, server::Server};

/// The store that a URL names: `tikv://pd1:2379,pd2:2379/prefix`, with the addresses of PD, and for TLS
/// `?ca=FILE&cert=FILE&key=FILE`. Connects when it is first used.
pub fn open(url: &str) -> Result<Arc<dyn Backend>, ConnectError> {
    let server = Arc::new(Server::new(Address::parse(url)?));
    Ok(Arc::new(Tikv(TikvBlobs { server, clock: Arc::new(OsClock::new()) })))
}

struct Tikv(TikvBlobs);

#[async_trait]
impl Backend for Tikv {
    async fn check(&self) -> Result<(), ConnectError> {
        self.0.server.check().await?;
        Ok(self.0.sweep().await?)
    }

    fn driver(&self, shard: ShardId) -> Arc<dyn Driver> {
        Arc::new(TikvDriver::new(Arc::clone(&self.0.server), shard))
    }

    fn blobs(&self) -> Arc<dyn Blobs> {
        Arc::new(self.0.clone())
    }
}
