//! Why a store or a key can't be opened.

use super::encryption::ROUNDS_MAX;

/// Why a store or a key can't be opened.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StoreError {
    /// The store is encrypted, and no password was given.
    #[error("the store needs a password")]
    StorePasswordMissing,
    /// The store's checksum does not fit the password.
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
    /// The bytes are of no known format.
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
    /// An algorithm, by its object identifier, is not supported.
    #[error(
        "it is protected by an algorithm that is not supported ({0}); write it again with the defaults of \
         `keytool -importkeystore`, `openssl pkcs12 -export` or `openssl pkcs8 -topk8`"
    )]
    Unsupported(String),
    /// Deriving its keys would take too long, or too much memory.
    #[error("its passwords take more than {ROUNDS_MAX} iterations or 256 MiB; write it again with fewer")]
    TooCostly,
    /// It can't be parsed as what it seems to be.
    #[error("it is damaged, or not {0}")]
    Damaged(&'static str),
}

impl StoreError {
    /// Of the names under which the two passwords are configured, the one that must be corrected.
    pub fn password_to_correct<'a>(&self, of_store: &'a str, of_key: &'a str) -> Option<&'a str> {
        match self {
            Self::StorePasswordMissing | Self::StorePasswordWrong => Some(of_store),
            Self::KeyPasswordMissing | Self::KeyPasswordWrong => Some(of_key),
            _ => None,
        }
    }
}
