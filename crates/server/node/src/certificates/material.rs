//! What a certificate is made of: where the configuration says it is, the bytes there, and the PEM that they become.

use std::{fmt, path::Path};

use klamm_env::Env;
use klamm_tls::{
    KeyPair, Passwords, Role, StoreError, decrypt_key, open_key_store, open_trust_store, rewrap_pem,
};

use super::CertificateError;
use crate::Config;

const STORE: &str = "ssl.keystore.password";

/// Where bytes are.
#[derive(PartialEq, Eq)]
enum Origin {
    Nowhere,
    File(String),
    /// In the configuration itself.
    Value {
        key: &'static str,
        text: String,
    },
}

/// What the configuration says of a certificate. It has passwords, and so no `Debug`.
#[derive(PartialEq, Eq)]
pub(super) struct Material {
    /// `Nowhere` if they are in the key's store.
    certificates: Origin,
    key: Origin,
    roots: Origin,
    /// Whether `roots` is no trust store. PEM is only parsed when it is needed.
    roots_are_pem: bool,
    store_password: String,
    key_password: String,
    roots_password: String,
}

/// The bytes, as they are stored.
#[derive(PartialEq, Eq)]
pub(super) struct Stored {
    certificates: Vec<u8>,
    key: Vec<u8>,
    roots: Vec<u8>,
}

/// The same as PEM, without passwords.
pub(super) struct Pem {
    pub(super) own: KeyPair,
    /// Those that vouch for clients and other brokers.
    pub(super) roots: Vec<u8>,
}

impl Material {
    pub(super) fn of(config: &Config) -> Self {
        let value =
            |key, text: &String| (!text.is_empty()).then(|| Origin::Value { key, text: text.clone() });
        let file = |path: &String| (!path.is_empty()).then(|| Origin::File(path.clone()));
        let certificates = file(&config.ssl_certificate_location)
            .or_else(|| value("ssl.keystore.certificate.chain", &config.ssl_keystore_certificate_chain));
        let key = file(&config.ssl_key_location)
            .or_else(|| file(&config.ssl_keystore_location))
            .or_else(|| value("ssl.keystore.key", &config.ssl_keystore_key));
        let roots = file(&config.ssl_ca_location)
            .or_else(|| file(&config.ssl_truststore_location))
            .or_else(|| value("ssl.truststore.certificates", &config.ssl_truststore_certificates));
        Self {
            certificates: certificates.unwrap_or(Origin::Nowhere),
            key: key.unwrap_or(Origin::Nowhere),
            roots: roots.unwrap_or(Origin::Nowhere),
            roots_are_pem: config.ssl_truststore_location.is_empty(),
            store_password: config.ssl_keystore_password.clone(),
            key_password: config.ssl_key_password.clone(),
            roots_password: config.ssl_truststore_password.clone(),
        }
    }

    pub(super) async fn read(&self, env: &Env) -> Result<Stored, CertificateError> {
        Ok(Stored {
            certificates: self.certificates.read(env).await?,
            key: self.key.read(env).await?,
            roots: self.roots.read(env).await?,
        })
    }

    pub(super) fn open(&self, stored: &Stored) -> Result<Pem, CertificateError> {
        let own = match self.certificates {
            Origin::Nowhere => self.open_key_store(&stored.key)?,
            _ => KeyPair {
                certificates: stored.certificates.clone(),
                key: decrypt_key(&stored.key, &self.key_password)
                    .map_err(|error| self.key.refuse(&error, STORE))?,
                chosen: None,
            },
        };
        Ok(Pem { own, roots: self.open_roots(&stored.roots)? })
    }

    /// The broker's own certificates alone.
    pub(super) async fn certificates(&self, env: &Env) -> Result<Vec<u8>, CertificateError> {
        match self.certificates {
            Origin::Nowhere => Ok(self.open_key_store(&self.key.read(env).await?)?.certificates),
            _ => self.certificates.read(env).await,
        }
    }

    /// The trusted certificates alone.
    pub(super) async fn roots(&self, env: &Env) -> Result<Vec<u8>, CertificateError> {
        self.open_roots(&self.roots.read(env).await?)
    }

    fn open_key_store(&self, bytes: &[u8]) -> Result<KeyPair, CertificateError> {
        let passwords = Passwords { store: &self.store_password, key: &self.key_password };
        open_key_store(bytes, passwords, Role::Server).map_err(|error| self.key.refuse(&error, STORE))
    }

    fn open_roots(&self, bytes: &[u8]) -> Result<Vec<u8>, CertificateError> {
        match self.roots_are_pem {
            true => Ok(bytes.to_vec()),
            false => open_trust_store(bytes, &self.roots_password)
                .map_err(|error| self.roots.refuse(&error, "ssl.truststore.password")),
        }
    }

    /// What the broker's own certificate, and what the trusted ones are called; empty if there are none.
    pub(super) fn names(&self) -> [&str; 2] {
        let own = if self.certificates == Origin::Nowhere { &self.key } else { &self.certificates };
        [own.name(), self.roots.name()]
    }
}

/// The names of all its parts.
impl fmt::Display for Material {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = [&self.certificates, &self.key, &self.roots].map(Origin::name);
        f.write_str(&names.into_iter().filter(|name| !name.is_empty()).collect::<Vec<_>>().join(", "))
    }
}

impl Origin {
    fn name(&self) -> &str {
        match self {
            Self::Nowhere => "",
            Self::File(path) => path,
            Self::Value { key, .. } => key,
        }
    }

    async fn read(&self, env: &Env) -> Result<Vec<u8>, CertificateError> {
        match self {
            Self::Nowhere => Ok(Vec::new()),
            Self::File(file) => {
                let bytes = env.disk.read_input(Path::new(file)).await;
                bytes.map_err(|error| CertificateError(format!("can't read {file}: {error}")))
            }
            Self::Value { text, .. } => Ok(rewrap_pem(text)),
        }
    }

    fn refuse(&self, error: &StoreError, store_password: &str) -> CertificateError {
        let password = error.password_to_correct(store_password, "ssl.key.password");
        let hint = password.map(|key| format!("; check {key}")).unwrap_or_default();
        CertificateError(format!("{}: {error}{hint}", self.name()))
    }
}
