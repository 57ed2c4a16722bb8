//! A client's end of TLS.

use std::{io, sync::Arc};

use klamm_env::Connection;
use rustls::{ClientConfig, RootCertStore, pki_types::ServerName};
use tokio_rustls::TlsConnector;

use crate::{
    BadPem, Identity, connection::Secured, pem, provider::provider, refusal::explain, server_verifier,
};

/// Whom a client believes.
#[derive(Clone, Copy)]
pub enum Trust<'a> {
    /// Those that the system trusts.
    System,
    /// These, in PEM text.
    Only(&'a [u8]),
}

/// Makes TLS connections to brokers.
#[derive(Clone)]
pub struct Connector(TlsConnector);

impl Connector {
    /// A connector, which shows a certificate if it has one.
    ///
    /// # Errors
    /// If the text has no certificate or key, or they don't belong together.
    pub fn new(trust: Trust<'_>, identity: Option<Identity<'_>>) -> Result<Self, BadPem> {
        let builder = ClientConfig::builder_with_provider(provider());
        let builder = builder.with_safe_default_protocol_versions().map_err(BadPem::unfit)?;
        let builder = match trust {
            Trust::Only(text) => {
                let verifier = server_verifier(Some(pem::certificates(text)?), true)?;
                builder.dangerous().with_custom_certificate_verifier(verifier)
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

    /// Makes sure that the other end is `host`, and hides what is said from now on.
    ///
    /// # Errors
    /// If the other end is not believed, or speaks no TLS.
    pub async fn secure(&self, stream: Box<dyn Connection>, host: &str) -> io::Result<Box<dyn Connection>> {
        let host = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        // A server that refuses the client resets the socket, which then has no peer: that error would hide the refusal.
        let (local, peer) = (stream.local_address()?, stream.peer_address()?);
        let stream = self.0.connect(host, stream).await.map_err(explain)?;
        Ok(Box::new(Secured::open(stream.into(), local, peer)))
    }
}
