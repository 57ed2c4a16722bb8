//! The client side of TLS.

use std::{io, sync::Arc};

use klamm_env::Connection;
use rustls::{ClientConfig, RootCertStore, pki_types::ServerName};
use tokio_rustls::TlsConnector;

use crate::{
    BadPem, Identity, connection::TlsConnection, pem, provider::provider, refusal::with_remedy,
    server_verifier,
};

/// The certificates that a client trusts when it verifies a server.
#[derive(Clone, Copy)]
pub enum Trust<'a> {
    /// The operating system's root certificates.
    System,
    /// Only these certificates, in PEM.
    Only(&'a [u8]),
    /// Any certificate. The protocol inside must authenticate the server, with a proof that covers [`Connection::channel_binding`].
    ChannelBinding,
}

/// Wraps outgoing connections to brokers in TLS.
#[derive(Clone)]
pub struct Connector(TlsConnector);

impl Connector {
    /// Creates a connector. If `identity` is given, the connector presents it as its client certificate.
    ///
    /// # Errors
    /// If the PEM text has no certificate or key, or the key does not match the certificate.
    pub fn new(trust: Trust<'_>, identity: Option<Identity<'_>>) -> Result<Self, BadPem> {
        let builder = ClientConfig::builder_with_provider(provider());
        let builder = builder.with_safe_default_protocol_versions().map_err(BadPem::unfit)?;
        let builder = match trust {
            Trust::Only(text) => {
                let verifier = server_verifier(Some(pem::certificates(text)?), true)?;
                builder.dangerous().with_custom_certificate_verifier(verifier)
            }
            Trust::ChannelBinding => {
                builder.dangerous().with_custom_certificate_verifier(server_verifier(None, false)?)
            }
            Trust::System => {
                let mut roots = RootCertStore::empty();
                roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
                builder.with_root_certificates(roots)
            }
        };
        let config = match identity {
            None => builder.with_no_client_auth(),
            Some(identity) => builder.with_client_cert_resolver(pem::certified_key(identity)?),
        };
        Ok(Self(TlsConnector::from(Arc::new(config))))
    }

    /// The configuration, for a library that makes its own connections.
    pub fn config(&self) -> ClientConfig {
        ClientConfig::clone(self.0.config())
    }

    /// Performs the TLS handshake, verifies that the server is `host`, and returns the encrypted connection.
    ///
    /// # Errors
    /// If the server's certificate is not trusted, or the server does not speak TLS.
    pub async fn secure(&self, stream: Box<dyn Connection>, host: &str) -> io::Result<Box<dyn Connection>> {
        let host = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        // Read the addresses before the handshake. A server that rejects the client resets the socket, and the error from `peer_address`
        // would then hide the rejection.
        let (local, peer) = (stream.local_address()?, stream.peer_address()?);
        let stream = self.0.connect(host, stream).await.map_err(with_remedy)?;
        Ok(Box::new(TlsConnection::open(stream.into(), local, peer)))
    }
}
