//! Explains failed TLS handshakes, with a remedy for each, and logs them at a limited rate.

use std::{fmt, io, net::SocketAddr, sync::Arc};

use klamm_env::{Clock as _, LogLimit, OsClock};
use rustls::{CertificateError, Error, OtherError};

use crate::names;

/// The length to which a certificate's subject is truncated in messages, because the peer controls it.
const SUBJECT_CHARS_MAX: usize = 256;

/// The reason why a certificate is rejected. Each message continues "the certificate of …" and ends with the remedy.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RejectionCause {
    #[error("has expired, or an intermediate has; renew it")]
    Expired,
    #[error("is not valid yet; check the clocks of this machine and of the issuer")]
    NotValidYet,
    #[error(
        "has no trusted issuer; add it or its CA (with CA:TRUE) to the trusted certificates (on a \
         broker: ssl.ca.location), and have the peer send its intermediates"
    )]
    UnknownIssuer,
    #[error("has an invalid signature; have the trusted CA sign it, with at least 2048 bits if by RSA")]
    Signature,
    #[error("is a CA certificate; issue one with CA:FALSE, or add this one to the trusted certificates")]
    AuthorityAsLeaf,
    #[error(
        "was signed by a certificate that may not sign it; intermediates need version 3, CA:TRUE and a sufficient pathlen"
    )]
    LeafAsAuthority,
    #[error(
        "is for another use; its extendedKeyUsage needs clientAuth for a client, and serverAuth for a broker"
    )]
    Usage,
    #[error(
        "has an unsupported signature algorithm; sign it by RSA or ECDSA with SHA-256 or stronger, or by Ed25519"
    )]
    Algorithm,
    #[error("is for another host; connect by one of its names {0:?}, or add the host to its subjectAltName")]
    Host(Vec<String>),
    #[error(
        "came without a valid proof of its key ({0}); use the matching private key, of at least 2048 bits if RSA"
    )]
    Possession(Error),
    #[error("is invalid ({0}); inspect it with `openssl x509 -text`, and issue it again")]
    Invalid(webpki::Error),
}

impl From<webpki::Error> for RejectionCause {
    fn from(error: webpki::Error) -> Self {
        use webpki::Error as Pki;
        match error {
            Pki::CertExpired { .. } | Pki::InvalidCertValidity => Self::Expired,
            Pki::CertNotValidYet { .. } => Self::NotValidYet,
            Pki::UnknownIssuer => Self::UnknownIssuer,
            Pki::InvalidSignatureForPublicKey => Self::Signature,
            Pki::CaUsedAsEndEntity => Self::AuthorityAsLeaf,
            Pki::EndEntityUsedAsCa | Pki::PathLenConstraintViolated => Self::LeafAsAuthority,
            Pki::RequiredEkuNotFoundContext(_) => Self::Usage,
            Pki::UnsupportedSignatureAlgorithmContext(_)
            | Pki::UnsupportedSignatureAlgorithmForPublicKeyContext(_) => Self::Algorithm,
            Pki::CertNotValidForName(names) => Self::Host(names.presented),
            other => Self::Invalid(other),
        }
    }
}

#[derive(thiserror::Error)]
#[error("the certificate of '{subject}' {cause}")]
struct CertificateRejection {
    subject: String,
    cause: RejectionCause,
}

/// Delegates to `Display`, because rustls formats custom errors with `Debug`.
impl fmt::Debug for CertificateRejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Returns the rustls error that aborts a handshake because of this certificate.
pub(crate) fn certificate_error(der: &[u8], cause: RejectionCause) -> Error {
    let subject = names::subject(der).unwrap_or_default();
    let subject = subject.chars().filter(|c| !c.is_control()).take(SUBJECT_CHARS_MAX).collect();
    CertificateError::Other(OtherError(Arc::new(CertificateRejection { subject, cause }))).into()
}

fn tls_error(error: &io::Error) -> Option<&Error> {
    error.get_ref()?.downcast_ref()
}

/// Adds the remedy to a handshake error. Network errors are returned unchanged.
pub(crate) fn with_remedy(error: io::Error) -> io::Error {
    match tls_error(&error).map(describe_failure) {
        Some(description) => io::Error::new(error.kind(), description),
        None => error,
    }
}

/// Describes a failed handshake, with its remedy.
pub fn describe_failure(error: &Error) -> String {
    let remedy = match error {
        Error::InvalidCertificate(CertificateError::Other(other)) if other.0.is::<CertificateRejection>() => {
            return other.0.to_string();
        }
        Error::InvalidCertificate(_) => "check the peer's certificate, and trust its CA",
        Error::NoCertificatesPresented => {
            "give the client a certificate whose issuer is in ssl.ca.location, or relax ssl.client.auth"
        }
        Error::AlertReceived(_) => {
            "the peer refused: check that it trusts this end's certificate, and that the certificate names the host"
        }
        Error::InvalidMessage(_) => {
            "the peer seems not to speak TLS: use security.protocol SSL or SASL_SSL, or https, at both ends"
        }
        Error::NoApplicationProtocol => "the client wants another protocol: check its port",
        _ => {
            "the peer needs TLS 1.3, or TLS 1.2 with ECDHE and AES-GCM or ChaCha20, and must support the key's type; \
             ssl.enabled.protocols and ssl.cipher.suites may narrow that"
        }
    };
    format!("{error}; {remedy}")
}

/// Logs the failed handshakes of an acceptor. Certificate errors have their own rate limit, so that port scans can't suppress them.
pub(crate) struct HandshakeFailureLog {
    clock: OsClock,
    certificate_errors: LogLimit,
    other_errors: LogLimit,
}

impl HandshakeFailureLog {
    pub(crate) fn new() -> Self {
        Self {
            clock: OsClock::new(),
            certificate_errors: LogLimit::for_client_events(),
            other_errors: LogLimit::for_client_events(),
        }
    }

    /// Logs the error, and returns it with its remedy.
    pub(crate) fn report(&self, error: io::Error, address: SocketAddr) -> io::Error {
        let limit = match tls_error(&error) {
            Some(Error::InvalidCertificate(_) | Error::NoCertificatesPresented) => &self.certificate_errors,
            Some(_) => &self.other_errors,
            // This is not a TLS error. Health checks connect and disconnect without a handshake, so log only at debug level.
            None => {
                tracing::debug!(%error, %address, "connection closed during the TLS handshake");
                return error;
            }
        };
        let error = with_remedy(error);
        match limit.count(self.clock.monotonic()) {
            Some(count) => tracing::warn!(%error, %address, count, "TLS handshake refused"),
            None => tracing::debug!(%error, %address, "TLS handshake refused"),
        }
        error
    }
}
