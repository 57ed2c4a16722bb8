//! What is kept of a password (RFC 5802). It is enough to check the password, and not enough to log in with it.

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
    /// Both.
    pub const ALL: [Self; 2] = [Self::Sha256, Self::Sha512];

    /// The number in the protocol (KIP-554).
    pub fn code(self) -> i8 {
        match self {
            Self::Sha256 => 1,
            Self::Sha512 => 2,
        }
    }

    /// The mechanism of a number.
    pub fn of(code: i8) -> Option<Self> {
        Self::ALL.into_iter().find(|one| one.code() == code)
    }

    /// The name in SASL.
    pub fn name(self) -> &'static str {
        match self {
            Self::Sha256 => "SCRAM-SHA-256",
            Self::Sha512 => "SCRAM-SHA-512",
        }
    }

    /// The mechanism of a name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|one| one.name() == name)
    }

    pub(crate) fn sign(self, key: &[u8], data: &[u8]) -> Vec<u8> {
        fn with<M: Mac + KeyInit>(key: &[u8], data: &[u8]) -> Vec<u8> {
            let mac = <M as KeyInit>::new_from_slice(key).expect("a key may have any length");
            mac.chain_update(data).finalize().into_bytes().to_vec()
        }
        match self {
            Self::Sha256 => with::<Hmac<Sha256>>(key, data),
            Self::Sha512 => with::<Hmac<Sha512>>(key, data),
        }
    }

    pub(crate) fn hash(self, data: &[u8]) -> Vec<u8> {
        match self {
            Self::Sha256 => Sha256::digest(data).to_vec(),
            Self::Sha512 => Sha512::digest(data).to_vec(),
        }
    }

    /// Makes guessing slow: the more iterations, the slower.
    pub fn salt(self, password: &str, salt: &[u8], iterations: NonZeroU32) -> Vec<u8> {
        let (password, iterations) = (password.as_bytes(), iterations.get());
        match self {
            Self::Sha256 => pbkdf2_hmac_array::<Sha256, 32>(password, salt, iterations).to_vec(),
            Self::Sha512 => pbkdf2_hmac_array::<Sha512, 64>(password, salt, iterations).to_vec(),
        }
    }
}

/// What is kept of a password.
#[derive(Clone, PartialEq, Eq)]
pub struct Credential {
    /// Random bytes.
    pub salt: Vec<u8>,
    /// How slow guessing is.
    pub iterations: NonZeroU32,
    /// Proves that a client has the password.
    pub stored_key: Vec<u8>,
    /// Proves to the client that the broker knows it.
    pub server_key: Vec<u8>,
}

impl std::fmt::Debug for Credential {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Credential({} iterations)", self.iterations)
    }
}

impl Credential {
    /// The fewest iterations that Kafka takes, which are also the default.
    pub const ITERATIONS_MIN: u32 = 4096;
    /// The most iterations that Kafka takes.
    pub const ITERATIONS_MAX: u32 = 16_384;

    /// Of a password that [`Mechanism::salt`] has salted.
    pub fn of_salted(mechanism: Mechanism, salted: &[u8], salt: Vec<u8>, iterations: NonZeroU32) -> Self {
        let stored_key = mechanism.hash(&mechanism.sign(salted, b"Client Key"));
        Self { salt, iterations, stored_key, server_key: mechanism.sign(salted, b"Server Key") }
    }

    /// Of a password.
    pub fn of_password(mechanism: Mechanism, password: &str, salt: Vec<u8>) -> Self {
        let iterations = NonZeroU32::new(Self::ITERATIONS_MIN).expect("it is above 0");
        let salted = mechanism.salt(password, &salt, iterations);
        Self::of_salted(mechanism, &salted, salt, iterations)
    }

    /// Of nobody: no password fits it. It is the same for a name each time, and looks like any other to those without `secret`.
    pub fn decoy(mechanism: Mechanism, secret: &[u8], name: &str) -> Self {
        let part = |what: &str| mechanism.sign(secret, format!("{what} {name}").as_bytes());
        Self {
            salt: part("salt")[..16].to_vec(),
            iterations: NonZeroU32::new(Self::ITERATIONS_MIN).expect("it is above 0"),
            stored_key: part("stored key"),
            server_key: part("server key"),
        }
    }

    /// Whether it is the password. Takes about a millisecond.
    pub fn accepts(&self, mechanism: Mechanism, password: &str) -> bool {
        let salted = mechanism.salt(password, &self.salt, self.iterations);
        Self::of_salted(mechanism, &salted, Vec::new(), self.iterations).stored_key == self.stored_key
    }
}
