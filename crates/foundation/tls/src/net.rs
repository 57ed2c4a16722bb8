//! A `Net` that uses TLS for both incoming and outgoing connections.

use std::{io, sync::Arc};

use arc_swap::ArcSwap;
use async_trait::async_trait;
use klamm_env::{Connection, Listener, Net};

use crate::{Acceptor, BadPem, ClientAuth, Connector, Identity};

/// A `Net` that wraps all its connections in TLS.
pub struct SecuredNet {
    inner: Arc<dyn Net>,
    acceptor: Arc<Acceptor>,
    connector: ArcSwap<Connector>,
}

impl SecuredNet {
    /// Wraps `inner`, with `acceptor` for incoming connections and `connector` for outgoing ones.
    pub fn new(inner: Arc<dyn Net>, acceptor: Arc<Acceptor>, connector: Connector) -> Self {
        Self { inner, acceptor, connector: ArcSwap::from_pointee(connector) }
    }

    /// Replaces the server certificate and the connector for new connections.
    ///
    /// # Errors
    /// The same as for [`Acceptor::replace`]. The previous certificate and connector then stay in use.
    pub fn replace(&self, identity: Identity<'_>, connector: Connector) -> Result<(), BadPem> {
        self.acceptor.replace(identity, ClientAuth::Disabled)?;
        self.connector.store(Arc::new(connector));
        Ok(())
    }
}

#[async_trait]
impl Net for SecuredNet {
    async fn listen(&self, address: &str) -> io::Result<Box<dyn Listener>> {
        Ok(Arc::clone(&self.acceptor).secure(self.inner.listen(address).await?))
    }

    async fn connect(&self, address: &str) -> io::Result<Box<dyn Connection>> {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let connection = self.inner.connect(address).await?;
        self.connector.load_full().secure(connection, host.trim_matches(['[', ']'])).await
    }
}
