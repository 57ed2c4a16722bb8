//! A broker's end of TLS.

use std::{io, net::SocketAddr, sync::Arc};

use arc_swap::ArcSwap;
use async_trait::async_trait;
use klamm_env::{Connection, Listener};
use rustls::ServerConfig;
use tokio_rustls::TlsAcceptor;

use crate::{
    BadPem, CipherSuites, connection::Secured, pem, refusal::RefusalLog, trust_store::TrustStore,
    verifier::ClientVerifier,
};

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
    suites: CipherSuites,
    refusals: Arc<RefusalLog>,
}

impl Acceptor {
    /// An acceptor.
    ///
    /// # Errors
    /// If the text has no certificate or key, or they don't belong together.
    pub fn new(identity: Identity<'_>, clients: Clients<'_>) -> Result<Self, BadPem> {
        Self::with_suites(identity, clients, CipherSuites::default())
    }

    /// An acceptor that agrees only to these cipher suites, also after [`Self::replace`].
    ///
    /// # Errors
    /// As [`Self::new`].
    pub fn with_suites(
        identity: Identity<'_>,
        clients: Clients<'_>,
        suites: CipherSuites,
    ) -> Result<Self, BadPem> {
        let config = ArcSwap::new(config(identity, clients, &suites)?);
        Ok(Self { config, suites, refusals: Arc::new(RefusalLog::new()) })
    }

    /// Has new connections get another certificate. Open ones go on as they are.
    ///
    /// # Errors
    /// As [`Self::new`]; then everything stays as it was.
    pub fn replace(&self, identity: Identity<'_>, clients: Clients<'_>) -> Result<(), BadPem> {
        self.config.store(config(identity, clients, &self.suites)?);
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
        Ok(Box::new(Secured::accepting(accept, Arc::clone(&self.refusals), local, peer)))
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

fn config(
    identity: Identity<'_>,
    clients: Clients<'_>,
    suites: &CipherSuites,
) -> Result<Arc<ServerConfig>, BadPem> {
    let builder = ServerConfig::builder_with_provider(Arc::clone(&suites.0));
    let builder = builder.with_safe_default_protocol_versions().map_err(BadPem::unfit)?;
    let builder = match clients {
        Clients::Anyone => builder.with_no_client_auth(),
        Clients::MayHave(trusted) | Clients::MustHave(trusted) => {
            let is_mandatory = matches!(clients, Clients::MustHave(_));
            let verifier = ClientVerifier { trusted: TrustStore::read(trusted)?, is_mandatory };
            builder.with_client_cert_verifier(Arc::new(verifier))
        }
    };
    Ok(Arc::new(builder.with_cert_resolver(pem::certified_key(identity)?)))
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
