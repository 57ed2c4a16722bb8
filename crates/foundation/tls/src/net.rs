//! A network whose connections are inside TLS, at both ends.

use std::{io, sync::Arc};

use arc_swap::ArcSwap;
use async_trait::async_trait;
use klamm_env::{Connection, Listener, Net};

use crate::{Acceptor, BadPem, Clients, Connector, Identity};

/// A network whose connections are inside TLS.
pub struct SecuredNet {
    inner: Arc<dyn Net>,
    acceptor: Arc<Acceptor>,
    connector: ArcSwap<Connector>,
}

impl SecuredNet {
    /// The same network, with TLS.
    pub fn new(inner: Arc<dyn Net>, acceptor: Arc<Acceptor>, connector: Connector) -> Self {
        Self { inner, acceptor, connector: ArcSwap::from_pointee(connector) }
    }

    /// Has new connections use another certificate and another connector.
    ///
    /// # Errors
    /// As [`Acceptor::replace`]; then everything stays as it was.
    pub fn replace(&self, identity: Identity<'_>, connector: Connector) -> Result<(), BadPem> {
        self.acceptor.replace(identity, Clients::Anyone)?;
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
