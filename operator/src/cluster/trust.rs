//! Chooses the CA certificates by which the brokers and the operator verify brokers. Does no I/O.
//!
//! cert-manager leaves `ca.crt` out, or empty, if the issuer does not report its CA.

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

/// The advice for a TLS Secret in which [`ca_key`] finds nothing. It follows the Secret's name.
pub const NO_CA: &str =
    "needs the key ca.crt, or the issuer's certificate in tls.crt; or set spec.tls.caSecretName";

/// Returns the key of a TLS Secret that holds a CA certificate. `value` looks up a key.
///
/// A leaf certificate alone is not enough: during a renewal, brokers with the old one and the new one would reject each other.
pub fn ca_key<'a>(value: impl Fn(&str) -> Option<&'a [u8]>) -> Option<&'static str> {
    if value("ca.crt").is_some_and(|pem| !pem.is_empty()) {
        return Some("ca.crt");
    }
    let has_issuer = CertificateDer::pem_slice_iter(value("tls.crt")?).map_while(Result::ok).count() > 1;
    has_issuer.then_some("tls.crt")
}

#[cfg(test)]
#[test]
fn prefers_the_ca_to_the_chain() {
    let leaf = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
    let chain = &*leaf.repeat(2);
    for (ca, certificate, expected) in [
        (Some(leaf), chain, Some("ca.crt")),
        (Some(""), chain, Some("tls.crt")),
        (None, chain, Some("tls.crt")),
        (None, leaf, None),
        (None, "-----BEGIN CERTIFICATE-----\n", None),
    ] {
        let value = |key: &str| if key == "ca.crt" { ca } else { Some(certificate) }.map(str::as_bytes);
        assert_eq!(ca_key(value), expected);
    }
}
