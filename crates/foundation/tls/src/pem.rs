//! Certificates and keys in PEM text.

use std::sync::Arc;

use rustls::{
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
    sign::{CertifiedKey, SingleCertAndKey},
};
use x509_parser::parse_x509_certificate;

use crate::{Identity, provider};

/// PEM text that lacks a certificate or key, or contains an unusable one.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BadPem {
    /// The text contains no certificate.
    #[error("there is no certificate in it (-----BEGIN CERTIFICATE-----)")]
    NoCertificate,
    /// The text contains no private key.
    #[error("there is no private key in it (-----BEGIN PRIVATE KEY-----)")]
    NoKey,
    /// A certificate or key is malformed or unsupported, or the key belongs to another certificate.
    #[error("{0}")]
    Unfit(String),
}

impl BadPem {
    pub(crate) fn unfit(error: impl std::fmt::Display) -> Self {
        Self::Unfit(error.to_string())
    }
}

pub(crate) fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, BadPem> {
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    let all = all.map_err(BadPem::unfit)?;
    if all.is_empty() { Err(BadPem::NoCertificate) } else { Ok(all) }
}

pub(crate) fn key(pem: &[u8]) -> Result<PrivateKeyDer<'static>, BadPem> {
    PrivateKeyDer::from_pem_slice(pem).map_err(|_| BadPem::NoKey)
}

/// Loads a certificate chain and its key, and checks that they match. rustls's own check can't parse X.509 version 1.
pub(crate) fn certified_key(identity: Identity<'_>) -> Result<Arc<SingleCertAndKey>, BadPem> {
    let chain = certificates(identity.certificates)?;
    let key = provider::signing_key(&key(identity.key)?).ok_or_else(|| {
        BadPem::unfit(
            "the private key is not supported; use RSA of 2048 to 4096 bits, P-256, P-384, P-521 or Ed25519",
        )
    })?;
    let certified = parse_x509_certificate(&chain[0]).map_err(BadPem::unfit)?.1.public_key().raw.to_vec();
    if key.public_key().is_none_or(|public| *public != *certified) {
        return Err(BadPem::unfit("the private key does not belong to the first certificate"));
    }
    Ok(Arc::new(CertifiedKey::new(chain, key).into()))
}
