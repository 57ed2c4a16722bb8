//! A process that is only a seed (`cluster.seed.only`): it stores no records and serves no clients.

use std::net::SocketAddr;

use klamm_env::Env;

use crate::{Config, StartError, StoreError, between_brokers, stores};

/// Tells the brokers of a cluster on local disks of each other, in the place of a dedicated controller of Kafka's.
pub struct Seed(stores::Seed);

impl Seed {
    /// Listens on `peer.listen`, and remembers the brokers in the data directory.
    ///
    /// # Errors
    /// If the address or the directory can't be had, or the cluster would be open to strangers.
    pub async fn start(config: &Config, env: &Env) -> Result<Self, StartError> {
        let address = stores::seed_address(config).map_err(StoreError::from)?;
        let env = between_brokers(env, config).await?;
        let listener = env.net.listen(&address).await.map_err(|error| {
            StoreError::Refused(format!("can't listen for the brokers of the cluster on {address}: {error}"))
        })?;
        let seed = stores::Seed::start(&env, &config.data, listener, &config.cluster_secret).await;
        let refused = |error| StoreError::Refused(format!("the seed in {}: {error}", config.data.display()));
        Ok(Self(seed.map_err(refused)?))
    }

    /// Where brokers reach it.
    pub fn address(&self) -> SocketAddr {
        self.0.address()
    }

    /// Closes its port.
    pub async fn stop(self) {
        self.0.stop().await;
    }
}
