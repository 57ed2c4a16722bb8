//! Keeps an outside authority from speaking for a user of this cluster who has the same name (`docs/adr/0102`).

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use klamm_cluster::{Command, Revocations, SecurityChange};

use crate::{AccessService, Principal};

const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The reason why a name that an identity provider, a KDC or a CA has issued can't log in.
#[derive(Debug, thiserror::Error)]
pub enum ReservedName {
    /// An identity provider has named a user who has or had a password, or a super user of another authority.
    #[error(
        "the name {0:.255} belongs to a user of this cluster; keep the provider's users apart with sasl.oauthbearer.sub.prefix, or list \
         the name in sasl.oauthbearer.shared.users if both are the same user"
    )]
    LocalUser(String),
    /// A ticket or a certificate has named the first user.
    #[error("the name {0:.255} belongs to sasl.first.user; list it in super.users if both are the same user")]
    FirstUser(String),
}

impl AccessService {
    /// Checks a name from an identity provider, at which people can often choose their own.
    pub(crate) fn check_provider_name(&self, name: &str) -> Result<(), ReservedName> {
        let (logins, image) = (&self.config.logins, self.local_shards.image.load());
        let is_local = Principal::user(name) == Principal::anonymous()
            || logins.first_user.as_deref() == Some(name)
            || logins.plain_users.digest_of(name).is_some()
            || self.config.listeners.plain_users().any(|users| users.digest_of(name).is_some())
            || logins.issued_super_users.contains(name)
            || image.has_user(name)
            || image.revocations().had_password(name);
        if is_local && !logins.shared_users.contains(name) {
            Err(ReservedName::LocalUser(name.to_owned()))
        } else {
            Ok(())
        }
    }

    /// Stores the names of the configuration's users, so that they stay reserved once they are removed from it. Only the controller can.
    /// Returns whether all are stored.
    pub async fn reserve_configured_users(&self) -> bool {
        let (logins, image) = (&self.config.logins, self.local_shards.image.load());
        if logins.tokens.is_none() && logins.single_sign_on.is_empty() {
            return true;
        }
        let names =
            self.config.listeners.plain_users().chain([&logins.plain_users]).flat_map(|users| users.names());
        let names = BTreeSet::from_iter(names.filter(|name| !image.revocations().had_password(name)));
        let at_ms = self.env.clock.wall_ms();
        let reserve =
            |name| SecurityChange::Revoke { principal: Revocations::password_principal(name), at_ms };
        let changes = Vec::from_iter(names.into_iter().map(reserve));
        if changes.is_empty() {
            return true;
        }
        if let Ok(cluster) = self.local_shards.cluster() {
            // The next call sees whether it has worked.
            let _ = cluster.submit_one(Command::AlterSecurity(changes)).await;
        }
        false
    }

    /// Repeats [`Self::reserve_configured_users`] until it succeeds.
    pub async fn ensure_configured_users_reserved(self: Arc<Self>) {
        while !self.reserve_configured_users().await {
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    /// Checks a name from a Kerberos ticket or a certificate. An administrator issues those, so they may stand for ordinary users.
    pub(crate) fn check_issued_name(&self, name: &str) -> Result<(), ReservedName> {
        if self.config.logins.first_user.as_deref() == Some(name) {
            Err(ReservedName::FirstUser(name.to_owned()))
        } else {
            Ok(())
        }
    }
}
