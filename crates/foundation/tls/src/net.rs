//! A `Net` that uses TLS for both incoming and outgoing connections.

use std::{io, sync::Arc};

use arc_swap::ArcSwap;
use async_trait::async_trait;
use klamm_env::{Connection, Listener, Net};

use crate::{Acceptor, Connector};

/// A `Net` that wraps its connections in TLS.
pub struct SecuredNet {
    inner: Arc<dyn Net>,
    /// `None` in a process that only connects.
    acceptor: Option<Arc<Acceptor>>,
    connector: ArcSwap<Connector>,
    /// Whether a server that fails the handshake is connected to again, in plain text.
    is_optional: bool,
}

impl SecuredNet {
    /// Wraps `inner`, with `acceptor` for incoming connections and `connector` for outgoing ones. If TLS is optional for the former, it is
    /// for the latter too.
    pub fn new(inner: Arc<dyn Net>, acceptor: Arc<Acceptor>, connector: Connector) -> Self {
        let is_optional = acceptor.is_optional();
        Self { acceptor: Some(acceptor), ..Self::outgoing(inner, connector, is_optional) }
    }

    /// Wraps `inner` for a process that has no certificate, and so can't listen.
    pub fn outgoing(inner: Arc<dyn Net>, connector: Connector, is_optional: bool) -> Self {
        Self { inner, acceptor: None, connector: ArcSwap::from_pointee(connector), is_optional }
    }

    /// Replaces the connector for new connections.
    pub fn replace_connector(&self, connector: Connector) {
        self.connector.store(Arc::new(connector));
    }
}

#[async_trait]
impl Net for SecuredNet {
    async fn listen(&self, address: &str) -> io::Result<Box<dyn Listener>> {
        let acceptor = self.acceptor.clone().ok_or(io::ErrorKind::Unsupported)?;
        Ok(acceptor.secure(self.inner.listen(address).await?))
    }

    async fn connect(&self, address: &str) -> io::Result<Box<dyn Connection>> {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let connection = self.inner.connect(address).await?;
        match self.connector.load_full().secure(connection, host.trim_matches(['[', ']'])).await {
            Err(_) if self.is_optional => self.inner.connect(address).await,
            Err(error)
                if matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset) =>
            {
                let message = format!(
                    "the TLS handshake was cut off ({error}); if that broker has no TLS yet, set peer.ssl=optional here"
                );
                Err(io::Error::new(error.kind(), message))
            }
            secured => secured,
        }
    }
}
