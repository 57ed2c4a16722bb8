//! Errors from opening key stores, trust stores and encrypted keys.

use super::encryption::KDF_ITERATIONS_MAX;

/// The reason why a key store, a trust store or a private key can't be opened.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StoreError {
    /// The store is encrypted, and no password was given.
    #[error("the store needs a password")]
    StorePasswordMissing,
    /// The store's integrity check or decryption fails with this password.
    #[error("the store's password is wrong, or the file was changed")]
    StorePasswordWrong,
    /// The key is encrypted, and no password was given.
    #[error("the private key needs a password")]
    KeyPasswordMissing,
    /// The password does not decrypt the key.
    #[error("the private key's password is wrong")]
    KeyPasswordWrong,
    /// A key store has no key.
    #[error("there is no private key with a certificate in it; is it a trust store?")]
    NoKey,
    /// A trust store is empty.
    #[error("there is no certificate in it")]
    NoCertificate,
    /// The file is in no known format.
    #[error("it is neither PEM (-----BEGIN …), nor PKCS12, nor JKS")]
    UnknownFormat,
    /// The store is of Java's type JCEKS.
    #[error("JCEKS is not read; convert it with `keytool -importkeystore -deststoretype PKCS12`")]
    Jceks,
    /// A PEM key is encrypted in OpenSSL's traditional way, which Kafka does not read either.
    #[error(
        "keys with `Proc-Type: 4,ENCRYPTED` are not read; convert it with `openssl pkcs8 -topk8 -in OLD -out NEW`"
    )]
    TraditionalEncryption,
    /// The algorithm with this object identifier is not supported.
    #[error(
        "it is protected by an algorithm that is not supported ({0}); write it again with the defaults of \
         `keytool -importkeystore`, `openssl pkcs12 -export` or `openssl pkcs8 -topk8`"
    )]
    Unsupported(String),
    /// The key derivation would take too much time or memory.
    #[error(
        "its passwords take more than {KDF_ITERATIONS_MAX} iterations or 256 MiB; write it again with fewer"
    )]
    TooCostly,
    /// The file can't be parsed in its detected format, which the string describes.
    #[error("it is damaged, or not {0}")]
    Damaged(&'static str),
}

impl StoreError {
    /// Returns the name of the setting with the wrong or missing password: `store_setting` or `key_setting`. Returns `None` for other
    /// errors.
    pub fn password_to_correct<'a>(&self, store_setting: &'a str, key_setting: &'a str) -> Option<&'a str> {
        match self {
            Self::StorePasswordMissing | Self::StorePasswordWrong => Some(store_setting),
            Self::KeyPasswordMissing | Self::KeyPasswordWrong => Some(key_setting),
            _ => None,
        }
    }
}
