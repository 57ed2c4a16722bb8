//! Keeps an outside authority from speaking for a user of this cluster who has the same name (`docs/adr/0102`).

use crate::{AccessService, Principal};

/// The reason why a name that an identity provider, a KDC or a CA has issued can't log in.
#[derive(Debug, thiserror::Error)]
pub enum ReservedName {
    /// An identity provider has named a user who has or had a password.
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
            || self.config.listeners.has_plain_user(name)
            || image.has_user(name)
            || image.revocations().had_password(name);
        if is_local && !logins.shared_users.contains(name) {
            Err(ReservedName::LocalUser(name.to_owned()))
        } else {
            Ok(())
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
