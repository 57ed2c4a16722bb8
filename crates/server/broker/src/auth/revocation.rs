//! Ends a user's logins on all brokers (`docs/adr/0087`).
//!
//! Invariant: a login notes the number of the cluster's last revocation before its credential is read, and ends at any later revocation of
//! its principal.

use std::{net::SocketAddr, sync::Arc};

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use klamm_api::access::{Failure, Revoked};
use klamm_cluster::{Cluster, Revocations, SecurityChange};
use serde_json::Value;

use crate::{AccessService, Principal, observability::audit};

pub(crate) const REVOKED_MESSAGE: &str = "the user's logins were revoked";
const NAME_BYTES_MAX: usize = 1000;
/// The assumed lifetime of a bearer token that does not say when it was issued.
const UNDATED_TOKEN_LIFETIME_MS: i64 = 86_400_000;

/// How long a request that a user has sent before its revocation can be on its way to the controller.
const REQUEST_IN_FLIGHT_MS_MAX: i64 = 60_000;

/// The reason why an administrator may not delete or revoke a user. Together, they ensure that an administrator remains.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Lockout {
    #[error("you would lock yourself out; have another administrator do it")]
    OwnUser,
    #[error("your own user was removed a moment ago")]
    CallerRemoved,
}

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
        let _exclusive = self.user_changes.lock().await;
        let (image, mut revoked) = (self.local_shards.image.load(), Revoked::default());
        let changes =
            self.revocation_of(&image, user, by).map_err(|error| Failure::Invalid(error.to_string()))?;
        for removal in image.removals_at_revocation(user) {
            match removal {
                SecurityChange::RemoveToken(_) => revoked.tokens += 1,
                SecurityChange::RemoveMember(_) => revoked.memberships += 1,
                _ => revoked.had_password = true,
            }
        }
        self.alter_security_and_propagate(changes).await?;
        audit::user_revoked(&self.audit, by, address, user);
        Ok(revoked)
    }

    /// Returns the changes with which an administrator revokes a principal. The caller holds `user_changes`.
    pub(crate) fn revocation_of(
        &self,
        image: &Cluster,
        principal: &str,
        by: &Principal,
    ) -> Result<Vec<SecurityChange>, Lockout> {
        let at_ms = self.env.clock.wall_ms();
        let is_recent = image
            .revocations()
            .of(by.as_str())
            .is_some_and(|last| at_ms - last.at_ms < REQUEST_IN_FLIGHT_MS_MAX);
        if principal == by.as_str() {
            Err(Lockout::OwnUser)
        } else if is_recent && !image.has_user(by.name()) {
            Err(Lockout::CallerRemoved)
        } else {
            // The user's ACLs stay, so its name must stay reserved.
            let user = principal.strip_prefix("User:").filter(|user| image.has_user(user));
            let principals =
                [principal.to_owned()].into_iter().chain(user.map(Revocations::password_principal));
            Ok(principals.map(|principal| SecurityChange::Revoke { principal, at_ms }).collect())
        }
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
