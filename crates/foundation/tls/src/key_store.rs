//! Key stores and trust stores in PKCS12, JKS or PEM, and keys with a password. Pure: bytes and passwords become the PEM text that
//! [`Acceptor`](crate::Acceptor) and [`Connector`](crate::Connector) take.
//!
//! The format is recognized by the content, as Java does for PKCS12 and JKS. No error contains a password.

mod encryption;
mod error;
mod jks;
mod p12;
#[cfg(test)]
mod tests;
mod text;

use pkcs8::{PrivateKeyInfoRef, der::Decode as _};
use x509_parser::parse_x509_certificate;

use self::encryption::Budget;
pub use self::{error::StoreError, text::rewrap_pem};
use crate::Identity;

/// The passwords of a key store. An empty one is none.
#[derive(Clone, Copy, Default)]
pub struct Passwords<'a> {
    /// That of the store: `ssl.keystore.password`.
    pub store: &'a str,
    /// That of the key: `ssl.key.password`. If it is empty, the key has the store's.
    pub key: &'a str,
}

/// The end of a connection that shows the certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// A broker.
    Server,
    /// A client.
    Client,
}

/// A certificate chain and its key without a password; both PEM.
#[derive(Clone, PartialEq, Eq)]
pub struct KeyPair {
    /// The certificates, one's own first. They are not secret.
    pub certificates: Vec<u8>,
    /// The key.
    pub key: Vec<u8>,
    /// The key's alias, if it was chosen among several.
    pub chosen: Option<String>,
}

impl KeyPair {
    /// As acceptors and connectors take it.
    pub fn identity(&self) -> Identity<'_> {
        Identity { certificates: &self.certificates, key: &self.key }
    }
}

/// What a PKCS12 or JKS store holds. Certificates are DER.
#[derive(Default)]
struct Entries {
    keys: Vec<KeyEntry>,
    /// The certificates that are marked as trusted.
    trusted: Vec<Vec<u8>>,
    /// Those without the mark, as OpenSSL writes them.
    unmarked: Vec<Vec<u8>>,
}

struct KeyEntry {
    alias: String,
    key: StoredKey,
    /// Never empty; the key's own certificate is first.
    chain: Vec<Vec<u8>>,
}

/// A key in DER. Only the one that is used gets decrypted.
enum StoredKey {
    Plain(Vec<u8>),
    Pkcs8(Vec<u8>),
    Jks(Vec<u8>),
}

/// The key of a key store, with its certificates.
///
/// Of several keys, it is the one whose certificate allows the role and expires last.
///
/// # Errors
/// If a password is wrong, or the bytes are no key store.
pub fn open_key_store(bytes: &[u8], passwords: Passwords<'_>, role: Role) -> Result<KeyPair, StoreError> {
    let key_password = if passwords.key.is_empty() { passwords.store } else { passwords.key };
    let mut budget = Budget::default();
    let Some(Entries { keys, .. }) = entries(bytes, passwords.store, &mut budget)? else {
        let key =
            text::has_key(bytes).then(|| decrypt_key(bytes, key_password)).ok_or(StoreError::NoKey)??;
        return Ok(KeyPair { certificates: text::certificates(bytes), key, chosen: None });
    };
    // Of equals, the first.
    let entry = keys.iter().rev().max_by_key(|entry| rank(&entry.chain[0], role)).ok_or(StoreError::NoKey)?;
    Ok(KeyPair {
        certificates: text::encode("CERTIFICATE", &entry.chain),
        key: entry.key.to_pem(key_password, &mut budget)?,
        chosen: (keys.len() > 1).then(|| entry.alias.clone()),
    })
}

/// The certificates that a trust store trusts, as PEM.
///
/// As in Java, these are its trusted entries and the certificates of its keys, without their issuers, and without a password its
/// integrity is not checked. A PKCS12 file that has neither, as OpenSSL makes it, trusts all its certificates.
///
/// # Errors
/// If the password is wrong, or the bytes are no trust store.
pub fn open_trust_store(bytes: &[u8], password: &str) -> Result<Vec<u8>, StoreError> {
    let Some(Entries { keys, mut trusted, unmarked }) = entries(bytes, password, &mut Budget::default())?
    else {
        return Ok(bytes.to_vec());
    };
    trusted.extend(keys.into_iter().filter_map(|entry| entry.chain.into_iter().next()));
    match if trusted.is_empty() { unmarked } else { trusted } {
        all if all.is_empty() => Err(StoreError::NoCertificate),
        all => Ok(text::encode("CERTIFICATE", &all)),
    }
}

/// The key of a PEM text, without its password. A text without an encrypted key is returned as it is.
///
/// # Errors
/// If the password is wrong, or the key is not encrypted as PKCS#8.
pub fn decrypt_key(pem: &[u8], password: &str) -> Result<Vec<u8>, StoreError> {
    match text::encrypted_key(pem)? {
        Some(der) => StoredKey::Pkcs8(der).to_pem(password, &mut Budget::default()),
        None => Ok(pem.to_vec()),
    }
}

/// None for PEM.
fn entries(bytes: &[u8], password: &str, budget: &mut Budget) -> Result<Option<Entries>, StoreError> {
    match bytes {
        [0xfe, 0xed, 0xfe, 0xed, ..] => jks::read(bytes, password).map(Some),
        [0xce, 0xce, 0xce, 0xce, ..] => Err(StoreError::Jceks),
        // A sequence with a long length, which no text begins with.
        [0x30, 0x80..=0x84, ..] => p12::read(bytes, password, budget).map(Some),
        _ if text::is_pem(bytes) => Ok(None),
        _ => Err(StoreError::UnknownFormat),
    }
}

/// Whether a certificate allows the role, and when it expires.
fn rank(certificate: &[u8], role: Role) -> Option<(bool, i64)> {
    let (_, certificate) = parse_x509_certificate(certificate).ok()?;
    let allows = certificate.extended_key_usage().ok()?.is_none_or(|usage| match role {
        Role::Server => usage.value.server_auth,
        Role::Client => usage.value.client_auth,
    });
    Some((allows, certificate.validity().not_after.timestamp()))
}

impl StoredKey {
    fn to_pem(&self, password: &str, budget: &mut Budget) -> Result<Vec<u8>, StoreError> {
        let decrypted = match self {
            Self::Plain(der) => return Ok(text::encode("PRIVATE KEY", &[der])),
            Self::Pkcs8(der) => encryption::decrypt_pkcs8(der, password, budget)?,
            Self::Jks(der) => jks::decrypt_key(der, password)?,
        };
        // One wrong password of 256 gives a valid padding.
        match decrypted.filter(|der| PrivateKeyInfoRef::from_der(der).is_ok()) {
            Some(der) => Ok(text::encode("PRIVATE KEY", &[der])),
            None if password.is_empty() => Err(StoreError::KeyPasswordMissing),
            None => Err(StoreError::KeyPasswordWrong),
        }
    }
}
