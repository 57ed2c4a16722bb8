//! A broker's end of TLS.

use std::{io, net::SocketAddr, sync::Arc};

use arc_swap::ArcSwap;
use async_trait::async_trait;
use klamm_env::{Connection, Listener};
use rustls::{ServerConfig, server::WebPkiClientVerifier};
use tokio_rustls::TlsAcceptor;

use crate::{BadPem, connection::Secured, pem};

/// A certificate with those that vouch for it, and its key; both PEM.
#[derive(Clone, Copy)]
pub struct Identity<'a> {
    /// The certificates, one's own first.
    pub certificates: &'a [u8],
    /// The key.
    pub key: &'a [u8],
}

/// What is asked of clients.
#[derive(Clone, Copy)]
pub enum Clients<'a> {
    /// No certificate.
    Anyone,
    /// A certificate that one of these vouches for, or none.
    MayHave(&'a [u8]),
    /// A certificate that one of these vouches for.
    MustHave(&'a [u8]),
}

/// Makes TLS connections of those that come in.
pub struct Acceptor {
    config: ArcSwap<ServerConfig>,
}

impl Acceptor {
    /// An acceptor.
    ///
    /// # Errors
    /// If the text has no certificate or key, or they don't belong together.
    pub fn new(identity: Identity<'_>, clients: Clients<'_>) -> Result<Self, BadPem> {
        Ok(Self { config: ArcSwap::new(config(identity, clients)?) })
    }

    /// Has new connections get another certificate. Open ones go on as they are.
    ///
    /// # Errors
    /// As [`Self::new`]; then everything stays as it was.
    pub fn replace(&self, identity: Identity<'_>, clients: Clients<'_>) -> Result<(), BadPem> {
        self.config.store(config(identity, clients)?);
        Ok(())
    }

    /// The connection inside TLS. The handshake happens when it is first used. `protocol` is what ALPN agrees on (RFC 7301).
    ///
    /// # Errors
    /// If the other end is gone already.
    pub fn accept(
        &self,
        inner: Box<dyn Connection>,
        protocol: Option<&str>,
    ) -> io::Result<Box<dyn Connection>> {
        let (local, peer) = (inner.local_address()?, inner.peer_address()?);
        let mut config = self.config.load_full();
        if let Some(protocol) = protocol {
            Arc::make_mut(&mut config).alpn_protocols = vec![protocol.into()];
        }
        let accept = TlsAcceptor::from(config).accept(inner);
        Ok(Box::new(Secured::accepting(accept, local, peer)))
    }

    /// A listener whose connections are inside TLS.
    pub fn secure(self: Arc<Self>, listener: Box<dyn Listener>) -> Box<dyn Listener> {
        Box::new(SecureListener { acceptor: self, listener, protocol: None })
    }

    /// The same for HTTP/2, whose clients refuse a server that does not agree on it.
    pub fn secure_http2(self: Arc<Self>, listener: Box<dyn Listener>) -> Box<dyn Listener> {
        Box::new(SecureListener { acceptor: self, listener, protocol: Some("h2") })
    }
}

fn config(identity: Identity<'_>, clients: Clients<'_>) -> Result<Arc<ServerConfig>, BadPem> {
    let builder = ServerConfig::builder_with_provider(pem::provider());
    let builder = builder.with_safe_default_protocol_versions().map_err(BadPem::unfit)?;
    let verifier = |roots| {
        let roots = Arc::new(pem::roots(roots)?);
        Ok(WebPkiClientVerifier::builder_with_provider(roots, pem::provider()))
    };
    let builder = match clients {
        Clients::Anyone => builder.with_no_client_auth(),
        Clients::MayHave(roots) => {
            let verifier = verifier(roots)?.allow_unauthenticated().build().map_err(BadPem::unfit)?;
            builder.with_client_cert_verifier(verifier)
        }
        Clients::MustHave(roots) => {
            builder.with_client_cert_verifier(verifier(roots)?.build().map_err(BadPem::unfit)?)
        }
    };
    let (certificates, key) = (pem::certificates(identity.certificates)?, pem::key(identity.key)?);
    builder.with_single_cert(certificates, key).map(Arc::new).map_err(BadPem::unfit)
}

struct SecureListener {
    acceptor: Arc<Acceptor>,
    listener: Box<dyn Listener>,
    protocol: Option<&'static str>,
}

#[async_trait]
impl Listener for SecureListener {
    async fn accept(&self) -> io::Result<Box<dyn Connection>> {
        loop {
            if let Ok(secured) = self.acceptor.accept(self.listener.accept().await?, self.protocol) {
                return Ok(secured);
            }
        }
    }

    fn local_address(&self) -> io::Result<SocketAddr> {
        self.listener.local_address()
    }
}
