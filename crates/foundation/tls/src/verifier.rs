//! Implements rustls's client and server certificate verifiers on top of a [`TrustStore`].

use std::sync::Arc;

use rustls::{
    DigitallySignedStruct, DistinguishedName, Error, SignatureScheme,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    crypto,
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::danger::{ClientCertVerified, ClientCertVerifier},
};
use webpki::KeyUsage;

use crate::{
    BadPem,
    leaf::LeafCertificate,
    provider::verification_algorithms,
    refusal::{RejectionCause, certificate_error},
    trust_store::TrustStore,
};

/// Verifies the certificates of clients.
#[derive(Debug)]
pub(crate) struct ClientVerifier {
    pub(crate) trusted: TrustStore,
    pub(crate) is_mandatory: bool,
}

/// Verifies the certificates of servers.
#[derive(Debug)]
struct ServerVerifier {
    trusted: Option<TrustStore>,
    checks_host: bool,
}

/// Creates a server certificate verifier, for clients with their own rustls configuration. Without `trusted`, the server is not
/// authenticated: any certificate is accepted if the server holds its key, regardless of `checks_host`.
///
/// # Errors
/// If a trusted certificate is malformed.
pub fn server_verifier(
    trusted: Option<Vec<CertificateDer<'static>>>,
    checks_host: bool,
) -> Result<Arc<dyn ServerCertVerifier>, BadPem> {
    Ok(Arc::new(ServerVerifier { trusted: trusted.map(TrustStore::new).transpose()?, checks_host }))
}

/// Parses a certificate and runs `verify` on it. An error includes the certificate's subject.
fn parse_and_verify<T>(
    der: &[u8],
    verify: impl FnOnce(&LeafCertificate<'_>) -> Result<T, RejectionCause>,
) -> Result<T, Error> {
    LeafCertificate::parse(der)
        .map_err(RejectionCause::from)
        .and_then(|leaf| verify(&leaf))
        .map_err(|cause| certificate_error(der, cause))
}

/// Generates the methods that both verifier traits share. They check that the peer holds its certificate's private key.
macro_rules! proof_of_possession {
    () => {
        proof_of_possession!(verify_tls12_signature);
        proof_of_possession!(verify_tls13_signature);

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            verification_algorithms().supported_schemes()
        }
    };
    ($method:ident) => {
        fn $method(
            &self,
            message: &[u8],
            der: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            parse_and_verify(der, |leaf| {
                crypto::$method(message, &leaf.der, signature, &verification_algorithms())
                    .map_err(RejectionCause::Possession)
            })
        }
    };
}

impl ClientCertVerifier for ClientVerifier {
    proof_of_possession!();

    fn client_auth_mandatory(&self) -> bool {
        self.is_mandatory
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.trusted.hints
    }

    fn verify_client_cert(
        &self,
        der: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        parse_and_verify(der, |leaf| self.trusted.verify(leaf, intermediates, now, KeyUsage::client_auth()))?;
        Ok(ClientCertVerified::assertion())
    }
}

impl ServerCertVerifier for ServerVerifier {
    proof_of_possession!();

    fn verify_server_cert(
        &self,
        der: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        parse_and_verify(der, |leaf| {
            let Some(trusted) = &self.trusted else { return Ok(()) };
            trusted.verify(leaf, intermediates, now, KeyUsage::server_auth())?;
            if self.checks_host { trusted.verify_host(leaf, intermediates, host) } else { Ok(()) }
        })?;
        Ok(ServerCertVerified::assertion())
    }
}
