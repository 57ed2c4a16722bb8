//! The cluster's secret, and proofs of knowing it (HMAC-SHA-256).

use ring::hmac::{Context, HMAC_SHA256, Key, verify};

/// The size of a proof.
pub(crate) const PROOF_BYTES: usize = 32;

/// What only the brokers of a cluster know. `Debug` does not show it.
#[derive(Debug, Clone)]
pub struct Secret(Key);

impl Secret {
    /// From random bytes that the cluster's brokers share.
    pub fn new(bytes: [u8; 32]) -> Self {
        Self(Key::new(HMAC_SHA256, &bytes))
    }

    /// From a text that people chose.
    pub fn of_text(text: &str) -> Self {
        Self(Key::new(HMAC_SHA256, text.as_bytes()))
    }

    /// Proves that this end knows the secret, and stands by what was said.
    pub(crate) fn prove(&self, said: &[u8]) -> [u8; PROOF_BYTES] {
        let mut context = Context::with_key(&self.0);
        context.update(said);
        context.sign().as_ref().try_into().expect("SHA-256 has 32 bytes")
    }

    /// Whether the proof is right. Takes the same time for each wrong one.
    pub(crate) fn accepts(&self, said: &[u8], proof: &[u8; PROOF_BYTES]) -> bool {
        verify(&self.0, said, proof).is_ok()
    }
}
