//! The key material of a certificate: its configured sources, the bytes read from them, and their conversion to PEM.

use std::{fmt, path::Path};

use klamm_env::Env;
use klamm_tls::{
    KeyPair, Passwords, Role, StoreError, decrypt_key, open_key_store, open_trust_store, rewrap_pem,
};

use super::CertificateError;
use crate::Config;

const KEY_STORE_PASSWORD_KEY: &str = "ssl.keystore.password";

/// The source of a certificate, key or trust store.
#[derive(PartialEq, Eq)]
enum MaterialSource {
    Unset,
    File(String),
    /// Inline in the value of a configuration key.
    Value {
        key: &'static str,
        text: String,
    },
}

/// The configured sources and passwords of a certificate. It has no `Debug`, because it contains passwords.
#[derive(PartialEq, Eq)]
pub(super) struct TlsMaterialConfig {
    /// The certificate chain. `Unset` if the chain is in the key store.
    certificates: MaterialSource,
    key: MaterialSource,
    roots: MaterialSource,
    /// Whether `roots` is plain PEM and not a trust store. PEM is parsed only when it is needed.
    roots_are_pem: bool,
    store_password: String,
    key_password: String,
    roots_password: String,
}

/// The raw bytes that were read from the sources of a `TlsMaterialConfig`.
#[derive(PartialEq, Eq)]
pub(super) struct RawTlsMaterial {
    certificates: Vec<u8>,
    key: Vec<u8>,
    roots: Vec<u8>,
}

/// The key material, decrypted and converted to PEM.
pub(super) struct PemMaterial {
    pub(super) own: KeyPair,
    /// The CA certificates that verify clients and other brokers.
    pub(super) roots: Vec<u8>,
}

impl TlsMaterialConfig {
    pub(super) fn of(config: &Config) -> Self {
        let value = |key, text: &String| {
            (!text.is_empty()).then(|| MaterialSource::Value { key, text: text.clone() })
        };
        let file = |path: &String| (!path.is_empty()).then(|| MaterialSource::File(path.clone()));
        let certificates = file(&config.ssl_certificate_location)
            .or_else(|| value("ssl.keystore.certificate.chain", &config.ssl_keystore_certificate_chain));
        let key = file(&config.ssl_key_location)
            .or_else(|| file(&config.ssl_keystore_location))
            .or_else(|| value("ssl.keystore.key", &config.ssl_keystore_key));
        let roots = file(&config.ssl_ca_location)
            .or_else(|| file(&config.ssl_truststore_location))
            .or_else(|| value("ssl.truststore.certificates", &config.ssl_truststore_certificates));
        Self {
            certificates: certificates.unwrap_or(MaterialSource::Unset),
            key: key.unwrap_or(MaterialSource::Unset),
            roots: roots.unwrap_or(MaterialSource::Unset),
            roots_are_pem: config.ssl_truststore_location.is_empty(),
            store_password: config.ssl_keystore_password.clone(),
            key_password: config.ssl_key_password.clone(),
            roots_password: config.ssl_truststore_password.clone(),
        }
    }

    pub(super) async fn read(&self, env: &Env) -> Result<RawTlsMaterial, CertificateError> {
        Ok(RawTlsMaterial {
            certificates: self.certificates.read(env).await?,
            key: self.key.read(env).await?,
            roots: self.roots.read(env).await?,
        })
    }

    pub(super) fn open(&self, stored: &RawTlsMaterial) -> Result<PemMaterial, CertificateError> {
        let own = match self.certificates {
            MaterialSource::Unset => self.open_key_store(&stored.key)?,
            _ => KeyPair {
                certificates: stored.certificates.clone(),
                key: decrypt_key(&stored.key, &self.key_password)
                    .map_err(|error| self.key.store_error(&error, KEY_STORE_PASSWORD_KEY))?,
                selected_alias: None,
            },
        };
        Ok(PemMaterial { own, roots: self.open_trust_store(&stored.roots)? })
    }

    /// Reads only the broker's own certificate chain.
    pub(super) async fn certificates(&self, env: &Env) -> Result<Vec<u8>, CertificateError> {
        match self.certificates {
            MaterialSource::Unset => Ok(self.open_key_store(&self.key.read(env).await?)?.certificates),
            _ => self.certificates.read(env).await,
        }
    }

    /// Reads only the trusted CA certificates.
    pub(super) async fn roots(&self, env: &Env) -> Result<Vec<u8>, CertificateError> {
        self.open_trust_store(&self.roots.read(env).await?)
    }

    fn open_key_store(&self, bytes: &[u8]) -> Result<KeyPair, CertificateError> {
        let passwords = Passwords { store: &self.store_password, key: &self.key_password };
        open_key_store(bytes, passwords, Role::Server)
            .map_err(|error| self.key.store_error(&error, KEY_STORE_PASSWORD_KEY))
    }

    fn open_trust_store(&self, bytes: &[u8]) -> Result<Vec<u8>, CertificateError> {
        match self.roots_are_pem {
            true => Ok(bytes.to_vec()),
            false => open_trust_store(bytes, &self.roots_password)
                .map_err(|error| self.roots.store_error(&error, "ssl.truststore.password")),
        }
    }

    /// Returns the file name or configuration key of the broker's own certificate, and that of the trusted certificates. A name is empty if
    /// the source is not set.
    pub(super) fn names(&self) -> [&str; 2] {
        let own = if self.certificates == MaterialSource::Unset { &self.key } else { &self.certificates };
        [own.name(), self.roots.name()]
    }
}

/// Lists the names of all configured sources.
impl fmt::Display for TlsMaterialConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = [&self.certificates, &self.key, &self.roots].map(MaterialSource::name);
        f.write_str(&names.into_iter().filter(|name| !name.is_empty()).collect::<Vec<_>>().join(", "))
    }
}

impl MaterialSource {
    fn name(&self) -> &str {
        match self {
            Self::Unset => "",
            Self::File(path) => path,
            Self::Value { key, .. } => key,
        }
    }

    async fn read(&self, env: &Env) -> Result<Vec<u8>, CertificateError> {
        match self {
            Self::Unset => Ok(Vec::new()),
            Self::File(file) => {
                let bytes = env
                    .disk
                    .read_input(Path::new(file))
                    .await
                    .and_then(|bytes| Ok(klamm_text_files::without_mark(bytes)?));
                bytes.map_err(|error| CertificateError(format!("can't read {file}: {error}")))
            }
            Self::Value { text, .. } => Ok(rewrap_pem(text)),
        }
    }

    fn store_error(&self, error: &StoreError, store_password: &str) -> CertificateError {
        let password = error.password_to_correct(store_password, "ssl.key.password");
        let hint = password.map(|key| format!("; check {key}")).unwrap_or_default();
        CertificateError(format!("{}: {error}{hint}", self.name()))
    }
}
