//! A peer's leaf certificate, in a form that webpki can validate.
//!
//! webpki parses only X.509 version 3. A version 1 certificate is equivalent to a version 3 certificate without extensions, so it is
//! re-encoded as one, and its issuer's signature is checked against the original bytes. All path validation stays in webpki.

use rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm, TrustAnchor,
    UnixTime,
};
use webpki::{EndEntityCert, Error, KeyUsage};
use x509_parser::{
    asn1_rs::{self, Any, FromDer, Sequence, ToDer as _},
    certificate::X509Certificate,
    parse_x509_certificate,
    x509::X509Version,
};

use crate::provider;

/// The field `version [0] EXPLICIT INTEGER` with the value for version 3. Version 1 omits the field.
const VERSION_3_DER: &[u8] = &[0xa0, 3, 2, 1, 2];

/// An end-entity certificate.
pub(crate) struct LeafCertificate<'a> {
    /// The certificate as the peer sent it.
    pub(crate) parsed: X509Certificate<'a>,
    /// The certificate, encoded as version 3.
    pub(crate) der: CertificateDer<'a>,
    /// The to-be-signed part of `der`, if it differs from the original.
    reencoded_tbs: Option<Vec<u8>>,
}

impl<'a> LeafCertificate<'a> {
    pub(crate) fn parse(der: &'a [u8]) -> Result<Self, Error> {
        let Ok(([], parsed)) = parse_x509_certificate(der) else { return Err(Error::BadDer) };
        if parsed.version() != X509Version::V1 || !parsed.extensions().is_empty() {
            return Ok(Self { parsed, der: der.into(), reencoded_tbs: None });
        }
        let (certificate, _) = split_der_value(der)?;
        let (fields, signature) = split_der_value(certificate)?;
        let tbs = encode_der_sequence(VERSION_3_DER, fields)?;
        Ok(Self { parsed, der: encode_der_sequence(&tbs, signature)?.into(), reencoded_tbs: Some(tbs) })
    }

    /// Validates a path from this certificate to one of the anchors.
    pub(crate) fn verify_path(
        &self,
        anchors: &[TrustAnchor<'_>],
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
        usage: KeyUsage,
    ) -> Result<(), Error> {
        let (reencoded, original) = (self.reencoded_tbs.as_deref(), self.parsed.tbs_certificate.as_ref());
        let wrapped: Vec<_> = provider::verification_algorithms()
            .all
            .iter()
            .map(|&inner| OriginalBytesVerifier { inner, reencoded, original })
            .collect();
        let algorithms: Vec<_> =
            wrapped.iter().map(|one| one as &dyn SignatureVerificationAlgorithm).collect();
        let certificate = EndEntityCert::try_from(&self.der)?;
        certificate.verify_for_usage(&algorithms, anchors, intermediates, now, usage, None, None)?;
        Ok(())
    }
}

/// Returns the contents of the first DER value, and the bytes after it.
fn split_der_value(der: &[u8]) -> Result<(&[u8], &[u8]), Error> {
    let (rest, value) = <Any<'_> as FromDer<'_, asn1_rs::Error>>::from_der(der).map_err(|_| Error::BadDer)?;
    Ok((value.data, rest))
}

fn encode_der_sequence(first: &[u8], second: &[u8]) -> Result<Vec<u8>, Error> {
    Sequence::new([first, second].concat().into()).to_der_vec().map_err(|_| Error::BadDer)
}

/// An algorithm that checks the signature of a re-encoded certificate against the bytes that its issuer signed.
#[derive(Debug)]
struct OriginalBytesVerifier<'a> {
    inner: &'static dyn SignatureVerificationAlgorithm,
    reencoded: Option<&'a [u8]>,
    original: &'a [u8],
}

impl SignatureVerificationAlgorithm for OriginalBytesVerifier<'_> {
    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        let signed = if self.reencoded == Some(message) { self.original } else { message };
        self.inner.verify_signature(key, signed, signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.inner.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.inner.signature_alg_id()
    }
}
