//! TLS with libpq's modes: `require` encrypts, `verify-ca` also checks the issuer of the server's certificate, and `verify-full` also
//! checks its host name.

use std::sync::Arc;

use klamm_tls::{BadPem, server_verifier};
use rustls::{
    ClientConfig, Error, InconsistentKeys, RootCertStore, SupportedProtocolVersion,
    client::{VerifierBuilderError, WebPkiServerVerifier, danger::ServerCertVerifier},
    crypto::CryptoProvider,
    pki_types::{
        CertificateDer, CertificateRevocationListDer, PrivateKeyDer,
        pem::{self, PemObject},
    },
    sign::{CertifiedKey, SingleCertAndKey},
    version::{TLS12, TLS13},
};
use tokio_postgres::config::SslMode;

/// Why the TLS parameters of a URL, or the files that they name, can't be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TlsError {
    #[error("ssl and sslmode=disable contradict each other")]
    RequiredAndDisabled,
    #[error("sslmode must be disable, allow, prefer, require, verify-ca or verify-full")]
    UnknownMode,
    #[error("sslmode=verify-ca needs the CA file as sslrootcert")]
    NoCaFile,
    #[error("a protocol version is written as TLSv1.2 or TLSv1.3")]
    UnknownVersion,
    #[error("the protocol versions must include TLSv1.2 or TLSv1.3")]
    NoSupportedVersion,
    #[error("name both sslcert and sslkey, or neither")]
    IncompleteIdentity,
    #[error("sslcrl needs sslmode=verify-full and sslrootcert")]
    CrlWithoutVerification,
    #[error("there is no CA certificate to verify the server with; name a file as sslrootcert")]
    NoRoots,
    #[error("sslrootcert can't be used: {0}")]
    InvalidRoots(BadPem),
    #[error("sslcrl can't be used: {0}")]
    InvalidCrl(VerifierBuilderError),
    #[error("{parameter} {path} contains no item of the expected type; it must be unencrypted PEM")]
    EmptyFile { parameter: &'static str, path: String },
    #[error("{parameter} {path} can't be read: {error}")]
    UnreadableFile { parameter: &'static str, path: String, error: pem::Error },
    #[error("sslkey {key} can't be used: {error}")]
    InvalidKey { key: String, error: Error },
    #[error("sslkey {key} is not the key of sslcert {certificate}")]
    KeyMismatch { key: String, certificate: String },
}

/// The TLS parameters of a URL.
#[derive(Default)]
pub(crate) struct TlsOptions {
    pub(crate) mode: Option<String>,
    /// `ssl=true`, the older form of `sslmode=require`.
    pub(crate) is_required: bool,
    pub(crate) omits_sni: bool,
    pub(crate) root: Option<String>,
    pub(crate) crl: Option<String>,
    pub(crate) certificate: Option<String>,
    pub(crate) key: Option<String>,
    pub(crate) version_min: Option<String>,
    pub(crate) version_max: Option<String>,
}

impl TlsOptions {
    /// Reads the certificate and key files and builds the TLS configuration. The crypto provider is chosen explicitly, because a binary
    /// with SQL contains two.
    #[allow(
        deprecated,
        reason = "ring knows no post-quantum algorithms; the other choice is a large C library"
    )]
    pub(crate) fn build(&self) -> Result<(SslMode, ClientConfig), TlsError> {
        let mode = self.mode.as_deref().unwrap_or("prefer");
        let ssl_mode = match mode {
            "disable" if self.is_required => return Err(TlsError::RequiredAndDisabled),
            "disable" => SslMode::Disable,
            "allow" | "prefer" if self.root.is_none() && !self.is_required => SslMode::Prefer,
            // Anybody can get a certificate from a public CA, so checking only the issuer is pointless without a CA file.
            "verify-ca" if self.root_file().is_none() => return Err(TlsError::NoCaFile),
            "allow" | "prefer" | "require" | "verify-ca" | "verify-full" => SslMode::Require,
            _ => return Err(TlsError::UnknownMode),
        };
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&self.versions()?)
            .map_err(|_| TlsError::NoSupportedVersion)?
            .dangerous()
            .with_custom_certificate_verifier(self.verifier(mode, &provider)?);
        let mut config = match (&self.certificate, &self.key) {
            (Some(certificate), Some(key)) => builder
                .with_client_cert_resolver(Arc::new(load_client_identity(&provider, certificate, key)?)),
            (None, None) => builder.with_no_client_auth(),
            _ => return Err(TlsError::IncompleteIdentity),
        };
        config.enable_sni = !self.omits_sni;
        Ok((ssl_mode, config))
    }

    pub(crate) fn has_files(&self) -> bool {
        self.root_file().is_some() || self.certificate.is_some() || self.crl.is_some()
    }

    fn root_file(&self) -> Option<&str> {
        self.root.as_deref().filter(|root| *root != "system")
    }

    /// Returns a verifier that checks as much of the server's certificate as `mode` requires. In every mode, the server must prove that it
    /// has the certificate's key.
    fn verifier(
        &self,
        mode: &str,
        provider: &Arc<CryptoProvider>,
    ) -> Result<Arc<dyn ServerCertVerifier>, TlsError> {
        let checks_host = mode == "verify-full" || (mode != "verify-ca" && self.root.is_some());
        if checks_host && (self.crl.is_some() || self.root_file().is_none()) {
            let strict = self.web_pki_verifier(provider)?;
            return Ok(strict);
        }
        if self.crl.is_some() {
            return Err(TlsError::CrlWithoutVerification);
        }
        let trusted = self.root_file().map(|path| read_pem_items("sslrootcert", path)).transpose()?;
        server_verifier(trusted, checks_host).map_err(TlsError::InvalidRoots)
    }

    /// Returns rustls's standard verifier, which is used for public CAs and revocation lists. It rejects X.509 version 1 certificates.
    fn web_pki_verifier(
        &self,
        provider: &Arc<CryptoProvider>,
    ) -> Result<Arc<WebPkiServerVerifier>, TlsError> {
        let certificates: Vec<CertificateDer<'static>> = match self.root_file() {
            Some(path) => read_pem_items("sslrootcert", path)?,
            None => rustls_native_certs::load_native_certs().certs,
        };
        let mut roots = RootCertStore::empty();
        let (added, _) = roots.add_parsable_certificates(certificates);
        if added == 0 {
            return Err(TlsError::NoRoots);
        }
        let crls: Vec<CertificateRevocationListDer<'static>> = match &self.crl {
            Some(path) => read_pem_items("sslcrl", path)?,
            None => Vec::new(),
        };
        let builder = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), Arc::clone(provider));
        builder.with_crls(crls).build().map_err(TlsError::InvalidCrl)
    }

    fn versions(&self) -> Result<Vec<&'static SupportedProtocolVersion>, TlsError> {
        let minor = |name: &str| {
            let known = ["TLSv1", "TLSv1.1", "TLSv1.2", "TLSv1.3"];
            let found = known.iter().position(|known| known.eq_ignore_ascii_case(name));
            found.ok_or(TlsError::UnknownVersion)
        };
        let min = minor(self.version_min.as_deref().unwrap_or("TLSv1.2"))?;
        let max = minor(self.version_max.as_deref().unwrap_or("TLSv1.3"))?;
        let allowed = [(3, &TLS13), (2, &TLS12)].into_iter().filter(|(minor, _)| (min..=max).contains(minor));
        Ok(allowed.map(|(_, version)| version).collect())
    }
}

/// Reads all items of type `T` from a PEM file. Fails if there is none.
fn read_pem_items<T: PemObject>(parameter: &'static str, path: &str) -> Result<Vec<T>, TlsError> {
    match T::pem_file_iter(path).and_then(|items| items.collect::<Result<Vec<T>, _>>()) {
        Ok(items) if items.is_empty() => Err(TlsError::EmptyFile { parameter, path: path.to_owned() }),
        Ok(items) => Ok(items),
        Err(error) => Err(TlsError::UnreadableFile { parameter, path: path.to_owned(), error }),
    }
}

/// Loads the client's certificate and private key.
fn load_client_identity(
    provider: &CryptoProvider,
    certificate: &str,
    key: &str,
) -> Result<SingleCertAndKey, TlsError> {
    let signer = provider
        .key_provider
        .load_private_key(read_pem_items::<PrivateKeyDer<'static>>("sslkey", key)?.remove(0));
    let signer = signer.map_err(|error| TlsError::InvalidKey { key: key.to_owned(), error })?;
    let certified = CertifiedKey::new(read_pem_items("sslcert", certificate)?, signer);
    // Other errors are left to the server: it accepts X.509 version 1 certificates, which rustls can't parse.
    if matches!(certified.keys_match(), Err(Error::InconsistentKeys(InconsistentKeys::KeyMismatch))) {
        return Err(TlsError::KeyMismatch { key: key.to_owned(), certificate: certificate.to_owned() });
    }
    Ok(certified.into())
}
