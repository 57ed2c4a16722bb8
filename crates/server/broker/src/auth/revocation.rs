//! Ends a user's logins on all brokers (`docs/adr/0087`).
//!
//! Invariant: a login notes the number of the cluster's last revocation before its credential is read, and ends at any later revocation of
//! its principal.

use std::{net::SocketAddr, sync::Arc};

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use klamm_access_api::{Failure, Revoked};
use klamm_cluster::SecurityChange;
use serde_json::Value;

use crate::{AccessService, Principal, observability::audit};

pub(crate) const REVOKED_MESSAGE: &str = "the user's logins were revoked";
const NAME_BYTES_MAX: usize = 1000;
/// The assumed lifetime of a bearer token that does not say when it was issued.
const UNDATED_TOKEN_LIFETIME_MS: i64 = 86_400_000;

/// Returns the claim `iat` of a verified token.
fn issued_ms(token: &str) -> Option<i64> {
    let claims = BASE64_URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?.trim_end_matches('=')).ok()?;
    let seconds = serde_json::from_slice::<Value>(&claims).ok()?["iat"].as_f64()?;
    Some((seconds * 1000.0) as i64)
}

impl AccessService {
    /// Revokes a user, for a caller that has the right Alter on the cluster.
    pub(super) async fn revoke(
        &self,
        user: &str,
        by: &Principal,
        address: SocketAddr,
    ) -> Result<Revoked, Failure> {
        let name = user.strip_prefix("User:").unwrap_or_default();
        if matches!(name, "" | "*" | "ANONYMOUS") || name.len() > NAME_BYTES_MAX {
            return Err(Failure::Invalid(format!("{user:.255} can't be revoked; name one user who logs in")));
        }
        if user == by.as_str() {
            return Err(Failure::Invalid(
                "you would lock yourself out; have another administrator revoke you".to_owned(),
            ));
        }
        let mut revoked = Revoked::default();
        for removal in self.local_shards.image.load().removals_at_revocation(user) {
            match removal {
                SecurityChange::RemoveToken(_) => revoked.tokens += 1,
                SecurityChange::RemoveMember(_) => revoked.memberships += 1,
                _ => revoked.had_password = true,
            }
        }
        let change = SecurityChange::Revoke { principal: user.to_owned(), at_ms: self.env.clock.wall_ms() };
        self.alter_security_and_propagate(vec![change]).await?;
        audit::user_revoked(&self.audit, by, address, user);
        Ok(revoked)
    }

    pub(crate) fn last_revocation(&self) -> u64 {
        self.local_shards.image.load().revocations().last_number()
    }

    /// Returns whether a verified bearer token was issued before the revocation of its user.
    pub(super) fn is_token_revoked(&self, principal: &Principal, token: &str, expires_ms: i64) -> bool {
        self.local_shards.image.load().revocations().of(principal.as_str()).is_some_and(|revocation| {
            issued_ms(token).unwrap_or(expires_ms.saturating_sub(UNDATED_TOKEN_LIFETIME_MS))
                <= revocation.at_ms
        })
    }

    /// Closes the connections of revoked users, until the task is aborted.
    pub async fn close_revoked_connections(self: Arc<Self>) {
        let (mut changes, mut last) = (self.local_shards.image.changes(), 0);
        while changes.changed().await.is_ok() {
            let image = self.local_shards.image.load();
            if std::mem::replace(&mut last, image.revocations().last_number()) != last {
                self.local_shards.connections().close_if(REVOKED_MESSAGE, |login| login.is_revoked(&image));
            }
        }
    }
}
