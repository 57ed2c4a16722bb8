//! Validates certificates against a trust store. A certificate is trusted if it is in the store, or if a CA in the store signed it.
//!
//! As in Java, a version 3 certificate in the store is a CA only if its extensions mark it as one. Unlike in Java, a certificate that is
//! trusted directly still expires.

use rustls::{
    DistinguishedName, RootCertStore,
    pki_types::{CertificateDer, ServerName, TrustAnchor, UnixTime},
};
use webpki::{EndEntityCert, Error, KeyUsage};
use x509_parser::{certificate::X509Certificate, parse_x509_certificate, x509::X509Version};

use crate::{BadPem, leaf::LeafCertificate, pem, refusal::RejectionCause};

/// The contents of a file of trusted certificates.
#[derive(Debug)]
pub(crate) struct TrustStore {
    certificates: Vec<CertificateDer<'static>>,
    authorities: Vec<TrustAnchor<'static>>,
    /// The issuer names that the server sends to clients, which select their certificate by them.
    pub(crate) hints: Vec<DistinguishedName>,
}

impl TrustStore {
    pub(crate) fn read(text: &[u8]) -> Result<Self, BadPem> {
        Self::new(pem::certificates(text)?)
    }

    pub(crate) fn new(certificates: Vec<CertificateDer<'static>>) -> Result<Self, BadPem> {
        let (mut authorities, mut hints) = (RootCertStore::empty(), Vec::new());
        for der in &certificates {
            let (_, certificate) = parse_x509_certificate(der).map_err(BadPem::unfit)?;
            let issuer = if is_certificate_authority(&certificate) {
                authorities.add(der.clone()).map_err(BadPem::unfit)?;
                certificate.subject()
            } else {
                certificate.issuer()
            };
            hints.push(DistinguishedName::from(issuer.as_raw().to_vec()));
        }
        Ok(Self { certificates, authorities: authorities.roots, hints })
    }

    /// Checks that the certificate is trusted now for this use. The handshake proves that the peer holds its key.
    pub(crate) fn verify(
        &self,
        leaf: &LeafCertificate<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
        usage: KeyUsage,
    ) -> Result<(), RejectionCause> {
        if self.certificates.iter().any(|trusted| **trusted == *leaf.parsed.as_raw()) {
            return verify_pinned(&leaf.parsed, now, usage);
        }
        Ok(leaf.verify_path(&self.authorities, intermediates, now, usage)?)
    }

    /// Checks that a server's certificate is valid for the host. If it has no subject alternative names, which version 1 can't have, the
    /// common name is used (RFC 6125, 6.4.4), unless that would evade name constraints.
    pub(crate) fn verify_host(
        &self,
        leaf: &LeafCertificate<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
    ) -> Result<(), RejectionCause> {
        if let ServerName::DnsName(host) = host
            && matches!(leaf.parsed.subject_alternative_name(), Ok(None))
            && let Some(name) = leaf.parsed.subject().iter_common_name().last()
            && name.as_str().is_ok_and(|name| name.eq_ignore_ascii_case(host.as_ref()))
            && self.authorities.iter().all(|authority| authority.name_constraints.is_none())
            && intermediates.iter().all(|der| is_unconstrained(der))
        {
            return Ok(());
        }
        Ok(EndEntityCert::try_from(&leaf.der)?.verify_is_valid_for_subject_name(host)?)
    }
}

fn is_certificate_authority(certificate: &X509Certificate<'_>) -> bool {
    let may_sign =
        certificate.key_usage().is_ok_and(|usage| usage.is_none_or(|usage| usage.value.key_cert_sign()));
    certificate.version() == X509Version::V1 || (certificate.is_ca() && may_sign)
}

fn is_unconstrained(der: &[u8]) -> bool {
    parse_x509_certificate(der)
        .is_ok_and(|(_, certificate)| matches!(certificate.name_constraints(), Ok(None)))
}

/// Checks the validity period and key usage of a certificate that is itself in the trust store, and so needs no issuer.
fn verify_pinned(
    certificate: &X509Certificate<'_>,
    now: UnixTime,
    usage: KeyUsage,
) -> Result<(), RejectionCause> {
    let (validity, now_s) = (certificate.validity(), now.as_secs().cast_signed());
    if now_s > validity.not_after.timestamp() {
        return Err(RejectionCause::Expired);
    }
    if now_s < validity.not_before.timestamp() {
        return Err(RejectionCause::NotValidYet);
    }
    let is_allowed = match certificate.extended_key_usage().map_err(|_| Error::MalformedExtensions)? {
        None => true,
        Some(allowed) if usage == KeyUsage::client_auth() => allowed.value.any || allowed.value.client_auth,
        Some(allowed) => allowed.value.any || allowed.value.server_auth,
    };
    if is_allowed { Ok(()) } else { Err(RejectionCause::Usage) }
}
