//! A process that is only a seed (`cluster.seed.only`): it stores no records and serves no clients.

use std::net::SocketAddr;

use klamm_env::Env;

use crate::{
    Config, StartError, StoreError,
    certificates::Certificates,
    listen_hint::{PEER_SETTING, with_listen_hint},
    stores,
};

/// A seed, through which the brokers of a cluster on local disks discover each other. It replaces a dedicated Kafka controller.
pub struct Seed(stores::Seed);

impl Seed {
    /// Starts listening on `peer.listen`. The seed stores the list of brokers in the data directory.
    ///
    /// # Errors
    /// If the address can't be bound, the directory can't be opened, or unauthenticated peers could join the cluster.
    pub async fn start(config: &Config, env: &Env) -> Result<Self, StartError> {
        let address = stores::seed_listen_address(config).map_err(StoreError::from)?;
        let env = Certificates::for_peers(env, config).await?.peer_env();
        let listener = env.net.listen(&address).await.map_err(|error| {
            let error = with_listen_hint(error, PEER_SETTING);
            StoreError::Refused(format!("can't listen for the brokers of the cluster on {address}: {error}"))
        })?;
        let seed = stores::Seed::start(&env, &config.data, listener, &config.cluster_secret).await;
        let refused = |error| StoreError::Refused(format!("the seed in {}: {error}", config.data.display()));
        Ok(Self(seed.map_err(refused)?))
    }

    /// Returns the address that the seed listens on.
    pub fn address(&self) -> SocketAddr {
        self.0.address()
    }

    /// Stops the seed and closes its port.
    pub async fn stop(self) {
        self.0.stop().await;
    }
}
