//! The server side of TLS.

use std::{io, net::SocketAddr, sync::Arc};

use arc_swap::ArcSwap;
use async_trait::async_trait;
use klamm_env::{Connection, Listener};
use rustls::ServerConfig;
use tokio_rustls::TlsAcceptor;

use crate::{
    BadPem, CipherSuites, connection::TlsConnection, optional::OptionalTls, pem,
    refusal::HandshakeFailureLog, trust_store::TrustStore, verifier::ClientVerifier,
};

/// A certificate chain and its private key, both in PEM.
#[derive(Clone, Copy)]
pub struct Identity<'a> {
    /// The certificate chain, with the leaf certificate first.
    pub certificates: &'a [u8],
    /// The private key of the leaf certificate.
    pub key: &'a [u8],
}

/// The policy for client certificates, as in `ssl.client.auth`.
#[derive(Clone, Copy)]
pub enum ClientAuth<'a> {
    /// The server does not request a client certificate.
    Disabled,
    /// A client certificate is optional. If one is presented, it must validate against these trusted certificates in PEM.
    Optional(&'a [u8]),
    /// The client must present a certificate that validates against these trusted certificates in PEM.
    Required(&'a [u8]),
}

/// Wraps incoming connections in TLS.
pub struct Acceptor {
    config: ArcSwap<ServerConfig>,
    suites: CipherSuites,
    refusals: Arc<HandshakeFailureLog>,
    is_optional: bool,
}

impl Acceptor {
    /// Creates an acceptor with all supported cipher suites.
    ///
    /// # Errors
    /// If the PEM text has no certificate or key, or the key does not match the certificate.
    pub fn new(identity: Identity<'_>, clients: ClientAuth<'_>) -> Result<Self, BadPem> {
        Self::with_suites(identity, clients, CipherSuites::default())
    }

    /// Creates an acceptor that negotiates only these cipher suites, even after [`Self::replace`].
    ///
    /// # Errors
    /// The same as for [`Self::new`].
    pub fn with_suites(
        identity: Identity<'_>,
        clients: ClientAuth<'_>,
        suites: CipherSuites,
    ) -> Result<Self, BadPem> {
        let config = ArcSwap::new(build_server_config(identity, clients, &suites)?);
        Ok(Self { config, suites, refusals: Arc::new(HandshakeFailureLog::new()), is_optional: false })
    }

    /// Sets whether a client that does not begin with a TLS handshake is served in plain text.
    #[must_use]
    pub fn with_optional(self, is_optional: bool) -> Self {
        Self { is_optional, ..self }
    }

    /// Whether clients may use plain text.
    pub fn is_optional(&self) -> bool {
        self.is_optional
    }

    /// Replaces the certificate and the client policy for new connections. Open connections are not affected.
    ///
    /// # Errors
    /// The same as for [`Self::new`]. The previous configuration then stays in use.
    pub fn replace(&self, identity: Identity<'_>, clients: ClientAuth<'_>) -> Result<(), BadPem> {
        self.config.store(build_server_config(identity, clients, &self.suites)?);
        Ok(())
    }

    /// Wraps an accepted connection in TLS. The handshake runs on its first read or write. `protocol` is the ALPN protocol to negotiate
    /// (RFC 7301).
    ///
    /// # Errors
    /// If the peer has already disconnected.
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
        let refusals = Arc::clone(&self.refusals);
        let handshake = move |inner| -> Box<dyn Connection> {
            Box::new(TlsConnection::accepting(TlsAcceptor::from(config).accept(inner), refusals, local, peer))
        };
        Ok(if self.is_optional {
            Box::new(OptionalTls::new(inner, Box::new(handshake)))
        } else {
            handshake(inner)
        })
    }

    /// Wraps a listener so that all its connections use TLS.
    pub fn secure(self: Arc<Self>, listener: Box<dyn Listener>) -> Box<dyn Listener> {
        Box::new(SecureListener { acceptor: self, listener, protocol: None })
    }

    /// Wraps a listener in TLS, and negotiates HTTP/2 by ALPN. HTTP/2 clients reject a server that does not negotiate it.
    pub fn secure_http2(self: Arc<Self>, listener: Box<dyn Listener>) -> Box<dyn Listener> {
        Box::new(SecureListener { acceptor: self, listener, protocol: Some("h2") })
    }
}

fn build_server_config(
    identity: Identity<'_>,
    clients: ClientAuth<'_>,
    suites: &CipherSuites,
) -> Result<Arc<ServerConfig>, BadPem> {
    let builder = ServerConfig::builder_with_provider(Arc::clone(&suites.0));
    let builder = builder.with_safe_default_protocol_versions().map_err(BadPem::unfit)?;
    let builder = match clients {
        ClientAuth::Disabled => builder.with_no_client_auth(),
        ClientAuth::Optional(trusted) | ClientAuth::Required(trusted) => {
            let is_mandatory = matches!(clients, ClientAuth::Required(_));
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
