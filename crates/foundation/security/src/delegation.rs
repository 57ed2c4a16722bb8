//! Delegation tokens (KIP-48): passwords that users make for their jobs, and that expire.

use base64::{Engine as _, prelude::BASE64_STANDARD};

use crate::{Credential, Mechanism};

/// A token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DelegationToken {
    /// Its id, by which its users log in.
    pub id: String,
    /// Whom it stands for, such as `User:alice`.
    pub owner: String,
    /// Who made it.
    pub requester: String,
    /// Who may renew it beside the owner.
    pub renewers: Vec<String>,
    /// When it was made, by the wall clock in milliseconds.
    pub issued_ms: i64,
    /// When it expires, unless it is renewed.
    pub expires_ms: i64,
    /// When it expires for good.
    pub ends_ms: i64,
}

impl DelegationToken {
    /// What only the token's users and the cluster know. `secret` is the cluster's.
    pub fn hmac(&self, secret: &[u8]) -> Vec<u8> {
        Mechanism::Sha512.sign(secret, format!("delegation token {}", self.id).as_bytes())
    }

    /// By which its users log in with SCRAM: the password is the HMAC in base64. Takes about a millisecond.
    pub fn credential(&self, mechanism: Mechanism, secret: &[u8]) -> Credential {
        let salt = Mechanism::Sha256.sign(secret, format!("salt of {}", self.id).as_bytes());
        Credential::of_password(mechanism, &BASE64_STANDARD.encode(self.hmac(secret)), salt[..16].to_vec())
    }

    /// Whether a principal may renew it, or end it.
    pub fn is_of(&self, principal: &str) -> bool {
        self.owner == principal || self.renewers.iter().any(|renewer| renewer == principal)
    }
}
