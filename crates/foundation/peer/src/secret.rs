//! The cluster's secret, and proofs of knowing it (HMAC-SHA-256).

use ring::hmac::{Context, HMAC_SHA256, Key, verify};

/// The size of a proof.
pub(crate) const PROOF_BYTES: usize = 32;

/// The shared secret that authenticates the brokers of a cluster to each other. `Debug` does not show it.
#[derive(Debug, Clone)]
pub struct Secret(Key);

impl Secret {
    /// Creates a secret from random bytes that the cluster's brokers share.
    pub fn new(bytes: [u8; 32]) -> Self {
        Self(Key::new(HMAC_SHA256, &bytes))
    }

    /// Creates a secret from a passphrase that an operator chose.
    pub fn from_passphrase(text: &str) -> Self {
        Self(Key::new(HMAC_SHA256, text.as_bytes()))
    }

    /// Returns the HMAC of `message`, which proves knowledge of the secret and is valid only for that message.
    pub(crate) fn prove(&self, message: &[u8]) -> [u8; PROOF_BYTES] {
        let mut context = Context::with_key(&self.0);
        context.update(message);
        context.sign().as_ref().try_into().expect("SHA-256 has 32 bytes")
    }

    /// Verifies the proof for `message` in constant time.
    pub(crate) fn accepts(&self, message: &[u8], proof: &[u8; PROOF_BYTES]) -> bool {
        verify(&self.0, message, proof).is_ok()
    }
}
