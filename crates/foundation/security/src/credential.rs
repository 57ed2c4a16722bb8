//! Stored SCRAM credentials (RFC 5802). A credential is enough to verify a password, but not to log in.

use std::num::NonZeroU32;

use hmac::{Hmac, KeyInit, Mac};
use pbkdf2::pbkdf2_hmac_array;
use sha2::{Digest as _, Sha256, Sha512};

/// A SCRAM mechanism.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Mechanism {
    /// SCRAM-SHA-256.
    Sha256,
    /// SCRAM-SHA-512.
    Sha512,
}

impl Mechanism {
    /// All supported mechanisms.
    pub const ALL: [Self; 2] = [Self::Sha256, Self::Sha512];

    /// Returns the mechanism's code in Kafka's protocol (KIP-554).
    pub fn code(self) -> i8 {
        match self {
            Self::Sha256 => 1,
            Self::Sha512 => 2,
        }
    }

    /// Returns the mechanism with this protocol code.
    pub fn of(code: i8) -> Option<Self> {
        Self::ALL.into_iter().find(|one| one.code() == code)
    }

    /// Returns the mechanism's SASL name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Sha256 => "SCRAM-SHA-256",
            Self::Sha512 => "SCRAM-SHA-512",
        }
    }

    /// Returns the mechanism with this SASL name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|one| one.name() == name)
    }

    pub(crate) fn sign(self, key: &[u8], data: &[u8]) -> Vec<u8> {
        fn compute_mac<M: Mac + KeyInit>(key: &[u8], data: &[u8]) -> Vec<u8> {
            let mac = <M as KeyInit>::new_from_slice(key).expect("a key may have any length");
            mac.chain_update(data).finalize().into_bytes().to_vec()
        }
        match self {
            Self::Sha256 => compute_mac::<Hmac<Sha256>>(key, data),
            Self::Sha512 => compute_mac::<Hmac<Sha512>>(key, data),
        }
    }

    pub(crate) fn hash(self, data: &[u8]) -> Vec<u8> {
        match self {
            Self::Sha256 => Sha256::digest(data).to_vec(),
            Self::Sha512 => Sha512::digest(data).to_vec(),
        }
    }

    /// Derives SCRAM's salted password with PBKDF2. More iterations make brute-force attacks slower.
    pub fn salt(self, password: &str, salt: &[u8], iterations: NonZeroU32) -> Vec<u8> {
        let (password, iterations) = (password.as_bytes(), iterations.get());
        match self {
            Self::Sha256 => pbkdf2_hmac_array::<Sha256, 32>(password, salt, iterations).to_vec(),
            Self::Sha512 => pbkdf2_hmac_array::<Sha512, 64>(password, salt, iterations).to_vec(),
        }
    }
}

/// The SCRAM credential that is stored in place of a password.
#[derive(Clone, PartialEq, Eq)]
pub struct Credential {
    /// The random salt of the key derivation.
    pub salt: Vec<u8>,
    /// The PBKDF2 iteration count.
    pub iterations: NonZeroU32,
    /// SCRAM's `StoredKey`, with which the broker verifies a client's proof.
    pub stored_key: Vec<u8>,
    /// SCRAM's `ServerKey`, with which the broker proves to the client that it has the credential.
    pub server_key: Vec<u8>,
}

impl std::fmt::Debug for Credential {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Credential({} iterations)", self.iterations)
    }
}

impl Credential {
    /// The lowest iteration count that Kafka accepts, which is also the default.
    pub const ITERATIONS_MIN: u32 = 4096;
    /// The highest iteration count that Kafka accepts.
    pub const ITERATIONS_MAX: u32 = 16_384;

    /// Derives a credential from a salted password, as [`Mechanism::salt`] returns it.
    pub fn from_salted_password(
        mechanism: Mechanism,
        salted: &[u8],
        salt: Vec<u8>,
        iterations: NonZeroU32,
    ) -> Self {
        let stored_key = mechanism.hash(&mechanism.sign(salted, b"Client Key"));
        Self { salt, iterations, stored_key, server_key: mechanism.sign(salted, b"Server Key") }
    }

    /// Derives a credential from a plain password, with the default iteration count.
    pub fn from_password(mechanism: Mechanism, password: &str, salt: Vec<u8>) -> Self {
        let iterations = NonZeroU32::new(Self::ITERATIONS_MIN).expect("it is above 0");
        let salted = mechanism.salt(password, &salt, iterations);
        Self::from_salted_password(mechanism, &salted, salt, iterations)
    }

    /// Creates a fake credential for an unknown user. No password matches it. It is always the same for a given name, and can't be
    /// distinguished from a real one without `secret`.
    pub fn decoy(mechanism: Mechanism, secret: &[u8], name: &str) -> Self {
        let derive = |label: &str| mechanism.sign(secret, format!("{label} {name}").as_bytes());
        Self {
            salt: derive("salt")[..16].to_vec(),
            iterations: NonZeroU32::new(Self::ITERATIONS_MIN).expect("it is above 0"),
            stored_key: derive("stored key"),
            server_key: derive("server key"),
        }
    }

    /// Returns whether the password matches this credential. Takes about a millisecond.
    pub fn accepts(&self, mechanism: Mechanism, password: &str) -> bool {
        let salted = mechanism.salt(password, &self.salt, self.iterations);
        Self::from_salted_password(mechanism, &salted, Vec::new(), self.iterations).stored_key
            == self.stored_key
    }
}
