//! Delegation tokens (KIP-48): expiring credentials that users create for their jobs.

use base64::{Engine as _, prelude::BASE64_STANDARD};

use crate::{Credential, Mechanism};

/// The metadata of a delegation token. Its HMAC is derived from the id, and is not stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DelegationToken {
    /// The token's id, which is the user name in a SCRAM login.
    pub id: String,
    /// The principal that the token authenticates as, such as `User:alice`.
    pub owner: String,
    /// The principal that created the token.
    pub requester: String,
    /// The principals that may renew the token, in addition to the owner.
    pub renewers: Vec<String>,
    /// The wall-clock time at which the token was created, in milliseconds.
    pub issued_ms: i64,
    /// The time at which the token expires, unless it is renewed.
    pub expires_ms: i64,
    /// The end of the token's maximum lifetime. No renewal extends the expiry beyond it.
    pub max_expires_ms: i64,
}

impl DelegationToken {
    /// Computes the token's HMAC from the cluster's `secret`. Only the cluster and the token's holders know it.
    pub fn hmac(&self, secret: &[u8]) -> Vec<u8> {
        Mechanism::Sha512.sign(secret, format!("delegation token {}", self.id).as_bytes())
    }

    /// Derives the SCRAM credential for logins with this token. The password is the HMAC in base64. Takes about a millisecond.
    pub fn credential(&self, mechanism: Mechanism, secret: &[u8]) -> Credential {
        let salt = Mechanism::Sha256.sign(secret, format!("salt of {}", self.id).as_bytes());
        Credential::from_password(mechanism, &BASE64_STANDARD.encode(self.hmac(secret)), salt[..16].to_vec())
    }

    /// Returns whether a principal may renew or expire the token.
    pub fn is_owner_or_renewer(&self, principal: &str) -> bool {
        self.owner == principal || self.renewers.iter().any(|renewer| renewer == principal)
    }
}
