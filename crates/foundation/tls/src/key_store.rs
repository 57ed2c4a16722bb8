//! Reads key stores and trust stores in PKCS12, JKS or PEM, and password-protected keys. The functions are pure: they convert bytes and
//! passwords to the PEM text that [`Acceptor`](crate::Acceptor) and [`Connector`](crate::Connector) take.
//!
//! The format is detected from the content, as Java does for PKCS12 and JKS. No error contains a password.

mod encryption;
mod error;
mod jks;
mod p12;
#[cfg(test)]
mod tests;
mod text;

use pkcs8::{PrivateKeyInfoRef, der::Decode as _};
use x509_parser::parse_x509_certificate;

use self::encryption::IterationBudget;
pub use self::{error::StoreError, text::rewrap_pem};
use crate::Identity;

/// The passwords of a key store. An empty string means that there is no password.
#[derive(Clone, Copy, Default)]
pub struct Passwords<'a> {
    /// The store's password (`ssl.keystore.password`).
    pub store: &'a str,
    /// The private key's password (`ssl.key.password`). If it is empty, the store's password is used.
    pub key: &'a str,
}

/// The side of a TLS connection that presents the certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// The side that accepts connections.
    Server,
    /// The side that opens connections.
    Client,
}

/// A certificate chain and its unencrypted private key, both in PEM.
#[derive(Clone, PartialEq, Eq)]
pub struct KeyPair {
    /// The certificate chain, with the leaf certificate first. It is not secret.
    pub certificates: Vec<u8>,
    /// The unencrypted private key.
    pub key: Vec<u8>,
    /// The alias of the selected key, if the store has several keys.
    pub selected_alias: Option<String>,
}

impl KeyPair {
    /// Borrows the pair as the `Identity` that acceptors and connectors take.
    pub fn identity(&self) -> Identity<'_> {
        Identity { certificates: &self.certificates, key: &self.key }
    }
}

/// The contents of a PKCS12 or JKS store. Certificates are in DER.
#[derive(Default)]
struct StoreEntries {
    keys: Vec<KeyEntry>,
    /// The certificates that are marked as trusted.
    trusted: Vec<Vec<u8>>,
    /// The certificates that are not marked as trusted. OpenSSL writes no such mark.
    unmarked: Vec<Vec<u8>>,
}

struct KeyEntry {
    alias: String,
    key: StoredKey,
    /// The certificate chain, with the key's own certificate first. It is never empty.
    chain: Vec<Vec<u8>>,
}

/// A private key in DER, which may be encrypted. Only the selected key is decrypted.
enum StoredKey {
    Plain(Vec<u8>),
    Pkcs8(Vec<u8>),
    Jks(Vec<u8>),
}

/// Opens a key store, and returns its private key and certificate chain.
///
/// If the store has several keys, this prefers those whose certificate allows the role, and among them the one that expires last.
///
/// # Errors
/// If a password is wrong, or the bytes are not a key store.
pub fn open_key_store(bytes: &[u8], passwords: Passwords<'_>, role: Role) -> Result<KeyPair, StoreError> {
    let key_password = if passwords.key.is_empty() { passwords.store } else { passwords.key };
    let mut budget = IterationBudget::default();
    let Some(StoreEntries { keys, .. }) = parse_entries(bytes, passwords.store, &mut budget)? else {
        let key =
            text::has_key(bytes).then(|| decrypt_key(bytes, key_password)).ok_or(StoreError::NoKey)??;
        return Ok(KeyPair { certificates: text::certificates(bytes), key, selected_alias: None });
    };
    // `max_by_key` returns the last maximum, so reverse the keys to select the first of equal rank.
    let entry = keys
        .iter()
        .rev()
        .max_by_key(|entry| certificate_preference(&entry.chain[0], role))
        .ok_or(StoreError::NoKey)?;
    Ok(KeyPair {
        certificates: text::encode("CERTIFICATE", &entry.chain),
        key: entry.key.to_pem(key_password, &mut budget)?,
        selected_alias: (keys.len() > 1).then(|| entry.alias.clone()),
    })
}

/// Opens a trust store, and returns its trusted certificates as PEM.
///
/// As in Java, these are the store's trusted entries and the certificates of its keys, without their issuers. Also as in Java, the store's
/// integrity is checked only if a password is given. If a PKCS12 file has neither trusted entries nor keys, as when OpenSSL writes it, all
/// its certificates are trusted.
///
/// # Errors
/// If the password is wrong, or the bytes are not a trust store.
pub fn open_trust_store(bytes: &[u8], password: &str) -> Result<Vec<u8>, StoreError> {
    let Some(StoreEntries { keys, mut trusted, unmarked }) =
        parse_entries(bytes, password, &mut IterationBudget::default())?
    else {
        return Ok(bytes.to_vec());
    };
    trusted.extend(keys.into_iter().filter_map(|entry| entry.chain.into_iter().next()));
    match if trusted.is_empty() { unmarked } else { trusted } {
        all if all.is_empty() => Err(StoreError::NoCertificate),
        all => Ok(text::encode("CERTIFICATE", &all)),
    }
}

/// Decrypts the private key in a PEM text. A text without an encrypted key is returned unchanged.
///
/// # Errors
/// If the password is wrong, or the key is not encrypted as PKCS#8.
pub fn decrypt_key(pem: &[u8], password: &str) -> Result<Vec<u8>, StoreError> {
    match text::encrypted_key(pem)? {
        Some(der) => StoredKey::Pkcs8(der).to_pem(password, &mut IterationBudget::default()),
        None => Ok(pem.to_vec()),
    }
}

/// Detects a store's format and parses its entries. Returns `None` for PEM.
fn parse_entries(
    bytes: &[u8],
    password: &str,
    budget: &mut IterationBudget,
) -> Result<Option<StoreEntries>, StoreError> {
    match bytes {
        [0xfe, 0xed, 0xfe, 0xed, ..] => jks::read(bytes, password).map(Some),
        [0xce, 0xce, 0xce, 0xce, ..] => Err(StoreError::Jceks),
        // PKCS12 starts with an ASN.1 sequence with a long-form length. No text starts with these bytes.
        [0x30, 0x80..=0x84, ..] => p12::read(bytes, password, budget).map(Some),
        _ if text::is_pem(bytes) => Ok(None),
        _ => Err(StoreError::UnknownFormat),
    }
}

/// Returns the sort key for selecting a certificate: whether it allows the role, and then its expiry time.
fn certificate_preference(certificate: &[u8], role: Role) -> Option<(bool, i64)> {
    let (_, certificate) = parse_x509_certificate(certificate).ok()?;
    let allows = certificate.extended_key_usage().ok()?.is_none_or(|usage| match role {
        Role::Server => usage.value.server_auth,
        Role::Client => usage.value.client_auth,
    });
    Some((allows, certificate.validity().not_after.timestamp()))
}

impl StoredKey {
    fn to_pem(&self, password: &str, budget: &mut IterationBudget) -> Result<Vec<u8>, StoreError> {
        let decrypted = match self {
            Self::Plain(der) => return Ok(text::encode("PRIVATE KEY", &[der])),
            Self::Pkcs8(der) => encryption::decrypt_pkcs8(der, password, budget)?,
            Self::Jks(der) => jks::decrypt_key(der, password)?,
        };
        // One wrong password in 256 yields valid padding, so also check that the result parses as a key.
        match decrypted.filter(|der| PrivateKeyInfoRef::from_der(der).is_ok()) {
            Some(der) => Ok(text::encode("PRIVATE KEY", &[der])),
            None if password.is_empty() => Err(StoreError::KeyPasswordMissing),
            None => Err(StoreError::KeyPasswordWrong),
        }
    }
}
